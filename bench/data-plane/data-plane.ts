import { canMakeLab, Lab } from '../../test/support/lab/lab.ts';
import { Ground } from '../ground.ts';
import { CONNECTIONS_PER_REQUEST, REQUESTS, SERIAL_CONNECTIONS } from '../http.ts';
import { ALL_MEASUREMENTS, RTT, TCP_ONE, UDP_SMALL } from '../measurements.ts';
import { kernelVxlan, kernelVxlanV6, kernelVxlanV6Underlay } from '../peers/kernel-vxlan.ts';
import {
  kernelVxlanBridge,
  kernelVxlanBridgeV6,
  kernelVxlanBridgeV6Underlay,
} from '../peers/kernel-vxlan-bridge.ts';
import { haproxy, nftDnat, plainServer } from '../peers/port-forwarders.ts';
import { veth, vethV6 } from '../peers/veth.ts';
import type { BenchOptions, Row } from '../rows.ts';
import {
  weft,
  weftLocal,
  weftUserspace,
  weftV6,
  weftV6Underlay,
  weftWithBystanders,
} from '../weft.ts';
import { BYSTANDER_LOSS } from './bystanders.ts';
import { ENCRYPTED_SUITES } from './encrypted.ts';
import { memoryAfter, memoryAtRest } from './memory.ts';
import { manyOpenConnections, OPEN_ROWS, STORM } from './open-connections.ts';
import { weftPublished, weftVip, weftVipUserspace } from './published-port.ts';
import { rowNames, type Suite, SuiteRunner } from './suite-runner.ts';

const REMOTE = { prefix: 'published-', suffix: '-remote', ours: weftPublished('remote') };
const VIP = { prefix: 'vip-', ours: weftVip };
const DNAT = { remote: nftDnat('remote'), vip: nftDnat('vip') };
const REMOTE_PEERS = [DNAT.remote, haproxy('remote')];
const SHORT_CONNECTIONS = [CONNECTIONS_PER_REQUEST, SERIAL_CONNECTIONS];

const SUITES: readonly Suite[] = [
  {
    ours: weft,
    peers: [veth, kernelVxlan, kernelVxlanBridge, weftUserspace],
    measurements: ALL_MEASUREMENTS,
  },
  {
    ours: weftWithBystanders.fast,
    peers: [kernelVxlanBridge, weftWithBystanders.userspace],
    measurements: [BYSTANDER_LOSS],
  },
  {
    prefix: 'local-',
    ours: weftLocal.fast,
    peers: [veth, weftLocal.userspace],
    measurements: [TCP_ONE],
  },
  ...ENCRYPTED_SUITES,
  {
    suffix: '-v6',
    ours: weftV6.fast,
    peers: [vethV6, kernelVxlanV6, kernelVxlanBridgeV6, weftV6.userspace],
    measurements: ALL_MEASUREMENTS,
  },
  {
    suffix: '-v6underlay',
    ours: weftV6Underlay.fast,
    peers: [vethV6, kernelVxlanV6Underlay, kernelVxlanBridgeV6Underlay, weftV6Underlay.userspace],
    measurements: [TCP_ONE, UDP_SMALL, RTT],
  },
  { ...REMOTE, peers: REMOTE_PEERS, measurements: [REQUESTS] },
  // These suites come last, because their short connections leave many flows that must expire.
  {
    prefix: 'published-',
    ours: weftPublished('local'),
    peers: [nftDnat('local'), haproxy('local')],
    measurements: [REQUESTS, CONNECTIONS_PER_REQUEST],
  },
  { ...REMOTE, peers: REMOTE_PEERS, measurements: SHORT_CONNECTIONS },
  { ...VIP, peers: [DNAT.vip], measurements: SHORT_CONNECTIONS },
  { ...REMOTE, peers: [plainServer, DNAT.remote], measurements: [STORM] },
  { ...VIP, peers: [plainServer, DNAT.vip], measurements: [STORM] },
  {
    ...VIP,
    suffix: '-userspace',
    ours: weftVipUserspace,
    peers: [plainServer],
    measurements: [STORM],
  },
];

/**
 * Measures throughput, packet rate, round-trip time and CPU time for each weft configuration and
 * its peers. Also measures the memory of the agents.
 *
 * The runs alternate between weft and its peers, so that noise on the machine affects all of them
 * equally. If a program is missing or fails, the benchmark skips its rows and calls `complain`.
 */
export async function* benchDataPlane(
  options: BenchOptions,
  complain: (text: string, isFailure: boolean) => void,
): AsyncGenerator<Row> {
  if (!canMakeLab()) throw new Error('Cannot bench the data plane: it needs root');
  const lab = new Lab();
  try {
    const ground = new Ground(lab, options.packetThreads);
    const runner = new SuiteRunner(ground, options, complain);
    // Measure idle memory first, before the agents have forwarded any traffic.
    yield* runner.measure(['rss-at-rest'], () => memoryAtRest(ground));
    yield* runner.compare(SUITES);
    const { longSeconds } = options;
    yield* runner.measure(longRows(longSeconds), () => memoryAfter(ground, longSeconds));
    yield* runner.measure(OPEN_ROWS, () => manyOpenConnections(ground, options));
  } finally {
    await lab.close();
  }
}

/** Lists the rows of the data plane benchmark, in output order. */
export function dataPlaneRows({ longSeconds }: Pick<BenchOptions, 'longSeconds'>): string[] {
  const figures = SUITES.flatMap((suite) =>
    suite.measurements.flatMap((measurement) => rowNames(suite, measurement)),
  );
  return ['rss-at-rest', ...figures, ...longRows(longSeconds), ...OPEN_ROWS];
}

/** Lists the programs that the data plane benchmark compares weft with. */
export function dataPlanePeers(): string[] {
  return [...new Set(SUITES.flatMap(({ peers }) => peers.map(({ name }) => name)))];
}

function longRows(seconds: number): string[] {
  return [`rss-after-${seconds}s`, `flows-after-${seconds}s`, `rss-rest-after-${seconds}s`];
}
