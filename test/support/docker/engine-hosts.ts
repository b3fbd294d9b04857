import { join } from 'node:path';
import { formatHostPort } from '../../../src/core/net/ip.ts';
import { allReady, type Cluster, eventually, LabAgent } from '../lab/cluster.ts';
import type { Lab, LabHost } from '../lab/lab.ts';
import { DockerEngine, type EngineOptions, enginePlugins, engineSocket } from './docker-engine.ts';

/** Timeout of an agent's first connection to its engine, also on an emulated machine. */
const CONNECT_MS = 120_000;

/** Lab host with an agent and an engine that are connected to each other. */
export interface EngineHost {
  readonly host: LabHost;
  readonly agent: LabAgent;
  readonly engine: DockerEngine;
}

/** Cluster of hosts with engines. The first host is the manager. */
export interface EngineCluster extends Cluster {
  readonly hosts: readonly EngineHost[];
}

/** Options for the agent and the engine of each host. */
export interface EngineHostOptions extends EngineOptions {
  /** Additional flags for each agent, without leading dashes. */
  readonly agentFlags?: Readonly<Record<string, string>>;
  /** Additional arguments for `weft init`. */
  readonly init?: readonly string[];
  /** Path of the `weft.mjs` to run. Defaults to the program under test. */
  readonly program?: string;
}

/** Returns the flags that connect an agent to its host's engine. The engine need not exist yet. */
export function engineFlags(lab: Lab, host: LabHost): Readonly<Record<string, string>> {
  return {
    'engine-socket': engineSocket(lab, host),
    'docker-plugin-socket': join(enginePlugins(lab, host), 'weft.sock'),
  };
}

/** Waits for an agent's first connection. It looks for a missing engine only every two seconds. */
export async function untilConnected(agent: LabAgent): Promise<void> {
  const isConnected = async () => agent.log.includes('connected to the engine') || undefined;
  await eventually(
    `the agent of ${agent.host.name} connects to the engine`,
    isConnected,
    CONNECT_MS,
  );
}

/**
 * Adds hosts to a lab and starts an agent and an engine on each host. The agents join no cluster.
 * Each agent starts first, as in production, because a starting engine waits for the plugins that
 * it needs.
 */
export async function startEngineHosts(
  lab: Lab,
  count: number,
  { agentFlags = {}, program, ...options }: EngineHostOptions = {},
): Promise<readonly EngineHost[]> {
  const hosts = Array.from({ length: count }, (_, index) => lab.addHost(`host${index + 1}`));
  const engines: DockerEngine[] = [];
  const started = hosts.map(async (host) => {
    const flags = { ...engineFlags(lab, host), ...agentFlags };
    const agent = new LabAgent(lab, host, program, flags);
    await agent.start();
    const engine = await DockerEngine.start(lab, host, options);
    engines.push(engine);
    await untilConnected(agent);
    return { host, agent, engine };
  });
  try {
    return await Promise.all(started);
  } catch (error) {
    await Promise.allSettled(started);
    await Promise.all(engines.map((engine) => engine.stop()));
    throw error;
  }
}

/**
 * Starts hosts with engines and forms a cluster of their agents. Stop the engines before closing
 * the lab.
 */
export async function startEngineCluster(
  lab: Lab,
  count: number,
  options: EngineHostOptions = {},
): Promise<EngineCluster> {
  const hosts = await startEngineHosts(lab, count, options);
  const agents = hosts.map(({ agent }) => agent);
  const [manager, ...workers] = agents;
  if (manager === undefined) throw new RangeError('Cannot start a cluster of no hosts');
  try {
    // With the engine's bridge and no default route, the agent cannot choose an advertise address
    // itself.
    const advertise = ({ host }: LabAgent) => ['--advertise-addr', host.address];
    await manager.weft('init', ...advertise(manager), ...(options.init ?? []));
    const { stdout } = await manager.weft('join-token', '-q', 'worker');
    const address = formatHostPort(manager.host.address, 2377);
    for (const worker of workers) {
      await worker.weft('join', '--token', stdout.trim(), ...advertise(worker), address);
    }
    await allReady(manager, count);
  } catch (error) {
    await stopEngines(hosts);
    throw error;
  }
  return { lab, agents, manager, hosts };
}

/** Kills the hosts' engines and removes their cgroups, which the lab does not clean up. */
export async function stopEngines(hosts: readonly EngineHost[]): Promise<void> {
  await Promise.all(hosts.map(({ engine }) => engine.stop()));
}
