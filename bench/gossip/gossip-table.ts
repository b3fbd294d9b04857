import { type ChildProcess, fork } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';
import { type BenchOptions, type Row, row } from '../rows.ts';
import { AGENT_PEERS, AGENT_ROWS, agentRows } from './gossip-table-agent.ts';
import { OWNERS, ownerAddress, ownersOf, textBytes } from './gossip-table-load.ts';

/**
 * Number of endpoints per node in the measured table. The baseline table has
 * {@link PER_NODE_SMALL}.
 */
const PER_NODE = 1_000;
const PER_NODE_SMALL = 1;
const PREFIX = `table-${PER_NODE * OWNERS}`;
const SMALL = `table-${PER_NODE_SMALL * OWNERS}`;
const GOSSIP_PORT = 17_946;
/**
 * Maximum number of new nodes that join one after another. Three samples are enough for a median.
 */
const FRESH_MAX = 3;
/** Period over which the benchmark measures the traffic of idle nodes. */
const REST_MS = 10_000;
/** Number of endpoint updates in one measurement. */
const UPDATES = 100;
const UPDATE_EVERY_MS = 200;
/** Delay until the broadcasts of the previous step have ended. */
const SETTLE_MS = 5_000;
const EQUAL_MS_MAX = 60_000;

const ROWS = [
  'memory',
  'sync',
  'sync-cpu',
  'sync-longest-block',
  'update-cpu-owner',
  'update-cpu-receiver',
  'traffic',
  'update-traffic',
] as const;
const PEERS = ['json-text', 'tcp-copy', 'serving-node', 'fresh-node', SMALL];

/** Configuration of a child process that runs gossip-table-node.ts. */
export interface NodeSetup {
  /**
   * Nodes that the process runs: the first owner (`serve`), all other owners (`others`), or one
   * node with an empty table (`fresh`).
   */
  readonly role: 'serve' | 'others' | 'fresh';
  /** Name of the node. Only the `fresh` role uses this field and `address`. */
  readonly name: string;
  readonly address: string;
  readonly port: number;
  /** Gossip encryption key, in hexadecimal. */
  readonly key: string;
  readonly perNode: number;
}

/** Request to a child process that runs gossip nodes. */
export type NodeRequest =
  | { readonly kind: 'join'; readonly address: string; readonly entries: number }
  | { readonly kind: 'update'; readonly count: number; readonly everyMs: number }
  | { readonly kind: 'offer'; readonly bytes: number }
  | { readonly kind: 'copy'; readonly port: number; readonly bytes: number }
  | { readonly kind: 'leave' | 'meter' | 'summary' | 'memory' };

/** Measurements of a child process since the previous `meter` request. */
export interface Meter {
  /** Bytes that all nodes of the process sent in packets and streams. */
  readonly bytesSent: number;
  /** Longest delay of the event loop. */
  readonly blockMs: number;
  /** CPU time of all threads of the process. */
  readonly cpuMs: number;
  /**
   * Total CPU time of the received packets that changed the endpoint table. `receivedUpdates`
   * counts these packets.
   */
  readonly receiveCpuMicroseconds: number;
  readonly receivedUpdates: number;
}

/** Lists the rows of the endpoint table benchmark, in output order. */
export function gossipTableRows(): string[] {
  return [...ROWS.map((name) => `${PREFIX}-${name}`), ...AGENT_ROWS];
}

/** Lists the baselines that the endpoint table benchmark compares with. */
export function gossipTablePeers(): string[] {
  return [...PEERS, ...AGENT_PEERS];
}

/**
 * Measures gossip with a table of 100,000 endpoints: 100 owner nodes with 1,000 endpoints each.
 *
 * The nodes run on loopback with encryption and compression, as in an agent. One process runs the
 * first owner, and a second process runs the other 99. New nodes with empty tables join through the
 * first owner. gossip-table-agent.ts then repeats the load with two real agents in network
 * namespaces.
 */
export async function* benchGossipTable({ only, peers, runs }: BenchOptions): AsyncGenerator<Row> {
  const isWanted = (name: string): boolean => only?.includes(name) ?? true;
  const rows: Row[] = [];
  if (ROWS.some((name) => isWanted(`${PREFIX}-${name}`))) rows.push(...(await tableRows(runs)));
  if (AGENT_ROWS.some(isWanted)) rows.push(...(await agentRows()));
  for (const one of rows) {
    if (isWanted(one.name) && (peers?.includes(one.peer) ?? true)) yield one;
  }
}

