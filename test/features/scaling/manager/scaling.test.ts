// Autoscaling and rebalancing in a real manager, with simulated agents and a fake clock.

import { type Test, test } from 'tap';
import type { REBALANCING } from '../../../../src/features/scaling/manager/scaling-parts.ts';
import type { ServiceLoad } from '../../../../src/protocol/load-protocol.ts';
import { describeHost, FakeAgent } from '../../../support/manager/manager-agent.ts';
import {
  type Cluster,
  change,
  cluster,
  replicas,
  spread,
} from '../../../support/manager/manager-cluster.ts';
import { ManagerLab, serviceSpec } from '../../../support/manager/manager-lab.ts';

const PROCESS = { 'weft.runtime': 'process' };
const RANGE = { ...PROCESS, 'weft.replicas': '0..10', 'weft.target-connections': '50' };
const MOVED = { ...PROCESS, 'weft.rebalance': 'on' };

/** Cluster whose agents send load reports while time passes. */
class Simulation implements Cluster {
  readonly lab: Cluster['lab'];
  readonly agents: FakeAgent[];
  /** Load that each reporting agent measures for every autoscaled service. */
  load: Partial<ServiceLoad> = {};
  silent: FakeAgent | undefined;
  isServing = true;
  /** Highest number of simultaneous moves. */
  mostMoves = 0;
  /** IDs of the new tasks of all moves. */
  readonly tried = new Set<string>();

  constructor({ lab, agents }: Cluster) {
    this.lab = lab;
    this.agents = [...agents];
  }

  async run(seconds: number): Promise<void> {
    for (let second = 0; second < seconds; second += 2) {
      for (const agent of this.agents) {
        if (agent.isConnected && agent !== this.silent) await this.report(agent);
      }
      await this.lab.time.advance(2_000);
      const tasks = [...this.lab.manager.state.all('tasks')].filter((task) => task.movesFrom);
      for (const { id } of tasks) this.tried.add(id);
      const live = tasks.filter(({ desiredState }) => desiredState === 'running');
      this.mostMoves = Math.max(this.mostMoves, live.length);
    }
  }

  async report(agent: FakeAgent, load = this.load): Promise<void> {
    const { services = [], tasks = [] } = agent.assignments ?? {};
    const idle = { connections: 0, isUsed: Boolean(load.connections), isAwaited: false, tasks: [] };
    const measured = services.filter(({ isAutoscaled }) => isAutoscaled);
    const arriving = tasks.filter(({ move }) => move === 'arriving' && this.isServing);
    if (measured.length + arriving.length === 0) return;
    await agent.request('POST', '/weft/v1/load', {
      services: measured.map(({ id }) => ({ serviceId: id, ...idle, ...load })),
      serving: arriving.map(({ id }) => id),
    });
  }

  async create(name: string, count: number, Labels: object, task: object = {}): Promise<string[]> {
    const spec = serviceSpec(name, count, { Labels, task, ports: [] });
    const { status, body } = await this.lab.post('/services/create', spec);
    if (status !== 201) throw new Error(body.message);
    await this.run(2);
    return body.Warnings;
  }

  async join(): Promise<FakeAgent> {
    const agent = await FakeAgent.join(this.lab, `host-${this.agents.length + 1}`);
    this.agents.push(agent);
    return agent;
  }

  async changeLeader(): Promise<void> {
    await this.lab.restartManager();
    for (const agent of this.agents) await agent.connect();
  }

  async setNode({ id }: FakeAgent, fields: object): Promise<void> {
    const { Version, Spec } = (await this.lab.get(`/nodes/${id}`)).body;
    await this.lab.post(`/nodes/${id}/update?version=${Version.Index}`, { ...Spec, ...fields });
  }

  async setCluster(value: string): Promise<number> {
    const { Version, Spec } = (await this.lab.get('/swarm')).body;
    const spec = { ...Spec, Labels: { 'weft.rebalance': value } };
    return (await this.lab.post(`/swarm/update?version=${Version.Index}`, spec)).status;
  }

  async count(): Promise<number> {
    return (await this.lab.liveTasks('web')).length;
  }
}

