import { formatIp } from '../../../core/net/ip.ts';
import type { TrafficCounter } from '../../../dataplane/counters.ts';
import { CONFIRM_RECORDS_MAX } from '../../../gossip/endpoints/record-confirmation.ts';
import { packageVersion } from '../../../io/package-version.ts';
import { namedTask } from '../../../node/common/find-named.ts';
import { LocalApiError } from '../../../node/common/local-api-error.ts';
import { hostResolver } from '../../../node/dns/host-resolver.ts';
import type { NameListen, Names } from '../../../node/dns/names.ts';
import { fastPathStatus } from '../../../node/fast-path-status.ts';
import { taskPortVips } from '../../../node/forwarding/task-port-address.ts';
import type { Node } from '../../../node/node.ts';
import type {
  DigestReport,
  EndpointReport,
  EndpointRequest,
  FlowPage,
  FlowRequest,
  LookupReport,
  LookupRequest,
  MemberReport,
  NamesReport,
} from '../../../protocol/messages/diagnostic-messages.ts';
import type { EjectedBackend } from '../../../protocol/messages/ejection.ts';
import type { ListedRule, RuleCheck, RuleQuery } from '../../../protocol/messages/rule-messages.ts';
import type { FastPathStatus, PeerReport } from '../../../protocol/messages/status-messages.ts';
import type { CaptureNames } from './capture-target.ts';
import { Captures } from './captures.ts';
import { announcingNodes, digestReports, endpointReports } from './endpoint-report.ts';
import { type FlowNames, flowPage, withEjected } from './flow-report.ts';
import { lookUp, namesReport } from './name-lookup.ts';
import { memberReports, type PlacedPeer, peerName, peerReports } from './peer-report.ts';
import { checkRules, listRules } from './rule-report.ts';
import { Tracer } from './trace/tracer.ts';

/** Operator's view of this node's packets, flows, gossip and DNS, with ids resolved to names. */
export class Diagnostics {
  readonly captures: Captures;
  readonly tracer: Tracer;
  readonly #node: Node;
  readonly #ejected: () => readonly EjectedBackend[];

  constructor(node: Node, ejected: () => readonly EjectedBackend[]) {
    const { deps, dataPlane, queries, view, tables } = node;
    const names = (): CaptureNames => this.#captureNames();
    this.#node = node;
    this.#ejected = ejected;
    this.tracer = new Tracer({
      random: deps.random,
      dataPlane,
      queries,
      view,
      names,
      assignments: () => node.assignments,
      ruleName: (rule) => tables.rules.nameOf(rule) ?? 'a removed rule',
    });
    this.captures = new Captures({
      clock: node.scope.clock,
      capture: (filter) => dataPlane.capture(filter),
      names,
      ruleName: (rule) => tables.rules.nameOf(rule),
      application: `weft ${packageVersion()}`,
    });
  }

  traffic(): Readonly<Record<TrafficCounter, number>> {
    return this.#node.dataPlane.counters.traffic();
  }