async function tableRows(runs: number): Promise<Row[]> {
  const large = await measure(PER_NODE, Math.min(runs, FRESH_MAX));
  const small = await measure(PER_NODE_SMALL, 1);
  const bytes = textBytes(ownersOf(PER_NODE));
  const pair = (name: (typeof ROWS)[number], unit: string, of: (figures: Figures) => number): Row =>
    row(`${PREFIX}-${name}`, unit, [of(large)], SMALL, [of(small)]);
  return [
    row(`${PREFIX}-memory`, 'MB', large.megabytes, 'json-text', [bytes / 1e6]),
    row(`${PREFIX}-sync`, 'ms', large.syncMs, 'tcp-copy', large.copyMs),
    row(`${PREFIX}-sync-cpu`, 'ms', large.cpuMs, 'serving-node', large.servingCpuMs),
    row(`${PREFIX}-sync-longest-block`, 'ms', large.servingBlockMs, 'fresh-node', large.blockMs),
    pair('update-cpu-owner', 'us', ({ ownerCpu }) => ownerCpu),
    pair('update-cpu-receiver', 'us', ({ receiverCpu }) => receiverCpu),
    pair('traffic', 'bytes/s', ({ restBytes }) => restBytes),
    pair('update-traffic', 'bytes', ({ updateBytes }) => updateBytes),
  ];
}

interface Figures {
  /** Growth of each new node's resident memory during its join. */
  readonly megabytes: readonly number[];
  readonly syncMs: readonly number[];
  readonly copyMs: readonly number[];
  readonly cpuMs: readonly number[];
  readonly servingCpuMs: readonly number[];
  readonly servingBlockMs: readonly number[];
  readonly blockMs: readonly number[];
  readonly ownerCpu: number;
  readonly receiverCpu: number;
  /** Bytes that an idle node sends per second. */
  readonly restBytes: number;
  /** Mean number of bytes that a node sends because of one update. */
  readonly updateBytes: number;
}

async function measure(perNode: number, runs: number): Promise<Figures> {
  const setup = {
    name: '',
    address: '',
    port: GOSSIP_PORT,
    perNode,
    key: randomBytes(32).toString('hex'),
  };
  const started: NodeProcess[] = [];
  const start = (change: Partial<NodeSetup> & Pick<NodeSetup, 'role'>): NodeProcess => {
    const process = new NodeProcess({ ...setup, ...change });
    started.push(process);
    return process;
  };
  try {
    const [serving, others] = [start({ role: 'serve' }), start({ role: 'others' })];
    await Promise.all([serving.ready, others.ready]);
    await delay(SETTLE_MS);
    const joins: Joined[] = [];
    let fresh: NodeProcess | undefined;
    for (let run = 0; run < runs; run += 1) {
      await fresh?.request({ kind: 'leave' });
      fresh?.end();
      fresh = start({ role: 'fresh', name: `fresh-${run}`, address: `127.77.1.${run + 1}` });
      await fresh.ready;
      joins.push(await joined(fresh, serving, perNode));
    }
    if (fresh === undefined) throw new RangeError('Cannot measure without a run');
    return { ...gathered(joins), ...(await measureTraffic(serving, fresh, others)) };
  } finally {
    for (const process of started) process.end();
  }
}

interface Joined {
  readonly megabytes: number;
  readonly syncMs: number;
  readonly copyMs: number;
  readonly cpuMs: number;
  readonly servingCpuMs: number;
  readonly servingBlockMs: number;
  readonly blockMs: number;
}

function gathered(joins: readonly Joined[]) {
  return {
    megabytes: joins.map(({ megabytes }) => megabytes),
    syncMs: joins.map(({ syncMs }) => syncMs),
    copyMs: joins.map(({ copyMs }) => copyMs),
    cpuMs: joins.map(({ cpuMs }) => cpuMs),
    servingCpuMs: joins.map(({ servingCpuMs }) => servingCpuMs),
    servingBlockMs: joins.map(({ servingBlockMs }) => servingBlockMs),
    blockMs: joins.map(({ blockMs }) => blockMs),
  };
}

