import { isSameJson } from '../../../core/json-values.ts';
import { canaryAssignmentOf } from '../../../manager/objects/canary-updates.ts';
import { slotAssignmentsOf } from '../../../manager/objects/slot-ids.ts';
import type { PartWork, SharedAssignments } from '../../../manager/orchestration/term.ts';
import {
  type ClusterState,
  type RecordChange,
  versionsOf,
} from '../../../manager/state/cluster-state.ts';
import type { NodeRecord, ServiceRecord } from '../../../manager/state/records.ts';
import { isFinished } from '../../../manager/state/task-states.ts';
import type {
  BalancingAssignment,
  WeightAssignment,
} from '../../../protocol/balancing-protocol.ts';
import {
  holdMsOf,
  readPolicies,
  type WeightRule,
} from '../../../protocol/options/service-policies.ts';
import type { NodeAssignment, ServiceAssignment } from '../../../protocol/session-protocol.ts';

type Shared = Pick<SharedAssignments, 'services' | 'nodes'>;

/**
 * Builder of the load-balancing settings of services, and of the node traits that these settings
 * use. The settings depend on services, nodes and tasks, so they have a cache of their own.
 */
export class BalancingAssignments implements PartWork {
  readonly #view: ClusterState;
  /** Settings of the services that have any, by ID. BOUNDED by the services. */
  readonly #settings = new Map<string, BalancingAssignment>();
  /** IDs of the services whose settings may be outdated. BOUNDED by the services. */
  readonly #outdated: Set<string>;
  /** Last service with its settings, by the plain assignment. Sessions compare by identity. */
  readonly #extended = new WeakMap<ServiceAssignment, ServiceAssignment>();
  #last: { plain: Shared; nodesAt: number; result: Shared } | undefined;

  /** Follows `view` until `signal` aborts. */
  constructor(view: ClusterState, signal: AbortSignal) {
    this.#view = view;
    this.#outdated = new Set(Array.from(view.all('services'), ({ id }) => id));
    view.follow((change) => this.#note(change), signal);
  }

  /** Adds the settings to the services, and the host names and labels in use to the nodes. */
  assign(plain: Shared): Shared {
    this.#updateSettings();
    if (this.#settings.size === 0) return plain;
    const last = this.#last;
    const nodesAt = this.#view.changedAt('nodes');
    const isSame = last?.plain.services === plain.services && last.plain.nodes === plain.nodes;
    if (isSame && last.nodesAt === nodesAt) return last.result;
    const services = new Map(plain.services);
    for (const [id, balancing] of this.#settings) {
      const service = plain.services.get(id);
      if (service !== undefined) services.set(id, this.#extend(service, balancing));
    }
    const used = usedTraits([...this.#settings.values()]);
    const nodes = extended(plain.nodes, (id) => traitsOf(this.#view.find('nodes', id), used));
    const result = { services, nodes };
    this.#last = { plain, nodesAt, result };
    return result;
  }

  #note(change: RecordChange): void {
    if (change.table === 'services') this.#outdated.add(change.id);
    if (this.#settings.size === 0) return;
    // Settings can name slots, which follow from the service's tasks and their nodes.
    const onNode = change.table === 'nodes' ? this.#view.tasksOfNode(change.id) : [];
    for (const { serviceId } of change.table === 'tasks' ? versionsOf(change) : onNode) {
      if (this.#settings.has(serviceId)) this.#outdated.add(serviceId);
    }
  }

  #updateSettings(): void {
    for (const id of this.#outdated) {
      const service = this.#view.find('services', id);
      const balancing = service === undefined ? {} : this.#balancingOf(service);
      if (isSameJson(balancing, this.#settings.get(id) ?? {})) continue;
      if (Object.keys(balancing).length > 0) this.#settings.set(id, balancing);
      else this.#settings.delete(id);
      this.#last = undefined;
    }
    this.#outdated.clear();
  }

  #extend(service: ServiceAssignment, balancing: BalancingAssignment): ServiceAssignment {
    const known = this.#extended.get(service);
    if (known?.balancing === balancing) return known;
    const result = { ...service, balancing };
    this.#extended.set(service, result);
    return result;
  }

  #balancingOf(service: ServiceRecord): BalancingAssignment {
    const policies = readPolicies(service.spec.Labels);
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
}

function usedTraits(settings: readonly BalancingAssignment[]): UsedTraits {
  const selectors = settings.flatMap(({ weights = [], prefer }) => [
    ...weights,
    ...(prefer ? [prefer] : []),
  ]);
  return {
    hostnames: new Set(selectors.flatMap((one) => ('hostname' in one ? one.hostname : []))),
    labels: new Set(selectors.flatMap((one) => ('label' in one ? one.label : []))),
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
