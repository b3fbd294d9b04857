import { type Test, test } from 'tap';
import { authorityOf } from '../../../src/manager/trust/cluster-ca.ts';
import { FakeAgent, joinRequest } from '../../support/manager/manager-agent.ts';
import {
  type Answer,
  type LabOptions,
  ManagerLab,
  serviceSpec,
} from '../../support/manager/manager-lab.ts';

async function startLab(t: Test, options: LabOptions = {}): Promise<ManagerLab> {
  const lab = await ManagerLab.start(options);
  t.teardown(() => lab.stop());
  return lab;
}

/** Updates the cluster as the docker CLI does: reads the spec, modifies it and sends it back. */
async function update(
  lab: ManagerLab,
  change: (spec: Answer['body']) => void,
  query = '',
): Promise<Answer> {
  const { body } = await lab.get('/swarm');
  change(body.Spec);
  return await lab.post(`/swarm/update?version=${body.Version.Index}${query}`, body.Spec);
}

test('GET /swarm returns the full spec with the defaults of Docker Swarm', async (t) => {
  const lab = await startLab(t);
  const { body } = await lab.get('/v1.54/swarm');
  t.same(body.Spec, {
    Name: 'default',
    Labels: {},
    Orchestration: { TaskHistoryRetentionLimit: 5 },
    Raft: {
      SnapshotInterval: 10_000,
      KeepOldSnapshots: 0,
      LogEntriesForSlowFollowers: 500,
      ElectionTick: 10,
      HeartbeatTick: 1,
    },
    Dispatcher: { HeartbeatPeriod: 5e9 },
    CAConfig: { NodeCertExpiry: 7776e12 },
    TaskDefaults: {},
    EncryptionConfig: { AutoLockManagers: false },
  });
  const { root } = authorityOf(lab.manager.state);
  t.same(body.TLSInfo, {
    TrustRoot: root.certificate,
    CertIssuerSubject: root.subject,
    CertIssuerPublicKey: root.publicKey,
  });
  t.equal(body.RootRotationInProgress, false);
});

test('a new cluster has the labels and settings that it was given', async (t) => {
  const spec = {
    Name: 'default',
    Labels: { stage: 'test' },
    Orchestration: { TaskHistoryRetentionLimit: 0 },
    Dispatcher: { HeartbeatPeriod: 2e9 },
  };
  const lab = await startLab(t, { cluster: { spec } });
  t.match((await lab.get('/swarm')).body.Spec, spec);
  await t.rejects(ManagerLab.start({ cluster: { spec: { Name: 'mine' } } }), {
    message: 'swarm spec must be named "default"',
  });
});

test('POST /swarm/update changes labels and limits only if the version is current', async (t) => {
  const lab = await startLab(t);
  const before = (await lab.get('/swarm')).body;
  await lab.time.advance(1_000);
  const changed = await update(lab, (spec) => {
    spec.Labels = { stage: 'live' };
    spec.Orchestration.TaskHistoryRetentionLimit = 2;
    spec.Dispatcher.HeartbeatPeriod = 10e9;
    spec.CAConfig.NodeCertExpiry = 3600e9;
  });
  t.equal(changed.status, 200);
  const { body } = await lab.get('/swarm');
  t.match(body.Spec, {
    Labels: { stage: 'live' },
    Orchestration: { TaskHistoryRetentionLimit: 2 },
    Dispatcher: { HeartbeatPeriod: 10e9 },
    CAConfig: { NodeCertExpiry: 3600e9 },
  });
  t.same(body.JoinTokens, before.JoinTokens);
  t.ok(body.UpdatedAt > before.UpdatedAt);
  const late = await lab.post(`/swarm/update?version=${before.Version.Index}`, body.Spec);
  t.equal(late.status, 409);
  t.equal(late.body.message, 'rpc error: code = Unknown desc = update out of sequence');
  for (const version of ['', '?version=', '?version=x', '?version=-1']) {
    t.match(await lab.post(`/swarm/update${version}`, body.Spec), { status: 400 });
  }
  // An absent field selects the default, as in the engine.
  await lab.post(`/swarm/update?version=${body.Version.Index}`, {});
  t.match((await lab.get('/swarm')).body.Spec, before.Spec);
});

