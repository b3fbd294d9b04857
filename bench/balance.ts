// Failed requests and p99 latency when three of four backends turn bad under load: one becomes slow,
// one is stopped by SIGSTOP, and one refuses connections. weft and HAProxy take turns.
import { writeFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import type { Cluster } from '../test/support/lab/cluster.ts';
import { Lab, type LabHost } from '../test/support/lab/lab.ts';
import { runningTasks } from '../test/support/lab/services.ts';
import { fastPathIsOpen } from '../test/support/traffic/established-flows.ts';
import { Load, type LoadReport } from '../test/support/traffic/load.ts';
import { Ground } from './ground.ts';
import { untilServed } from './http.ts';
import { startDaemon } from './peers/daemon.ts';
import { type BenchOptions, type Row, row } from './rows.ts';
import { FAST_PATH_OFF, startPair } from './weft.ts';

const SERVER = new URL('../test/support/traffic/faulty-server.ts', import.meta.url).pathname;
const PEER = 'haproxy';
const PATHS = { userspace: FAST_PATH_OFF, fast: [] } as const;
const BACKENDS = 4;
const FIRST_PORT = 8080;
const RATE = 100;
/** Delay of the slow backend's answers. */
const SLOW_MS = 200;
/** Timeout after which a request counts as failed. */
const TIMEOUT_MS = 2_000;
/** Duration of the load before the faults. */
const WARM_MS = 1_500;
/** Interval between the faults. At the same moment, they would stall the shared CPUs. */
const STAGGER_MS = 500;
/** Duration of the load after the last fault, per second of `--seconds`. */
const FAULTY_MS = 3_000;

/** Load balancer in front of four new, healthy backends. */
interface Balanced {
  readonly address: string;
  readonly port: number;
  readonly pids: readonly number[];
  readonly remove: () => Promise<void>;
}

/** Creates a load balancer on `port`. Each round has its own, so that no state carries over. */
type Contender = (port: number) => Promise<Balanced>;

export function balanceRows(): readonly string[] {
  return Object.keys(PATHS).flatMap((path) => [`failed-${path}`, `p99-${path}`]);
}

export function balancePeers(): readonly string[] {
  return [PEER];
}

/** Yields the sum of the failed requests of all rounds, and the median of their p99 latencies. */
export async function* benchBalance(
  { runs, seconds, only, packetThreads }: BenchOptions,
  complain: (text: string, isFailure: boolean) => void,
): AsyncGenerator<Row> {
  const isWanted = (name: string) => only?.includes(name) ?? true;
  const lab = new Lab();
  try {
    const ground = new Ground(lab, packetThreads);
    const client = ground.addHost('client');
    const cluster = await startPair(ground, 'weft', ({ address }) => address);
    await fastPathIsOpen(cluster);
    const contenders = new Map([[PEER, haproxy(ground)]]);
    for (const [path, flags] of Object.entries(PATHS)) {
      if (!isWanted(`failed-${path}`) && !isWanted(`p99-${path}`)) continue;
      await cluster.manager.weft('network', 'create', ...flags, path);
      contenders.set(path, weft(cluster, path));
    }
    const reports: (LoadReport & { readonly side: string })[] = [];
    for (let round = 1; round <= runs; round++) {
      for (const [side, contender] of contenders) {
        const balanced = await contender(FIRST_PORT + reports.length);
        const report = await measure(lab, client, balanced, seconds);
        const { failed, requests, p99Ms } = report;
        const figures = `${failed} of ${requests} failed, p99 ${p99Ms.toFixed(1)} ms`;
        complain(`round ${round}, ${side}: ${figures}`, false);
        reports.push({ ...report, side });
      }
    }
    const of = (name: string) => reports.filter(({ side }) => side === name);
    const failed = (side: string) => [of(side).reduce((sum, one) => sum + one.failed, 0)];
    const p99 = (side: string) => of(side).map(({ p99Ms }) => p99Ms);
    const rows = Object.keys(PATHS).flatMap((path) => [
      row(`failed-${path}`, 'requests', failed(path), PEER, failed(PEER)),
      row(`p99-${path}`, 'ms', p99(path), PEER, p99(PEER)),
    ]);
    yield* rows.filter(({ name }) => isWanted(name));
  } catch (error) {
    complain(`balance: ${error instanceof Error ? error.message : error}`, true);
  } finally {
    await lab.close();
  }
}

async function measure(
  lab: Lab,
  client: LabHost,
  { address, port, pids, remove }: Balanced,
  seconds: number,
): Promise<LoadReport> {
  const [, slow, stopped, refusing] = pids;
  if (!slow || !stopped || !refusing) throw new Error(`Expected four PIDs, but got ${pids}`);
  await untilServed(lab, { from: client, to: client, address, port });
  const options = { rate: RATE, timeoutMs: TIMEOUT_MS };
  const load = await Load.start(lab, client, [`http://${address}:${port}`], options);
  await delay(WARM_MS);
  process.kill(slow, 'SIGHUP');
  await delay(STAGGER_MS);
  process.kill(refusing, 'SIGUSR2');
  await delay(STAGGER_MS);
  process.kill(stopped, 'SIGSTOP');
  await delay(seconds * FAULTY_MS);
  const report = await load.stop();
  process.kill(stopped, 'SIGCONT');
  await remove();
  const used = Object.keys(report.versions).length;
  if (used !== BACKENDS)
    throw new Error(
      `Expected answers of ${BACKENDS} backends, but got ${used}: ${report.errors[0]}`,
    );
  return report;
}

/** Publishes a port on the first node. The tasks run on the second node. */
function weft(cluster: Cluster, network: string): Contender {
  const { manager, agents } = cluster;
  return async (port) => {
    const name = `web${port}`;
    await manager.weft(
      ...['service', 'create', '--name', name, '--runtime', 'process', '--network', network],
      ...['--replicas', `${BACKENDS}`, '--constraint', `node.hostname==${agents[1]?.host.name}`],
      ...['--publish', `${port}:80`, '--balance', 'least-connections', '--update-monitor', '500ms'],
      ...[process.execPath, SERVER, '80', `${SLOW_MS}`],
    );
    const pids = (await runningTasks(cluster, name, BACKENDS)).map(({ pid }) => pid);
    const remove = async () => void (await manager.weft('service', 'rm', name));
    return { address: manager.host.address, port, pids, remove };
  };
}

/** Runs HAProxy on one host, and the backends on another. */
function haproxy({ lab, hosts: [front, back] }: Ground): Contender {
  return async (port) => {
    const ports = Array.from({ length: BACKENDS }, (_, index) => port + 1_000 * (index + 1));
    const servers = await Promise.all(
      ports.map((one) =>
        startDaemon(lab, back, [process.execPath, SERVER, `${one}`, `${SLOW_MS}`], /listening/),
      ),
    );
    const lines = [
      ...['global', 'maxconn 1000', 'listen web', 'mode tcp', `bind :${port}`],
      ...['balance leastconn', 'retries 3', 'option redispatch 1', 'option httpchk GET /'],
      ...['timeout connect 1s', 'timeout check 1s', 'timeout client 30s', 'timeout server 30s'],
      'default-server check inter 1s fastinter 500ms fall 2 observe layer4 error-limit 1 on-error mark-down',
      ...ports.map((one) => `server s${one} ${back.address}:${one}`),
    ];
    const file = `${lab.folder}/haproxy.cfg`;
    writeFileSync(file, `${lines.join('\n')}\n`);
    const command = ['haproxy', '-W', '-db', '-f', file];
    const proxy = await startDaemon(lab, front, command, /Loading success/);
    const remove = async () => {
      for (const child of [proxy, ...servers]) child.kill();
    };
    return { address: front.address, port, pids: servers.map(({ pid = 0 }) => pid), remove };
  };
}
