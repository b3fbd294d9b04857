import { readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import type { Cluster } from '../../test/support/lab/cluster.ts';
import { Lines } from '../../test/support/lab/lines.ts';
import {
  ECHO_PORT,
  SERVER_COMMAND,
  statusOf,
  TestClient,
  vipOf,
} from '../../test/support/lab/services.ts';
import type { Ground, Path } from '../ground.ts';
import { sendTcp, sendUdp } from '../iperf.ts';
import { type Row, row } from '../rows.ts';
import { agents, plainTasks } from '../weft.ts';

/** Delay without traffic after which an agent counts as idle. */
export const REST_SECONDS = 30;
/** Duration of the first load, which grows the buffers to their full size. */
const WARM_UP_SECONDS = 5;
/**
 * Duration of the load in which short connections touch every page of the connection table. Any later
 * memory growth is a leak.
 */
const FILL_SECONDS = 20;
/** Duration of one round of the long load. The rounds alternate between TCP and small datagrams. */
const ROUND_SECONDS = 10;
const REQUESTS_AT_ONCE = 200;
/**
 * Timeout for the expiry of all short-lived flows. The longest of their idle timeouts is 180 s, for
 * UDP.
 */
const FLOW_EXPIRY_SECONDS = 240;

/**
 * Measures the resident memory of an agent with a running service, before and after its first
 * traffic.
 */
export async function* memoryAtRest(ground: Ground): AsyncGenerator<Row> {
  const path = await vipPath(ground);
  const cluster = await ground.once(agents);
  await delay(REST_SECONDS * 1_000);
  const atRest = residentMegabytes(cluster);
  await sendTcp(ground.lab, path, WARM_UP_SECONDS, 1);
  yield row('rss-at-rest', 'MB', [atRest], 'after-run', [residentMegabytes(cluster)]);
}

/**
 * Delay until the memory of expired flows returns to the system. The release takes two sweeps of
 * the connection table, and 10 s for each chunk of the fast path.
 */
const RELEASE_SECONDS = 20;

/**
 * Measures the agents' resident memory and flow count before and after `seconds` of full load on a
 * service's VIP.
 *
 * The load alternates between eight TCP streams and small datagrams, while short connections fill
 * the connection table. The benchmark counts flows after the load's flows should have expired, and then
 * measures memory again. One connection stays open throughout.
 *
 * @throws {Error} if the long-lived connection broke, or if every short connection failed
 */
export async function* memoryAfter(ground: Ground, seconds: number): AsyncGenerator<Row> {
  const { lab } = ground;
  const path = await vipPath(ground);
  const cluster = await ground.once(agents);
  await new Lines(lab.spawn(path.to, SERVER_COMMAND)).next();
  const client = await TestClient.start(lab, path.from);
  await client.open('kept', path.address, ECHO_PORT);
  const flows = await flowCount(cluster);
  await delay(REST_SECONDS * 1_000);
  const before = [residentMegabytes(cluster)];
  await load(ground, path, client, FILL_SECONDS);
  const megabytes = residentMegabytes(cluster);
  await load(ground, path, client, seconds);
  const after = [residentMegabytes(cluster)];
  yield row(`rss-after-${seconds}s`, 'MB', after, `after-${FILL_SECONDS}s`, [megabytes]);
  const left = await flowsLeft(cluster, flows);
  yield row(`flows-after-${seconds}s`, 'flows', [left], 'before', [flows]);
  await delay(RELEASE_SECONDS * 1_000);
  yield row(`rss-rest-after-${seconds}s`, 'MB', [residentMegabytes(cluster)], 'before', before);
  if ((await client.say('kept', 'still there')) === null) {
    throw new Error('the long-lived connection was lost');
  }
}

/** Returns the path from a task on one host to the VIP of a service on the other host. */
async function vipPath(ground: Ground): Promise<Path> {
  const { from, to } = await ground.once(plainTasks);
  const { vip } = await vipOf(await ground.once(agents), 'plain-b', 'plain');
  return { from: from.netns, to: to.netns, address: vip };
}

/** Sends bulk traffic and short HTTP requests over `path` for about `seconds`. */
async function load(
  { lab }: Ground,
  path: Path,
  client: TestClient,
  seconds: number,
): Promise<void> {
  const end = performance.now() + seconds * 1_000;
  const secondsLeft = (): number => Math.ceil((end - performance.now()) / 1_000);
  let answers = 0;
  const shortConnections = async (): Promise<void> => {
    while (secondsLeft() > 0) {
      const replies = await client.get([`http://${path.address}`], REQUESTS_AT_ONCE);
      answers += replies.filter(({ ok }) => ok).length;
    }
  };
  const streams = async (): Promise<void> => {
    for (let round = 0; secondsLeft() > 0; round += 1) {
      const length = Math.min(ROUND_SECONDS, secondsLeft());
      if (round % 2 === 0) await sendTcp(lab, path, length, 8);
      else await sendUdp(lab, path, length, 64);
    }
  };
  await Promise.all([shortConnections(), streams()]);
  if (answers === 0) throw new Error('no short connection got a response under load');
}

/**
 * Waits until at most `expected` flows remain or {@link FLOW_EXPIRY_SECONDS} have passed, and
 * returns the flow count.
 */
async function flowsLeft(cluster: Cluster, expected: number): Promise<number> {
  const deadline = performance.now() + FLOW_EXPIRY_SECONDS * 1_000;
  for (;;) {
    const flows = await flowCount(cluster);
    if (flows <= expected || performance.now() > deadline) return flows;
    await delay(1_000);
  }
}

/** Returns the total number of flows that both agents track. */
async function flowCount({ agents }: Cluster): Promise<number> {
  const statuses = await Promise.all(agents.map(statusOf));
  return statuses
    .flatMap(({ dataPlane }) => Object.values(dataPlane?.flows ?? {}))
    .reduce((sum, count) => sum + count, 0);
}

/**
 * Returns the highest resident memory among the agents, in MB (proc_pid_status(5)). The manager
 * usually has the highest value.
 */
export function residentMegabytes({ agents }: Cluster): number {
  const kibibytes = agents.map(({ pid }) =>
    Number(/^VmRSS:\s+(\d+) kB/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]),
  );
  return (Math.max(...kibibytes) * 1_024) / 1e6;
}
