import { setTimeout as delay } from 'node:timers/promises';
import type { HttpClient } from '../../src/io/http/http-client.ts';
import { startCluster } from '../../test/support/lab/cluster.ts';
import { Lab } from '../../test/support/lab/lab.ts';
import { buildPackage } from '../package.ts';
import { type BenchOptions, type Row, row } from '../rows.ts';
import { type PassTimes, passTimesBetween, readPassTimes } from './control-passes.ts';
import { quantile } from './quantile.ts';
import { createNetwork, createService, SimulatedNodes } from './simulated-nodes.ts';

const NODES = 20;
const SERVICES = 200;
const REPLICAS = 5;
/**
 * Number of services in the baseline cluster. A cost that grows linearly is one tenth as large in
 * that cluster.
 */
const SERVICES_SMALL = 20;
const TENTH = 'tenth';
const TENTH_TIMES_10 = 'tenth-x10';
/** Maximum number of concurrent create or update requests. */
const CONCURRENT_REQUESTS = 4;
/** Interval at which the client lists services and tasks. */
const POLL_INTERVAL_MS = 100;
const WAIT_MS = 300_000;

const PHASES = ['create', 'roll', 'drain'] as const;
type Phase = (typeof PHASES)[number];

/** Measurements of one phase: create, rolling update or drain. */
interface PhaseFigures {
  readonly seconds: number;
  /** Latency of each API request during the phase. */
  readonly latenciesMs: readonly number[];
  readonly passes: PassTimes;
}

type Figures = Readonly<Record<Phase, PhaseFigures>>;

/** Service in the response to `GET /services`. */
interface ApiService {
  readonly ID: string;
  readonly Version: { readonly Index: number };
  readonly Spec: { readonly TaskTemplate: { readonly ContainerSpec: object } };
}

interface ApiTask {
  readonly NodeID?: string;
  readonly DesiredState: string;
  readonly Status: { readonly State: string };
  readonly Spec: { readonly ContainerSpec: { readonly Env?: readonly string[] } };
}

const name = (phase: Phase): string =>
  phase === 'drain' ? 'drain-node' : `${phase}-${SERVICES}-services`;

/** Names of the rows that {@link controlScaleRows} yields. */
export const controlScaleRowNames: readonly string[] = PHASES.flatMap((phase) => [
  name(phase),
  `${phase}-api-p99`,
  `${phase}-reconcile-p99`,
  `${phase}-reconcile-max`,
]);

/** Names of the baselines that {@link controlScaleRows} compares with. */
export const controlScalePeers: readonly string[] = [TENTH, TENTH_TIMES_10];

/**
 * Measures one real manager, including its cluster store and API socket, with {@link NODES}
 * simulated nodes.
 *
 * The benchmark creates services of {@link REPLICAS} tasks each, updates all services, and drains
 * one node. Meanwhile a client keeps listing services and tasks. The baseline is the same run with
 * a tenth of the services.
 */
export async function* controlScaleRows({ only }: BenchOptions): AsyncGenerator<Row> {
  const small = await measure(SERVICES_SMALL);
  const large = await measure(SERVICES);
  for (const phase of PHASES) {
    const [ours, tenth] = [large[phase], small[phase]];
    const p99Ms = ({ latenciesMs }: PhaseFigures): number[] => [quantile(latenciesMs, 0.99)];
    const rows = [
      row(name(phase), 's', [ours.seconds], TENTH_TIMES_10, [tenth.seconds * 10]),
      row(`${phase}-api-p99`, 'ms', p99Ms(ours), TENTH, p99Ms(tenth)),
      row(`${phase}-reconcile-p99`, 'ms', [ours.passes.p99Ms], TENTH, [tenth.passes.p99Ms]),
      row(`${phase}-reconcile-max`, 'ms', [ours.passes.maxMs], TENTH, [tenth.passes.maxMs]),
    ];
    for (const made of rows) if (only?.includes(made.name) ?? true) yield made;
  }
}

