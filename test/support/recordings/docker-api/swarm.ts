import type { ApiObject, ApiSession } from './session.ts';

const LISTEN = { ListenAddr: '0.0.0.0:2377' };
const LOOPBACK = { ...LISTEN, AdvertiseAddr: '127.0.0.1' };

/** Creates a cluster on the loopback address, and updates its node at once. */
export async function creation(api: ApiSession): Promise<void> {
  for (const kind of ['swarm', 'nodes', 'services', 'tasks', 'secrets', 'configs']) {
    await api.step(`no cluster: ${kind}`, `GET /${kind}`);
  }
  await api.step('no cluster: leave', 'POST /swarm/leave');
  // Without a chosen pool, weft's subnets start later in Docker's default pool.
  const id = await api.step<string>('swarm: init on loopback', 'POST /swarm/init', {
    ...LOOPBACK,
    DefaultAddrPool: ['10.0.0.0/8'],
  });
  api.name(id, 'node');
  await api.update('node: update just after init', `/nodes/${id}`, { Labels: { early: 'yes' } });
  await api.step('swarm: inspect', 'GET /swarm');
  await api.step('swarm: init twice', 'POST /swarm/init', LOOPBACK);
  await api.step('swarm: no unlock key', 'GET /swarm/unlockkey');
  await api.step('swarm: leave without force', 'POST /swarm/leave');
}

/** Lists, inspects and updates the only node. */
export async function nodes(api: ApiSession): Promise<void> {
  const [node] = await api.until<ApiObject[]>('/nodes', ([one]) => one?.Status.State === 'ready');
  const path = `/nodes/${node?.ID}`;
  const Spec = { Availability: 'active', Name: 'node-name', Role: 'manager', Labels: { a: 'b' } };
  await api.update('node: update with a name and unknown fields', path, { ...Spec, version: 7 });
  await api.step('node: inspect', `GET ${path}`);
  await api.step('node: list', 'GET /nodes?filters={"node.label":["a=b"]}');
  await api.step('node: list workers', 'GET /nodes?filters={"role":["worker"]}');
  await api.step('node: unknown filter', 'GET /nodes?filters={"color":["red"]}');
  await api.step('node: stale update', `POST ${path}/update?version=1`, Spec);
  await api.step('node: update without a version', `POST ${path}/update`, Spec);
  await api.update('node: demote the last manager', path, { Role: 'worker' });
  await api.update('node: unknown availability', path, { Availability: 'busy' });
  await api.step('node: remove a manager', `DELETE ${path}`);
  await api.step('node: inspect a missing one', 'GET /nodes/missing');
}

/** Changes the cluster's settings, rotates a token, and forces a new cluster. */
export async function clusterSettings(api: ApiSession): Promise<void> {
  const before = await api.prepare('GET /swarm');
  const settings = {
    Labels: { site: 'a' },
    Orchestration: { TaskHistoryRetentionLimit: 3 },
    Raft: { SnapshotInterval: 5000, KeepOldSnapshots: 2, ElectionTick: 20, HeartbeatTick: 2 },
    CAConfig: { NodeCertExpiry: 7_200e9 },
    TaskDefaults: { LogDriver: { Name: 'json-file', Options: { 'max-size': '1m' } } },
    Unknown: 1,
  };
  await api.update('swarm: update', '/swarm', settings, '&rotateWorkerToken=true');
  const after = await api.step('swarm: inspect the update', 'GET /swarm');
  const [old, rotated] = [before, after].map(({ JoinTokens }) => Object(JoinTokens));
  api.note('swarm: rotated tokens', {
    Worker: old.Worker !== rotated.Worker,
    Manager: old.Manager !== rotated.Manager,
  });
  await api.step('swarm: stale update', 'POST /swarm/update?version=1', after.Spec);
  await api.update('swarm: rename', '/swarm', { Name: 'other' });
  await api.step('swarm: force a new cluster', 'POST /swarm/init', {
    ...LOOPBACK,
    ForceNewCluster: true,
    Spec: {
      EncryptionConfig: { AutoLockManagers: true },
      Orchestration: { TaskHistoryRetentionLimit: 7 },
    },
  });
  await api.step('swarm: inspect the forced cluster', 'GET /swarm');
  await api.step('swarm: unlock key', 'GET /swarm/unlockkey');
  await api.step('swarm: leave', 'POST /swarm/leave?force=true');
}

/** Creates a cluster after a refused attempt, on a host with Docker's bridges and no default route. */
export async function recreation(api: ApiSession): Promise<void> {
  await api.step('swarm: init with a bad pool', 'POST /swarm/init', {
    ...LISTEN,
    DefaultAddrPool: ['10.20.0.0'],
  });
  await api.step('swarm: leave after a refused init', 'POST /swarm/leave?force=true');
  const id = await api.step<string>('swarm: init without an address', 'POST /swarm/init', {
    ...LISTEN,
    DefaultAddrPool: ['10.20.0.0/16', '10.30.0.0/16'],
    SubnetSize: 25,
    DataPathPort: 4242,
    Spec: { Labels: { site: 'b' }, Raft: { LogEntriesForSlowFollowers: 1200 } },
  });
  const { Swarm } = await api.prepare('GET /info');
  api.name(id, 'node');
  api.note('swarm: info', Swarm);
  await api.update('swarm: heartbeat of 10 ns', '/swarm', { Dispatcher: { HeartbeatPeriod: 10 } });
  await api.step('swarm: inspect the heartbeat', 'GET /swarm');
}
