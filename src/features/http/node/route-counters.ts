import type { Loop, Scope } from '../../../core/scope.ts';
import type { AssignmentCache } from '../../../node/files/assignment-cache.ts';
import { NO_ROUTE_ID, ROUTE_TABLE, routesOf } from '../../../protocol/http-protocol.ts';
import type { RouteCounts } from '../../../protocol/messages/dashboard-messages.ts';
import { ROUTE_COUNTERS, STATUS_CLASSES } from '../../../protocol/messages/request-counts.ts';
import { routeName } from '../../../protocol/options/http-routes.ts';
import type { ServiceAssignment } from '../../../protocol/session-protocol.ts';
import type { LocalProxies } from './local-proxies.ts';
import { routeId } from './option-entries.ts';
import type { ProxySocket } from './proxy-socket.ts';

/** Interval between reads. It bounds the loss by a crash, and no counter wraps within it. */
const READ_INTERVAL_MS = 10_000;
/** Interval while a dashboard is open. */
const WATCHED_INTERVAL_MS = 2_000;
/** Interval while a proxy drains. It closes its socket at the stop signal. */
const DRAINING_INTERVAL_MS = 100;
/** Maximum time for which a scrape or a stop waits for a proxy. */
const READ_WAIT_MS = 1_000;
/** Length of the recent past, which consists of steps of {@link READ_INTERVAL_MS}. */
const RECENT_MS = 60_000;
/** Route and service of the requests without a route. No name has parentheses. */
const NO_ROUTE = { route: '(none)', service: '(none)' } as const;

type Names = Pick<RouteCounts, 'route' | 'service'>;
/** Numbers by route ID: the sum of the latencies, then the counters in the proxy's order. */
type Table = Map<string, readonly number[]>;

export interface RouteCountersDeps {
  readonly scope: Scope;
  readonly known: Pick<AssignmentCache, 'services' | 'task'>;
  readonly proxies: Pick<LocalProxies, 'forEach' | 'started'>;
}

/**
 * Requests of this node's proxies since the agent started. HAProxy counts them in 32 bits, and
 * this class adds up the increases, so the totals outlast a wrap and a proxy's task.
 */
export class RouteCounters {
  readonly #deps: RouteCountersDeps;
  readonly #loop: Loop;
  /** Last table of each proxy, by task ID. BOUNDED by the tasks of this node. */
  readonly #readings = new Map<string, Table>();
  /** Totals. This and every other table is BOUNDED by the routes. */
  readonly #totals: Table = new Map();
  /** Increases since a time of the monotonic clock, oldest first. BOUNDED by {@link RECENT_MS}. */
  #steps: { readonly fromMs: number; readonly table: Table }[] = [];
  #readAtMs = 0;
  #reading: Promise<unknown> | undefined;
  #index = { services: [] as readonly ServiceAssignment[], names: new Map<string, Names>() };