async function measure(services: number): Promise<Figures> {
  const lab = new Lab();
  try {
    const cluster = await startCluster(lab, 1, [], await buildPackage());
    await SimulatedNodes.join(lab, [cluster.manager], NODES);
    const client = new MeasuredClient(cluster.manager.api);
    const phase = async (work: () => Promise<void>): Promise<PhaseFigures> => {
      const before = await readPassTimes(cluster);
      client.latenciesMs = [];
      const startMs = performance.now();
      await work();
      const seconds = (performance.now() - startMs) / 1_000;
      const { latenciesMs } = client;
      return {
        seconds,
        latenciesMs,
        passes: passTimesBetween(before, await readPassTimes(cluster)),
      };
    };
    return {
      create: await phase(() => createAll(client, services)),
      roll: await phase(() => rollAll(client, services)),
      drain: await phase(() => drainOne(client, services)),
    };
  } finally {
    await lab.close();
  }
}

/** API client that records the latency of each request. */
class MeasuredClient {
  readonly #api: HttpClient;
  latenciesMs: number[] = [];

  constructor(api: HttpClient) {
    this.#api = api;
  }

  async json(...request: Parameters<HttpClient['json']>): Promise<unknown> {
    const startMs = performance.now();
    const answer = await this.#api.json(...request);
    this.latenciesMs.push(performance.now() - startMs);
    return answer;
  }
}

async function createAll(client: MeasuredClient, services: number): Promise<void> {
  await createNetwork(client);
  const create = (index: number): Promise<unknown> =>
    createService(client, `service${index}`, REPLICAS);
  await Promise.all([
    forEach(
      Array.from({ length: services }, (_, index) => index),
      create,
    ),
    untilRunning(client, services * REPLICAS, () => true),
  ]);
}

/** Updates all services. Each update replaces all tasks of its service at once. */
async function rollAll(client: MeasuredClient, services: number): Promise<void> {
  const all = (await client.json('GET', '/services')) as readonly ApiService[];
  const update = ({ ID, Version, Spec }: ApiService): Promise<unknown> => {
    const { TaskTemplate } = Spec;
    const ContainerSpec = { ...TaskTemplate.ContainerSpec, Env: ['ROLLED=1'] };
    const body = { ...Spec, TaskTemplate: { ...TaskTemplate, ContainerSpec } };
    return client.json('POST', `/services/${ID}/update`, {
      query: { version: Version.Index },
      body,
    });
  };
  await Promise.all([
    forEach(all, update),
    untilRunning(client, services * REPLICAS, ({ Spec }) => Spec.ContainerSpec.Env !== undefined),
  ]);
}

async function drainOne(client: MeasuredClient, services: number): Promise<void> {
  const [node] = (await client.json('GET', '/nodes/simulated1').then((one) => [one])) as [
    { readonly ID: string; readonly Version: { readonly Index: number }; readonly Spec: object },
  ];
  await client.json('POST', `/nodes/${node.ID}/update`, {
    query: { version: node.Version.Index },
    body: { ...node.Spec, Availability: 'drain' },
  });
  await untilRunning(client, services * REPLICAS, ({ NodeID }) => NodeID !== node.ID);
}

/**
 * Polls until exactly `count` tasks have the desired state `running`, and all of them run and
 * satisfy `isRight`.
 */
async function untilRunning(
  client: MeasuredClient,
  count: number,
  isRight: (task: ApiTask) => boolean,
): Promise<void> {
  const deadlineMs = performance.now() + WAIT_MS;
  for (;;) {
    await client.json('GET', '/services');
    const tasks = (await client.json('GET', '/tasks')) as readonly ApiTask[];
    const wanted = tasks.filter(({ DesiredState }) => DesiredState === 'running');
    const right = wanted.filter((task) => task.Status.State === 'running' && isRight(task));
    if (right.length === count && wanted.length === count) return;
    if (performance.now() > deadlineMs) {
      throw new Error(`${right.length} of ${count} tasks run after ${WAIT_MS / 1_000} s`);
    }
    await delay(POLL_INTERVAL_MS);
  }
}

/** Calls `work` for each item, with at most {@link CONCURRENT_REQUESTS} calls in progress. */
async function forEach<Item>(
  items: readonly Item[],
  work: (item: Item) => Promise<unknown>,
): Promise<void> {
  const left = items.values();
  const worker = async (): Promise<void> => {
    for (const item of left) await work(item);
  };
  await Promise.all(Array.from({ length: CONCURRENT_REQUESTS }, worker));
}
