import type { StoreEvent } from '../../core/store.ts';
import type { LoadReport, ServiceLoad } from '../../protocol/load-protocol.ts';
import type { ConnectionCounts } from '../../protocol/messages/backend-results.ts';
import type { ManagerContext } from '../state/manager-context.ts';
import { tableOfKey } from '../state/record-keys.ts';
import type { NodeRecord, ServiceRecord } from '../state/records.ts';

/** Timeout after which a node's report counts as missing. An idle node may thus lose one report. */
const REPORT_TIMEOUT_MS = 15_000;

export interface ServiceUsage {
  readonly connections: number;
  /** Time of the last report with any connection or waiting client, on the monotonic clock. */
  readonly usedAtMs: number;
  /** Nodes that are not down and whose report is missing. */
  readonly silent: readonly NodeRecord[];
}

interface NodeLoad {
  readonly atMs: number;
  readonly connections: number;
  /** Open connections by task ID. */
  readonly open: ReadonlyMap<string, number>;
}

interface ServiceEntry {
  /** Last report of each node. BOUNDED by the number of nodes. */
  readonly byNode: Map<string, NodeLoad>;
  usedAtMs: number;
  /** Time of the last report of a direct connection during a canary update. */
  bypassedAtMs?: number;
  /** Sums by task ID. BOUNDED by the service's tasks. */
  readonly results: Map<string, ConnectionCounts>;
}

/** The nodes' load reports during one leadership term. Ignores unknown services and tasks. */
export class ClusterLoad {
  readonly #context: ManagerContext;
  readonly #onAwaited: (serviceId: string) => void;
  /** Entries by service ID. BOUNDED by the number of services. */
  readonly #services = new Map<string, ServiceEntry>();
  /** Serving tasks and deaf canaries by node ID. BOUNDED by the numbers of nodes and tasks. */
  readonly #listed = new Map<string, Readonly<Record<'serving' | 'deaf', ReadonlySet<string>>>>();

  /** @param onAwaited - Receives each service for which a client waits. */
  constructor(context: ManagerContext, onAwaited: (serviceId: string) => void) {
    this.#context = context;
    this.#onAwaited = onAwaited;
    context.state.subscribe((changes) => this.#forgetDeleted(changes), context.scope.signal);
  }

  accept(nodeId: string, { services, serving, deaf = [] }: LoadReport): void {
    const { state } = this.#context;
    const own = (ids: readonly string[]): ReadonlySet<string> =>
      new Set(ids.filter((taskId) => state.find('tasks', taskId)?.nodeId === nodeId));
    this.#listed.set(nodeId, { serving: own(serving), deaf: own(deaf) });
    for (const load of services) {
      const service = state.find('services', load.serviceId);
      if (service === undefined) continue;
      this.#add(nodeId, service, load);
      if (load.isAwaited) this.#onAwaited(service.id);
    }
  }

  /** Adds up a service's load. A silent node keeps its last value until the node is down. */
  usageOf(serviceId: string): ServiceUsage {
    const { state, clock } = this.#context;
    const entry = this.#services.get(serviceId);
    const silent: NodeRecord[] = [];
    let connections = 0;
    for (const node of state.all('nodes')) {
      if (node.state === 'down') continue;
      const load = entry?.byNode.get(node.id);
      connections += load?.connections ?? 0;
      if (load === undefined || clock.nowMs() - load.atMs > REPORT_TIMEOUT_MS) silent.push(node);
    }
    return { connections, usedAtMs: entry?.usedAtMs ?? Number.NEGATIVE_INFINITY, silent };
  }

  /** Returns the number of a task's open connections, or 0 if no node measures the service. */
  openOf(serviceId: string, taskId: string): number {
    let sum = 0;
    for (const { atMs, open } of this.#services.get(serviceId)?.byNode.values() ?? []) {
      if (this.#context.clock.nowMs() - atMs <= REPORT_TIMEOUT_MS) sum += open.get(taskId) ?? 0;
    }
    return sum;
  }

  /** Returns the results of each task's connections. The sums grow during canary updates. */
  resultsOf(serviceId: string): ReadonlyMap<string, ConnectionCounts> {
    return this.#services.get(serviceId)?.results ?? new Map();
  }

  /** Checks whether a node has reported a direct connection since a time of the monotonic clock. */
  isBypassed(serviceId: string, sinceMs: number): boolean {
    return (this.#services.get(serviceId)?.bypassedAtMs ?? Number.NEGATIVE_INFINITY) >= sinceMs;
  }

  /** Checks whether a task that arrives by rebalancing accepts connections. */
  isServing(nodeId: string, taskId: string): boolean {
    return this.#listed.get(nodeId)?.serving.has(taskId) === true;
  }

  /** Checks whether a canary task lacks a port that the other tasks serve. Older agents report none. */
  isDeaf(nodeId: string, taskId: string): boolean {
    return this.#listed.get(nodeId)?.deaf.has(taskId) === true;
  }

  #add(nodeId: string, service: ServiceRecord, load: ServiceLoad): void {
    const { state, clock } = this.#context;
    const entry: ServiceEntry = this.#services.get(service.id) ?? {
      byNode: new Map(),
      usedAtMs: Number.NEGATIVE_INFINITY,
      results: new Map(),
    };
    this.#services.set(service.id, entry);
    const open = new Map<string, number>();
    for (const { taskId, ...counts } of load.tasks) {
      if (state.find('tasks', taskId)?.serviceId !== service.id) continue;
      open.set(taskId, counts.open);
      const { good = 0, failed = 0, httpErrors: known = 0 } = entry.results.get(taskId) ?? {};
      const sums = { good: good + counts.good, failed: failed + counts.failed };
      const httpErrors = known + (counts.httpErrors ?? 0);
      if (httpErrors > 0) entry.results.set(taskId, { ...sums, httpErrors });
      else if (sums.good + sums.failed > 0) entry.results.set(taskId, sums);
    }
    entry.byNode.set(nodeId, { atMs: clock.nowMs(), connections: load.connections, open });
    if (load.isUsed || load.isAwaited) entry.usedAtMs = clock.nowMs();
    if (load.isBypassed) entry.bypassedAtMs = clock.nowMs();
  }

  #forgetDeleted(changes: readonly StoreEvent[]): void {
    for (const change of changes) {
      if (change.kind !== 'delete') continue;
      const table = tableOfKey(change.key);
      const { id = '', serviceId = '' } = change.previous.value as Record<string, string>;
      if (table === 'services') this.#services.delete(id);
      if (table === 'tasks') this.#services.get(serviceId)?.results.delete(id);
      if (table !== 'nodes') continue;
      this.#listed.delete(id);
      for (const { byNode } of this.#services.values()) byNode.delete(id);
    }
  }
}
