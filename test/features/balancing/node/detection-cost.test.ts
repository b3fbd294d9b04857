// Compares outlier detection on and off in a queueing simulation. The nodes run the real detection
// on a test clock. One node has four tasks, and the other nodes have the clients.

import { mock } from 'node:test';
import { setImmediate as settle } from 'node:timers/promises';
import { Hono } from 'hono';
import { test } from 'tap';
import { parseIpv4 } from '../../../../src/core/net/address.ts';
import { AddressWords } from '../../../../src/core/net/address-words.ts';
import { PROTO_TCP } from '../../../../src/core/net/packet.ts';
import type { Json } from '../../../../src/core/store.ts';
import { Outliers, type OutliersDeps } from '../../../../src/features/balancing/node/outliers.ts';
import type { PortActivity } from '../../../../src/io/linux/listeners.ts';
import { EndpointIndex } from '../../../../src/node/gossip/endpoint-index.ts';
import type { QueryEnv } from '../../../../src/node/queries/node-queries.ts';
import { serveRoutes } from '../../../../src/protocol/http/route-server.ts';
import { type AnySent, type Route, splitRequest } from '../../../../src/protocol/route.ts';
import { BackendChoice, withTried } from '../../../../src/routing-mesh/backend-choice.ts';
import { FlowEvent } from '../../../../src/routing-mesh/connections/flow-event.ts';
import { rehash } from '../../../../src/routing-mesh/flow-hash.ts';
import { timerScope } from '../../../support/scopes.ts';

const SEEDS = Array.from({ length: Number(process.env.OUTLIER_RUNS ?? 3) }, (_, at) => at + 1);
const STEP_MS = 25;
const GOSSIP_MS = 200;
/** Time after which a client repeats its SYN (RFC 6298). */
const SYN_MS = 1_000;
const TIMEOUT_MS = 10_000;
const VIP = '10.0.1.2';
const BACKENDS = [0, 1, 2, 3].map(
  (at) =>
    ({
      id: `t${at}`,
      address: parseIpv4(`10.0.1.1${at}`),
      scope: 1,
      weight: 1,
      state: 'active',
    }) as const,
);

type Condition = 'works' | 'stands' | 'refuses' | 'unreachable';

interface Workload {
  readonly seconds: number;
  /** Requests per second. */
  readonly rate: number;
  /** Number of nodes that share the requests. The default is 1. */
  readonly entries?: number;
  /** Number of requests that a task serves at a time. */
  readonly workers: number;
  /** Returns the work of a request for a random number from 0 to 1. */
  readonly workMs: (draw: number) => number;
  readonly condition?: (task: number, nowMs: number) => Condition;
  /** Checks whether the agent of the tasks answers no query. */
  readonly isSilent?: (nowMs: number) => boolean;
}

/** Node with clients. */
interface Entry {
  readonly view: EndpointIndex;
  readonly outliers: Outliers;
  choice: BackendChoice;
  /** Backends of `choice`, which differ from {@link BACKENDS} only by their ejection. */
  backends: readonly { readonly id: string; readonly ejected?: boolean }[];
}

interface Request {
  readonly id: number;
  readonly startMs: number;
  readonly entry: Entry;
  leftMs: number;
  tried: number;
}

