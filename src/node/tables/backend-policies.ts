import type {
  BalancingAssignment,
  WeightAssignment,
} from '../../manager/protocol/balancing-protocol.ts';
import type { NodeAssignment } from '../../manager/protocol/session-protocol.ts';
import type { MeshBackend, MeshBalancing, MeshService } from '../../routing-mesh/service-table.ts';
import type { Announced } from './endpoint-index.ts';

type Traits = Pick<NodeAssignment, 'hostname' | 'labels'>;

/** Host names and labels of the nodes, as far as the policies of any service use them. */
export interface NodeTraits {
  readonly own: Traits | undefined;
  /** Traits by node ID. The map is BOUNDED by the nodes of the cluster. */
  readonly byId: ReadonlyMap<string, Traits>;
}

export const NO_TRAITS: NodeTraits = { own: undefined, byId: new Map() };

/**
 * Collects the traits of the assigned nodes. Returns `known` if no trait has changed.
 *
 * @param self - ID of this node.
 */
export function readNodeTraits(
  self: string,
  nodes: readonly NodeAssignment[],
  known: NodeTraits,
): NodeTraits {
  const described = nodes.filter(({ hostname, labels }) => (hostname ?? labels) !== undefined);
  const isKnown =
    described.length === known.byId.size &&
    described.every((node) => known.byId.get(node.id) === node);
  if (isKnown) return known;
  const byId = new Map(described.map((node) => [node.id, node]));
  return { own: byId.get(self), byId };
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
  settingsOf(serviceId: string): Pick<MeshService, 'serviceId' | 'balancing'> {
    const { policy, clientTimeoutMs, holdMs, canary } = this.#balancing;
    const balancing: MeshBalancing = {
      ...(policy && { policy }),
      ...(clientTimeoutMs === undefined ? {} : { clientTimeoutMs }),
      ...(holdMs === undefined ? {} : { holdMs }),
      ...(canary && { canaryShare: canary.share }),
    };
    return Object.keys(balancing).length === 0 ? {} : { serviceId, balancing };
  }

  /** Multiplies an endpoint's own weight by the service's first weight that selects the endpoint. */
  weightOf(endpoint: Announced): number {
    const rule = this.#balancing.weights?.find((one) => this.#selects(one, endpoint));
    return (endpoint.record.weight ?? 1) * (rule?.weight ?? 1);
  }

  flagsOf(endpoint: Announced): Pick<MeshBackend, 'canary' | 'preferred' | 'ramp'> {
    const { taskId, ramp } = endpoint.record;
    return {
      ...(this.#canaries.has(taskId) && { canary: true }),
      ...(this.#isPreferred(endpoint) && { preferred: true }),
      ...(ramp !== undefined && this.#balancing.slowStartMs !== undefined && { ramp }),
    };
  }

  #selects(rule: WeightAssignment, { by, record }: Announced): boolean {
    if ('taskIds' in rule) return rule.taskIds.includes(record.taskId);
    const node = this.#nodes.byId.get(by.node);
    if ('hostname' in rule) return node?.hostname === rule.hostname;
    return labelOf(node, rule.label) === rule.value;
  }

  #isPreferred({ by }: Announced): boolean {
    const { prefer } = this.#balancing;
    if (prefer === undefined) return false;
    if ('sameNode' in prefer) return by.isSelf;
    const zone = labelOf(this.#nodes.own, prefer.label);
    return zone !== undefined && labelOf(this.#nodes.byId.get(by.node), prefer.label) === zone;
  }
}

/** Returns the value of a node's label. A name such as `constructor` finds no inherited property. */
function labelOf(node: Traits | undefined, name: string): string | undefined {
  const labels = node?.labels ?? {};
  return Object.hasOwn(labels, name) ? labels[name] : undefined;
}
