import type { Clock } from '../../core/capabilities.ts';
import { formatIp } from '../../core/ip.ts';
import { type DataPlane, FLOW_CAPACITY } from '../../dataplane/data-plane.ts';
import type { MemberView } from '../../gossip/member.ts';
import { mapFile } from '../../io/linux/mapped-file.ts';
import { packageVersion } from '../../io/package-version.ts';
import type { AssignmentSet } from '../../manager/protocol/session-protocol.ts';
import { flowTableBytes } from '../../routing-mesh/flow-table.ts';
import { FlowTableReader } from '../../routing-mesh/flow-table-reader.ts';
import { type NamedPort, namedTask } from '../common/find-named.ts';
import { LocalApiError } from '../common/local-api-error.ts';
import { hostResolver } from '../names/host-resolver.ts';
import type { Names } from '../names/names.ts';
import type { EndpointIndex, VisibleEntry } from '../tables/endpoint-index.ts';
import type { PeerSlots } from '../tables/peer-slots.ts';
import { taskPortVips } from '../tables/task-port-address.ts';
import type { TaskPort } from '../tables/task-ports.ts';
import type { DrainingDeps } from '../tasks/draining.ts';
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
import { type FlowNames, type FlowPage, type FlowRequest, flowPage } from './flow-report.ts';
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

/** What {@link Diagnostics} looks at. All functions are asked anew each time. */
export interface DiagnosticsDeps {
  readonly clock: Clock;
  readonly dataPlane: DataPlane;
  /** The file that the packet thread's flow table lives in. */
  readonly flowFile: string;
  readonly slots: PeerSlots;
  readonly assignments: () => AssignmentSet | undefined;
  /** Ports of this node's tasks. */
  readonly ports: () => readonly NamedPort[];
  /** Ports of this host that lead to one of its tasks. */
  readonly taskPorts: () => readonly TaskPort[];
  /** Id of the host's own port. */
  readonly hostPortId: () => number | undefined;
  readonly members: () => readonly MemberView[];
  /** What gossip shows. */
  readonly entries: () => readonly VisibleEntry[];
  /** What the nodes announce. */
  readonly view: Pick<EndpointIndex, 'endpoints' | 'vteps'>;
  /** See {@link DrainingDeps.settled}. */
  readonly settled: DrainingDeps['settled'];
  /** Undefined if this node answers for none. */
  readonly names: Names | undefined;
}

/** What an operator can see of the packets of this node, under the names that people use. */
export class Diagnostics {
  readonly captures: Captures;
  readonly #deps: DiagnosticsDeps;
  #flows: FlowTableReader | undefined;

  constructor(deps: DiagnosticsDeps) {
    this.#deps = deps;
    this.captures = new Captures({
      clock: deps.clock,
      capture: (filter) => deps.dataPlane.capture(filter),
      names: () => this.#captureNames(),
      application: `weft ${packageVersion()}`,
    });
  }

  /** What went to and came from each other node. */
  peers(): PeerReport[] {
    return peerReports(this.#peers(), this.#deps.dataPlane.peerCounters);
  }

  /**
   * Some of the flows that are live now. The packet thread is not asked: its table is read where it lies.
   *
   * @throws {LocalApiError} if the request names something that is not here, with what is
   */
  flows(request: FlowRequest): FlowPage {
    this.#flows ??= new FlowTableReader(
      mapFile(this.#deps.flowFile, flowTableBytes(FLOW_CAPACITY)),
      FLOW_CAPACITY,
    );
    return flowPage(this.#flows, this.#flowNames(), request, this.#deps.clock.epochMs());
  }

  /** The members that gossip knows, this node first. */
  members(): MemberReport[] {
    return memberReports(this.#deps.members(), announcingNodes(this.#deps.entries()));
  }

  /**
   * The endpoints that gossip shows.
   *
   * @throws {LocalApiError} if the request names something that is not here, with what is
   */
  endpoints(request: EndpointRequest): EndpointReport[] {
    const { networks = [], services = [], tasks = [] } = this.#deps.assignments() ?? {};
    const names = { networks, services, tasks: tasks.map(namedTask) };
    return endpointReports(this.#deps.entries(), names, request);
  }

  /**
   * Waits until all live nodes balance by the endpoints of a service as they are announced now, for 5 s at most.
   *
   * @returns the nodes that have not confirmed that
   * @throws {LocalApiError} if there is no such service
   */
  async confirm(service: string): Promise<readonly string[]> {
    const holders = new Set(this.endpoints({ service }).map(({ nodeId }) => nodeId));
    const missing = await this.#deps.settled([...holders]);
    const names = new Map(announcingNodes(this.#deps.entries()).map(({ id, name }) => [id, name]));
    return missing.map((id) => names.get(id) ?? id);
  }

  /** The same in a few numbers, by which nodes are compared. */
  digests(): DigestReport[] {
    return digestReports(this.#deps.entries(), this.#deps.assignments()?.networks ?? []);
  }

  /**
   * Where names are asked for, and how the host's programs find them.
   *
   * @throws {LocalApiError} if this node answers for none
   */
  async names(): Promise<NamesReport> {
    return namesReport(requireNames(this.#deps.names), await hostResolver());
  }

  /**
   * What a name leads to: this node's own server is asked.
   *
   * @throws {LocalApiError} if the request names something that is not here, or nothing answers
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
    const { assignments, ports, hostPortId } = this.#deps;
    return {
      networks: assignments()?.networks ?? [],
      ports: ports(),
      hostPortId: hostPortId(),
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
  throw new LocalApiError(503, 'This node answers for no names: its agent runs with --dns off');
}
