import type { Test } from 'tap';
import { ClusterState } from '../../../src/manager/state/cluster-state.ts';
import { type Draft, StateWriter } from '../../../src/manager/state/state-writer.ts';
import { startRealManager } from '../../cli/real-manager.ts';
import { describeHost, FakeAgent } from '../../support/manager/manager-agent.ts';
import type { FakeDisk } from './fake-disk.ts';

export const DATA = '--mount source=data,target=/data';
export const LOG = '--mount source=log,target=/log';

/** Starts a manager with the container hosts `a`, `b` and `c`. */
export async function startVolumeCluster(t: Test) {
  const { lab, run } = await startRealManager(t);
  const { state } = lab.manager;
  const agents = new Map<string, FakeAgent>();
  const join = async (
    name: string,
    { address = name.charCodeAt(0), engineId = name } = {},
    disk?: FakeDisk,
  ) => {
    const engine = { id: engineId, version: '28', plugins: [] };
    const description = { ...describeHost(name), runtimes: ['docker' as const], engine };
    const advertiseAddress = `192.0.2.${address}`;
    agents.set(name, await FakeAgent.join(lab, name, 'worker', { description, advertiseAddress }));
    await disk?.attach(agents.get(name)!, description);
    await lab.time.advance(1_000);
  };
  for (const name of ['a', 'b', 'c']) await join(name);
  /** Runs a command that must succeed, lets the cluster follow, and returns the warnings. */
  const weft = async (line: string, stack?: string): Promise<string> => {
    const { code, stderr } = await run(line, stack);
    if (code !== 0) throw new Error(`${line}: ${stderr}`);
    await lab.time.advance(7_000);
    return stderr;
  };
  const tasks = async (service: string) =>
    (await lab.liveTasks(service)).sort((x, y) => (x.Slot ?? 0) - (y.Slot ?? 0));
  const hostOf = (id = '') => lab.manager.state.find('nodes', id)?.description.hostname;
  /** Returns the host of each of a service's tasks, or the reason why the task has none. */
  const places = async (service: string): Promise<string[]> =>
    (await tasks(service)).map(
      (task) => hostOf(task.NodeID) ?? task.Status.Err ?? task.Status.Message,
    );
  const create = (name: string, flags: string) =>
    weft(`service create -d --no-resolve-image --name ${name} ${flags} image`);
  const update = (name: string, flags: string) => weft(`service update -d ${flags} ${name}`);
  /** Creates a service whose task starts on `host`, and makes that host the scheduler's last choice. */
  const createOn = async (host: string, name: string, flags: string) => {
    await create(name, `--constraint node.hostname==${host} ${flags}`);
    await update(name, `--constraint-rm node.hostname==${host}`);
    await create(`${name}-load`, `--constraint node.hostname==${host} --replicas 3`);
  };
  const list = async () =>
    (await run('volume ls')).stdout
      .trim()
      .split('\n')
      .slice(1)
      .map((line) => line.replace(/ +/g, ' '));
  /** Changes the store as another program would. */
  const write = async (change: (draft: Draft) => void) => {
    const own = new ClusterState(lab.store);
    await own.start();
    await new StateWriter(lab.store, own).write(change);
    own.stop();
  };
  const agent = (name: string) => agents.get(name)!;
  return {
    lab,
    state,
    run,
    weft,
    tasks,
    places,
    create,
    createOn,
    update,
    list,
    join,
    agent,
    write,
  };
}
