import { type Test, test } from 'tap';
import { absentNodes } from '../../../src/manager/objects/node-absence.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

/** Starts a cluster of alpha, beta and gamma, whose hosts answer probes. */
async function startCluster(
  t: Test,
): Promise<{ lab: ManagerLab; alpha: FakeAgent; beta: FakeAgent; gamma: FakeAgent }> {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const join = (name: string, advertiseAddress: string): Promise<FakeAgent> => {
    lab.livingHosts.add(advertiseAddress);
    return FakeAgent.join(lab, name, 'worker', { advertiseAddress });
  };
  const alpha = await join('alpha', '192.0.2.1');
  return {
    lab,
    alpha,
    beta: await join('beta', '192.0.2.2'),
    gamma: await join('gamma', '192.0.2.3'),
  };
}

function globalSpec(ForceUpdate: number): object {
  return { ...serviceSpec('all', 0, { task: { ForceUpdate } }), Mode: { Global: {} } };
}

async function restart(agent: FakeAgent, notice: object = {}): Promise<number> {
  const { status } = await agent.request('POST', '/weft/v1/restart', notice);
  agent.kill();
  return status;
}

async function statusOf({ lab, id }: FakeAgent): Promise<string> {
  const { State, Absence, Message } = (await lab.get(`/nodes/${id}`)).body.Status;
  return [State, Absence, Message].filter(Boolean).join(', ');
}

async function taskIds(lab: ManagerLab): Promise<string[]> {
  return (await lab.liveTasks()).map(({ ID }) => ID).sort();
}

test('an announced restart keeps the tasks of a node, also across a change of the leader', async (t) => {
  const { lab, alpha, beta, gamma } = await startCluster(t);
  await lab.post('/services/create', serviceSpec('web', 6));
  await lab.post('/services/create', globalSpec(0));
  await lab.time.advance(1_000);
  const before = await taskIds(lab);
  t.equal(await restart(gamma), 204);
  await gamma.report([]);
  t.equal(await statusOf(gamma), 'ready, restarting, agent is restarting');
  await lab.restartManager();
  await Promise.all([alpha.connect(), beta.connect()]);
  lab.manager.nodeSuspected(gamma.id);
  await lab.time.advance(59_000);
  t.equal(await statusOf(gamma), 'ready, restarting, agent is restarting');
  await gamma.connect();
  t.equal(await statusOf(gamma), 'ready');
  await lab.time.advance(60_000);
  t.same(await taskIds(lab), before);
});

test('a node that restarts at another address is probed there', async (t) => {
  const { lab, gamma } = await startCluster(t);
  lab.livingHosts.delete('192.0.2.3');
  lab.livingHosts.add('192.0.2.9');
  t.equal(await restart(gamma, { advertised: { address: 'there', isMissing: false } }), 400);
  t.equal(await restart(gamma, { advertised: { address: '192.0.2.9', isMissing: false } }), 204);
  await lab.time.advance(59_000);
  t.equal(await statusOf(gamma), 'ready, restarting, agent is restarting');
  await lab.time.advance(2_000);
  t.equal(await statusOf(gamma), 'down, heartbeat failure');
  await restart(gamma);
  t.equal(await statusOf(gamma), 'down, heartbeat failure', 'an announcement revives no node');
});

test('a silent agent keeps its session and its tasks while its host answers', async (t) => {
  const { lab, alpha, gamma } = await startCluster(t);
  await lab.post('/services/create', serviceSpec('web', 3));
  await lab.time.advance(1_000);
  const before = await taskIds(lab);
  gamma.freeze();
  lab.manager.nodeSuspected(gamma.id);
  await lab.time.advance(30_000);
  t.equal(await statusOf(gamma), 'ready, silent, agent is silent');
  t.same(alpha.assignments?.liveness?.downNodeIds, []);
  await gamma.report([]);
  t.equal(await statusOf(gamma), 'ready', 'a heartbeat ends the silence');
  t.same(await taskIds(lab), before);
  await lab.time.advance(36_000);
  t.equal(await statusOf(gamma), 'down, heartbeat failure');
  t.notSame(await taskIds(lab), before);
});

test('an absent node gets a new task only if no other node fits', async (t) => {
  const { lab, gamma } = await startCluster(t);
  await restart(gamma);
  const Placement = { Constraints: ['node.hostname==gamma'] };
  await lab.post('/services/create', serviceSpec('web', 6));
  await lab.post('/services/create', serviceSpec('pinned', 1, { task: { Placement } }));
  await lab.time.advance(1_000);
  await gamma.connect();
  t.same(
    gamma.running.map(({ serviceName }) => serviceName),
    ['pinned'],
  );
});

test('a rolling update takes the task of a restarting node last, and completes after its return', async (t) => {
  const { lab, alpha, beta, gamma } = await startCluster(t);
  await lab.post('/services/create', globalSpec(0));
  await lab.time.advance(1_000);
  for (const [round, absent] of [alpha, beta, gamma].entries()) {
    await restart(absent);
    const { Version } = (await lab.get('/services/all')).body;
    await lab.post(`/services/all/update?version=${Version.Index}`, globalSpec(round + 1));
    await lab.time.advance(30_000);
    const updated = (await lab.liveTasks('all')).filter(
      ({ Spec, Status }) => Spec.ForceUpdate === round + 1 && Status.State === 'running',
    );
    t.equal(updated.length, 2, 'the other nodes do not wait');
    await absent.connect();
    await lab.time.advance(30_000);
    t.equal((await lab.get('/services/all')).body.UpdateStatus.State, 'completed');
  }
});

test('an outage is explained, and ends when the operator removes a lost node', async (t) => {
  const { lab, beta, gamma } = await startCluster(t);
  lab.livingHosts.clear();
  beta.kill();
  gamma.kill();
  await lab.time.advance(120_000);
  t.equal(await statusOf(beta), 'ready, held, most nodes are silent');
  t.match(absentNodes(lab.manager.state), [
    { hostname: 'beta', state: 'held', reason: 'most nodes are silent' },
    { hostname: 'gamma', state: 'held' },
  ]);
  t.match(
    (await lab.get('/info')).body.Swarm.Warnings.join(),
    /Most nodes are silent.* stay for 5m00s/,
  );
  t.equal((await lab.delete('/nodes/gamma?force=true')).status, 200);
  await lab.time.advance(16_000);
  t.match(absentNodes(lab.manager.state), [{ hostname: 'beta', state: 'down' }]);
});
