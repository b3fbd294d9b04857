// Tests settings that the Docker Engine accepts, and that have a bounded effect or none in weft.
import { type Test, test } from 'tap';
import {
  mergeSpecs,
  readClusterSpec,
  reportedSettings,
} from '../../../src/manager/spec/cluster-spec.ts';
import { MTU_OPTION, VNI_OPTION } from '../../../src/protocol/options/network-options.ts';
import { FakeAgent, joinRequest } from '../../support/manager/manager-agent.ts';
import { type LabOptions, ManagerLab } from '../../support/manager/manager-lab.ts';

async function startLab(t: Test, options: LabOptions = {}): Promise<ManagerLab> {
  const lab = await ManagerLab.start(options);
  t.teardown(() => lab.stop());
  return lab;
}

test('a cluster returns the settings that a client gave', async (t) => {
  const lab = await startLab(t, { cluster: { spec: { Raft: { SnapshotInterval: 5_000 } } } });
  const { Spec, Version } = (await lab.get('/swarm')).body;
  t.match(Spec.Raft, { SnapshotInterval: 5_000, ElectionTick: 10 });
  const changed = {
    ...Spec,
    Raft: { ...Spec.Raft, ElectionTick: 20, HeartbeatTick: 2, KeepOldSnapshots: 3 },
    Dispatcher: { HeartbeatPeriod: 10 },
    Orchestration: { TaskHistoryRetentionLimit: -1 },
    TaskDefaults: { LogDriver: { Name: 'json-file', Options: { 'max-size': '1m' } } },
  };
  t.equal((await lab.post(`/swarm/update?version=${Version.Index}`, changed)).status, 200);
  await lab.restartManager();
  t.same((await lab.get('/swarm')).body.Spec, changed);
});

test('the effective heartbeat period and task history are bounded', async (t) => {
  const heartbeatMs = (HeartbeatPeriod: number) =>
    readClusterSpec({ Dispatcher: { HeartbeatPeriod } }).heartbeatMs;
  t.same([0, 10, 2e9, 7_200e9].map(heartbeatMs), [5_000, 1_000, 2_000, 3_600_000]);
  const unlimited = readClusterSpec({ Orchestration: { TaskHistoryRetentionLimit: -1 } });
  t.equal(unlimited.taskHistoryLimit, 1_000);
});

test('values that an older manager has set outrank the requested values', async (t) => {
  const stored = readClusterSpec({
    Dispatcher: { HeartbeatPeriod: 10 },
    Orchestration: { TaskHistoryRetentionLimit: -1 },
  });
  t.match(reportedSettings({ ...stored, heartbeatMs: 7_000, taskHistoryLimit: 2 }), {
    Dispatcher: { HeartbeatPeriod: 7e9 },
    Orchestration: { TaskHistoryRetentionLimit: 2 },
  });
});

test("the zero values of a Go client's recovery request keep the cluster's settings", async (t) => {
  const current = {
    Labels: { a: '1' },
    Raft: { ElectionTick: 20, HeartbeatTick: 2 },
    EncryptionConfig: { AutoLockManagers: true },
  };
  const request = {
    Labels: { b: '2' },
    Raft: { ElectionTick: 0, HeartbeatTick: 3 },
    EncryptionConfig: { AutoLockManagers: false },
  };
  t.has(mergeSpecs(current, request), {
    Labels: { a: '1', b: '2' },
    Raft: { ElectionTick: 20, HeartbeatTick: 3 },
    EncryptionConfig: { AutoLockManagers: true },
  });
});

test('DefaultAddrPool lists an IPv6 pool only if the operator chose it', async (t) => {
  for (const addressPools of [['10.0.0.0/8'], ['10.0.0.0/8', 'fd12:3456:789a::/48']]) {
    const lab = await startLab(t, { cluster: { addressPools } });
    t.same((await lab.get('/swarm')).body.DefaultAddrPool, addressPools);
  }
});

test('a node keeps the name of its spec until an update omits the name', async (t) => {
  const lab = await startLab(t);
  await FakeAgent.join(lab, 'host');
  const spec = { Labels: {}, Role: 'worker', Availability: 'active' };
  for (const given of [{ ...spec, Name: 'node-name' }, spec]) {
    const { Version } = (await lab.get('/nodes/host')).body;
    t.equal((await lab.post(`/nodes/host/update?version=${Version.Index}`, given)).status, 200);
    t.same((await lab.get('/nodes/host')).body.Spec, given);
    t.equal((await lab.get('/nodes/node-name')).status, 404);
  }
});

test('a loopback address suits only a cluster of one node', async (t) => {
  for (const [first, second, message] of [
    ['127.0.0.1', '192.0.2.1', /manager first advertises the loopback address 127\.0\.0\.1/],
    ['fd00::1', '::1', /this node advertises the loopback address ::1/],
  ] as const) {
    const lab = await startLab(t);
    await FakeAgent.join(lab, 'first', 'manager', { advertiseAddress: first });
    const token = lab.manager.joinTokens().worker;
    t.match(await joinRequest(lab, { token, advertiseAddress: second }), {
      status: 400,
      body: { message },
    });
  }
});

test('a network stores options without effect, and the response warns about each', async (t) => {
  const lab = await startLab(t);
  const Options = { [MTU_OPTION]: '1200', other: '', encrypted: 'false' };
  const IPAM = {
    Options: { a: 'b' },
    Config: [{ Subnet: '10.8.0.0/24' }, { Subnet: 'fd08::/64' }],
  };
  const { body } = await lab.post('/networks/create', {
    Name: 'a',
    Scope: 'global',
    Options,
    IPAM,
  });
  t.same(body.Warning.split('; '), [
    `option ${MTU_OPTION} has no effect: weft derives the MTU from the network between the hosts`,
    'option "other" has no effect',
    'IPAM option "a" has no effect',
    'subnet "fd08::/64" is not used without EnableIPv6 (--ipv6)',
    'option encrypted turns encryption on, even with the value "false"',
  ]);
  const { body: network } = await lab.get('/networks/a');
  t.same(network.Options, { ...Options, [VNI_OPTION]: '4097' });
  t.same(network.IPAM.Options, IPAM.Options);
  t.same(network.IPAM.Config, [{ Subnet: '10.8.0.0/24', Gateway: '10.8.0.1' }]);
  t.match(
    await lab.post('/networks/create', { Name: 'b', Options: { 'weft.hostreach': 'false' } }),
    {
      status: 400,
      body: { message: /weft\.hostreach.* is not supported/ },
    },
  );
});

test('the option encrypted matches in any letter case', async (t) => {
  const lab = await startLab(t);
  await lab.post('/networks/create', { Name: 'a', Options: { Encrypted: '' } });
  t.same((await lab.get('/networks/a')).body.Options, { encrypted: '', [VNI_OPTION]: '4097' });
});

test('a network gets the first VNI of its list, and any VNI for 0', async (t) => {
  const lab = await startLab(t);
  const create = (Name: string, vnis: string) =>
    lab.post('/networks/create', { Name, Options: { [VNI_OPTION]: vnis } });
  for (const [index, [given, expected]] of [
    ['257', '257'],
    ['1', '1'],
    ['300,301', '300'],
    ['0', '4097'],
  ].entries()) {
    await create(`n${index}`, given!);
    t.equal((await lab.get(`/networks/n${index}`)).body.Options[VNI_OPTION], expected);
  }
  t.equal((await create('taken', '257')).status, 400);
});