class Simulation {
  nowMs = 0;
  /** Durations of the answered requests. */
  readonly times: number[] = [];
  /** Number of SYNs that met a task which did not work. */
  hits = 0;
  /** Last time at which a node with clients avoided a task. */
  avoidedMs = 0;
  readonly #workload: Workload;
  readonly #tasks = BACKENDS.map(() => ({
    queue: [] as Request[],
    busy: [] as Request[],
    sent: 0,
  }));
  readonly #views: readonly EndpointIndex[];
  readonly #scope = timerScope({ nowMs: () => this.nowMs, epochMs: () => this.nowMs });
  readonly #entries: readonly Entry[];
  #routes: Hono<QueryEnv> | undefined;

  constructor(workload: Workload, isOn: boolean) {
    this.#workload = workload;
    const fronts = Array.from({ length: workload.entries ?? 1 }, (_, at) => `front-${at}`);
    this.#views = [...fronts, 'back'].map((node) => new EndpointIndex(node));
    const added = BACKENDS.map(({ id }, at) => ({
      key: id,
      value: {
        ...{ networkId: 'n', address: `10.0.1.1${at}`, mac: '02:00:00:00:00:06' },
        ...{ serviceId: 's', taskId: id, state: 'active', primary: true },
      },
    }));
    for (const view of this.#views) view.change({ node: 'back', added, changed: [], removed: [] });
    const choice = new BackendChoice(BACKENDS, [], 0, []);
    // The last node's routes answer all queries.
    const nodes = this.#views.map((view) => ({
      view,
      outliers: this.#startNode(view, isOn),
      choice,
      backends: BACKENDS,
    }));
    this.#entries = nodes.slice(0, -1);
  }

  async run(seed: number): Promise<void> {
    const { seconds, rate, workMs } = this.#workload;
    for (let id = 0; this.nowMs < seconds * 1_000 + TIMEOUT_MS; this.nowMs += STEP_MS) {
      mock.timers.tick(STEP_MS);
      await settle();
      for (const entry of this.#entries) this.#followEjections(entry);
      for (; id < seconds * rate && (id * 1_000) / rate <= this.nowMs; id++) {
        const leftMs = workMs((rehash(id, seed) >>> 0) / 2 ** 32);
        const entry = this.#entries[id % this.#entries.length]!;
        this.#connect({ id: rehash(id, -seed), startMs: this.nowMs, entry, leftMs, tried: 0 });
      }
      for (const at of BACKENDS.keys()) this.#work(at);
    }
    await this.#scope.close();
    await settle();
  }

  #startNode(view: EndpointIndex, isOn: boolean): Outliers {
    const balancing = isOn ? {} : { outlierDetection: false };
    const service = { id: 's', name: 'web', vips: [{ address: VIP }], balancing };
    const json = async (_: string, route: Route, { body }: AnySent) => {
      if (this.#workload.isSilent?.(this.nowMs)) throw new Error('timeout');
      const [method, path] = splitRequest(route.request);
      const request = { method, body: JSON.stringify(body) };
      return await (await this.#routes!.request(path, request)).json();
    };
    const serve: OutliersDeps['queries']['serve'] = (routes, handlers) => {
      this.#routes = new Hono();
      serveRoutes(this.#routes, routes, handlers);
    };
    const outliers = new Outliers({
      roundTripOf: () => 0,
      scope: this.#scope.child(),
      view,
      known: { services: [service], service: () => service },
      queries: { json, serve },
      connections: { peek: () => false },
      announce: (key: string, value: Json | undefined) => this.#gossip(view.self, key, value),
      inNetnsOf: async (taskId: string) => this.#sockets(Number(taskId.slice(1))),
      onDoubt() {},
    } as unknown as OutliersDeps);
    outliers.servicesChanged();
    return outliers;
  }

  #gossip(node: string, key: string, value: Json | undefined): void {
    const [changed, removed] = value === undefined ? [[], [key]] : [[{ key, value }], []];
    for (const view of this.#views) {
      const delayMs = view.self === node ? 0 : GOSSIP_MS;
      setTimeout(() => view.change({ node, added: [], changed, removed }), delayMs);
    }
  }

  #followEjections(entry: Entry): void {
    const { view } = entry;
    const service = { scope: 1, vip: 2, gateway: 1, backends: BACKENDS };
    const { backends } = view.ejections.mark(service, 's', view.ofService('s'), view.self);
    if (backends.some(({ ejected }) => ejected)) this.avoidedMs = this.nowMs;
    const isSame = backends.every(({ ejected }, at) => ejected === entry.backends[at]?.ejected);
    if (!isSame) entry.choice = new BackendChoice(backends, [], 0, [entry.choice]);
    entry.backends = backends;
  }

  #condition(at: number): Condition {
    return this.#workload.condition?.(at, this.nowMs) ?? 'works';
  }

  #sockets(at: number): PortActivity {
    const { queue, sent } = this.#tasks[at]!;
    const isListening = this.#condition(at) !== 'refuses';
    return { isListening, hasOtherPort: false, unaccepted: queue.length, sentSegments: sent };
  }

  #connect(request: Request): void {
    const at = request.entry.choice.byHash(request.id, request.tried, 80);
    request.tried = withTried(request.tried, at);
    const condition = this.#condition(at);
    if (condition !== 'works') this.hits += 1;
    if (condition === 'refuses') {
      this.#report(at, request, { kind: 'end', end: 'port-closed' });
      this.#connect(request);
    } else if (condition === 'unreachable') {
      setTimeout(() => {
        this.#report(at, request, { kind: 'unanswered' });
        this.#connect(request);
      }, SYN_MS);
    } else {
      this.#report(at, request, { kind: 'open' });
      this.#tasks[at]!.queue.push(request);
    }
  }

  #work(at: number): void {
    const task = this.#tasks[at]!;
    if (this.#condition(at) === 'stands') return;
    task.busy.push(...task.queue.splice(0, this.#workload.workers - task.busy.length));
    for (const request of task.busy) {
      request.leftMs -= STEP_MS;
      if (request.leftMs > 0) continue;
      task.sent += 1;
      this.#report(at, request, { kind: 'end', end: 'fin' });
      const tookMs = this.nowMs + STEP_MS - request.startMs;
      if (tookMs <= TIMEOUT_MS) this.times.push(tookMs);
    }
    task.busy = task.busy.filter(({ leftMs }) => leftMs > 0);
  }

  #report(at: number, { id, startMs, entry }: Request, fields: Partial<FlowEvent>): void {
    const [vip, server] = [AddressWords.of(parseIpv4(VIP)), AddressWords.of(BACKENDS[at]!.address)];
    const flow = { id, startMs, protocol: PROTO_TCP, hasVip: true, vip, server, serverPort: 80 };
    entry.outliers.observe(Object.assign(new FlowEvent(), flow, fields));
  }
}