/** Joins a node with an empty table to the cluster, and measures the transfer of the full table. */
async function joined(fresh: NodeProcess, serving: NodeProcess, perNode: number): Promise<Joined> {
  const empty = await fresh.request<number>({ kind: 'memory' });
  const entries = OWNERS * (perNode + 1);
  await Promise.all([fresh, serving].map((process) => process.request({ kind: 'meter' })));
  const syncMs = await fresh.request<number>({ kind: 'join', address: ownerAddress(0), entries });
  const own = await fresh.request<Meter>({ kind: 'meter' });
  const its = await serving.request<Meter>({ kind: 'meter' });
  await untilTablesEqual(fresh, serving);
  const full = await fresh.request<number>({ kind: 'memory' });
  const bytes = textBytes(ownersOf(perNode));
  const port = await serving.request<number>({ kind: 'offer', bytes });
  const copyMs = await fresh.request<number>({ kind: 'copy', port, bytes });
  return {
    megabytes: full - empty,
    syncMs,
    copyMs,
    cpuMs: own.cpuMs,
    servingCpuMs: its.cpuMs,
    blockMs: own.blockMs,
    servingBlockMs: its.blockMs,
  };
}

/**
 * Waits until two nodes have equal endpoint tables.
 *
 * @throws {Error} if the tables still differ after {@link EQUAL_MS_MAX}
 */
async function untilTablesEqual(one: NodeProcess, other: NodeProcess): Promise<void> {
  const deadline = performance.now() + EQUAL_MS_MAX;
  const summaries = () =>
    Promise.all([one, other].map((process) => process.request({ kind: 'summary' })));
  for (;;) {
    const [a, b] = await summaries();
    if (a === b) return;
    if (performance.now() > deadline)
      throw new Error('The tables of two nodes did not become equal');
    await delay(50);
  }
}

/** Measures the idle traffic of the nodes, and the traffic and CPU time per endpoint update. */
async function measureTraffic(serving: NodeProcess, fresh: NodeProcess, others: NodeProcess) {
  const all = [serving, fresh, others];
  const nodes = OWNERS + 1;
  const meters = () => Promise.all(all.map((process) => process.request<Meter>({ kind: 'meter' })));
  const sent = (measured: readonly Meter[]): number =>
    measured.reduce((sum, { bytesSent }) => sum + bytesSent, 0);
  const update = (count: number): Promise<number> =>
    serving.request<number>({ kind: 'update', count, everyMs: UPDATE_EVERY_MS });
  await update(UPDATES); // Warm up until V8 has optimized the code.
  await delay(SETTLE_MS);
  await meters();
  await delay(REST_MS);
  const restBytes = sent(await meters()) / nodes / (REST_MS / 1_000);
  const startMs = performance.now();
  const ownerCpu = await update(UPDATES);
  await delay(SETTLE_MS);
  const seconds = (performance.now() - startMs) / 1_000;
  const measured = await meters();
  const receiver = measured[1];
  if (receiver === undefined || receiver.receivedUpdates === 0)
    throw new Error('No update was received');
  return {
    ownerCpu,
    receiverCpu: receiver.receiveCpuMicroseconds / receiver.receivedUpdates,
    restBytes,
    updateBytes: (sent(measured) / nodes - restBytes * seconds) / UPDATES,
  };
}

/** Child process that runs gossip nodes and serves one request at a time. */
class NodeProcess {
  readonly ready: Promise<unknown>;
  readonly #child: ChildProcess;
  #waiting: PromiseWithResolvers<unknown>;

  constructor(setup: NodeSetup) {
    const script = new URL('gossip-table-node.ts', import.meta.url).pathname;
    this.#waiting = Promise.withResolvers();
    this.ready = this.#waiting.promise;
    this.#child = fork(script, [JSON.stringify(setup)]);
    this.#child.on('message', (message: { readonly result: unknown }) => {
      this.#waiting.resolve(message.result);
    });
    this.#child.on('exit', () => {
      this.#waiting.reject(new Error(`The "${setup.role}" child process exited`));
    });
  }

  async request<Result>(request: NodeRequest): Promise<Result> {
    this.#waiting = Promise.withResolvers();
    this.#child.send(request);
    return (await this.#waiting.promise) as Result;
  }

  end(): void {
    this.#waiting.promise.catch(() => {});
    this.#child.kill('SIGKILL');
  }
}
