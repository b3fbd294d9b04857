import { AddressMap } from '../../../core/net/address-map.ts';
import { parseIp } from '../../../core/net/ip.ts';
import type { Loop, Scope } from '../../../core/scope.ts';
import type { AssignmentCache } from '../../../node/files/assignment-cache.ts';
import type { EndpointIndex } from '../../../node/gossip/endpoint-index.ts';
import { FAILURE_RING } from '../../../protocol/http-protocol.ts';
import type { BackendResults } from '../../../protocol/messages/backend-results.ts';
import type { ServiceAssignment } from '../../../protocol/session-protocol.ts';
import type { FlowEvent } from '../../../routing-mesh/connections/flow-event.ts';
import type { TableClock } from '../../../routing-mesh/connections/table-clock.ts';
import type { LocalProxies } from './local-proxies.ts';

/** Interval between reads. A connection's record lasts until the proxy uses its port again. */
const READ_INTERVAL_MS = 250;
/** Maximum error of the times of HAProxy and of the packet threads, which both cache the clock. */
const CLOCK_SLACK_MS = 100;
/** Pattern of an entry, which HAProxy puts into angle brackets unless its configuration is older. */
const FAILURE = /(?<=^|<)[\d.]+ \d+ \d+ \d+(?=>?$)/gm;

/** Request with a 5xx response. See {@link FAILURE_RING}. */
interface Failure {
  readonly vip: string;
  readonly port: number;
  readonly startMs: number;
  readonly endMs: number;
}

export interface CanaryErrorsDeps {
  readonly scope: Scope;
  readonly known: Pick<AssignmentCache, 'services'>;
  readonly view: Pick<EndpointIndex, 'ofService'>;
  readonly proxies: Pick<LocalProxies, 'forEach' | 'started'>;
  readonly tableClock: Pick<TableClock, 'toEpochMs'>;
  /** Visits the answered connections, including those that have just ended. */
  readonly listConnections: (visit: (flow: FlowEvent) => void) => Promise<void>;
}

/**
 * Counter of the 5xx responses of each task during a canary update. Each request then has its own
 * connection. The proxy knows its source port, and the connection table knows its task.
 */
export class CanaryErrors {
  readonly #deps: CanaryErrorsDeps;
  readonly #loop: Loop;
  /** Counts by service and task ID. BOUNDED by the tasks of the current canary updates. */
  #counts = new Map<string, Map<string, number>>();
  /** Newest counted line of each proxy's ring, by task ID. BOUNDED by the tasks of this node. */
  readonly #lastLines = new Map<string, string | undefined>();

  constructor(deps: CanaryErrorsDeps) {
    this.#deps = deps;
    this.#loop = deps.scope.loop('5xx responses of canaries', () => this.#turn());
  }

  /** Follows a change of services or tasks. A timer runs only for a canary and a local proxy. */
  wake(): void {
    if (this.#watched().length > 0) this.#loop.wake(READ_INTERVAL_MS);
  }

  /** Returns a source with the counts of `results`, and with the 5xx responses. */
  addedTo(results: BackendResults): BackendResults {
    return {
      counts: (serviceId) => {
        const counts = new Map(results.counts(serviceId));
        for (const [taskId, httpErrors] of this.#counts.get(serviceId) ?? [])
          counts.set(taskId, { good: 0, failed: 0, ...counts.get(taskId), httpErrors });
        return counts;
      },
    };
  }

  #watched(): ServiceAssignment[] {
    const { known, proxies } = this.#deps;
    if (proxies.started.length === 0) return [];
    return known.services.filter(({ http, balancing }) => http && balancing?.canary);
  }

  async #turn(): Promise<number | undefined> {
    const services = this.#watched();
    this.#counts = new Map(services.map(({ id }) => [id, this.#counts.get(id) ?? new Map()]));
    if (services.length === 0) return undefined;
    const failures = await this.#newFailures();
    if (failures.length > 0) await this.#count(failures, services);
    return READ_INTERVAL_MS;
  }

  async #newFailures(): Promise<Failure[]> {
    const { proxies } = this.#deps;
    const { started } = proxies;
    for (const id of this.#lastLines.keys()) if (!started.includes(id)) this.#lastLines.delete(id);
    const failures: Failure[] = [];
    await proxies.forEach(async (socket, taskId) => {
      // A read does not empty the ring.
      const answer = await socket.send(`show events ${FAILURE_RING}`);
      const lines = [...(answer.match(FAILURE) ?? [])];
      const last = this.#lastLines.get(taskId);
      this.#lastLines.set(taskId, lines.at(-1) ?? last);
      for (const line of lines.slice(lines.lastIndexOf(last ?? '') + 1)) {
        const [vip = '', port, startMs, endMs] = line.split(' ');
        failures.push({ vip, port: Number(port), startMs: Number(startMs), endMs: Number(endMs) });
      }
    });
    return failures;
  }

  async #count(failures: Failure[], services: readonly ServiceAssignment[]): Promise<void> {
    const { view, tableClock, listConnections } = this.#deps;
    const byVip = new AddressMap<{ id: string; vip: string; tasks: AddressMap<string> }>();
    for (const { id, http } of services) {
      const tasks = new AddressMap<string>();
      for (const { record } of view.ofService(id)) tasks.set(record.address, record.taskId);
      if (http !== undefined) byVip.set(parseIp(http.vip), { id, vip: http.vip, tasks });
    }
    const byPort = Map.groupBy(failures, ({ port }) => port);
    await listConnections((flow) => {
      const open = byPort.get(flow.clientPort);
      const service = open && byVip.find(flow.vip);
      const taskId = service?.tasks.find(flow.server);
      if (open === undefined || service === undefined || taskId === undefined) return;
      const startMs = tableClock.toEpochMs(flow.startMs);
      const at = open.findIndex((one) => one.vip === service.vip && isDuring(startMs, one));
      if (at < 0) return;
      open.splice(at, 1);
      const counts = this.#counts.get(service.id);
      counts?.set(taskId, (counts.get(taskId) ?? 0) + 1);
    });
  }
}

function isDuring(atMs: number, { startMs, endMs }: Failure): boolean {
  return atMs >= startMs - CLOCK_SLACK_MS && atMs <= endMs + CLOCK_SLACK_MS;
}