async function simulate(workload: Workload, isOn: boolean, seed = 1) {
  mock.timers.enable({ apis: ['setTimeout'] });
  const simulation = new Simulation(workload, isOn);
  await simulation.run(seed).finally(() => mock.timers.reset());
  const { times, hits, avoidedMs } = simulation;
  const requests = workload.seconds * workload.rate;
  const p90Ms = times.sort((a, b) => a - b)[Math.floor(requests * 0.9)] ?? TIMEOUT_MS;
  return { failed: requests - times.length, p90Ms, hits, avoidedMs };
}

/** Adds up several runs, because in one run a single diverted request can change a long queue. */
async function sumOf(workload: Workload, isOn: boolean) {
  const sum = { failed: 0, p90Ms: 0 };
  for (const seed of SEEDS) {
    const { failed, p90Ms } = await simulate(workload, isOn, seed);
    sum.failed += failed;
    sum.p90Ms += p90Ms;
  }
  return sum;
}

const SERIAL = { seconds: 120, rate: 20, workers: 1 };
const QUICK = { seconds: 120, rate: 10, workers: 1_000, workMs: () => STEP_MS };
const pausing = (offsetMs: number): Workload => ({
  ...QUICK,
  condition: (task, nowMs) => ((nowMs + task * offsetMs) % 20_000 >= 17_000 ? 'stands' : 'works'),
});
const HEALTHY: Readonly<Record<string, Workload>> = {
  'a half busy server with some long requests': {
    ...SERIAL,
    workMs: (draw) => (draw < 0.02 ? 2_500 : 50),
  },
  'a server at 80 % of its capacity': { ...SERIAL, workMs: (draw) => (draw < 0.02 ? 3_000 : 100) },
  'a server whose requests all take long': {
    ...SERIAL,
    rate: 1,
    workMs: (draw) => 1_000 + draw * 3_000,
  },
  'a pool of workers with short queues': {
    ...SERIAL,
    rate: 40,
    workers: 4,
    workMs: (draw) => 100 + draw * 500,
  },
  'garbage collections in turn': pausing(5_000),
  'overlapping garbage collections': pausing(1_000),
  'long polls': { ...QUICK, workMs: () => 8_000 },
};

for (const [name, healthy] of Object.entries(HEALTHY)) {
  test(`detection does no harm to ${name}`, { timeout: 120_000 }, async (t) => {
    for (const entries of [1, 4]) {
      const [off, on] = [
        await sumOf({ ...healthy, entries }, false),
        await sumOf({ ...healthy, entries }, true),
      ];
      const figures = `failed ${on.failed} : ${off.failed}, p90 ${on.p90Ms} : ${off.p90Ms} ms`;
      t.ok(on.failed <= off.failed && on.p90Ms <= 1.1 * off.p90Ms, `${entries} nodes: ${figures}`);
    }
  });
}

const FAULT = { fromMs: 10_000, toMs: 55_000 };
const isFaulty = (nowMs: number): boolean => nowMs >= FAULT.fromMs && nowMs < FAULT.toMs;
const faulty = (condition: Condition): Workload => ({
  ...QUICK,
  seconds: 90,
  rate: 40,
  condition: (task, nowMs) => (task === 0 && isFaulty(nowMs) ? condition : 'works'),
});

for (const [name, workload, shareMax, lateMs] of [
  ['frozen task', faulty('stands'), 0.02, 1_000],
  ['refusing task', faulty('refuses'), 0.05, 1_000],
  ['task behind a firewall', faulty('unreachable'), 0.3, 30_000],
  ['task of a silent agent', { ...faulty('unreachable'), isSilent: isFaulty }, 0.3, 1_500],
] as const) {
  test(`a ${name} gets few connections, and returns after its recovery`, async (t) => {
    const [off, on] = [await simulate(workload, false), await simulate(workload, true)];
    t.ok(on.hits <= shareMax * off.hits, `${on.hits} : ${off.hits} connections`);
    t.ok(on.failed <= shareMax * off.failed, `${on.failed} : ${off.failed} failed`);
    t.ok(on.avoidedMs <= FAULT.toMs + lateMs, `avoided until ${on.avoidedMs} ms`);
  });
}
