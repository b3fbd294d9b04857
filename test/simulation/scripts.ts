// Helps tests that script a simulated cluster with `withCluster`.
import type { Task } from '../../src/protocol/docker/docker-api.ts';
import type { ClientSockets } from '../faults/client-flows.ts';
import { Connection } from '../faults/client-flows.ts';
import type { Route } from '../faults/history.ts';
import type { SimBed } from './sim-bed.ts';
import type { SimNode } from './sim-node.ts';
import type { Launched } from './sim-programs.ts';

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

/** Waits until a service has `count` tasks that run and should, and returns them. */
export async function runningTasks(bed: SimBed, service: string, count: number) {
  const filters = JSON.stringify({ service: [service], 'desired-state': ['running'] });
  let tasks: readonly Task[] = [];
  await until(bed, `${service} has ${count} tasks`, async () => {
    tasks = await bed.call('GET', '/tasks', { query: { filters } });
    return tasks.length === count && tasks.every(({ Status }) => Status.State === 'running');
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