  rules(service?: string): ListedRule[] {
    return listRules(this.#node.tables.rules.book, service);
  }

  checkRules(query: RuleQuery): RuleCheck {
    return checkRules(this.#node.tables.rules.book, this.#node.view, query);
  }

  peers(): PeerReport[] {
    return peerReports(this.#peers(), this.#node.dataPlane.peerCounters);
  }

  fastPath(): FastPathStatus {
    return fastPathStatus(this.#node);
  }

  /** Reads the mapped connection table and fast path without a packet thread. See {@link flowPage}. */
  flows(request: FlowRequest): FlowPage {
    const names = this.#flowNames();
    const page = flowPage(
      this.#node.dataPlane.flows,
      names,
      request,
      this.#node.dataPlane.flows.clock.nowMs(),
    );
    return withEjected(page, this.#ejected(), names, request);
  }

  /** Returns the gossip members, with this node first. */
  members(): MemberReport[] {
    return memberReports(this.#node.peers.members(), announcingNodes(this.#node.peers.visible()));
  }

  endpoints(request: EndpointRequest): EndpointReport[] {
    const { networks = [], services = [], tasks = [] } = this.#node.assignments ?? {};
    const names = { networks, services, tasks: tasks.map(namedTask) };
    return endpointReports(this.#node.peers.visible(), names, request);
  }

  /**
   * Waits up to 5 s until all live nodes have a service's endpoints. Returns the names of those
   * that did not confirm, and throws a `LocalApiError` for an unknown service.
   */
  async confirm(service: string): Promise<readonly string[]> {
    const holders = [...new Set(this.endpoints({ service }).map(({ nodeId }) => nodeId))];
    const requests: Promise<readonly string[]>[] = [];
    // Each request also names this node's own record.
    do requests.push(this.#node.settled(holders.splice(0, CONFIRM_RECORDS_MAX - 1)));
    while (holders.length > 0);
    const missing = [...new Set((await Promise.all(requests)).flat())];
    const names = new Map(
      announcingNodes(this.#node.peers.visible()).map(({ id, name }) => [id, name]),
    );
    return missing.map((id) => names.get(id) ?? id);
  }

  /** Returns hashes of the endpoint table, by which an operator checks that nodes agree. */
  digests(): DigestReport[] {
    return digestReports(this.#node.peers.visible(), this.#node.assignments?.networks ?? []);
  }

  /** @throws {LocalApiError} if this node serves no DNS */
  async names(): Promise<NamesReport> {
    return namesReport(requireNames(this.#node.names), await hostResolver());
  }

  /** Queries this node's own DNS server. See {@link lookUp}. */
  async lookUp(request: LookupRequest): Promise<readonly LookupReport[]> {
    const names = requireNames(this.#node.names);
    const zones = names.zones();
    // A removed network serves its last tasks, while a new one may have its name.
    const removed = this.#node.assignments?.networks.filter((network) => network.removed) ?? [];
    const isCurrent = ({ scope }: NameListen): boolean =>
      scope.kind !== 'network' || removed.every(({ id }) => id !== scope.networkId);
    return await lookUp(request, {
      listening: names.listening().filter(isCurrent),
      networks: zones.networks(),
      nodes: zones.nodes(),
    });
  }

  #peers(): PlacedPeer[] {
    const { transport, view } = this.#node;
    return Array.from(view.vteps(), (vtep) => ({
      ...vtep,
      slot: transport.slots.slotOf(vtep.address),
    }));
  }

  #captureNames(): CaptureNames {
    const { assignments, ports, publishedPorts } = this.#node;
    return {
      networks: assignments?.networks ?? [],
      ports: ports.ports(),
      hostInterfacePortId: publishedPorts.hostInterfacePortId,
      peers: this.#peers().map((peer) => {
        const address = formatIp(peer.address);
        const { node: id, slot } = peer;
        return { id, name: peerName(peer), aliases: [address], address, slot };
      }),
    };
  }

  #flowNames(): FlowNames {
    const { assignments, publishedPorts, view } = this.#node;
    const { networks = [], services = [], tasks = [] } = assignments ?? {};
    const subnet6 = networks.find(({ ingress }) => ingress)?.subnet6;
    const byService = Map.groupBy(publishedPorts.ofTasks, ({ serviceId }) => serviceId);
    return {
      networks,
      services: services.map((service) => ({
        ...service,
        hostVips: (byService.get(service.id) ?? []).flatMap((one) => taskPortVips(one, subnet6)),
      })),
      tasks: tasks.map(namedTask),
      endpoints: Array.from(view.endpoints(), ({ record }) => record),
    };
  }
}

function requireNames(names: Names | undefined): Names {
  if (names !== undefined) return names;
  throw new LocalApiError(503, 'This node serves no DNS: its agent runs with --dns off');
}
