import { type Test, test } from 'tap';
import type { ManagerCandidate } from '../../src/manager/objects/managers.ts';
import { preconditionFailed } from '../../src/protocol/http/manager-error.ts';
import { PEER_HEADER } from '../../src/protocol/peer-routes.ts';
import { FakeAgent, joinRequest } from '../support/manager/manager-agent.ts';
import { type Answer, ManagerLab, serviceSpec } from '../support/manager/manager-lab.ts';

/** A cluster with a shared store. `alpha` is the first manager and the initial leader. */
interface SharedCluster {
  readonly lab: ManagerLab;
  readonly alpha: FakeAgent;
  /** Makes the given node the leader. */
  readonly elect: (node: FakeAgent) => void;
}

async function startCluster(t: Test): Promise<SharedCluster> {
  let leaderId: string | undefined;
  const lab = await ManagerLab.start({ isStateShared: true, localNodeId: () => leaderId });
  t.teardown(() => lab.stop());
  const alpha = await FakeAgent.join(lab, 'alpha', 'manager', { advertiseAddress: '192.0.2.1' });
  const elect = (node: FakeAgent): void => {
    leaderId = node.id;
  };
  elect(alpha);
  return { lab, alpha, elect };
}

async function setRole(lab: ManagerLab, node: FakeAgent, Role: string): Promise<Answer> {
  const { Spec, Version } = (await lab.get(`/nodes/${node.id}`)).body;
  const path = `/nodes/${node.id}/update?version=${Version.Index}`;
  const answer = await lab.post(path, { ...Spec, Role });
  await lab.time.advance(1_000);
  return answer;
}

/** Joins one more worker, which triggers an assignment update. */
async function addWorker(lab: ManagerLab): Promise<void> {
  await joinRequest(lab, { token: lab.manager.joinTokens().worker });
  await lab.time.advance(1_000);
}

const LAST_ONE = {
  status: 400,
  body: {
    message:
      'rpc error: code = FailedPrecondition desc = attempting to demote the last manager of the swarm',
  },
};

test('a promoted or demoted node receives its new role at once', async (t) => {
  const { lab, alpha } = await startCluster(t);
  const beta = await FakeAgent.join(lab, 'beta', 'worker', {
    advertiseAddress: '192.0.2.2',
    managerPort: 2378,
  });
  const managerStatus = async ({ id }: FakeAgent) =>
    (await lab.get(`/nodes/${id}`)).body.ManagerStatus;
  t.same(alpha.assignments?.managers, ['192.0.2.1:2377']);
  t.equal(await managerStatus(beta), undefined);

  t.equal((await setRole(lab, beta, 'manager')).status, 200);
  t.equal(beta.assignments?.certificate.role, 'manager');
  t.equal(alpha.assignments?.certificate.role, 'manager');
  for (const { assignments } of [alpha, beta]) {
    t.same(assignments?.managers, ['192.0.2.1:2377', '192.0.2.2:2378']);
  }
  t.same(await managerStatus(alpha), {
    Leader: true,
    Reachability: 'reachable',
    Addr: '192.0.2.1:2377',
  });
  t.same(await managerStatus(beta), { Reachability: 'reachable', Addr: '192.0.2.2:2378' });
  t.match((await lab.get('/info')).body.Swarm, {
    Managers: 2,
    Nodes: 2,
    RemoteManagers: [alpha, beta]
      .toSorted((a, b) => (a.id < b.id ? -1 : 1))
      .map(({ id }) => ({ NodeID: id, Addr: `192.0.2.${id === alpha.id ? '1:2377' : '2:2378'}` })),
  });

  t.equal((await setRole(lab, beta, 'worker')).status, 200);
  t.equal(beta.assignments?.certificate.role, 'worker');
  t.same(beta.assignments?.managers, ['192.0.2.1:2377']);
  t.equal(await managerStatus(beta), undefined);
});

test('a host can join as an additional manager', async (t) => {
  const { lab } = await startCluster(t);
  const beta = await FakeAgent.join(lab, 'beta', 'manager');
  t.equal(beta.identity.role, 'manager');
  t.equal(beta.assignments?.managers.length, 2);
});

