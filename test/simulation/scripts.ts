// Helps tests that script a simulated cluster with `withCluster`.
import type { Task } from '../../src/protocol/docker/docker-api.ts';
import type { ClientSockets } from '../faults/client-flows.ts';
import { Connection } from '../faults/client-flows.ts';
import type { Route } from '../faults/history.ts';
import type { SimBed } from './sim-bed.ts';
import type { SimNode } from './sim-node.ts';
import { IDLE, type Launched } from './sim-programs.ts';
import { VersionClient } from './version-server.ts';

export interface RunningTask extends Launched {
  readonly id: string;
  readonly node: SimNode;
}

/** Runs a command with `--format json`, and returns its rows. */
export async function rowsOf(node: SimNode, ...args: string[]): Promise<Record<string, string>[]> {
  const { stdout } = await node.agent.weft(...args, '--format', 'json');
  return stdout.split('\n').flatMap((line) => (line === '' ? [] : JSON.parse(line)));
}

/** Waits until `isDone`. It counts as false if it throws. */
export function until(bed: SimBed, goal: string, isDone: () => Promise<boolean>): Promise<void> {
  return bed.until(goal, async () => ((await isDone()) ? [] : ['not yet']));
}

/** Repeats a command until its output matches. */
export function untilShown(bed: SimBed, pattern: RegExp, ...args: string[]): Promise<void> {
  return bed.until(`weft ${args.join(' ')} shows ${pattern}`, async () => {
    const { stdout } = await bed.manager.agent.weft(...args);
    return pattern.test(stdout) ? [] : [stdout];
  });
}

export function untilLogged(bed: SimBed, node: SimNode, pattern: RegExp): Promise<void> {
  return until(bed, `${node.name} logs ${pattern}`, async () => pattern.test(bed.logOf(node)));
}

/** Waits until a service has `count` tasks that run and should, and returns them. */
export async function runningTasks(bed: SimBed, service: string, count: number) {
  const filters = JSON.stringify({ service: [service], 'desired-state': ['running'] });
  let tasks: readonly Task[] = [];
  await bed.until(`${service} has ${count} tasks`, async () => {
    tasks = await bed.call('GET', '/tasks', { query: { filters } });
    const states = tasks.map(({ Status }) => Status.State);
    const isDone = states.length === count && states.every((state) => state === 'running');
    return isDone ? [] : [`it has ${states.join(', ') || 'none'}`];
  });
  return tasks.map(({ ID: id, NodeID }): RunningTask => {
    const node = bed.nodes.find((one) => one.running?.node?.options.identity.nodeId === NodeID)!;
    return { id, node, ...bed.programs.launched.get(id)! };
  });
}

/** Sends one message on a new connection, and checks that a server answers it. */
export async function isAnswered(sockets: ClientSockets, host: string, port: number) {
  const route: Route = { service: '', entrance: 'task', family: 4, host, port };
  const source = { address: undefined, port: 10_000 + Math.floor(Math.random() * 50_000) };
  const connection = new Connection({ client: 'test', sockets }, route, 'request', source);
  const askedMs = performance.now();
  await connection.ask();
  const isInTime = connection.isOpen && performance.now() - askedMs < 5_000;
  connection.end('answered');
  return isInTime;
}

/** Creates a service of processes, and waits for it unless `args` include `--detach`. */
export function createService({ manager }: SimBed, name: string, ...args: string[]) {
  return manager.agent.weft('service', 'create', '--runtime', 'process', '--name', name, ...args);
}

export function outsideClient({ programs, world }: SimBed): VersionClient {
  return new VersionClient(programs.outsideSockets(world.driver));
}

/** Starts the service `caller` on the manager, and returns a client in its task. */
export async function insideClient(bed: SimBed, network: string): Promise<VersionClient> {
  const place = ['--network', network, '--constraint', 'node.role==manager'];
  await createService(bed, 'caller', '--detach', ...place, IDLE);
  const [task] = await runningTasks(bed, 'caller', 1);
  return new VersionClient(task!.socketsOf(bed.world.driver));
}

/** Lists the targets of a published port on all hosts. */
export function publishedAt({ nodes }: SimBed, port: number): string[] {
  return nodes.map(({ host }) => `${host.address}:${port}`);
}
