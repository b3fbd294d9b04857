import type { Lab, LabHost } from '../../test/support/lab/lab.ts';
import type { Ground, Path, Side } from '../ground.ts';
import { CONNECTIONS, HTTP_PROGRAMS, REQUESTS, startHttpServer, untilServed } from '../http.ts';
import { sendTcp } from '../iperf.ts';
import { ALL_MEASUREMENTS, type Measurement } from '../measurements.ts';
import { nebula } from '../peers/nebula.ts';
import { openvpn } from '../peers/openvpn.ts';
import { tinc } from '../peers/tinc.ts';
import { startTunnel, wireguardGo } from '../peers/wireguard-go.ts';
import { agents, createPair, type Pair, pathOf, startPair, weftPlain } from '../weft.ts';
import type { Suite } from './suite-runner.ts';

const ROUND_TRIP_MS = 40;
/** Minimum duration of a run over a distance, where slow start alone takes half a second. */
const DISTANT_SECONDS_MIN = 10;

const TCP_DISTANT: Measurement = {
  figures: [{ name: `tcp1-${ROUND_TRIP_MS}ms`, unit: 'Mbit/s' }],
  run: async (lab, path, seconds) => {
    const received = await sendTcp(lab, path, Math.max(seconds, DISTANT_SECONDS_MIN), 1);
    return [(received.amount * 8) / received.seconds / 1e6];
  },
};

/** Path between tasks on two nodes of a cluster that encrypts everything. */
const weftCluster: Side = {
  name: 'weft',
  build: async (ground) => pathOf(await encryptedTasks(ground, 'encrypted')),
};

/** Path between tasks on an encrypted network. They have TAPs instead of veths. */
const weftNetwork: Side = {
  name: 'weft-network',
  build: async (ground) =>
    pathOf(await createPair(await ground.once(agents), 'encrypted', ['--opt', 'encrypted'])),
};

/** Suites that compare the encrypted path with VPNs. */
export const ENCRYPTED_SUITES: readonly Suite[] = [
  {
    suffix: '-encrypted',
    ours: weftCluster,
    peers: [weftNetwork, weftPlain, wireguardGo, nebula, tinc, openvpn],
    measurements: ALL_MEASUREMENTS,
  },
  distant('', 0),
  distant('-lossy', 0.5),
  {
    suffix: '-encrypted',
    ours: withServer(weftCluster),
    peers: [weftNetwork, weftPlain, wireguardGo].map(withServer),
    measurements: [REQUESTS, CONNECTIONS],
  },
];

async function encryptedTasks(ground: Ground, name: string): Promise<Pair> {
  const initFlags = ['--encryption', 'all'];
  const cluster = await startPair(ground, name, ({ address }) => address, { initFlags });
  return await createPair(cluster, 'plain', []);
}

/** Adds an HTTP server to the path of `side`. */
function withServer(side: Side): Side {
  const build = async (ground: Ground): Promise<Path> => {
    const path = await ground.once(side.build);
    await startHttpServer(ground.lab, path.to);
    await untilServed(ground.lab, path);
    return path;
  };
  return { ...side, programs: { ...side.programs, ...HTTP_PROGRAMS }, build };
}

/** Gives each side its own hosts, and an equal cable that loses `lossPercent` in each direction. */
function distant(variant: string, lossPercent: number): Suite {
  const programs = { wirefilter: 'vde-wirefilter', vde_switch: 'vde-switch' };
  const impair = (lab: Lab, host: LabHost) => lab.impair(host, ROUND_TRIP_MS / 2, lossPercent);
  const ours = async (ground: Ground): Promise<Path> => {
    const pair = await encryptedTasks(ground, `far${variant}`);
    await impair(ground.lab, pair.to.agent.host);
    return pathOf(pair);
  };
  const theirs = async ({ lab }: Ground): Promise<Path> => {
    const hosts = [lab.addHost(`wg${variant}-a`), lab.addHost(`wg${variant}-b`)] as const;
    await impair(lab, hosts[1]);
    return await startTunnel(lab, hosts);
  };
  return {
    suffix: `${variant}-encrypted`,
    ours: { name: 'weft', programs, build: ours },
    peers: [{ ...wireguardGo, build: theirs }],
    measurements: [TCP_DISTANT],
  };
}
