import type { Clock, Random } from '../../core/capabilities.ts';
import type { EjectedBackend } from '../../core/ejection.ts';
import { formatIp } from '../../core/net/ip.ts';
import type { ListedRule, RuleCheck, RuleQuery } from '../../core/rule-reports.ts';
import type { DataPlane } from '../../dataplane/data-plane.ts';
import type { MemberView } from '../../gossip/member.ts';
import { packageVersion } from '../../io/package-version.ts';
import { type NamedPort, namedTask } from '../../node/common/find-named.ts';
import { LocalApiError } from '../../node/common/local-api-error.ts';
import type { NodeRules } from '../../node/forwarding/node-rules.ts';
import { taskPortVips } from '../../node/forwarding/task-port-address.ts';
import type { TaskPort } from '../../node/forwarding/task-ports.ts';
import type { EndpointIndex, VisibleEntry } from '../../node/gossip/endpoint-index.ts';
import { hostResolver } from '../../node/names/host-resolver.ts';
import type { Names } from '../../node/names/names.ts';
import type { NodeQueries } from '../../node/queries/node-queries.ts';
import type { DrainingDeps } from '../../node/tasks/draining.ts';
import type { FastPath } from '../../node/underlay/fast-path.ts';
import type { PeerSlots } from '../../node/underlay/peer-slots.ts';
import type { AssignmentSet } from '../../protocol/session-protocol.ts';
import type { Flows } from '../flows/flows.ts';
import type { CaptureNames } from './capture-target.ts';
import { Captures } from './captures.ts';
import {
  announcingNodes,
  type DigestReport,
  digestReports,
  type EndpointReport,
  type EndpointRequest,
  endpointReports,
} from './endpoint-report.ts';
import type { FastPathStatus } from './fast-path-report.ts';
import {
  type FlowNames,
  type FlowPage,
  type FlowRequest,
  type FlowSource,
  flowPage,
  withEjected,
} from './flow-report.ts';
import {
  type LookupReport,
  type LookupRequest,
  lookUp,
  type NamesReport,
  namesReport,
} from './name-lookup.ts';
import {
  type MemberReport,
  memberReports,
  type PeerReport,
  type PlacedPeer,
  peerName,
  peerReports,
} from './peer-report.ts';
import { checkRules, listRules } from './rule-report.ts';
import { Tracer } from './trace/tracer.ts';

/** Data sources of {@link Diagnostics}. The functions' results are never cached. */
export interface DiagnosticsDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly dataPlane: DataPlane;
  readonly queries: NodeQueries;
  readonly ejected: () => readonly EjectedBackend[];
  readonly slots: PeerSlots;
  readonly rules: NodeRules;
  readonly flowRecords: Flows;
  readonly assignments: () => AssignmentSet | undefined;
  /** Returns the switch ports of this node's tasks. */
  readonly ports: () => readonly NamedPort[];
  /** Returns the ports that this host publishes in host mode. */
  readonly taskPorts: () => readonly TaskPort[];
  /** Returns the id of the data plane's switch port for the host interface `weft0`. */
  readonly hostInterfacePortId: () => number | undefined;
  readonly members: () => readonly MemberView[];
  /** Returns the entries of all live nodes in the gossiped endpoint table. */
  readonly entries: () => readonly VisibleEntry[];
  /** Index of the endpoints and VTEPs that the nodes announce. */
  readonly view: Pick<EndpointIndex, 'announced' | 'endpoints' | 'vteps'>;
  /**
   * Waits until all live nodes have applied the endpoint announcements of this node and of `nodes`.
   * See {@link DrainingDeps.settled}.
   */
  readonly settled: DrainingDeps['settled'];
  /** DNS server of this node. Undefined if this node serves no DNS. */
  readonly names: Names | undefined;
  readonly fastPath: Pick<FastPath, 'report'>;
  /** Counts the local endpoints that have a TAP although their network may use the fast path. */
  readonly tapEndpoints: () => number;
}

/** Operator's view of this node's packets, flows, gossip and DNS, with ids resolved to names. */
export class Diagnostics {
  readonly captures: Captures;
  readonly tracer: Tracer;
  readonly #deps: DiagnosticsDeps;

  constructor(deps: DiagnosticsDeps) {
    this.#deps = deps;
    this.tracer = new Tracer({
      ...deps,
      names: () => this.#captureNames(),
      ruleName: (rule) => deps.rules.nameOf(rule) ?? 'a removed rule',
    });
    this.captures = new Captures({
      clock: deps.clock,
      capture: (filter) => deps.dataPlane.capture(filter),
      names: () => this.#captureNames(),
      ruleName: (rule) => deps.rules.nameOf(rule),
      application: `weft ${packageVersion()}`,
    });
  }

