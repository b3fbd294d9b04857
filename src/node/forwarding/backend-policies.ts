import type {
  BalancingAssignment,
  SlotAssignment,
  WeightAssignment,
} from '../../protocol/balancing-protocol.ts';
import { SAME_SITE } from '../../protocol/options/service-policies.ts';
import type { NodeAssignment } from '../../protocol/session-protocol.ts';
import type { MeshSlot } from '../../routing-mesh/client-slots.ts';
import type { MeshBackend, MeshBalancing, MeshService } from '../../routing-mesh/service-table.ts';
import type { EndpointRecord } from '../gossip/announcements.ts';
import type { Announced } from '../gossip/endpoint-index.ts';

type Traits = Pick<NodeAssignment, 'hostname' | 'labels'>;

/** Task with its node. The task need not have an endpoint. */
interface Placed {
  readonly by: { readonly node: string; readonly isSelf: boolean };
  readonly record: Pick<EndpointRecord, 'taskId' | 'weight' | 'ramp'>;
}

/** Host names and labels of the nodes, as far as the policies of any service use them. */
export interface NodeTraits {
  readonly self: string;
  readonly own: Traits | undefined;
  /** Traits by node ID. The map is BOUNDED by the nodes of the cluster. */
  readonly byId: ReadonlyMap<string, Traits>;
  /** IDs of the peers in this node's site. */
  readonly sameSite?: ReadonlySet<string> | undefined;
}

export const NO_TRAITS: NodeTraits = { self: '', own: undefined, byId: new Map() };

/** Returns `known` if no trait has changed. `self` is the ID of this node. */
export function readNodeTraits(
  self: string,
  nodes: readonly NodeAssignment[],
  known: NodeTraits,
  sameSite?: ReadonlySet<string>,
): NodeTraits {
  const described = nodes.filter(({ hostname, labels }) => (hostname ?? labels) !== undefined);
  const isKnown =
    self === known.self &&
    sameSite === known.sameSite &&
    described.length === known.byId.size &&
    described.every((node) => known.byId.get(node.id) === node);
  if (isKnown) return known;
  const byId = new Map(described.map((node) => [node.id, node]));
  return { self, own: byId.get(self), byId, sameSite };
}

/** Load-balancing settings of one service, applied to the service's endpoints. */
export class BackendPolicies {
  readonly #balancing: BalancingAssignment;
  readonly #nodes: NodeTraits;
  readonly #canaries: ReadonlySet<string>;

  constructor(balancing: BalancingAssignment | undefined, nodes: NodeTraits) {
    this.#balancing = balancing ?? {};
    this.#nodes = nodes;
    this.#canaries = new Set(balancing?.canary?.taskIds);
  }

  /** Returns the settings that the packet threads need. */
  settingsOf(serviceId: string, hasGroups = false): Pick<MeshService, 'serviceId' | 'balancing'> {
    const { policy, clientTimeoutMs, holdMs, canary } = this.#balancing;
    const balancing: MeshBalancing = {
      ...(policy && { policy }),
      ...(clientTimeoutMs === undefined ? {} : { clientTimeoutMs }),
      // Some client of a group is always active, so remembered groups would never reach a new task.
      ...(hasGroups && policy === 'client' && { hasGroups, clientTimeoutMs: 0 }),
      ...(holdMs === undefined ? {} : { holdMs }),
      ...(canary && { canaryShare: canary.share }),
    };
    return Object.keys(balancing).length === 0 ? {} : { serviceId, balancing };
  }

  /** Multiplies an endpoint's own weight by the service's first weight that selects the endpoint. */
  weightOf(endpoint: Placed): number {
    const rule = this.#balancing.weights?.find((one) => this.#selects(one, endpoint));
    return (endpoint.record.weight ?? 1) * (rule?.weight ?? 1);
  }

  flagsOf(endpoint: Placed): Pick<MeshBackend, 'canary' | 'preferred' | 'ramp'> {
    const { taskId, ramp } = endpoint.record;
    return {
      ...(this.#canaries.has(taskId) && { canary: true }),
      ...(this.#isPreferred(endpoint) && { preferred: true }),
      ...(ramp !== undefined && this.#balancing.slowStartMs !== undefined && { ramp }),
    };
  }

  /**
   * Returns the slots of the policy `client`. Suspicions and ejections have no influence on them.
   *
   * @param endpoints - Reachable endpoints behind the VIP.
   */
  slotsOf(endpoints: readonly Announced[]): Pick<MeshService, 'slots'> {
    if (this.#balancing.policy !== 'client') return {};
    const byTask = new Map(endpoints.map((one) => [one.record.taskId, one]));
    const active = [...byTask].filter(([, { record }]) => record.state === 'active');
    const assigned = this.#balancing.slots ?? active.map(([id]) => ({ id, taskIds: [id] }));
    const slots = assigned.flatMap((slot) => {
      const isCanary = (id: string): boolean => this.#canaries.has(id);
      const [old, canaries] = [
        slot.taskIds.filter((id) => !isCanary(id)),
        slot.taskIds.filter(isCanary),
      ];
      const groups =
        canaries.length === 0 ? [old] : [old, canaries].filter((ids) => ids.length > 0);
      return groups.map((taskIds) => this.#slotOf({ ...slot, taskIds }, byTask));
    });
    return { slots };
  }

  /** Gives a slot to its first active task, or else to the task for which its clients wait. */
  #slotOf(
    { id, nodeId = '', taskIds }: SlotAssignment,
    byTask: ReadonlyMap<string, Announced>,
  ): MeshSlot {
    const taskId =
      taskIds.find((one) => byTask.get(one)?.record.state === 'active') ?? taskIds[0] ?? '';
    const endpoint = byTask.get(taskId);
    const task = endpoint ?? {
      by: { node: nodeId, isSelf: nodeId === this.#nodes.self },
      record: { taskId },
    };
    // A new slot must not take clients that would have to start on another task.
    const isStarting = taskId === id && endpoint?.record.state === 'warm';
    const state = isStarting ? 'draining' : 'active';
    return { id, taskId, state, weight: this.weightOf(task), ...this.flagsOf(task) };
  }

  #selects(rule: WeightAssignment, { by, record }: Placed): boolean {
    if ('taskIds' in rule) return rule.taskIds.includes(record.taskId);
    const node = this.#nodes.byId.get(by.node);
    if ('hostname' in rule) return node?.hostname === rule.hostname;
    return labelOf(node, rule.label) === rule.value;
  }

  #isPreferred({ by }: Placed): boolean {
    const { prefer } = this.#balancing;
    if (prefer === undefined) return false;
    if ('sameNode' in prefer) return by.isSelf;
    const zone = labelOf(this.#nodes.own, prefer.label);
    if (zone === undefined && prefer.label === SAME_SITE) {
      return by.isSelf || this.#nodes.sameSite?.has(by.node) === true;
    }
    return zone !== undefined && labelOf(this.#nodes.byId.get(by.node), prefer.label) === zone;
  }
}

/** Returns the value of a node's label. A name such as `constructor` finds no inherited property. */
function labelOf(node: Traits | undefined, name: string): string | undefined {
  const labels = node?.labels ?? {};
  return Object.hasOwn(labels, name) ? labels[name] : undefined;
}
