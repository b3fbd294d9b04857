// Runs stack files on lab hosts, with weft or with a real Docker Swarm.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { eventually } from '../lab/cluster.ts';
import type { Lab } from '../lab/lab.ts';
import { Lines } from '../lab/lines.ts';
import { DEBIAN_DOCKER } from './docker-command.ts';
import { DockerEngine, type EngineOptions } from './docker-engine.ts';
import { startEngineCluster } from './engine-hosts.ts';

/** Timeout of a command or a state change, on a busy machine. */
export const CHANGE_MS = 300_000;

/** Resolver of the hosts. Like {@link SITE_RESOLVER}, it answers `a.example` with its own address. */
const HOST_RESOLVER = '172.30.0.53';
/** Second resolver, for `dns:` in a stack file. */
export const SITE_RESOLVER = '172.30.0.54';
const UPSTREAM = new URL('../programs/dns-upstream.ts', import.meta.url).pathname;

export type OrchestratorName = 'weft' | 'Swarm';

/** Cluster of `host1`, `host2` and so on. The first host is the only manager. */
export interface Orchestrator {
  readonly engines: readonly DockerEngine[];
  /** Runs `weft` or `docker` on the manager. */
  readonly run: (...args: readonly string[]) => Promise<unknown>;
  /** Reads from the manager's API. */
  readonly get: <Body>(path: string) => Promise<Body>;
  /** Deploys a stack file, and does not wait for its tasks. */
  readonly deploy: (stack: string, text: string) => Promise<void>;
  /** Kills the engines. Call it before closing the lab. */
  readonly stop: () => Promise<void>;
}

/** Task as both APIs list it. */
export interface ListedTask {
  readonly ID: string;
  readonly ServiceID: string;
  readonly NodeID?: string;
  readonly Slot?: number;
  readonly DesiredState: string;
  readonly Status: { readonly State: string };
  readonly NetworksAttachments?: readonly {
    readonly Network: { readonly ID: string; readonly Spec: { readonly Name: string } };
    readonly Addresses: readonly string[];
  }[];
}

/** Adds `count` hosts to a lab, and forms a cluster of them. */
export async function startOrchestrator(
  name: OrchestratorName,
  lab: Lab,
  count: number,
  images: readonly string[],
): Promise<Orchestrator> {
  await startResolvers(lab);
  const start = name === 'weft' ? startWeft : startSwarm;
  const { engines, run, get } = await start(lab, count, { images, nameserver: HOST_RESOLVER });
  const flags = ['--resolve-image', 'never', ...(name === 'weft' ? ['--detach'] : [])];
  const deploy = async (stack: string, text: string) => {
    const file = join(lab.folder, `${stack}.yml`);
    writeFileSync(file, text);
    await run('stack', 'deploy', ...flags, '-c', file, stack);
  };
  return { engines, run, get, deploy, stop: () => stopAll(engines) };
}

async function startResolvers(lab: Lab): Promise<void> {
  const host = lab.addHost('resolvers');
  const started = [HOST_RESOLVER, SITE_RESOLVER].map(async (address) => {
    lab.ip([`addr add ${address}/24 dev eth0`], host);
    const child = lab.spawn(host, [process.execPath, UPSTREAM, address, address]);
    await new Lines(child).until(/^ready$/);
    // A resolver blocks if nobody reads its line for each query.
    child.stdout?.removeAllListeners('data').resume();
  });
  await Promise.all(started);
}

type Started = Pick<Orchestrator, 'engines' | 'run' | 'get'>;

async function startWeft(lab: Lab, count: number, options: EngineOptions): Promise<Started> {
  const agentFlags = { 'advertise-addr': 'eth0', 'dns-upstream': HOST_RESOLVER };
  const { hosts, manager } = await startEngineCluster(lab, count, { ...options, agentFlags });
  return {
    engines: hosts.map(({ engine }) => engine),
    run: (...args) => manager.weft(...args),
    get: async <Body>(path: string) => (await manager.api.json('GET', path)) as Body,
  };
}

async function startSwarm(lab: Lab, count: number, options: EngineOptions): Promise<Started> {
  const engines: DockerEngine[] = [];
  const docker = (engine: DockerEngine, ...args: readonly string[]) =>
    engine.docker(args, { cli: DEBIAN_DOCKER, timeoutMs: CHANGE_MS });
  try {
    for (let index = 1; index <= count; index += 1) {
      engines.push(await DockerEngine.start(lab, lab.addHost(`host${index}`), options));
    }
    const [manager, ...workers] = engines;
    if (manager === undefined) throw new RangeError('Cannot start a cluster of no hosts');
    const { address } = manager.host;
    await docker(manager, 'swarm', 'init', '--advertise-addr', address);
    const token = (await docker(manager, 'swarm', 'join-token', '-q', 'worker')).stdout.trim();
    for (const worker of workers) await docker(worker, 'swarm', 'join', '--token', token, address);
    await eventually("Swarm's nodes are ready", async () => {
      const nodes = await manager.get<{ Status: { State: string } }[]>('/nodes');
      return nodes.filter(({ Status }) => Status.State === 'ready').length === count || undefined;
    });
    return {
      engines,
      run: (...args) => docker(manager, ...args),
      get: (path) => manager.get(path),
    };
  } catch (error) {
    await stopAll(engines);
    throw error;
  }
}

async function stopAll(engines: readonly DockerEngine[]): Promise<void> {
  await Promise.all(engines.map((engine) => engine.stop()));
}