async function simulate(t: Test, hosts: number): Promise<[Simulation, FakeAgent]> {
  const simulation = new Simulation(await cluster(t, hosts));
  return [simulation, simulation.agents[0] as FakeAgent];
}

test('a waiting client starts a service, which then follows the load of all nodes', async (t) => {
  const [sim, first] = await simulate(t, 2);
  await sim.create('web', 0, RANGE);
  await sim.report(first, { isAwaited: true });
  await sim.lab.time.advance(100);
  t.equal(await sim.count(), 1, 'without waiting for the next step');
  sim.load = { connections: 100 };
  await sim.run(8);
  t.equal(await spread(sim, 'web'), '2 2');
  const { revision } = sim.lab.manager.state;
  await sim.run(70);
  t.equal(sim.lab.manager.state.revision, revision, 'reports cause no write');
  t.match((await sim.lab.get('/weft/scaling')).body, [
    { Name: 'web', Connections: 200, MaxReplicas: 10, LastChange: { To: 4 } },
  ]);
  t.match(sim.lab.manager.events.at(-1)?.Actor.Attributes, {
    'replicas.new': '4',
    'scalereason.new': '200 connections',
  });
  sim.load = {};
  await sim.run(70);
  t.equal(await sim.count(), 0);
});

test('a silent node and a new leader delay scaling down', async (t) => {
  const [sim, first] = await simulate(t, 2);
  sim.silent = first;
  await sim.create('web', 3, RANGE);
  await sim.run(90);
  t.same((await sim.lab.get('/weft/scaling')).body[0].SilentNodes, ['host-1']);
  sim.silent = undefined;
  await sim.run(50);
  await sim.changeLeader();
  await sim.run(50);
  t.equal(await sim.count(), 3);
  await sim.run(20);
  t.equal(await sim.count(), 0);
});

test('scaling down stops the task with the fewest connections', async (t) => {
  const [sim] = await simulate(t, 1);
  await sim.create('web', 3, { ...RANGE, 'weft.scale-down-delay': '5s' });
  const busy = (await sim.lab.liveTasks('web')).filter(({ Slot }) => Slot > 1).map(({ ID }) => ID);
  const tasks = busy.map((taskId) => ({ taskId, open: 40, good: 0, failed: 0 }));
  sim.load = { connections: 80, tasks };
  await sim.run(12);
  t.same((await sim.lab.liveTasks('web')).map(({ ID }) => ID).sort(), busy.sort());
});

test('scaling and the updates of users do not disturb each other', async (t) => {
  const [sim] = await simulate(t, 1);
  const { lab } = sim;
  await sim.create('web', 50, RANGE);
  t.equal(await sim.count(), 10, 'the range limits the first number');
  await change(lab, 'web', { Labels: { ...RANGE, 'weft.scale-down-delay': '5s' } });
  const stale = (await lab.get('/services/web')).body;
  for (const connections of [100, 200]) {
    sim.load = { connections };
    await sim.run(12);
  }
  const scaled = (await lab.get('/services/web')).body;
  t.same([scaled.PreviousSpec, scaled.UpdateStatus], [stale.PreviousSpec, undefined]);
  const path = `/services/web/update?version=${stale.Version.Index}`;
  const { status, body } = await lab.post(path, stale.Spec);
  t.equal(status, 200, 'scaling does not outdate a version');
  t.match(
    body.Warnings.join(),
    /scales by itself between 0 and 10 replicas, and has 4 instead of 10/,
  );
  t.match((await lab.post(path, stale.Spec)).body.message, /out of sequence/, 'an update does');
  sim.load = { connections: 300 };
  await sim.run(8);
  await change(lab, 'web', {}, '&rollback=previous');
  await lab.time.advance(100);
  t.equal(await sim.count(), 6, 'a rollback keeps the number');
  await change(lab, 'web', { Labels: PROCESS, ...replicas(2) });
  await sim.run(8);
  t.equal(await sim.count(), 2, 'a spec without a range sets the number');
});

