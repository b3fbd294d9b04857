import { type Test, test } from 'tap';
import { nodeWarnings } from '../../../src/manager/objects/node-warnings.ts';
import type { LeaderGossip } from '../../../src/manager/session/reach-watch.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

const UNREACHABLE = 'ready, true, its peers cannot reach it';
const UNHEARD = "ready, the leader's gossip cannot reach it";

/** Gossip in which an agent is alive, and answers pings, unless the test says otherwise. */
class FakeGossip implements LeaderGossip {
  readonly states = new Map<string, string>();
  readonly deaf = new Set<string>();

  members(): { name: string; state: string }[] {
    return Array.from(this.states, ([name, state]) => ({ name, state }));
  }

  ping(nodeIds: readonly string[], onAnswer: (nodeId: string) => void): void {
    for (const id of nodeIds) if (!this.deaf.has(id)) queueMicrotask(() => onAnswer(id));
  }

  set(state: string, ...agents: readonly FakeAgent[]): void {
    for (const { id } of agents) this.states.set(id, state);
  }
}

/** Starts a cluster whose first node leads. */
async function startCluster(t: Test, count = 3) {
  const gossip = new FakeGossip();
  const agents: FakeAgent[] = [];
  const leader = { index: 0 };
  const localNodeId = () => agents[leader.index]?.id;
  const lab = await ManagerLab.start({ deps: { gossip }, localNodeId });
  t.teardown(() => lab.stop());
  for (const [index, name] of ['alpha', 'beta', 'gamma'].slice(0, count).entries()) {
    const advertiseAddress = `192.0.2.${index + 1}`;
    lab.livingHosts.add(advertiseAddress);
    agents.push(await FakeAgent.join(lab, name, 'worker', { advertiseAddress }));
  }
  gossip.set('alive', ...agents);
  const [alpha, beta, gamma] = agents as [FakeAgent, FakeAgent, FakeAgent];
  const changeLeader = async (index: number): Promise<void> => {
    leader.index = index;
    await lab.restartManager();
    await Promise.all(agents.map((agent) => agent.connect()));
  };
  return { lab, gossip, alpha, beta, gamma, changeLeader };
}

async function statusOf({ lab, id }: FakeAgent): Promise<string> {
  const { State, Unreachable, Message } = (await lab.get(`/nodes/${id}`)).body.Status;
  return [State, Unreachable, Message].filter(Boolean).join(', ');
}

async function tasksOn({ lab, id }: FakeAgent, service: string) {
  return (await lab.liveTasks(service)).filter(({ NodeID }) => NodeID === id);
}

function globalSpec(name: string, ForceUpdate = 0): object {
  return { ...serviceSpec(name, 0, { task: { ForceUpdate } }), Mode: { Global: {} } };
}

test('a node that is dead in gossip for 30 s keeps its tasks, and gets no new ones', async (t) => {
  const { lab, gossip, alpha, gamma } = await startCluster(t);
  await lab.post('/services/create', serviceSpec('old', 3));
  await lab.post('/services/create', globalSpec('all'));
  gossip.set('dead', gamma);
  await lab.time.advance(29_000);
  t.equal(await statusOf(gamma), 'ready');
  const [kept] = await tasksOn(gamma, 'all');
  await lab.time.advance(2_000);
  t.equal(await statusOf(gamma), UNREACHABLE);
  t.match(nodeWarnings(lab.manager.state), [/^Node gamma gets no new tasks.* 192\.0\.2\.3\. Open/]);

  await lab.post('/services/create', serviceSpec('new', 6));
  await lab.post('/services/create', globalSpec('late'));
  const { Version } = (await lab.get('/services/all')).body;
  await lab.post(`/services/all/update?version=${Version.Index}`, globalSpec('all', 1));
  await lab.time.advance(60_000);
  t.match(await tasksOn(gamma, 'old'), [{ Status: { State: 'running' } }]);
  t.same(await tasksOn(gamma, 'new'), []);
  const Err = 'no suitable node (1 node not reachable by other nodes)';
  t.match(await tasksOn(gamma, 'late'), [{ Status: { State: 'pending', Err } }]);
  t.match(await tasksOn(alpha, 'all'), [{ Spec: { ForceUpdate: 1 } }]);
  t.match(await tasksOn(gamma, 'all'), [{ ID: kept.ID }], 'an update spares the global task');

  gossip.set('alive', gamma);
  await lab.time.advance(1_100);
  t.equal(await statusOf(gamma), 'ready');
  t.same(nodeWarnings(lab.manager.state), []);
  await lab.time.advance(20_000);
  t.match(await tasksOn(gamma, 'late'), [{ Status: { State: 'running' } }]);
  t.match(await tasksOn(gamma, 'all'), [{ Spec: { ForceUpdate: 1 } }]);
});

