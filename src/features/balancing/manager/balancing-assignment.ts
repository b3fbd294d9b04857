import { canaryAssignmentOf } from '../../../manager/objects/canary-updates.ts';
import { slotAssignmentsOf } from '../../../manager/objects/slot-ids.ts';
import type { PartWork, SharedAssignments } from '../../../manager/orchestration/term.ts';
import type { ClusterState } from '../../../manager/state/cluster-state.ts';
import type { NodeRecord, ServiceRecord } from '../../../manager/state/records.ts';
import { isFinished } from '../../../manager/state/task-states.ts';
import type {
  BalancingAssignment,
  WeightAssignment,
} from '../../../protocol/balancing-protocol.ts';
import {
  holdMsOf,
  readPolicies,
  type ServicePolicies,
  type WeightRule,
} from '../../../protocol/options/service-policies.ts';
import type { NodeAssignment } from '../../../protocol/session-protocol.ts';

type Shared = Pick<SharedAssignments, 'services' | 'nodes'>;

/**
 * Builder of the load-balancing settings of services, and of the node traits that these settings
 * use. The settings depend on services, nodes and tasks, so they have a cache of their own.
 */
export class BalancingAssignments implements PartWork {
  readonly #view: ClusterState;
  readonly #policies = new WeakMap<ServiceRecord, ServicePolicies>();
  /** Last input and result. `tasksAt` is the revision of the tasks, if any setting names slots. */
  #last: { plain: Shared; result: Shared; tasksAt: number | undefined } | undefined;

  constructor(view: ClusterState) {
    this.#view = view;
  }

  /** Adds the settings to the services, and the host names and labels in use to the nodes. */
  assign(plain: Shared): Shared {
    const last = this.#last;
    const tasksAt = this.#view.changedAt('tasks');
    const isSame = last?.plain.services === plain.services && last.plain.nodes === plain.nodes;
    if (isSame && (last.tasksAt ?? tasksAt) === tasksAt) return last.result;
    const settings = new Map<string, BalancingAssignment>();
    for (const service of this.#view.all('services')) {
      const balancing = this.#balancingOf(service);
      if (Object.keys(balancing).length > 0) settings.set(service.id, balancing);
    }
    const services = extended(plain.services, (id) => {
      const balancing = settings.get(id);
      return balancing && { balancing };
    });
    const used = usedTraits([...settings.values()]);
    const nodes = extended(plain.nodes, (id) => traitsOf(this.#view.find('nodes', id), used));
    const result = { services, nodes };
    this.#last = { plain, result, tasksAt: used.hasSlots ? tasksAt : undefined };
    return result;
  }

  #balancingOf(service: ServiceRecord): BalancingAssignment {
    const policies = this.#policies.get(service) ?? readPolicies(service.spec.Labels);
    this.#policies.set(service, policies);
    const { balance = 'maglev', clientTimeoutMs, prefer, weights, slowStartMs = 0 } = policies;
    const holdMs = holdMsOf(policies);
    const canary = canaryAssignmentOf(service);
    const slots = balance === 'client' ? slotAssignmentsOf(this.#view, service) : [];
    return {
      ...(balance !== 'maglev' && { policy: balance }),
      ...(balance === 'client' && clientTimeoutMs !== undefined && { clientTimeoutMs }),
      ...(slots.length > 0 && { slots }),
      ...(prefer?.kind === 'same-node' && { prefer: { sameNode: true } }),
      ...(prefer?.kind === 'label' && { prefer: { label: prefer.name } }),
      ...(weights && { weights: weights.map((rule) => this.#weightOf(service, rule)) }),
      ...(slowStartMs > 0 && { slowStartMs }),
      ...(holdMs > 0 && { holdMs }),
      ...(policies.proxyDelayMs !== undefined && { proxyDelayMs: policies.proxyDelayMs }),
      ...(policies.outlierDetection === false && { outlierDetection: false }),
      ...(canary && { canary }),
    };
  }

  /** Converts a weight rule. Nodes do not know the slots of other nodes' tasks, so they get IDs. */
  #weightOf({ id }: ServiceRecord, rule: WeightRule): WeightAssignment {
    const { weight } = rule;
    if (rule.kind === 'node') return { hostname: rule.hostname, weight };
    if (rule.kind === 'label') return { label: rule.name, value: rule.value, weight };
    const tasks = [...this.#view.tasksOfService(id)].filter(
      ({ slot, status }) => slot === rule.slot && !isFinished(status.state),
    );
    return { taskIds: tasks.map((task) => task.id).sort(), weight };
  }
}

/** Host names and names of labels that any service's weights or preference use. */
interface UsedTraits {
  readonly hostnames: ReadonlySet<string>;
  readonly labels: ReadonlySet<string>;
  readonly hasSlots: boolean;
}

function usedTraits(settings: readonly BalancingAssignment[]): UsedTraits {
  const selectors = settings.flatMap(({ weights = [], prefer }) => [
    ...weights,
    ...(prefer ? [prefer] : []),
  ]);
  return {
    hostnames: new Set(selectors.flatMap((one) => ('hostname' in one ? one.hostname : []))),
    labels: new Set(selectors.flatMap((one) => ('label' in one ? one.label : []))),
    hasSlots:
      selectors.some((one) => 'taskIds' in one) ||
      settings.some(({ policy }) => policy === 'client'),
  };
}

function traitsOf(
  node: NodeRecord | undefined,
  used: UsedTraits,
): Partial<NodeAssignment> | undefined {
  if (node === undefined) return undefined;
  const { hostname } = node.description;
  const labels = Object.entries(node.labels).filter(([name]) => used.labels.has(name));
  if (labels.length === 0 && !used.hostnames.has(hostname)) return undefined;
  return {
    ...(used.hostnames.has(hostname) && { hostname }),
    ...(labels.length > 0 && { labels: Object.fromEntries(labels) }),
  };
}

/** Adds fields to the values of a map. Returns the same map if no value gets a field. */
function extended<A>(
  plain: ReadonlyMap<string, A>,
  fieldsOf: (id: string) => Partial<A> | undefined,
): ReadonlyMap<string, A> {
  let result: Map<string, A> | undefined;
  for (const [id, value] of plain) {
    const fields = fieldsOf(id);
    if (fields === undefined) continue;
    result ??= new Map(plain);
    result.set(id, { ...value, ...fields });
  }
  return result ?? plain;
}