test('the leader refuses malformed reports, and ignores unknown services', async (t) => {
  const [sim, first] = await simulate(t, 1);
  const load = { serviceId: 'x', connections: 1, isUsed: true, isAwaited: true, tasks: [] };
  for (const [connections, status] of [
    [1, 204],
    [-1, 400],
    [1e12, 400],
    ['1', 400],
  ]) {
    const report = { services: [{ ...load, connections }], serving: ['y'] };
    t.equal((await first.request('POST', '/weft/v1/load', report)).status, status);
  }
  t.same((await sim.lab.get('/weft/scaling')).body, []);
});

test('tasks move to a stable new node, one at a time, and then stay', async (t) => {
  const [sim] = await simulate(t, 2);
  await sim.create('web', 6, MOVED);
  await sim.create('api', 3, MOVED);
  await sim.create('other', 3, PROCESS);
  const other = await spread(sim, 'other');
  await sim.join();
  await sim.run(28);
  t.equal(sim.tried.size, 0, 'the node is not stable yet');
  await sim.run(120);
  t.same([await spread(sim, 'web'), await spread(sim, 'api')], ['2 2 2', '1 1 1']);
  t.equal(await spread(sim, 'other'), `${other} 0`);
  t.same([sim.tried.size, sim.mostMoves], [3, 1]);
  t.same(sim.lab.manager.term?.parts.workOf<typeof REBALANCING>('rebalancing').moves, {
    completed: 3,
    failed: 0,
  });
  t.match(sim.lab.manager.events.at(-1)?.Actor.Attributes, { 'node.new': sim.agents[2]?.id });
});

test('the old task runs until the new task serves, also under a new leader', async (t) => {
  const [sim, first] = await simulate(t, 1);
  await sim.create('web', 4, MOVED);
  sim.isServing = false;
  await sim.join();
  await sim.run(50);
  await sim.changeLeader();
  await sim.run(50);
  t.equal(await spread(sim, 'web'), '4 1');
  first.stopsTasks = false;
  sim.isServing = true;
  await sim.run(30);
  t.equal(await spread(sim, 'web'), '3 1', 'the next move waits for the old task to stop');
  first.stopsTasks = true;
  await first.react();
  await sim.run(20);
  t.equal(await spread(sim, 'web'), '2 2');
});

test('a failed move keeps the old task, and is repeated ever more rarely', async (t) => {
  const [sim, first] = await simulate(t, 1);
  await sim.create('web', 2, MOVED);
  const before = first.running.map(({ id }) => id);
  (await sim.join()).behaviour = () => ['failed'];
  await sim.run(600);
  t.same(
    first.running.map(({ id }) => id),
    before,
  );
  t.equal(await spread(sim, 'web'), '2 0');
  t.same(sim.lab.manager.term?.parts.workOf<typeof REBALANCING>('rebalancing').moves, {
    completed: 0,
    failed: 4,
  });
});

test('a move ends when its task never serves, its service changes, or a node fails', async (t) => {
  const endings: Record<string, (sim: Simulation) => Promise<unknown>> = {
    '2 0': (sim) => sim.run(300),
    '1 0': (sim) => change(sim.lab, 'web', replicas(1)),
    '2 0 off': (sim) => change(sim.lab, 'web', { Labels: PROCESS }),
    '2 0 lost': async (sim) => sim.agents[1]?.kill(),
    '0 2': async (sim) => sim.agents[0]?.kill(),
  };
  for (const [name, end] of Object.entries(endings)) {
    const [sim] = await simulate(t, 1);
    await sim.create('web', 2, MOVED);
    sim.isServing = false;
    await sim.join();
    await sim.run(36);
    t.equal(await spread(sim, 'web'), '2 1');
    await end(sim);
    await sim.run(30);
    t.equal(await spread(sim, 'web'), name.slice(0, 3), name);
  }
});

test('an update cancels a move, and no task moves until the update has completed', async (t) => {
  const [sim] = await simulate(t, 1);
  await sim.create('web', 4, MOVED);
  sim.isServing = false;
  const second = await sim.join();
  await sim.run(36);
  sim.isServing = true;
  second.behaviour = () => ['failed'];
  const { TaskTemplate } = serviceSpec('web', 4, { task: { ForceUpdate: 1 } });
  await change(sim.lab, 'web', { TaskTemplate });
  await sim.run(4);
  second.behaviour = () => ['running'];
  await sim.run(200);
  t.equal((await sim.lab.get('/services/web')).body.UpdateStatus.State, 'paused');
  // The task that could not start has tried the first node next, and stays there.
  t.same([await spread(sim, 'web'), sim.tried.size], ['4 0', 1]);
});

