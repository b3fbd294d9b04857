// The network beside workloads that want all of the CPU, the memory or the disk, and during floods.
// Clients and servers have real-time priority, so that only the network waits for a core.
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { Lab } from '../../test/support/lab/lab.ts';
import { vipPath } from '../data-plane/published-port.ts';
import { rowNames, type Suite, SuiteRunner } from '../data-plane/suite-runner.ts';
import { Ground, type Path, type Side } from '../ground.ts';
import { CONNECTIONS, HTTP_PROGRAMS, REQUESTS, startHttpServer, untilServed } from '../http.ts';
import { startDaemon } from '../peers/daemon.ts';
import { kernelVxlan } from '../peers/kernel-vxlan.ts';
import { wireguardGo } from '../peers/wireguard-go.ts';
import type { BenchOptions, Row } from '../rows.ts';
import { createPair, fastPath, placeTask, startPair } from '../weft.ts';
import { CONNECT_TIME, flood, LOOKUP_TIME } from './busy-measurements.ts';
import {
  busyProcesses,
  removeSmallHost,
  thrashingTask,
  type Workload,
  weftOnSmallHost,
} from './workloads.ts';

const REAL_TIME = ['chrt', '--fifo', '1'];

const PLAIN = { auto: weftSide('auto', false), off: weftSide('off', false) };
const ENCRYPTED = { auto: weftSide('auto', true), off: weftSide('off', true) };
const WIREGUARD = withServer(wireguardGo);
const KERNEL = withResolver(withServer(kernelVxlan));

const SUITES: readonly Suite[] = [
  ...besideSuites('busy-', busyProcesses),
  ...besideSuites('thrashed-', thrashingTask),
  {
    ours: PLAIN.auto,
    peers: [KERNEL, PLAIN.off],
    measurements: [flood('udp'), flood('dns'), flood('syn')],
  },
  {
    suffix: '-encrypted',
    ours: ENCRYPTED.auto,
    peers: [KERNEL, withResolver(WIREGUARD), ENCRYPTED.off],
    measurements: [flood('udp'), flood('syn')],
  },
];

export async function* benchBusy(
  options: BenchOptions,
  complain: (text: string, isFailure: boolean) => void,
): AsyncGenerator<Row> {
  const lab = new Lab({ separatesAgents: true });
  try {
    const ground = new Ground(lab, options.packetThreads);
    yield* new SuiteRunner(ground, options, complain).compare(SUITES);
  } finally {
    await lab.close();
    await removeSmallHost(lab);
  }
}

export function busyRows(): string[] {
  return SUITES.flatMap((suite) => suite.measurements.flatMap((one) => rowNames(suite, one)));
}

export function busyPeers(): string[] {
  return [...new Set(SUITES.flatMap(({ peers }) => peers.map(({ name }) => name)))];
}

/** Compares weft beside a workload with an idle weft, and with its peers beside the same workload. */
function besideSuites(prefix: string, workload: Workload): Suite[] {
  const beside = (side: Side): Side => ({
    ...side,
    build: async (ground) => ({
      ...(await ground.once(side.build)),
      beside: await workload(ground),
    }),
  });
  const suite = ({ auto, off }: typeof PLAIN, ...others: Side[]) => ({
    prefix,
    ours: beside(auto),
    peers: [{ ...auto, name: 'idle' }, ...[off, ...others].map(beside)],
  });
  return [
    { ...suite(PLAIN), measurements: [CONNECT_TIME, LOOKUP_TIME, CONNECTIONS] },
    {
      ...suite(ENCRYPTED, WIREGUARD),
      suffix: '-encrypted',
      measurements: [CONNECT_TIME, REQUESTS, CONNECTIONS],
    },
  ];
}

/** Returns the path from a task to the VIP of a server on another node. */
function weftSide(priority: 'auto' | 'off', isEncrypted: boolean): Side {
  const build = async (ground: Ground): Promise<Path> => {
    const name = `${priority}${isEncrypted ? '-enc' : ''}`;
    const cluster = await startPair(ground, name, ({ address }) => address, {
      build: () => weftOnSmallHost(ground, name),
      agentFlags: { priority },
      initFlags: isEncrypted ? ['--encryption', 'all'] : [],
    });
    const pair = await createPair(cluster, 'app', []);
    if (!isEncrypted) await fastPath(pair);
    const other = await placeTask(cluster, 'other', pair.from.agent, ['--network', 'app']);
    const path = favorServer(ground.lab, await vipPath(pair));
    const format = '{{(index .IPAM.Config 0).Gateway}}';
    const { stdout } = await cluster.manager.weft('network', 'inspect', '-f', format, 'app');
    const resolver = { address: stdout.trim(), name: 'app-b' };
    return { ...path, resolver, bystanders: { ...path, from: other.netns } };
  };
  return { name: priority === 'auto' ? 'weft' : 'priority-off', programs: HTTP_PROGRAMS, build };
}

function withServer(side: Side): Side {
  const build = async (ground: Ground): Promise<Path> => {
    const path = await ground.once(side.build);
    await startHttpServer(ground.lab, path.to);
    await untilServed(ground.lab, path);
    return favorServer(ground.lab, path);
  };
  return { ...side, programs: { ...side.programs, ...HTTP_PROGRAMS }, build };
}

/** Adds dnsmasq at the receiver. The sender is also the bystander, because it is the only task. */
function withResolver(side: Side): Side {
  const build = async (ground: Ground): Promise<Path> => {
    const path = await ground.once(side.build);
    const resolver = { address: path.address, name: 'app-b' };
    const flags = ['--no-daemon', '--conf-file=/dev/null', '--no-resolv', '--no-hosts'];
    const record = `--host-record=${resolver.name},${path.address}`;
    await startDaemon(ground.lab, path.to, ['setsid', 'dnsmasq', ...flags, record], /started/);
    return { ...path, resolver, bystanders: path };
  };
  return { ...side, programs: { ...side.programs, dnsmasq: 'dnsmasq-base' }, build };
}

/** Gives real-time priority to the path's nginx, and to its later clients. */
function favorServer(lab: Lab, path: Path): Path {
  for (const pid of lab.pids(path.to)) {
    if (readFileSync(`/proc/${pid}/comm`, 'utf8') !== 'nginx\n') continue;
    execFileSync('chrt', ['--pid', ...REAL_TIME.slice(1), String(pid)]);
  }
  return { ...path, launcher: REAL_TIME };
}