test('the other node of two is unreachable if gossip has never seen it', async (t) => {
  const { lab, gossip, alpha, beta } = await startCluster(t, 2);
  gossip.states.delete(beta.id);
  await lab.time.advance(31_000);
  t.equal(await statusOf(beta), UNREACHABLE);
  const { Version, Spec } = (await lab.get(`/nodes/${alpha.id}`)).body;
  const drained = { ...Spec, Availability: 'drain' };
  await lab.post(`/nodes/${alpha.id}/update?version=${Version.Index}`, drained);
  await lab.time.advance(1_100);
  t.equal(await statusOf(beta), UNHEARD, 'the only active node takes tasks');
});

test('a refutation ends the time as dead only if the node answers a ping', async (t) => {
  const { lab, gossip, beta, gamma } = await startCluster(t);
  gossip.deaf.add(gamma.id);
  for (let round = 0; round < 3; round += 1) {
    gossip.set('dead', beta, gamma);
    await lab.time.advance(20_000);
    gossip.set('alive', beta, gamma);
    await lab.time.advance(10_000);
  }
  t.same([await statusOf(beta), await statusOf(gamma)], ['ready', UNREACHABLE]);
  await lab.time.advance(51_000);
  t.equal(await statusOf(gamma), 'ready', 'or if others keep it alive');
});

test('a leader that loses all peers only warns', async (t) => {
  const { lab, gossip, beta, gamma } = await startCluster(t);
  gossip.set('dead', beta);
  await lab.time.advance(10_000);
  gossip.set('dead', gamma);
  await lab.time.advance(25_000);
  t.equal(await statusOf(beta), 'ready', 'the first loss waits for the second');
  await lab.time.advance(6_000);
  t.same([await statusOf(beta), await statusOf(gamma)], [UNHEARD, UNHEARD]);
  t.match(nodeWarnings(lab.manager.state), [/^The leader's gossip reaches no other node/]);
  await lab.post('/services/create', serviceSpec('web', 3));
  await lab.time.advance(1_000);
  t.equal((await tasksOn(gamma, 'web')).length, 1);
  gossip.set('alive', beta);
  await lab.time.advance(2_100);
  t.same([await statusOf(beta), await statusOf(gamma)], ['ready', UNREACHABLE]);
});

test('the verdict outlasts a change of the leader and a restart of the agent', async (t) => {
  const { lab, gossip, beta, gamma, changeLeader } = await startCluster(t);
  gossip.set('dead', gamma);
  await lab.time.advance(31_000);
  gossip.states.clear(); // The gossip of a restarted manager knows nobody at first.
  await changeLeader(0);
  t.equal(await statusOf(gamma), UNREACHABLE);
  await lab.time.advance(5_000);
  t.equal(await statusOf(gamma), UNREACHABLE);
  gossip.set('alive', beta);
  await gamma.request('POST', '/weft/v1/restart', {});
  gamma.kill();
  await lab.time.advance(5_000);
  await gamma.connect();
  t.equal(await statusOf(gamma), UNREACHABLE);
  await changeLeader(2);
  t.equal(await statusOf(gamma), 'ready', 'a leader does not judge itself');
});

test('a node that only its own site reaches is unreachable, although gossip hears it', async (t) => {
  const { lab, gamma } = await startCluster(t);
  const { description } = lab.manager.state.find('nodes', gamma.id)!;
  const describe = (more: object) =>
    gamma.request('POST', '/weft/v1/status', {
      tasks: [],
      portConflicts: [],
      description: { ...description, ...more },
    });
  await describe({ isUnheardOutside: true });
  await lab.time.advance(31_000);
  t.equal(await statusOf(gamma), UNREACHABLE);
  await describe({});
  await lab.time.advance(1_100);
  t.equal(await statusOf(gamma), 'ready');
});

test('the time without an agent does not count', async (t) => {
  const { lab, gossip, gamma } = await startCluster(t);
  await gamma.request('POST', '/weft/v1/restart', {});
  gamma.kill();
  gossip.set('dead', gamma);
  await lab.time.advance(50_000);
  await gamma.connect();
  await lab.time.advance(5_000);
  t.equal(await statusOf(gamma), 'ready');
});