test('a flapping node must be stable for ever longer', async (t) => {
  const [sim] = await simulate(t, 1);
  await sim.create('web', 2, MOVED);
  const second = await sim.join();
  for (let flap = 0; flap < 6; flap += 1) {
    await sim.run(36);
    second.kill();
    await sim.run(30);
    await second.connect();
  }
  t.equal(sim.tried.size, 2);
});

test('moves follow constraints and preferences', async (t) => {
  const [sim, first] = await simulate(t, 4);
  const others = sim.agents.slice(1);
  for (const [index, agent] of sim.agents.entries()) {
    const Availability = agent === first ? 'active' : 'drain';
    await sim.setNode(agent, { Availability, Labels: { zone: 'abbc'[index] } });
  }
  const Placement = {
    Constraints: ['node.labels.zone!=c'],
    Preferences: [{ Spread: { SpreadDescriptor: 'node.labels.zone' } }],
  };
  await sim.create('web', 8, MOVED, { Placement });
  for (const agent of others) await sim.setNode(agent, { Availability: 'active' });
  await sim.run(120);
  t.same([await spread(sim, 'web'), sim.tried.size], ['4 2 2 0', 4]);
});

test("the cluster's setting spreads single tasks, except those that may need their node", async (t) => {
  const [sim] = await simulate(t, 1);
  t.equal(await sim.setCluster('sometimes'), 400);
  t.equal(await sim.setCluster('on'), 200);
  await sim.create('off', 1, { ...PROCESS, 'weft.rebalance': 'off' });
  await sim.create('once', 1, PROCESS, { RestartPolicy: { Condition: 'none' } });
  for (const name of ['a', 'b', 'c']) await sim.create(name, 1, PROCESS);
  const second = await sim.join();
  await sim.run(90);
  t.match(second.running.map(({ serviceName }) => serviceName).join(''), /^[abc]{2}$/);
  t.equal(sim.tried.size, 2);
});

test('a service gets a warning if it cannot move, or cannot start from zero', async (t) => {
  const [sim] = await simulate(t, 1);
  const warnings = async (name: string, Options: object): Promise<string> => {
    const volume = { Type: 'volume', Source: 'data', Target: '/data' };
    const Mounts = [{ ...volume, VolumeOptions: { DriverConfig: { Options } } }];
    const task = { ContainerSpec: { Image: 'db', Mounts } };
    return (await sim.create(name, 1, { 'weft.rebalance': 'on' }, task)).join();
  };
  t.match((await sim.create('web', 0, RANGE)).join(), /no connection can start service web/);
  t.match(await warnings('db', {}), /moves no task of service db: the data of volume data/);
  t.notMatch(await warnings('files', { type: 'nfs', device: ':/data' }), /moves no task/);
});

test('an autoscaled service accepts updates in a store with new revisions', async (t) => {
  const [sim, first] = await simulate(t, 1);
  await sim.create('web', 0, RANGE);
  await sim.report(first, { isAwaited: true });
  await sim.run(2);
  const lab = await sim.lab.restored();
  t.teardown(() => lab.stop());
  t.match(await change(lab, 'web', {}), { status: 200 });
});

test("the cluster's setting and older managers exclude each other", async (t) => {
  const lab = await ManagerLab.start({ isStateShared: true });
  t.teardown(() => lab.stop());
  const sim = new Simulation({ lab, agents: [await FakeAgent.join(lab, 'alpha', 'manager')] });
  const description = { ...describeHost('old'), features: [] };
  const join = () => FakeAgent.join(lab, 'old', 'manager', { description });
  await sim.setCluster('on');
  await t.rejects(join(), /a cluster with rebalancing/);
  await sim.setCluster('off');
  await join();
  t.equal(await sim.setCluster('on'), 400);
});
