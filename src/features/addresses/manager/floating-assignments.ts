import { isSameJson } from '../../../core/json-values.ts';
import {
  constraintsOf,
  deviceOf,
  floatingAddressesOf,
} from '../../../manager/objects/floating-index.ts';
import { hasFeature } from '../../../manager/objects/node-features.ts';
import { isShuttingDown } from '../../../manager/objects/node-shutdown.ts';
import type { PartWork, SharedAssignments } from '../../../manager/orchestration/term.ts';
import { membersOf } from '../../../manager/state/cluster.ts';
import type { ClusterState, StateView } from '../../../manager/state/cluster-state.ts';
import type { FloatingEntry } from '../../../manager/state/floating-records.ts';
import type { NodeRecord, ServiceRecord } from '../../../manager/state/records.ts';
import { meetsPlacement } from '../../../protocol/constraints.ts';
import { isIngressPort } from '../../../protocol/docker/service-spec.ts';
import type { FloatingAssignment } from '../../../protocol/floating-protocol.ts';
import { ACCESS_WARNING } from '../../../protocol/options/access-labels.ts';

/** Tables from which the assignments of floating addresses follow. */
const SOURCES = ['addresses', 'address-pools', 'services', 'nodes'] as const;

export interface Candidates {
  readonly nodes: readonly NodeRecord[];
  /** Reason why `nodes` is empty. */
  readonly reason?: string;
}

/** Includes the nodes that are down, because nodes detect failures without a manager. */
export function candidatesOf(view: StateView, entry: FloatingEntry): Candidates {
  let nodes = membersOf(view);
  // A node can change its advertised address after it has joined.
  const user = nodes.find(({ advertiseAddress }) => advertiseAddress === entry.address);
  if (user !== undefined) {
    return { nodes: [], reason: `node ${user.description.hostname} advertises the address` };
  }
  const owner = nodes.find(({ description }) => description.localAddress === entry.address);
  if (owner !== undefined) {
    return { nodes: [], reason: `it is the local address of node ${owner.description.hostname}` };
  }
  const placement = { Constraints: constraintsOf(view, entry) };
  const feature = deviceOf(view, entry) === undefined ? 'floating-addresses' : 'address-interfaces';
  const filters: readonly (readonly [string, (node: NodeRecord) => boolean])[] = [
    ['no node meets the constraints', (node) => meetsPlacement(node, placement)],
    // Sites behind NAT may use the same subnet, and only the operator knows which one is meant.
    [
      'all suitable nodes are behind NAT, expected a constraint that selects one site',
      (node) => node.description.localAddress === undefined || placement.Constraints.length > 0,
    ],
    ['all suitable nodes are drained', (node) => node.availability !== 'drain'],
    ['all suitable nodes run an older weft', (node) => hasFeature(node.description, feature)],
  ];
  for (const [reason, passes] of filters) {
    nodes = nodes.filter(passes);
    if (nodes.length === 0) return { nodes, reason };
  }
  // Without a successor, a node keeps the address during its drain.
  const staying = nodes.filter((node) => !isShuttingDown(node));
  return { nodes: staying.some(({ state }) => state !== 'down') ? staying : nodes };
}

/** Cache of the floating addresses in the form that every node receives. */
export class FloatingAssignments implements PartWork {
  readonly #state: ClusterState;
  #changedAt: number | undefined;
  #assignments: readonly FloatingAssignment[] = [];

  constructor(state: ClusterState) {
    this.#state = state;
  }

  assign(): Partial<SharedAssignments> {
    const state = this.#state;
    const changedAt = Math.max(...SOURCES.map((table) => state.changedAt(table)));
    if (changedAt === this.#changedAt) return { addresses: this.#assignments };
    const next = floatingAddressesOf(state)
      .map((entry) => ({ entry, device: deviceOf(state, entry) }))
      .map(({ entry, device }) => ({
        address: entry.address,
        ...(entry.service && { serviceId: entry.service.id }),
        ...(device !== undefined && { device }),
        nodeIds: candidatesOf(state, entry)
          .nodes.map(({ id }) => id)
          .sort(),
      }))
      .sort((a, b) => (a.address < b.address ? -1 : 1));
    if (!isSameJson(next, this.#assignments)) this.#assignments = next;
    this.#changedAt = changedAt;
    return { addresses: this.#assignments };
  }
}

/** Warns that an update has opened a service's ports on the nodes, as a client does that omits the label. */
export function floatingWarnings(
  _: StateView,
  service: ServiceRecord,
  before?: ServiceRecord,
): string[] {
  const isReturned = before?.addresses !== undefined && service.addresses === undefined;
  if (!isReturned || !service.ports.some(isIngressPort)) return [];
  return [
    `${ACCESS_WARNING}service ${service.spec.Name} has no floating address any more, so its ports now answer on every node`,
  ];
}
