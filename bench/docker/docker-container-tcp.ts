import type { DockerEngine } from '../../test/support/docker/docker-engine.ts';
import { BUSYBOX_IMAGE, TOOLS_IMAGE } from '../../test/support/docker/docker-images.ts';
import {
  type EngineHost,
  startEngineCluster,
  stopEngines,
} from '../../test/support/docker/engine-hosts.ts';
import { Lab } from '../../test/support/lab/lab.ts';
import { onFastPath, untilFastPath, type WatchedTask } from '../fast-path-check.ts';
import { buildPackage } from '../package.ts';
import { DOCKER_SWARM, startSwarm } from '../peers/docker-swarm.ts';
import { type BenchOptions, type Row, row } from '../rows.ts';
import { addressOn, createWeftNetwork } from './docker-side.ts';

const NAME = 'container-tcp1';
const NETWORK = 'bench';
const [SERVER, CLIENT] = ['server', 'client'];
/** Extra time that iperf3 may take after the end of its run. */
const GRACE_SECONDS = 20;

/** Names of the rows that {@link containerTcpRows} yields. */
export const containerTcpRowNames: readonly string[] = [NAME];
/** Names of the programs that {@link containerTcpRows} compares with. */
export const containerTcpPeers: readonly string[] = [DOCKER_SWARM];

/** Engine of the client container, and address of the server container on the other host. */
interface Pair {
  readonly client: DockerEngine;
  readonly address: string;
}

/**
 * Measures one iperf3 TCP stream between containers on two hosts. The runs alternate between a weft
 * network and an attachable Swarm overlay on two other engines.
 */
export async function* containerTcpRows({ runs, seconds }: BenchOptions): AsyncGenerator<Row> {
  const lab = new Lab();
  let hosts: readonly EngineHost[] = [];
  let engines: readonly DockerEngine[] = [];
  try {
    const program = await buildPackage();
    hosts = (await startEngineCluster(lab, 2, { images: [TOOLS_IMAGE], program })).hosts;
    const images = [BUSYBOX_IMAGE, TOOLS_IMAGE];
    const peers = ['swarm1', 'swarm2'].map((name) => lab.addHost(name));
    engines = (await startSwarm(lab, peers, { images })).engines;
    const ours = await weftPair(hosts.map(({ engine }) => engine));
    const theirs = await swarmPair(engines);
    const client: WatchedTask = {
      lab,
      agents: hosts.map(({ agent }) => agent),
      exec: (command) => ours.client.docker(['exec', CLIENT, ...command]),
    };
    await untilFastPath(client, ours.address);
    const speeds = { ours: [] as number[], theirs: [] as number[] };
    for (let run = 0; run < runs; run += 1) {
      speeds.ours.push(await onFastPath(client, () => gigabitsPerSecond(ours, seconds)));
      speeds.theirs.push(await gigabitsPerSecond(theirs, seconds));
    }
    yield row(NAME, 'Gbit/s', speeds.ours, DOCKER_SWARM, speeds.theirs);
  } finally {
    await Promise.all([stopEngines(hosts), ...engines.map((engine) => engine.stop())]);
    await lab.close();
  }
}

async function weftPair(engines: readonly DockerEngine[]): Promise<Pair> {
  for (const engine of engines) await createWeftNetwork(engine, NETWORK);
  return await startPair(engines);
}

async function swarmPair(engines: readonly DockerEngine[]): Promise<Pair> {
  await engines[0]?.docker(['network', 'create', '--driver', 'overlay', '--attachable', NETWORK]);
  return await startPair(engines);
}

/**
 * Starts an iperf3 server container and an idle client container, and waits until the client can
 * ping the server.
 */
async function startPair([server, client]: readonly DockerEngine[]): Promise<Pair> {
  if (server === undefined || client === undefined)
    throw new Error('Cannot start the containers: expected two engines');
  const run = (name: string): string[] => ['run', '-d', '--name', name, '--network', NETWORK];
  await server.docker([...run(SERVER), TOOLS_IMAGE, 'iperf3', '-s']);
  await client.docker([...run(CLIENT), TOOLS_IMAGE, 'sleep', 'infinity']);
  const address = await addressOn(server, SERVER, NETWORK);
  const reach = ['ping', '-q', '-i', '0.1', '-c', '1', '-w', '15', address];
  await client.docker(['exec', CLIENT, ...reach]);
  return { client, address };
}

async function gigabitsPerSecond({ client, address }: Pair, seconds: number): Promise<number> {
  const command = ['iperf3', '-c', address, '-t', String(seconds), '-J'];
  const { stdout } = await client.docker(['exec', CLIENT, ...command], {
    timeoutMs: (seconds + GRACE_SECONDS) * 1_000,
  });
  const { end } = JSON.parse(stdout) as {
    readonly end: { readonly sum_received: { readonly bits_per_second: number } };
  };
  return end.sum_received.bits_per_second / 1e9;
}
