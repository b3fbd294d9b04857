import { type Test, test } from 'tap';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { type LabOptions, ManagerLab } from '../../support/manager/manager-lab.ts';

async function startLab(t: Test, options: LabOptions = {}): Promise<ManagerLab> {
  const lab = await ManagerLab.start(options);
  t.teardown(() => lab.stop());
  return lab;
}

const DESCRIPTION = {
  hostname: 'gpu',
  platform: { architecture: 'aarch64', os: 'linux' },
  resources: { nanoCpus: 8e9, memoryBytes: 2 ** 35 },
  agentVersion: '0.1.0',
  labels: { rack: '7' },
  tls: { trustRoot: 'PEM of the root', issuerSubject: 'Zm9v', issuerPublicKey: 'YmFy' },
};

test('the API inspects and lists nodes in the format of Docker', async (t) => {
  let localId: string | undefined;
  const lab = await startLab(t, { localNodeId: () => localId });
  const manager = await FakeAgent.join(lab, 'alpha', 'manager', { availability: 'drain' });
  localId = manager.id;
  await FakeAgent.join(lab, 'gpu', 'worker', { description: DESCRIPTION });
  const { body: alpha } = await lab.get('/v1.41/nodes/alpha');
  t.match(alpha, {
    ID: manager.id,
    Spec: { Labels: {}, Role: 'manager', Availability: 'drain' },
    Description: {
      Hostname: 'alpha',
      Platform: { Architecture: 'x86_64', OS: 'linux' },
      Resources: { NanoCPUs: 2e9, MemoryBytes: 2 ** 32 },
      Engine: { EngineVersion: '0.1.0' },
      TLSInfo: {},
    },
    Status: { State: 'ready', Addr: /^192\.0\.2\.\d+$/ },
    ManagerStatus: { Leader: true, Reachability: 'reachable', Addr: /^192\.0\.2\.\d+:2377$/ },
  });
  t.same((await lab.get('/nodes/self')).body, alpha, 'self is the node that answers');
  const { body: gpu } = await lab.get('/nodes/gpu');
  t.match(gpu.Description, {
    Platform: { Architecture: 'aarch64', OS: 'linux' },
    Engine: { Labels: { rack: '7' }, Plugins: [{ Type: 'Log' }, { Type: 'Network' }, {}] },
  });
  t.same(gpu.Description.TLSInfo, {
    TrustRoot: 'PEM of the root',
    CertIssuerSubject: 'Zm9v',
    CertIssuerPublicKey: 'YmFy',
  });
  t.notOk('ManagerStatus' in gpu, 'a worker has no ManagerStatus');
  const list = async (filters: object) => {
    const query = encodeURIComponent(JSON.stringify(filters));
    const { body } = await lab.get(`/nodes?filters=${query}`);
    return body.map((node: typeof alpha) => node.Description.Hostname);
  };
  t.same(await list({ 'engine.label': ['rack=7'] }), ['gpu']);
  t.same(await list({ label: { rack: true } }), ['gpu']);
  t.same(await list({ 'engine.label': ['rack=8'] }), []);
  t.same((await list({ membership: ['accepted'] })).sort(), ['alpha', 'gpu']);
  const ids = (await lab.get('/nodes')).body.map((node: typeof alpha) => node.ID);
  t.same(ids, [manager.id, gpu.ID].sort(), 'in the order of ids, as in the engine');
});

test('GET /nodes/self returns 404 before the agent has joined', async (t) => {
  const lab = await startLab(t);
  t.same(await lab.get('/nodes/self'), { status: 404, body: { message: 'node self not found' } });
});

test('node roles cannot change while the cluster store is a local file', async (t) => {
  let localId: string | undefined;
  const lab = await startLab(t, { localNodeId: () => localId });
  const manager = await FakeAgent.join(lab, 'alpha', 'manager');
  localId = manager.id;
  const worker = await FakeAgent.join(lab, 'beta');
  const change = async (name: string, spec: object) => {
    const { body } = await lab.get(`/nodes/${name}`);
    return await lab.post(`/nodes/${name}/update?version=${body.Version.Index}`, {
      ...body.Spec,
      ...spec,
    });
  };
  t.same(await change('alpha', { Role: 'worker' }), {
    status: 400,
    body: {
      message:
        'rpc error: code = FailedPrecondition desc = attempting to demote the last manager of the swarm',
    },
  });
  const promoted = await change('beta', { Role: 'manager' });
  t.equal(promoted.status, 501);
  t.match(promoted.body.message, /^The cluster cannot have a second manager yet: .* migrate --ha"/);
  t.equal((await lab.get('/nodes/beta')).body.Spec.Role, 'worker');
  t.equal(
    (await lab.delete(`/nodes/${manager.id}?force=1`)).body.message.slice(0, 45),
    'rpc error: code = FailedPrecondition desc = n',
  );
  t.equal(
    (await lab.delete('/nodes/beta')).body.message,
    `rpc error: code = FailedPrecondition desc = node ${worker.id} is not down and can't be removed`,
  );
  t.equal((await change('beta', { Availability: 'pause' })).status, 200);
  t.equal((await lab.get('/nodes/beta')).body.Spec.Availability, 'pause');
});