for (const [title, change, status, message] of [
  ['another name', { Name: 'mine' }, 400, /swarm spec must be named "default"/],
  [
    'a fractional history limit',
    { Orchestration: { TaskHistoryRetentionLimit: 1.5 } },
    400,
    /Retention/,
  ],
  ['a negative heartbeat period', { Dispatcher: { HeartbeatPeriod: -1 } }, 400, /HeartbeatPeriod/],
  ['a label that is a number', { Labels: { a: 1 } }, 400, /Labels\.a/],
  [
    'a negative Raft snapshot interval',
    { Raft: { SnapshotInterval: -5 } },
    400,
    /SnapshotInterval/,
  ],
  [
    'certificates of 59 minutes',
    { CAConfig: { NodeCertExpiry: 59 * 60e9 } },
    400,
    /^rpc error: code = InvalidArgument desc = minimum certificate expiry time is: 1h0m0s$/,
  ],
  [
    'an external CA',
    { CAConfig: { ExternalCAs: [{ Protocol: 'cfssl', URL: 'https://ca' }] } },
    501,
    /ExternalCAs/,
  ],
  [
    'a numeric autolock flag',
    { EncryptionConfig: { AutoLockManagers: 1 } },
    400,
    /AutoLockManagers/,
  ],
  ['a numeric log driver', { TaskDefaults: { LogDriver: { Name: 7 } } }, 400, /LogDriver/],
] as const) {
  test(`POST /swarm/update refuses ${title}, and changes nothing`, async (t) => {
    const lab = await startLab(t);
    const before = await lab.get('/swarm');
    const answer = await update(lab, (spec) => Object.assign(spec, change), '&rotateWorkerToken=1');
    t.equal(answer.status, status);
    t.match(answer.body.message, message);
    t.same(await lab.get('/swarm'), before);
  });
}

test('the manager rotates each join token separately, and refuses joins with the old token', async (t) => {
  const lab = await startLab(t);
  await FakeAgent.join(lab, 'alpha', 'manager');
  const { Worker, Manager } = (await lab.get('/swarm')).body.JoinTokens;
  t.equal((await update(lab, () => {}, '&rotateWorkerToken=true')).status, 200);
  const second = (await lab.get('/swarm')).body.JoinTokens;
  t.not(second.Worker, Worker);
  t.equal(second.Manager, Manager);
  t.match(await joinRequest(lab, { token: Worker }), { status: 401 });
  t.match(await joinRequest(lab, { token: second.Worker }), { status: 200 });

  t.equal((await update(lab, () => {}, '&rotateManagerToken=1&rotateWorkerToken=0')).status, 200);
  const third = (await lab.get('/swarm')).body.JoinTokens;
  t.equal(third.Worker, second.Worker);
  t.not(third.Manager, Manager);
  t.match(await joinRequest(lab, { token: Manager }), { status: 401 });

  const wrong = await update(lab, () => {}, '&rotateWorkerToken=maybe');
  t.equal(wrong.status, 400);
  t.match(wrong.body.message, 'invalid value for rotateWorkerToken: maybe');
  t.equal((await update(lab, () => {}, '&rotateManagerUnlockKey=true')).status, 200);
  t.same((await lab.get('/swarm')).body.JoinTokens, third);

  await lab.restartManager();
  t.same((await lab.get('/swarm')).body.JoinTokens, third, 'also after a restart');
});

test('lowering the task history limit deletes existing finished tasks', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  agent.behaviour = () => ['accepted', 'failed'];
  const RestartPolicy = { Condition: 'any', Delay: 0 };
  await lab.post('/services/create', serviceSpec('web', 1, { task: { RestartPolicy } }));
  await lab.time.advance(60_000);
  const failed = async () =>
    (await lab.get('/tasks')).body.filter((task: Answer['body']) => task.Status.State === 'failed')
      .length;
  t.ok((await failed()) >= 5, `${await failed()} failed`);
  await update(lab, (spec) => {
    spec.Orchestration.TaskHistoryRetentionLimit = 1;
  });
  await lab.time.advance(10_000);
  t.ok((await failed()) <= 2, `${await failed()} failed`);
});

test('the heartbeat period sets the status report interval and the timeout for a silent node', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  const heartbeatMs = async (): Promise<number> => {
    const response = await agent.report([]);
    const answer = (await response.json()) as { heartbeatMs: number };
    return answer.heartbeatMs;
  };
  const stateOf = async () => (await lab.get('/nodes/alpha')).body.Status.State;
  t.ok((await heartbeatMs()) > 4_000);
  await update(lab, (spec) => {
    spec.Dispatcher.HeartbeatPeriod = 2e9;
  });
  await agent.connect(); // A shorter period ends the sessions.
  const periodMs = await heartbeatMs();
  t.ok(periodMs > 1_000 && periodMs <= 2_000, `${periodMs}`);
  const pings = () => agent.messages.filter(({ kind }) => kind === 'ping').length;
  const before = pings();
  await lab.time.advance(4_500);
  t.ok(pings() - before >= 2, 'pings follow the new period');
  await heartbeatMs();
  agent.freeze();
  await lab.time.advance(5_900);
  t.equal(await stateOf(), 'ready');
  await lab.time.advance(200);
  t.equal(await stateOf(), 'down');
});