  constructor(deps: RouteCountersDeps) {
    this.#deps = deps;
    this.#loop = deps.scope.loop('HTTP counters', async () => {
      await this.#read();
      return this.#intervalMs();
    });
  }

  /** Follows a change of tasks. Without a local proxy, no timer runs. */
  wake(): void {
    const intervalMs = this.#intervalMs();
    if (intervalMs !== undefined) this.#loop.wake(intervalMs);
  }

  /** Counts a new proxy from zero. An earlier agent has already reported the past of any other. */
  addProxy(taskId: string): void {
    if (!this.#readings.has(taskId)) this.#readings.set(taskId, new Map());
  }

  /** Adds the proxies' latest requests to the totals, unless a proxy is slow to answer. */
  async catchUp(): Promise<void> {
    const { scope, proxies } = this.#deps;
    if (proxies.started.length > 0) await Promise.race([this.#read(), scope.pause(READ_WAIT_MS)]);
  }

  /** Returns the current totals of the routes that have had a request. */
  async totals(): Promise<RouteCounts[]> {
    await this.catchUp();
    return this.#describe([this.#totals]);
  }

  /** Returns the requests of about the last minute, without waiting for a proxy. */
  recent(): { readonly periodMs: number; readonly routes: RouteCounts[] } | undefined {
    const [first] = this.#steps;
    if (first === undefined || this.#deps.proxies.started.length === 0) return undefined;
    this.#loop.wake(WATCHED_INTERVAL_MS);
    const routes = this.#describe(this.#steps.map(({ table }) => table));
    return { periodMs: this.#readAtMs - first.fromMs, routes };
  }

  #intervalMs(): number | undefined {
    const { known, proxies } = this.#deps;
    const { started } = proxies;
    if (started.length === 0) return undefined;
    const isSteady = (id: string): boolean =>
      this.#readings.has(id) && known.task(id)?.desiredState === 'running';
    return started.every(isSteady) ? READ_INTERVAL_MS : DRAINING_INTERVAL_MS;
  }

  /** Reads all proxies, or joins a running read. */
  #read(): Promise<unknown> {
    const { scope, known, proxies } = this.#deps;
    for (const id of this.#readings.keys()) if (!known.task(id)) this.#readings.delete(id);
    // The doctor reports a proxy that does not answer, and its next answer has all requests.
    const skip = (error: unknown): void =>
      scope.log.debug({ error: String(error) }, 'cannot read the counters of an HTTP proxy');
    this.#reading ??= proxies
      .forEach(async (socket, taskId) => {
        await this.#readProxy(socket, taskId).catch(skip);
      })
      .catch(skip)
      .finally(() => {
        this.#reading = undefined;
      });
    return this.#reading;
  }

  async #readProxy(socket: ProxySocket, taskId: string): Promise<void> {
    const table = parseTable(await socket.send(`show table ${ROUTE_TABLE}`));
    const before = this.#readings.get(taskId) ?? table;
    // A proxy that exits may end its answer early, so absent entries keep their last reading.
    const reading = new Map([...before, ...table]);
    this.#readings.set(taskId, reading);
    const names = this.#names();
    const step = this.#currentStep();
    for (const [id, numbers] of table) {
      // Two threads may overwrite each other's sum, so a difference can be slightly negative.
      const increase = numbers.map((one, at) =>
        Math.max(0, (one - (before.get(id)?.[at] ?? 0)) | 0),
      );
      if (!names.has(id) || !increase.some(Boolean)) continue;
      add(this.#totals, id, increase);
      add(step, id, increase);
    }
    for (const id of table.keys()) {
      if (names.has(id)) continue;
      // HAProxy keeps the entry while a request uses it.
      if ((await socket.send(`clear table ${ROUTE_TABLE} key ${id}`)) === '') reading.delete(id);
    }
  }

  #currentStep(): Table {
    const nowMs = this.#deps.scope.clock.nowMs();
    const fromMs =
      nowMs - this.#readAtMs > RECENT_MS || this.#steps.length === 0 ? nowMs : this.#readAtMs;
    this.#readAtMs = nowMs;
    this.#steps = this.#steps.filter((step) => nowMs - step.fromMs <= RECENT_MS);
    const last = this.#steps.at(-1);
    if (last !== undefined && fromMs - last.fromMs < READ_INTERVAL_MS) return last.table;
    const table: Table = new Map();
    this.#steps.push({ fromMs, table });
    return table;
  }

  /** Returns the routes by ID, and forgets those that are gone or have another service. */
  #names(): ReadonlyMap<string, Names> {
    const { services } = this.#deps.known;
    if (services === this.#index.services) return this.#index.names;
    const names = new Map<string, Names>();
    if (services.some(({ httpProxy }) => httpProxy !== undefined)) {
      names.set(NO_ROUTE_ID, NO_ROUTE);
      for (const { name: service, http } of services) {
        for (const one of routesOf(http))
          names.set(routeId(one), { route: routeName(one), service });
      }
    }
    for (const [id, { service }] of this.#index.names) {
      if (names.get(id)?.service === service) continue;
      this.#totals.delete(id);
      for (const { table } of this.#steps) table.delete(id);
    }
    this.#index = { services, names };
    return names;
  }

  #describe(tables: readonly Table[]): RouteCounts[] {
    const names = this.#names();
    const sums: Table = new Map();
    for (const table of tables) for (const [id, numbers] of table) add(sums, id, numbers);
    return Array.from(sums, ([id, [latencySumMs = 0, ...counts]]) => ({
      ...(names.get(id) ?? NO_ROUTE),
      classes: counts.slice(0, STATUS_CLASSES.length),
      latencies: counts.slice(STATUS_CLASSES.length),
      latencySumMs,
    }));
  }
}

function add(table: Table, id: string, numbers: readonly number[]): void {
  const known = table.get(id);
  table.set(id, known?.map((one, at) => one + (numbers[at] ?? 0)) ?? numbers);
}

/** Parses lines such as `0x1: key=ID use=0 gpt0=9 gpc0=0 gpc1=2 …`. Skips incomplete ones. */
function parseTable(text: string): Table {
  const table: Table = new Map();
  for (const line of text.split('\n')) {
    const [, id] = / key=(\w+) /.exec(line) ?? [];
    const numbers = line.match(/(?<= gp[tc]\d+=)\d+/g)?.map(Number) ?? [];
    if (id !== undefined && numbers.length === 1 + ROUTE_COUNTERS) table.set(id, numbers);
  }
  return table;
}