  /** Lists the traffic rules. See {@link listRules}. */
  rules(service?: string): ListedRule[] {
    return listRules(this.#deps.rules.book, service);
  }

  /** Explains what the traffic rules do with a client's traffic. See {@link checkRules}. */
  checkRules(query: RuleQuery): RuleCheck {
    return checkRules(this.#deps.rules.book, this.#deps.view, query);
  }

  /** Records of the cluster's accepted and refused flows. */
  get flowRecords(): Flows {
    return this.#deps.flowRecords;
  }

  /** Returns the traffic counters of each peer. */
  peers(): PeerReport[] {
    return peerReports(this.#peers(), this.#deps.dataPlane.peerCounters);
  }

  /** Returns the state and the usage of the fast path. */
  fastPath(): FastPathStatus {
    const { fastPath, dataPlane, tapEndpoints } = this.#deps;
    const { size = 0, capacity = 0 } = dataPlane.fastPathEntries ?? {};
    return { ...fastPath.report, entries: size, capacity, tapEndpoints: tapEndpoints() };
  }

  /**
   * Returns one page of the tracked connections. Reads the memory-mapped flow table and fast path
   * entries without involving a packet thread.
   *
   * @throws {LocalApiError} if the request names an unknown network, task or service. The error
   *   lists the known names.
   */
  flows(request: FlowRequest): FlowPage {
    const table = this.#deps.dataPlane.flowTable;
    const source: FlowSource = {
      capacity: table.capacity,
      read: (slot, nowMs) => table.read(slot, nowMs),
      entries: (nowMs) => this.#deps.dataPlane.fastPathEntries?.list(nowMs) ?? [],
    };
    const names = this.#flowNames();
    const page = flowPage(source, names, request, this.#deps.clock.epochMs());
    return withEjected(page, this.#deps.ejected(), names, request);
  }

  /** Returns the gossip members, with this node first. */
  members(): MemberReport[] {
    return memberReports(this.#deps.members(), announcingNodes(this.#deps.entries()));
  }

  /**
   * Returns the gossiped endpoints that match a request's filters.
   *
   * @throws {LocalApiError} if the request names an unknown network, service or node. The error
   *   lists the known names.
   */
  endpoints(request: EndpointRequest): EndpointReport[] {
    const { networks = [], services = [], tasks = [] } = this.#deps.assignments() ?? {};
    const names = { networks, services, tasks: tasks.map(namedTask) };
    return endpointReports(this.#deps.entries(), names, request);
  }

  /**
   * Waits up to 5 s until all live nodes have applied the currently announced endpoints of a
   * service.
   *
   * @returns the names of the nodes that did not confirm
   * @throws {LocalApiError} if there is no such service
   */
  async confirm(service: string): Promise<readonly string[]> {
    const holders = new Set(this.endpoints({ service }).map(({ nodeId }) => nodeId));
    const missing = await this.#deps.settled([...holders]);
    const names = new Map(announcingNodes(this.#deps.entries()).map(({ id, name }) => [id, name]));
    return missing.map((id) => names.get(id) ?? id);
  }

  /**
   * Returns hashes of the gossiped endpoint table, with which an operator can check that nodes
   * agree.
   */
  digests(): DigestReport[] {
    return digestReports(this.#deps.entries(), this.#deps.assignments()?.networks ?? []);
  }

  /**
   * Returns the addresses of this node's DNS server and the host's resolver configuration.
   *
   * @throws {LocalApiError} if this node serves no DNS
   */
  async names(): Promise<NamesReport> {
    return namesReport(requireNames(this.#deps.names), await hostResolver());
  }

  /**
   * Resolves a name by querying this node's own DNS server.
   *
   * @throws {LocalApiError} if the request names an unknown network, or the server does not respond
   */
  async lookUp(request: LookupRequest): Promise<readonly LookupReport[]> {
    const names = requireNames(this.#deps.names);
    const zones = names.zones();
    return await lookUp(request, {
      listening: names.listening(),
      networks: zones.networks(),
      nodes: zones.nodes(),
    });
  }

  #peers(): PlacedPeer[] {
    const { slots, view } = this.#deps;
    return Array.from(view.vteps(), (vtep) => ({ ...vtep, slot: slots.slotOf(vtep.address) }));
  }

  #captureNames(): CaptureNames {
    const { assignments, ports, hostInterfacePortId } = this.#deps;
    return {
      networks: assignments()?.networks ?? [],
      ports: ports(),
      hostInterfacePortId: hostInterfacePortId(),
      peers: this.#peers().map((peer) => {
        const address = formatIp(peer.address);
        const { node: id, slot } = peer;
        return { id, name: peerName(peer), aliases: [address], address, slot };
      }),
    };
  }

  #flowNames(): FlowNames {
    const { assignments, taskPorts, view } = this.#deps;
    const { networks = [], services = [], tasks = [] } = assignments() ?? {};
    const subnet6 = networks.find(({ ingress }) => ingress)?.subnet6;
    const byService = Map.groupBy(taskPorts(), ({ serviceId }) => serviceId);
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
