import { type Cluster, LabAgent } from '../test/support/lab/cluster.ts';
import { type PlacedTask, runningTasks } from '../test/support/lab/services.ts';
import { onFastPath, untilFastPath, watchTask } from './fast-path-check.ts';
import type { DualStackHost, Ground, Path, Side } from './ground.ts';
import { buildPackage } from './package.ts';
import { untilReachable } from './ping.ts';

/** Sending task and receiving task on one network. */
export interface Pair {
  readonly cluster: Cluster;
  readonly network: string;
  readonly from: PlacedTask;
  readonly to: PlacedTask;
}

interface PairOptions {
  /** Returns the path of the program, or its command. By default, the program of this checkout. */
  readonly build?: (ground: Ground) => Promise<string | readonly string[]>;
  readonly agentFlags?: Readonly<Record<string, string>>;
  readonly initFlags?: readonly string[];
}

/** One arrangement of tasks, on a default network and on a network without the fast path. */
interface BothPaths {
  readonly fast: Side;
  readonly userspace: Side;
}

/**
 * Starts a cluster of two agents on an IPv4 underlay. All weft configurations share this cluster,
 * except the IPv6 underlay, the published ports and the encrypted clusters.
 */
export const agents = (ground: Ground): Promise<Cluster> =>
  startPair(ground, 'weft', ({ address }) => address);

const agentsV6 = (ground: Ground): Promise<Cluster> =>
  startPair(ground, 'weft6', ({ address6 }) => address6);

/**
 * Starts a cluster for published ports and VIPs, and waits until both nodes use the fast path. In the
 * shared cluster, the many short connections would distort the memory rows.
 */
export const publishingTasks = async (ground: Ground): Promise<Pair> => {
  const cluster = await startPair(ground, 'publishing', ({ address }) => address);
  const pair = await createPair(cluster, 'plain', []);
  await fastPath(pair);
  return pair;
};

/** Returns the cluster of {@link publishingTasks}. */
export const publishingAgents = async (ground: Ground): Promise<Cluster> =>
  (await ground.once(publishingTasks)).cluster;

/** Flags of a network that never uses the fast path. */
export const FAST_PATH_OFF: readonly string[] = ['--opt', 'fast-path=off'];

/** Starts one task on each of the two nodes, on a network with default settings. */
export const plainTasks = async (ground: Ground): Promise<Pair> =>
  createPair(await ground.once(agents), 'plain', []);

const userspaceTasks = async (ground: Ground): Promise<Pair> =>
  createPair(await ground.once(agents), 'userspace', FAST_PATH_OFF);

const plainPath = async (ground: Ground): Promise<Path> => fastPath(await ground.once(plainTasks));

/** Fast path between tasks on two nodes. */
export const weft: Side = { name: 'weft', build: (ground) => ground.once(plainPath) };

/** Userspace path between tasks on two nodes, through both agents. */
export const weftUserspace: Side = {
  name: 'weft-userspace',
  build: async (ground) => pathOf(await ground.once(userspaceTasks)),
};

/** Unencrypted userspace path, as a baseline for the encrypted network. */
export const weftPlain: Side = { ...weftUserspace, name: 'weft-plain' };

/** Paths between two tasks on the same node. */
export const weftLocal: BothPaths = bothPaths(async (ground, isFast) => {
  const pair = await ground.once(isFast ? plainTasks : userspaceTasks);
  const { cluster, network, from } = pair;
  const to = await placeTask(cluster, `${network}-local`, from.agent, ['--network', network]);
  return { ...pair, to };
});

/** Paths between tasks on two nodes, with an IPv6 overlay on an IPv4 underlay. */
export const weftV6: BothPaths = bothPaths(async (ground, isFast) => {
  const [network, flags] = isFast ? ['v6', []] : ['v6-userspace', FAST_PATH_OFF];
  return await createPair(await ground.once(agents), network, ['--ipv6', ...flags]);
});

/** Paths between tasks on two nodes, with an IPv4 overlay on an IPv6 underlay. */
export const weftV6Underlay: BothPaths = bothPaths(async (ground, isFast) => {
  const [network, flags] = isFast ? ['plain', []] : ['userspace', FAST_PATH_OFF];
  return await createPair(await ground.once(agentsV6), network, flags);
});