test('the last manager cannot be demoted, and managers that left do not count', async (t) => {
  const { lab, alpha } = await startCluster(t);
  const beta = await FakeAgent.join(lab, 'beta', 'manager');
  await beta.request('POST', '/weft/v1/leave');
  t.same(await setRole(lab, alpha, 'worker'), LAST_ONE);
  t.equal((await setRole(lab, beta, 'worker')).status, 200, 'a manager that left can be demoted');
  t.equal((await lab.delete(`/nodes/${beta.id}`)).status, 200);
  t.same(await setRole(lab, alpha, 'worker'), LAST_ONE);
  const gamma = await FakeAgent.join(lab, 'gamma', 'manager');
  t.equal((await setRole(lab, alpha, 'worker')).status, 200, 'the leader can be demoted');
  t.same(await setRole(lab, gamma, 'worker'), LAST_ONE);
});

test("a node's request gets 503 instead of 401 if the manager that forwarded it has left the cluster", async (t) => {
  const { lab } = await startCluster(t);
  const beta = await FakeAgent.join(lab, 'beta', 'manager');
  const gamma = await FakeAgent.join(lab, 'gamma');
  const through = async ({ peer }: FakeAgent): Promise<number> => {
    const headers = { [PEER_HEADER]: JSON.stringify(gamma.peer) };
    const path = '/weft/v1/networks';
    const { sessionApi } = lab.manager;
    return (await sessionApi.request(path, { method: 'POST', headers }, { peer })).status;
  };
  t.equal(await through(beta), 400, 'the forwarded request reaches validation');
  await beta.request('POST', '/weft/v1/leave');
  t.equal(await through(beta), 503);
});

test('the manager list starts with the leader and ends with managers that are down', async (t) => {
  const { lab, alpha, elect } = await startCluster(t);
  const others: FakeAgent[] = [];
  for (const advertiseAddress of ['192.0.2.2', '192.0.2.3', '192.0.2.4']) {
    const hostname = `host${advertiseAddress.at(-1)}`;
    others.push(await FakeAgent.join(lab, hostname, 'manager', { advertiseAddress }));
  }
  const addressOf = (node: FakeAgent) =>
    node === alpha ? '192.0.2.1:2377' : `192.0.2.${node.hostname.at(-1)}:2377`;
  const inOrder = [alpha, ...others].toSorted((a, b) => (a.id < b.id ? -1 : 1));
  const without = (...nodes: readonly (FakeAgent | undefined)[]) =>
    inOrder.filter((node) => !nodes.includes(node));
  for (const [leader, down] of [
    [alpha, undefined],
    [inOrder.at(-1), undefined],
    [inOrder[1], inOrder[0]],
  ] as const) {
    if (leader === undefined) throw new Error('there are four of them');
    elect(leader);
    down?.kill();
    if (down !== undefined) await lab.time.advance(30_000);
    await addWorker(lab);
    const expected = [leader, ...without(leader, down), ...(down === undefined ? [] : [down])];
    t.same(leader.assignments?.managers, expected.map(addressOf));
  }
});

test('a follower manager holds no node sessions and does not reconcile until it becomes the leader', async (t) => {
  const { lab, alpha } = await startCluster(t);
  const beta = await FakeAgent.join(lab, 'beta');
  await lab.post('/services/create', serviceSpec('web', 2));
  await lab.time.advance(2_000);
  const running = async () =>
    (await lab.liveTasks('web')).filter(({ Status }) => Status.State === 'running').length;
  t.equal(await running(), 2);
  const unavailable = { name: 'ManagerError', detail: { code: 'UNAVAILABLE' } };

  lab.manager.follow();
  await lab.time.advance(1_000);
  t.equal(lab.manager.isLeading, false);
  t.same([alpha.isConnected, beta.isConnected], [false, false], 'sessions end');
  t.throws(() => lab.manager.sessionApi, unavailable);
  await t.rejects(lab.manager.join({} as Parameters<typeof lab.manager.join>[0]), unavailable);
  t.equal(lab.manager.term?.reconciler.seconds, undefined);
  t.equal((await lab.get('/nodes')).body.length, 2, 'a follower serves reads');
  const [task] = await lab.liveTasks('web');
  t.match(await lab.get(`/tasks/${task.ID}/logs?stdout=1`), {
    status: 503,
    body: { message: /^this manager does not lead the cluster$/ },
  });
  const before = (await lab.store.list('')).revision;
  await lab.time.advance(600_000);
  t.equal((await lab.store.list('')).revision, before, 'a follower marks no node as down');
  const { Spec, Version } = (await lab.get('/services/web')).body;
  Spec.Mode.Replicated.Replicas = 4;
  await lab.post(`/services/web/update?version=${Version.Index}`, Spec);
  await lab.time.advance(60_000);
  t.equal((await lab.liveTasks('web')).length, 2, 'a follower creates no tasks');

  lab.manager.lead();
  t.equal(lab.manager.isLeading, true);
  t.same([await alpha.connect(), await beta.connect()], [200, 200]);
  await lab.time.advance(5_000);
  t.equal(await running(), 4);
  beta.kill();
  await lab.time.advance(30_000);
  t.equal((await lab.get('/nodes/beta')).body.Status.State, 'down');
});

