import { once } from 'node:events';
import { spawnDocker } from '../../test/support/docker/docker-command.ts';
import type { DockerEngine } from '../../test/support/docker/docker-engine.ts';
import { TOOLS_IMAGE } from '../../test/support/docker/docker-images.ts';
import { startEngineCluster, stopEngines } from '../../test/support/docker/engine-hosts.ts';
import { Lab } from '../../test/support/lab/lab.ts';
import { Lines } from '../../test/support/lab/lines.ts';
import { buildPackage } from '../package.ts';
import { type BenchOptions, type Row, row } from '../rows.ts';
import { addressOn, createWeftNetwork } from './docker-side.ts';

const NAME = 'run-to-first-packet';
const DOCKER_BRIDGE = 'docker-bridge';
/**
 * Number of unmeasured runs on each network. The first container on a network creates resources
 * that later containers reuse.
 */
const WARM_UP_RUNS = 1;
/** Command that pings every 10 ms until the first reply arrives. The command fails after 30 s. */
const PING = ['ping', '-q', '-i', '0.01', '-c', '1', '-w', '30'];

/** Names of the rows that {@link firstPacketRows} yields. */
export const firstPacketRowNames: readonly string[] = [NAME];
/** Names of the baselines that {@link firstPacketRows} compares with. */
export const firstPacketPeers: readonly string[] = [DOCKER_BRIDGE];

/**
 * Measures the time from `docker run` until the new container gets a ping reply from a container on
 * the same host. The runs alternate between a weft network and a bridge network of the same engine.
 */
export async function* firstPacketRows({ runs }: BenchOptions): AsyncGenerator<Row> {
  const lab = new Lab();
  try {
    const program = await buildPackage();
    const { hosts } = await startEngineCluster(lab, 1, { images: [TOOLS_IMAGE], program });
    try {
      const engine = hosts[0]?.engine;
      if (engine === undefined) throw new Error('There is no engine');
      yield await measure(engine, runs);
    } finally {
      await stopEngines(hosts);
    }
  } finally {
    await lab.close();
  }
}

async function measure(engine: DockerEngine, runs: number): Promise<Row> {
  await createWeftNetwork(engine, 'ours');
  await engine.docker(['network', 'create', '--driver', 'bridge', 'theirs']);
  const sides = ['ours', 'theirs'] as const;
  const targets = { ours: '', theirs: '' };
  for (const side of sides) {
    const words = ['run', '--detach', '--name', `${side}-target`, '--network', side];
    await engine.docker([...words, TOOLS_IMAGE, 'sleep', 'infinity']);
    targets[side] = await addressOn(engine, `${side}-target`, side);
  }
  const times = { ours: [] as number[], theirs: [] as number[] };
  for (let run = -WARM_UP_RUNS; run < runs; run += 1) {
    for (const side of sides) {
      const ms = await firstPacketMs(engine, side, targets[side]);
      if (run >= 0) times[side].push(ms);
    }
  }
  return row(NAME, 'ms', times.ours, DOCKER_BRIDGE, times.theirs);
}

/**
 * Runs a container and returns the milliseconds until its first ping reply. Waits until the engine
 * has removed the container.
 */
async function firstPacketMs(
  engine: DockerEngine,
  network: string,
  target: string,
): Promise<number> {
  const script = `${PING.join(' ')} ${target} >/dev/null && echo answered`;
  const words = ['run', '--rm', '--network', network, TOOLS_IMAGE, 'sh', '-c', script];
  const startMs = performance.now();
  const child = spawnDocker(engine.socket, words);
  const ended = once(child, 'exit');
  await new Lines(child).until(/^answered$/);
  const tookMs = performance.now() - startMs;
  await ended;
  return tookMs;
}
