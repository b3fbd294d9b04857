import { type Test, test } from 'tap';
import { type Cluster, change, cluster } from '../support/manager/manager-cluster.ts';
import { type Answer, serviceSpec } from '../support/manager/manager-lab.ts';

type Body = Answer['body'];

const S = 1_000_000_000;
/** Builds a service update with a new command and a constraint that excludes one node. */
const command = (name: string, avoided: string): object => ({
  TaskTemplate: {
    ContainerSpec: { Command: [name] },
    Placement: { Constraints: [`node.id!=${avoided}`] },
  },
});

interface Handover extends Cluster {
  /** Old task, which is slow to stop. */
  readonly old: Body;
  /** New task, which waits for the old task to stop. */
  readonly next: Body;
}

/** Starts a cluster in which a service's only task is being replaced by a task on another node. */
async function handover(t: Test): Promise<Handover> {
  const { lab, agents } = await cluster(t, 3);
  await lab.post('/services/create', serviceSpec('web', 1));
  await lab.time.advance(10_000);
  const [old] = await lab.liveTasks('web');
  for (const agent of agents) agent.stopsTasks = false;
  await change(lab, 'web', command('new', old.NodeID));
  await lab.time.advance(1_000);
  const [next] = await lab.liveTasks('web');
  t.match(next, { DesiredState: 'ready', Status: { State: 'assigned' } });
  return { lab, agents, old, next };
}

/** Asserts that the replacement task starts only after the old task has stopped. */
async function isHeldBack(t: Test, { lab, agents, old }: Handover): Promise<void> {
  await lab.time.advance(10_000);
  t.match(await lab.liveTasks('web'), [{ DesiredState: 'ready' }]);
  await agents.find(({ id }) => id === old.NodeID)!.reportState(old.ID, 'shutdown');
  await lab.time.advance(10_000);
  t.match(await lab.liveTasks('web'), [{ DesiredState: 'running', Status: { State: 'running' } }]);
}

async function drain({ lab }: Cluster, nodeId: string): Promise<void> {
  const { Version, Spec } = (await lab.get(`/nodes/${nodeId}`)).body;
  const drained = { ...Spec, Availability: 'drain' };
  await lab.post(`/nodes/${nodeId}/update?version=${Version.Index}`, drained);
}

test("a replacement task still waits for the old task to stop after the replacement's node is drained", async (t) => {
  const world = await handover(t);
  await drain(world, world.next.NodeID);
  await isHeldBack(t, world);
});

test('a replacement task still waits for the old task to stop after the service is updated again', async (t) => {
  const world = await handover(t);
  await change(world.lab, 'web', command('newer', world.old.NodeID));
  await isHeldBack(t, world);
});

test("a replacement task still waits for the old task to stop after the replacement's node is removed", async (t) => {
  const world = await handover(t);
  const { lab, agents, next } = world;
  t.equal((await lab.delete(`/nodes/${next.NodeID}?force=1`)).status, 200);
  await isHeldBack(t, { ...world, agents: agents.filter(({ id }) => id !== next.NodeID) });
});

for (const [outcome, end] of Object.entries({
  runs: ({ agents }: Cluster, next: Body) =>
    agents.find(({ id }) => id === next.NodeID)!.reportState(next.ID, 'running'),
  fails: ({ agents }: Cluster, next: Body) =>
    agents.find(({ id }) => id === next.NodeID)!.reportState(next.ID, 'failed'),
  'takes too long': ({ lab }: Cluster) => lab.time.advance(120_000),
  'finds no node': (world: Cluster, next: Body) => drain(world, next.NodeID),
})) {
  test(`with start-first, a drained node keeps its task until the successor ${outcome}`, async (t) => {
    const world = await cluster(t, 2);
    const { lab, agents } = world;
    const UpdateConfig = { Order: 'start-first' };
    await lab.post('/services/create', serviceSpec('web', 1, { UpdateConfig }));
    await lab.time.advance(10_000);
    const [old] = await lab.liveTasks('web');
    for (const agent of agents) agent.behaviour = () => ['starting'];
    await drain(world, old.NodeID);
    await lab.time.advance(10_000);
    const [next, ...more] = (await lab.liveTasks('web')).filter(({ ID }) => ID !== old.ID);
    t.match([next.Status.State, more.length], ['starting', 0]);
    t.equal((await lab.get(`/tasks/${old.ID}`)).body.Status.State, 'running');
    await end(world, next);
    await lab.time.advance(1_000);
    t.equal((await lab.get(`/tasks/${old.ID}`)).body.Status.State, 'shutdown');
    t.equal((await lab.liveTasks('web')).length, 1);
  });
}

test("draining a node does not shorten a task's restart delay", async (t) => {
  const world = await cluster(t, 2);
  const { lab, agents } = world;
  const RestartPolicy = { Delay: 60 * S };
  await lab.post('/services/create', serviceSpec('web', 1, { task: { RestartPolicy } }));
  await lab.time.advance(10_000);
  const [task] = await lab.liveTasks('web');
  await agents.find(({ id }) => id === task.NodeID)!.reportState(task.ID, 'failed');
  await lab.time.advance(1_000);
  const [next] = await lab.liveTasks('web');
  await drain(world, next.NodeID);
  await lab.time.advance(30_000);
  t.match(await lab.liveTasks('web'), [{ DesiredState: 'ready' }]);
  await lab.time.advance(40_000);
  t.match(await lab.liveTasks('web'), [{ DesiredState: 'running' }]);
});