test('a new leader gives nodes 30 s to reconnect', async (t) => {
  const { lab, alpha } = await startCluster(t);
  const beta = await FakeAgent.join(lab, 'beta');
  lab.manager.follow();
  await lab.time.advance(600_000);
  lab.manager.lead();
  t.equal(await alpha.connect(), 200);
  const stateOfBeta = async () => (await lab.get('/nodes/beta')).body.Status.State;
  await lab.time.advance(29_000);
  t.equal(await stateOfBeta(), 'ready');
  await lab.time.advance(2_000);
  t.equal(await stateOfBeta(), 'down');
  t.equal(await beta.connect(), 200);
  t.equal(await stateOfBeta(), 'ready');
});

test('a leader that is elected again ends its previous leadership term, so that two terms never run at once', async (t) => {
  const { lab, alpha } = await startCluster(t);
  lab.manager.lead();
  await lab.time.advance(1_000);
  t.equal(alpha.isConnected, false, 'sessions of the previous term end');
  await alpha.connect();
  const pings = () => alpha.messages.filter(({ kind }) => kind === 'ping').length;
  const before = pings();
  await lab.time.advance(10_000);
  t.equal(pings() - before, 2);
});

test('a host with an unfit etcd becomes no manager, and the cluster stays unchanged', async (t) => {
  const asked: ManagerCandidate[] = [];
  const requireFitEtcd = async (candidate: ManagerCandidate): Promise<void> => {
    asked.push(candidate);
    throw preconditionFailed('unfit');
  };
  const lab = await ManagerLab.start({ isStateShared: true, deps: { requireFitEtcd } });
  t.teardown(() => lab.stop());
  const alpha = await FakeAgent.join(lab, 'alpha', 'manager');
  const beta = await FakeAgent.join(lab, 'beta', 'worker');
  t.match(await setRole(lab, alpha, 'manager'), { status: 200 });
  t.same(asked, [], 'the first manager, a worker and an unchanged role need no check');
  t.match(await setRole(lab, beta, 'manager'), { body: { message: /unfit/ } });
  const token = lab.manager.joinTokens().manager;
  t.match(await joinRequest(lab, { token, etcdVersions: ['3.3.25'] }), {
    body: { message: /unfit/ },
  });
  t.match(asked, [{ nodeId: beta.id, hostname: 'beta' }, { etcdVersions: ['3.3.25'] }]);
  const roles = [...lab.manager.state.all('nodes')].map(({ role }) => role);
  t.same(roles.sort(), ['manager', 'worker']);
});

test('only a change of the spec during the check of etcd outdates a promotion', async (t) => {
  let meanwhile = async (): Promise<unknown> => undefined;
  const requireFitEtcd = async (): Promise<void> => void (await meanwhile());
  const lab = await ManagerLab.start({ isStateShared: true, deps: { requireFitEtcd } });
  t.teardown(() => lab.stop());
  await FakeAgent.join(lab, 'alpha', 'manager');
  const beta = await FakeAgent.join(lab, 'beta', 'worker');
  meanwhile = async () => {
    const { Spec, Version } = (await lab.get(`/nodes/${beta.id}`)).body;
    const path = `/nodes/${beta.id}/update?version=${Version.Index}`;
    await lab.post(path, { ...Spec, Labels: { rack: '1' } });
  };
  t.match(await setRole(lab, beta, 'manager'), { body: { message: /out of sequence/ } });
  meanwhile = () => beta.renew();
  t.match(await setRole(lab, beta, 'manager'), { status: 200 });
});