/** Paths between tasks on two nodes, with two other tasks on the same network and nodes. */
export const weftWithBystanders: BothPaths = {
  fast: withBystanders(weft, plainTasks),
  userspace: withBystanders(weftUserspace, userspaceTasks),
};

function bothPaths(place: (ground: Ground, isFast: boolean) => Promise<Pair>): BothPaths {
  return {
    fast: { ...weft, build: async (ground) => fastPath(await place(ground, true)) },
    userspace: { ...weftUserspace, build: async (ground) => pathOf(await place(ground, false)) },
  };
}

function withBystanders(side: Side, tasks: (ground: Ground) => Promise<Pair>): Side {
  const build = async (ground: Ground): Promise<Path> => {
    const { cluster, network } = await ground.once(tasks);
    const bystanders = pathOf(await placePair(cluster, network, `${network}-others`));
    await untilReachable(ground.lab, bystanders);
    return { ...(await side.build(ground)), bystanders };
  };
  return { ...side, build };
}

/**
 * Starts a cluster of two agents. Each node advertises the address that `advertised` returns for
 * its host.
 */
export async function startPair(
  ground: Ground,
  name: string,
  advertised: (host: DualStackHost) => string,
  { build = buildPackage, agentFlags, initFlags = [] }: PairOptions = {},
): Promise<Cluster> {
  const { lab } = ground;
  const hosts = [ground.addHost(`${name}-a`), ground.addHost(`${name}-b`)] as const;
  const program = await ground.once(build);
  const manager = new LabAgent(lab, hosts[0], program, agentFlags);
  const worker = new LabAgent(lab, hosts[1], program, agentFlags);
  await Promise.all([manager.start(ground.agentFlags), worker.start(ground.agentFlags)]);
  await manager.weft('init', '--advertise-addr', advertised(hosts[0]), ...initFlags);
  const { stdout } = await manager.weft('join-token', '-q', 'worker');
  const address = advertised(hosts[0]);
  const endpoint = address.includes(':') ? `[${address}]:2377` : `${address}:2377`;
  const flags = ['--advertise-addr', advertised(hosts[1])];
  await worker.weft('join', '--token', stdout.trim(), ...flags, endpoint);
  return { lab, agents: [manager, worker], manager };
}

/**
 * Creates a network and starts one task on that network on each of the two nodes.
 *
 * @throws {Error} if weft rejects a flag
 */
export async function createPair(
  cluster: Cluster,
  network: string,
  flags: readonly string[],
): Promise<Pair> {
  await cluster.manager.weft('network', 'create', ...flags, network);
  return await placePair(cluster, network, network);
}

/** Starts the services `NAME-a` and `NAME-b`, with one task each, on different nodes. */
async function placePair(cluster: Cluster, network: string, name: string): Promise<Pair> {
  const [first, second] = cluster.agents;
  const [from, to] = await Promise.all([
    placeTask(cluster, `${name}-a`, first!, ['--network', network]),
    placeTask(cluster, `${name}-b`, second!, ['--network', network]),
  ]);
  return { cluster, network, from, to };
}

/** Creates a service with one idle task on the node of `agent`, and waits until the task runs. */
export async function placeTask(
  cluster: Cluster,
  service: string,
  agent: LabAgent,
  flags: readonly string[],
): Promise<PlacedTask> {
  await cluster.manager.weft(
    ...['service', 'create', '--detach', '--name', service, '--runtime', 'process', ...flags],
    ...['--constraint', `node.hostname==${agent.host.name}`, 'sleep', 'infinity'],
  );
  const [task] = await runningTasks(cluster, service, 1);
  return task!;
}

/** Returns the path between two tasks. The path uses IPv6 if the network has IPv6. */
export function pathOf({ from, to }: Pair): Path {
  return { from: from.netns, to: to.netns, address: to.address6 || to.address };
}

/**
 * Waits until pings between two tasks take the fast path. Returns a path that checks all later
 * traffic in the same way.
 */
export async function fastPath(pair: Pair): Promise<Path> {
  const { cluster, from } = pair;
  const path = pathOf(pair);
  const task = watchTask(cluster, from.netns);
  await untilReachable(cluster.lab, path);
  await untilFastPath(task, path.address);
  return { ...path, check: (traffic) => onFastPath(task, traffic) };
}
