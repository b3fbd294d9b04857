// Measurements with thousands of connections that stay open.
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { setTimeout as delay } from 'node:timers/promises';
import type { Lab, LabHost } from '../../test/support/lab/lab.ts';
import { compiled } from '../c-program.ts';
import { fastPathShare, watchTask } from '../fast-path-check.ts';
import type { Ground, Path } from '../ground.ts';
import { SERVER_PORT, startHttpServer } from '../http.ts';
import type { Measurement } from '../measurements.ts';
import { type BenchOptions, type Row, row } from '../rows.ts';
import { publishingTasks } from '../weft.ts';
import { vipOfPublishing } from './published-port.ts';

const STORM_CONNECTIONS = 8_000;
/** Number of the connections that carry the measured requests, and of the idle ones beside them. */
const [BUSY, IDLE] = [15_000, 100_000];
/** Number of simultaneous connection attempts outside a storm. No queue overflows. */
const OPENING = 64;
/**
 * Number of idle connections per client, server port and server process. Each process has a limit
 * of descriptors, and `connect` slows down once half of the 28,232 local ports are in use.
 */
const GROUP = 10_000;

const [CROWDED, CAPACITY, BROKEN] = [
  'vip-requests-crowded',
  'vip-open-on-fast-path',
  'vip-open-broken',
];
/** Rows of {@link manyOpenConnections}. */
export const OPEN_ROWS: readonly string[] = [CROWDED, CAPACITY, BROKEN];

/** Time until the last answer if all clients connect at once, and the packets lost meanwhile. */
export const STORM: Measurement = {
  figures: [
    { name: 'storm', unit: 's' },
    { name: 'storm-drops', unit: 'packets', isTotal: true, goal: 0 },
  ],
  hasShortFlows: true,
  run: async (lab, path) => {
    const before = await countDrops(lab, path);
    const client = await connect(lab, path, STORM_CONNECTIONS, STORM_CONNECTIONS);
    const drops = (await countDrops(lab, path)) - before;
    await client.close();
    return [client.openingSeconds, drops];
  },
};

/**
 * Measures the request rate from a task to a VIP, without and with many idle connections. Then opens
 * further ones, and measures how many packets of a request on each bypass both agents. The
 * connections stay open until the lab closes.
 */
export async function* manyOpenConnections(
  ground: Ground,
  { seconds, runs, only = OPEN_ROWS, openConnections }: BenchOptions,
): AsyncGenerator<Row> {
  const { lab } = ground;
  const path = await ground.once(vipOfPublishing);
  const groups = Math.ceil(Math.max(IDLE, openConnections) / GROUP) + 1;
  const ports = Array.from({ length: groups }, (_, index) => SERVER_PORT + 1 + index);
  await startHttpServer(lab, path.to, ports, groups);
  const clients: Client[] = [];
  let open = 0;
  const openUpTo = async (total: number): Promise<void> => {
    while (open < total) {
      const count = Math.min(GROUP, total - open);
      clients.push(await connect(lab, { ...path, port: ports.pop()! }, count, OPENING));
      open += count;
    }
  };
  if (only.includes(CROWDED)) {
    const busy = await connect(lab, path, BUSY, OPENING);
    const rates = async (): Promise<number[]> => {
      const samples = [];
      await busy.use(1); // Unmeasured, so that every connection has its entries.
      for (let run = 0; run < runs; run += 1) samples.push((await busy.use(seconds)).rate);
      return samples;
    };
    const alone = await rates();
    await openUpTo(IDLE);
    yield row(CROWDED, 'requests/s', await rates(), 'weft-uncrowded', alone);
    clients.push(busy);
    open += BUSY;
  }
  if (!only.includes(CAPACITY) && !only.includes(BROKEN)) return;
  await openUpTo(openConnections);
  await delay(seconds * 1_000);
  const { cluster, from } = await ground.once(publishingTasks);
  let broken = 0;
  const share = await fastPathShare(watchTask(cluster, from.netns), async () => {
    for (const client of clients) broken += (await client.use(0)).broken;
  });
  yield row(CAPACITY, '%', [100 * share], 'goal', [100]);
  yield row(BROKEN, 'connections', [broken], 'goal', [0]);
}

/** Running http-client.c, whose connections have each carried one request. */
interface Client {
  readonly openingSeconds: number;
  /** Uses the connections in turn, each at least once. `broken` counts since the opening. */
  readonly use: (seconds: number) => Promise<{ rate: number; broken: number }>;
  readonly close: () => Promise<unknown>;
}

/** @throws {Error} if a connection cannot be opened. The client's functions throw without an answer. */
async function connect(lab: Lab, path: Path, count: number, opening: number): Promise<Client> {
  const program = compiled(lab, new URL('./http-client.c', import.meta.url));
  const { from, address, port = SERVER_PORT } = path;
  const child = lab.spawn(from, [program, address, `${port}`, `${count}`, `${opening}`]);
  const complaint = text(child.stderr!);
  child.stdin!.on('error', () => {}); // The next read reports why the client has exited.
  const lines = createInterface(child.stdout!)[Symbol.asyncIterator]();
  const phase = async () => {
    const { done, value } = await lines.next();
    if (done) throw new Error(await complaint);
    const [answers = 0, seconds = 0, broken = 0] = value.split(' ').map(Number);
    return { seconds, rate: answers / seconds, broken };
  };
  return {
    openingSeconds: (await phase()).seconds,
    use: (seconds) => {
      child.stdin!.write(`${seconds}\n`);
      return phase();
    },
    close: () => {
      child.stdin!.end();
      return phase();
    },
  };
}

/** Sums the kernel's drop counters of all interfaces and UDP sockets along a path. */
async function countDrops(lab: Lab, { from, to, agents = [] }: Path): Promise<number> {
  const dropsIn = async (netns: string | LabHost): Promise<number[]> => {
    const links = await lab.exec(netns, ['ip', '-json', '-stats', 'link', 'show']);
    const sockets = await lab.exec(netns, ['nstat', '-asz', 'UdpRcvbufErrors']);
    const counters = (links.stdout + sockets.stdout).matchAll(/(?:"dropped":|Errors +)(\d+)/g);
    return Array.from(counters, ([, count]) => Number(count));
  };
  const counts = await Promise.all([from, to, ...agents.map(({ host }) => host)].map(dropsIn));
  return counts.flat().reduce((sum, count) => sum + count, 0);
}
