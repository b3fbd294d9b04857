import { setTimeout as delay } from 'node:timers/promises';
import { HttpClient } from '../../src/io/http/http-client.ts';
import type { DockerEngine } from '../../test/support/docker/docker-engine.ts';
import { Lab, type LabHost } from '../../test/support/lab/lab.ts';
import { startManagers } from '../../test/support/lab/manager-hosts.ts';
import { DOCKER_SWARM, startSwarm } from '../peers/docker-swarm.ts';
import { type BenchOptions, type Row, row } from '../rows.ts';

const MANAGERS = 3;
/** Names of the rows that {@link controlLeaderRows} yields. */
export const controlLeaderRowNames: readonly string[] = ['leader-cut', 'leader-cut-worst'];
/** Timeout of one write request. After a timeout, the client tries another manager. */
const WRITE_TIMEOUT_MS = 500;
const RETRY_MS = 20;

/** Cluster under test, with the host and API socket of each manager. */
interface Side {
  readonly name: string;
  readonly managers: readonly { readonly host: LabHost; readonly socket: string }[];
}

/**
 * Compares leader failover between three weft managers and three Docker Swarm managers on one
 * underlay. Each run takes the leader's link down. A client then retries a write until another
 * manager accepts it.
 */
export async function* controlLeaderRows(
  { runs }: BenchOptions,
  complain: (text: string, isFailure: boolean) => void,
): AsyncGenerator<Row> {
  const lab = new Lab();
  let engines: readonly DockerEngine[] = [];
  try {
    const hosts = Array.from({ length: MANAGERS }, (_, index) => lab.addHost(`engine${index + 1}`));
    const swarm = await startSwarm(lab, hosts, {}, 'manager');
    engines = swarm.engines;
    const { managers } = await startManagers(lab, { managers: MANAGERS, workers: 0 });
    const sides: readonly Side[] = [
      { name: 'weft', managers },
      { name: DOCKER_SWARM, managers: engines },
    ];
    const times: [number[], number[]] = [[], []];
    for (let run = 0; run < runs; run += 1) {
      for (const [index, side] of sides.entries()) {
        times[index]?.push((await cutLeader(lab, side, run)) / 1_000);
      }
    }
    const [ours, theirs] = times;
    yield row('leader-cut', 's', ours, DOCKER_SWARM, theirs);
    const worst = [Math.max(...ours)];
    yield row('leader-cut-worst', 's', worst, DOCKER_SWARM, [Math.max(...theirs)]);
  } catch (error) {
    complain(`leader-cut: ${error instanceof Error ? error.message : error}`, true);
  } finally {
    await Promise.all(engines.map((engine) => engine.stop()));
    await lab.close();
  }
}

/**
 * Takes the leader's link down and measures the milliseconds until another manager accepts a write.
 */
async function cutLeader(lab: Lab, { name, managers }: Side, run: number): Promise<number> {
  const leader = await leaderOf(managers.map(({ socket }) => socket));
  const victim = managers.find(({ host }) => host.name === leader);
  if (victim === undefined) throw new Error(`${leader} is not a manager of ${name}`);
  const others = managers.filter((manager) => manager !== victim).map(({ socket }) => socket);
  const startMs = performance.now();
  lab.setLink(victim.host, false);
  for (let turn = 0; ; turn += 1) {
    const body = { Name: `run${run}-${turn}`, Data: 'eA==' };
    const socket = others[turn % others.length] ?? '';
    if (await isAccepted(socket, '/configs/create', body)) break;
    await delay(RETRY_MS);
  }
  const tookMs = performance.now() - startMs;
  lab.setLink(victim.host, true);
  for (let turn = 0; ; turn += 1) {
    const body = { Name: `back${run}-${turn}`, Data: 'eA==' };
    if (await isAccepted(victim.socket, '/configs/create', body)) break;
    await delay(RETRY_MS);
  }
  return tookMs;
}

/** Waits until all managers are reachable, and returns the leader's host name. */
async function leaderOf(sockets: readonly string[]): Promise<string> {
  for (let turn = 0; ; turn += 1) {
    const nodes = (await client(sockets[turn % sockets.length] ?? '', 5_000)
      .json('GET', '/nodes')
      .catch(() => [])) as readonly Node[];
    const reachable = nodes.filter(
      ({ ManagerStatus }) => ManagerStatus?.Reachability === 'reachable',
    );
    const leader = nodes.find(({ ManagerStatus }) => ManagerStatus?.Leader === true);
    if (reachable.length === MANAGERS && leader !== undefined) return leader.Description.Hostname;
    await delay(RETRY_MS);
  }
}

interface Node {
  readonly Description: { readonly Hostname: string };
  readonly ManagerStatus?: { readonly Leader?: boolean; readonly Reachability: string };
}

async function isAccepted(socket: string, path: string, body: object): Promise<boolean> {
  return await client(socket, WRITE_TIMEOUT_MS)
    .json('POST', path, { body })
    .then(
      () => true,
      () => false,
    );
}

function client(path: string, timeoutMs: number): HttpClient {
  return new HttpClient({ kind: 'unix', path }, { peerName: 'a manager', timeoutMs });
}
