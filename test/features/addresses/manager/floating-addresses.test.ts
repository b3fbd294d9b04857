// Tests floating addresses and their pools in the manager's API and assignments.
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import type { Json, Store } from '../../../../src/core/store.ts';
import { FLOATING_ADDRESSES_MAX } from '../../../../src/features/addresses/manager/floating-allocation.ts';
import { DISCOVERED_SERVICE_KEPT_MS } from '../../../../src/features/containers/manager/discovered-services.ts';
import { floatingAddressesOf } from '../../../../src/manager/objects/floating-index.ts';
import { ClusterState } from '../../../../src/manager/state/cluster-state.ts';
import { RecordFormats } from '../../../../src/manager/state/record-formats.ts';
import { recordKey } from '../../../../src/manager/state/record-keys.ts';
import { type AddressHolder, VACANCY_REASONS } from '../../../../src/protocol/address-holders.ts';
import { readBackup, restoreBackup, writeBackup } from '../../../../src/store/backup.ts';
import { EtcdStore } from '../../../../src/store/etcd.ts';
import { SealedStore } from '../../../../src/store/sealed.ts';
import { SqliteStore } from '../../../../src/store/sqlite.ts';
import { StateKeyFile } from '../../../../src/store/state-key.ts';
import { ETCD_MISSING, EtcdCluster } from '../../../support/lab/etcd.ts';
import { describeHost, FakeAgent } from '../../../support/manager/manager-agent.ts';
import { change } from '../../../support/manager/manager-cluster.ts';
import {
  type Answer,
  type LabOptions,
  ManagerLab,
  serviceSpec,
} from '../../../support/manager/manager-lab.ts';

/** Delay that covers one reconciliation pass and sending its changes to the nodes. */
const PASS_MS = 1_000;
const [A, B, C] = ['198.51.100.1', '198.51.100.2', '198.51.100.3'] as const;

const port = (PublishedPort: number, PublishMode = 'ingress') => ({
  TargetPort: 80,
  PublishedPort,
  PublishMode,
});
const labels = (address?: string, more: object = {}) => ({
  Labels: { 'weft.runtime': 'process', ...(address && { 'weft.address': address }), ...more },
});
const older = (hostname: string) => ({ description: { ...describeHost(hostname), features: [] } });
const refusal = (message: string | RegExp) => ({ status: 400, body: { message } });

async function start(t: Test, options: LabOptions = {}) {
  const lab = await ManagerLab.start({ isStateShared: true, ...options });
  t.teardown(() => lab.stop());
  const alpha = await FakeAgent.join(lab, 'alpha', 'manager', { advertiseAddress: '203.0.113.1' });
  return {
    lab,
    alpha,
    add: (Address: string, more: object = {}) => lab.post('/weft/addresses', { Address, ...more }),
    remove: (address: string) => lab.delete(`/weft/addresses/${address}`),
    pool: (Name: string, ...Ranges: string[]) => lab.post('/weft/address-pools', { Name, Ranges }),
    create: (name: string, address?: string, more: object = {}) =>
      lab.post(
        '/services/create',
        serviceSpec(name, 0, { ports: [port(443)], ...labels(address), ...more }),
      ),
    /** Lists each address with its service. */
    listed: async (): Promise<string[]> =>
      (await lab.get('/weft/addresses')).body.map(
        ({ Address, Service }: Answer['body']) => `${Address} ${Service?.Name ?? 'shared'}`,
      ),
    assigned: async () => {
      await lab.time.advance(PASS_MS);
      const { addresses = [], services = [] } = alpha.assignments ?? {};
      return { addresses, service: (name: string) => services.find((one) => one.name === name) };
    },
  };
}

test('three services publish port 443, two of them at their own addresses', async (t) => {
  const { lab, alpha, add, create, assigned } = await start(t);
  const { body: web } = await create('web');
  t.match(await create('mail'), refusal("port '443' is already in use by service 'web'"));
  await add(A, { Service: 'web' });
  const { body: mail } = await create(
    'mail',
    B,
    labels(B, { 'weft.publish': '443,from=10.8.0.0/16' }),
  );
  await create('plain');
  await add(C);
  const { addresses, service } = await assigned();
  t.strictSame(addresses, [
    { address: A, serviceId: web.ID, nodeIds: [alpha.id] },
    { address: B, serviceId: mail.ID, nodeIds: [alpha.id] },
    { address: C, nodeIds: [alpha.id] },
  ]);
  const https = { protocol: 'tcp', targetPort: 80, publishedPort: 443 };
  const portsOf = (name: string) => {
    const { ports, restrictedPorts, floatingPorts } = service(name) ?? {};
    return [ports, restrictedPorts, floatingPorts];
  };
  const restriction = { from: ['10.8.0.0/16'], on: [] };
  t.strictSame(portsOf('web'), [[], undefined, [https]], 'an older node publishes nothing');
  t.strictSame(portsOf('mail'), [[], undefined, [{ ...https, restriction }]]);
  t.strictSame(portsOf('plain'), [[https], undefined, undefined]);
  t.equal((await lab.get(`/weft/addresses/${C}`)).body.Ports.length, 1);
  await lab.delete('/services/web');
  t.match(await create('other'), refusal("service 'plain'"), 'plain keeps its port');
  t.strictSame(
    (await assigned()).addresses.map(({ address }) => address),
    [B, C],
  );
});

test('ports return to the nodes only without a conflict', async (t) => {
  const { lab, add, remove, create, listed, assigned } = await start(t);
  await create('web', undefined, { ports: [port(443), port(0)] });
  await add(A, { Service: 'web' });
  await add(B, { Service: 'web' });
  await create('mail', C);
  t.match(await create('proxy', undefined, { ports: [port(443, 'host')] }), { status: 201 });
  t.match(await remove(B), { status: 204 });
  t.match(await remove(A), refusal(/port 443\/tcp of service web would return .* service proxy/));
  t.match(await remove(C), refusal(`--address-rm ${C} mail`));
  t.match(await change(lab, 'mail', labels()), refusal("already in use by service 'proxy'"));
  t.strictSame(await listed(), [`${A} web`, `${C} mail`]);
  await lab.delete('/services/proxy');
  t.match(await change(lab, 'mail', labels()), { body: { Warnings: ['answer on every node'] } });
  await lab.delete('/services/mail');
  await remove(A);
  t.match((await assigned()).service('web')?.ports, [
    { publishedPort: 443 },
    { publishedPort: 30_000 },
  ]);
  t.strictSame((await assigned()).addresses, []);
});

test('a chosen port number does not return to nodes on which another service has it', async (t) => {
  const { lab, create } = await start(t);
  await create('web', A, { ports: [port(0)] });
  await create('other', undefined, { ports: [port(30_000)] });
  t.match(await change(lab, 'web', labels()), refusal("port '30000' is already in use"));
});

test("a process on the manager's host blocks only the ports on the nodes", async (t) => {
  const portHolders = async () => new Map([['tcp/443', 'nginx (pid 7)']] as const);
  const { lab, create } = await start(t, { deps: { portHolders } });
  t.match(await create('web', A), { status: 201 });
  t.match(await change(lab, 'web', labels()), refusal('nginx'));
});

test('an address from a pool lasts as long as the request, also with a new leader', async (t) => {
  const { lab, add, pool, create, listed } = await start(t);
  await pool('public', `${A}-${C}`);
  await create('first', 'public');
  await create('web', 'public');
  await add('public');
  t.match(await create('late', 'public'), refusal(`no address of ${A}-${C} is free`));
  t.equal((await lab.get('/services/late')).status, 404);
  await lab.delete('/services/first');
  await lab.restartManager();
  const kept = [`${B} web`, `${C} shared`];
  for (const address of ['public', B, 'public']) {
    t.match(await change(lab, 'web', labels(address)), { status: 200 });
    t.strictSame(await listed(), kept, `${address} keeps the address`);
  }
  await change(lab, 'web', labels(`public,${B}`));
  t.strictSame(await listed(), [`${A} web`, ...kept]);
  await change(lab, 'web', {}, '&rollback=previous');
  t.strictSame(await listed(), kept);
  t.match(await lab.delete('/weft/address-pools/public'), refusal('is in use'));
  t.match((await lab.get('/weft/address-pools/public')).body, { Addresses: [B, C] });
});

test('an added address outlasts updates, until the label adopts and drops it', async (t) => {
  const { lab, add, create, listed } = await start(t);
  await create('web', B);
  await add(A, { Service: 'web' });
  await change(lab, 'web', labels());
  t.strictSame(await listed(), [`${A} web`]);
  await change(lab, 'web', labels(A));
  await change(lab, 'web', {}, '&rollback=previous');
  t.strictSame(await listed(), []);
});

test('unusable addresses and pools are refused with the reason', async (t) => {
  const { lab, add, pool, create, listed } = await start(t);
  const IPAM = { Config: [{ Subnet: '10.20.0.0/24' }, { Subnet: 'fd00:20::/64' }] };
  await lab.post('/networks/create', { Name: 'app', Driver: 'overlay', EnableIPv6: true, IPAM });
  await lab.post('/networks/create', { Name: 'old', Driver: 'overlay' });
  await pool('public', '198.51.100.16/28');
  await create('web', A);
  await add('2001:DB8:0::1');
  for (const [address, reason] of Object.entries({
    '203.0.113.1': 'of node alpha',
    '10.0.0.77': 'of network ingress',
    'fd00:20::9': 'subnet fd00:20::/64 of network app',
    '0.0.0.0': 'unspecified',
    '::': 'unspecified',
    '127.0.0.2': 'loopback',
    '::1': 'loopback',
    '169.254.0.9': 'link-local',
    'fe80::1': 'link-local',
    '224.0.0.1': 'multicast',
    'ff02::1': 'multicast',
    '255.255.255.255': 'broadcast',
    '::ffff:198.51.100.9': 'IPv4-mapped',
    '198.51.100.9/24': 'without a prefix length',
    private: 'there is no such pool',
  })) {
    t.match(await add(address), refusal(reason), address);
    t.match(await create('new', address), refusal(reason), `label ${address}`);
  }
  for (const [ranges, reason] of Object.entries({
    '198.51.100.31-198.51.100.40': 'address pool public',
    '203.0.113.0/24': 'of node alpha',
    '10.0.0.0/8': 'of network',
    '198.51.100.64/28 198.51.100.70': 'of the same pool',
    '198.51.100.64/28 2001:db8::/64': 'one pool per family',
    '198.51.100.65/28': 'Invalid Ranges',
  })) {
    t.match(await pool('new', ...ranges.split(' ')), refusal(reason), ranges);
  }
  t.match(await add(A), { status: 409, body: { message: 'service web has that address' } });
  t.match(await create('new', '2001:db8::1'), refusal('all services share that address'));
  t.match(await pool('public', '198.51.100.64/28'), { status: 409 });
  t.match(await add(B, { Constraints: ['edge'] }), refusal('Constraints'));
  t.match(await add(B, { Service: 'nothing' }), { status: 404 });
  t.match(await create('new', '2001:db8::2', { networks: ['old'] }), refusal('has no IPv6'));
  const onLoopback = labels(B, { 'weft.publish': '443,on=127.0.0.1' });
  t.match(await create('new', B, onLoopback), refusal('443/tcp is restricted to 127.0.0.1'));
  t.strictSame(await listed(), [`${A} web`, '2001:db8::1 shared']);
  t.match(await create('new', '2001:db8::2', { networks: ['app'] }), { status: 201 });
});

test('later networks and nodes keep clear of addresses and pools', async (t) => {
  const { lab, add, pool } = await start(t);
  await add('10.0.1.7');
  await pool('public', '10.0.2.250-10.0.3.3');
  const network = (Name: string, Config: object[] = []) =>
    lab.post('/networks/create', { Name, Driver: 'overlay', IPAM: { Config } });
  t.match(await network('a', [{ Subnet: '10.0.1.0/24' }]), refusal('floating address 10.0.1.7'));
  t.match(await network('a', [{ Subnet: '10.0.3.0/24' }]), refusal('address pool public'));
  await network('a');
  t.equal((await lab.get('/networks/a')).body.IPAM.Config[0].Subnet, '10.0.4.0/24');
  const joinAt = (advertiseAddress: string) =>
    FakeAgent.join(lab, 'b', 'worker', { advertiseAddress });
  await t.rejects(joinAt('10.0.1.7'), /collides with floating address 10.0.1.7/);
  await t.rejects(joinAt('10.0.3.1'), /collides with address pool public/);
});

test('the numbers of addresses are bounded', async (t) => {
  const { add, pool, create } = await start(t);
  await pool('big', '198.18.0.0/16');
  await create('web', Array.from({ length: 8 }, (_, at) => `198.51.100.${at + 1}`).join());
  t.match(await add('big', { Service: 'web' }), refusal('expected 8 addresses at most'));
  const answers = await Promise.all(
    Array.from({ length: FLOATING_ADDRESSES_MAX - 8 }, () => add('big')),
  );
  t.equal(new Set(answers.flatMap(({ body }) => body.Address ?? [])).size, answers.length);
  t.match(await add('big'), refusal('the cluster has 256 already'));
});

test('only suitable nodes may hold an address, and the API says why none does', async (t) => {
  const { lab, alpha, add, assigned } = await start(t);
  const beta = await FakeAgent.join(lab, 'beta');
  await FakeAgent.join(lab, 'old', 'worker', older('old'));
  const Constraints = ['node.role==worker'];
  await lab.post('/weft/address-pools', { Name: 'edge', Ranges: [`${B}/31`], Constraints });
  await add(A);
  await add(B);
  await add(C, { Constraints: ['node.labels.edge==true'] });
  const candidates = async () => (await assigned()).addresses.map(({ nodeIds }) => nodeIds);
  t.strictSame(await candidates(), [[alpha.id, beta.id].sort(), [beta.id], []]);
  const { Spec, Version } = (await lab.get('/nodes/beta')).body;
  await lab.post(`/nodes/beta/update?version=${Version.Index}`, { ...Spec, Availability: 'drain' });
  t.strictSame(await candidates(), [[alpha.id], [], []]);
  t.match((await lab.get('/weft/addresses')).body.slice(1), [
    { Message: 'all suitable nodes run an older weft' },
    { Message: 'no node meets the constraints' },
  ]);
});

test('the API names the holder that gossip reports, or the reason for none', async (t) => {
  const holders: AddressHolder[] = [];
  const { lab, alpha, add } = await start(t, { deps: { addressHolders: () => holders } });
  for (const address of [A, B, C]) await add(address);
  holders.push({ address: A, nodeId: alpha.id }, { address: B, reason: 'in-use' });
  t.match((await lab.get('/weft/addresses')).body, [
    { Node: { ID: alpha.id, Hostname: 'alpha' }, Message: undefined },
    { Node: undefined, Message: VACANCY_REASONS['in-use'] },
    { Node: undefined, Message: VACANCY_REASONS.pending },
  ]);
});

test('a cluster has either floating addresses or older managers', async (t) => {
  const { lab, add, remove, pool, create } = await start(t);
  await add(A);
  await t.rejects(FakeAgent.join(lab, 'old', 'manager', older('old')), /floating address/);
  await remove(A);
  await FakeAgent.join(lab, 'old', 'manager', older('old'));
  for (const answer of [await add(A), await pool('public', B), await create('web', A)]) {
    t.match(answer, refusal('node old runs an older weft'));
  }
});

test('a downgraded leader finds no ingress port of a service with addresses', async (t) => {
  const { lab, create } = await start(t);
  const { body } = await create('web', A, { ports: [port(443), port(81, 'host')] });
  const key = recordKey('services', body.ID);
  const record = (await lab.store.get(key))?.value as Record<string, Json>;
  const formats = new RecordFormats();
  const stored = formats.write(key, record) as Record<string, Json>;
  t.strictSame(stored.ports, [{ Protocol: 'tcp', ...port(81, 'host') }]);
  t.strictSame(formats.read(key, stored), record);
  const updated = { ...stored, spec: {}, ports: [] };
  t.strictSame(
    formats.read(key, updated),
    { ...record, spec: {}, ports: [] },
    "that leader's update counts",
  );
});

test('a discovered service publishes a taken port once it has an address', async (t) => {
  const { lab, alpha, add, create, assigned } = await start(t);
  await lab.post('/networks/create', { Name: 'app', Driver: 'overlay' });
  await create('web');
  const ports = [{ protocol: 'tcp', targetPort: 80, publishedPort: 443 }] as const;
  const container = { id: 'c', name: 'c', service: 'mail', network: 'app', ports, serves: true };
  await alpha.report([], { labelled: [container] });
  t.strictSame((await assigned()).service('mail')?.ports, []);
  await add(A, { Service: 'mail' });
  t.strictSame((await assigned()).service('mail')?.floatingPorts, ports);
});

test('addresses and pools produce events', async (t) => {
  const { lab, add, pool, create } = await start(t);
  await pool('public', `${A}-${C}`);
  await add('public');
  await create('web', 'public');
  await change(lab, 'web', labels('public', { team: 'blue' }));
  await lab.delete('/services/web');
  await lab.time.advance(2_000);
  const until = Math.floor(lab.time.epochMs() / 1_000) - 1;
  const query = `since=0&until=${until}&filters={"type":["address","address-pool"]}`;
  const text = await (await lab.manager.api.request(`/events?${query}`)).text();
  const events = text
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line));
  t.strictSame(
    events.map(({ Type, Action, Actor }) => [Type, Action, Actor.Attributes]),
    [
      ['address-pool', 'create', { name: 'public' }],
      ['address', 'create', { name: A }],
      ['address', 'create', { name: B, service: 'web' }],
      ['address', 'remove', { name: B, service: 'web' }],
    ],
  );
});

test('a backup of etcd restores addresses and pools into SQLite', {
  skip: ETCD_MISSING,
}, async (t) => {
  const stateKey = new Uint8Array(32).fill(7);
  const sealed = (store: Store) => new SealedStore(store, stateKey, new RecordFormats());
  const client = await (await EtcdCluster.start(t, 1)).client(t);
  const etcd = await EtcdStore.open({ client, prefix: '/weft/', log: SILENT_LOG });
  t.teardown(() => etcd.close());
  const { lab, add, pool, create } = await start(t, { store: sealed(etcd) });
  await pool('public', `${A}-${C}`);
  await add('public');
  await create('web', 'public');
  await create('mail', 'public');
  const directory = t.testdir();
  const path = join(directory, 'backup');
  await writeBackup(path, { store: etcd, stateKey, clusterId: 'cluster', nowMs: 0 });
  const sqlite = SqliteStore.open({ path: join(directory, 'store.db'), log: SILENT_LOG });
  const stateKeyFile = new StateKeyFile(join(directory, 'key'));
  await restoreBackup(await readBackup(path), { store: sqlite, stateKeyFile });
  const restored = new ClusterState(sealed(sqlite));
  await restored.start();
  restored.stop();
  await sqlite.close();
  const owners = floatingAddressesOf(restored).map(({ address, service }) => [
    address,
    service?.ports.length,
  ]);
  t.strictSame(owners.sort(), [
    [A, undefined],
    [B, 1],
    [C, 1],
  ]);
  t.strictSame([...restored.all('address-pools')], [...lab.manager.state.all('address-pools')]);
});

test('the rollback of a second address from a pool keeps the first address', async (t) => {
  const { lab, pool, create, listed } = await start(t);
  await pool('public', `${A}-${C}`);
  await create('web', 'public');
  await change(lab, 'web', labels(`public,${B}`));
  await change(lab, 'web', {}, '&rollback=previous');
  t.strictSame(await listed(), [`${A} web`]);
});

test('a label that an older version stored has no effect until it changes', async (t) => {
  const { lab, create, listed } = await start(t);
  const key = recordKey('services', (await create('web')).body.ID);
  for (const text of ['https://example.org', A]) {
    const record = (await lab.store.get(key))?.value as Record<string, object>;
    const value = { ...record, spec: { ...record.spec, ...labels(text) } } as Json;
    await lab.store.transact([], [{ kind: 'put', key, value }]);
    await lab.time.advance(PASS_MS);
    t.match(await change(lab, 'web', {}), { status: 200 });
    t.strictSame(await listed(), []);
  }
  await change(lab, 'web', labels(B));
  t.strictSame(await listed(), [`${B} web`]);
});

test('a discovered service without containers stays as long as it has an address', async (t) => {
  const { lab, alpha, add, remove, listed } = await start(t);
  await lab.post('/networks/create', { Name: 'app', Driver: 'overlay' });
  const container = { id: 'c', name: 'c', service: 'db', network: 'app', ports: [], serves: true };
  await alpha.report([], { labelled: [container] });
  await lab.time.advance(PASS_MS);
  await add(A, { Service: 'db' });
  await alpha.report([], { labelled: [] });
  await lab.time.advance(DISCOVERED_SERVICE_KEPT_MS + PASS_MS);
  t.strictSame(await listed(), [`${A} db`]);
  await remove(A);
  await lab.time.advance(DISCOVERED_SERVICE_KEPT_MS + PASS_MS);
  t.equal((await lab.get('/services/db')).status, 404);
});

test('an address or its pool names an interface, which older nodes cannot serve', async (t) => {
  const { lab, alpha, add, create, assigned } = await start(t);
  const description = { ...describeHost('beta'), features: ['floating-addresses'] };
  await FakeAgent.join(lab, 'beta', 'worker', { description });
  await lab.post('/weft/address-pools', { Name: 'dmz', Ranges: [`${A}-${B}`], Interface: 'eth1' });
  await create('web', 'dmz');
  await add(B, { Interface: 'eth2' });
  await add(C);
  const { addresses } = await assigned();
  t.strictSame(
    addresses.map(({ device, nodeIds }) => [device, nodeIds.length]),
    [
      ['eth1', 1],
      ['eth2', 1],
      [undefined, 2],
    ],
  );
  t.strictSame(addresses[0]?.nodeIds, [alpha.assignments?.nodeId]);
  t.equal((await lab.get(`/weft/addresses/${A}`)).body.Interface, 'eth1');
  t.equal((await lab.get('/weft/address-pools/dmz')).body.Interface, 'eth1');
  for (const Interface of ['', 'eth1,eth2', '192.0.2.1', 'x'.repeat(16)]) {
    t.match(await add('198.51.100.9', { Interface }), refusal(/Interface.*such as eth1/));
  }
});

test("the network and broadcast addresses of a node's subnets cannot float", async (t) => {
  const { lab, add, pool, create } = await start(t);
  const hostSubnets = [
    ...['198.51.100.64/26', '192.0.2.8/31', '2001:db8::/64'].map((destination) => ({
      destination,
      holder: 'eth1',
    })),
    { destination: '192.0.2.16/29', holder: 'eth1', isRouted: true as const },
  ];
  await FakeAgent.join(lab, 'beta', 'worker', {
    description: { ...describeHost('beta'), hostSubnets },
  });
  for (const address of ['198.51.100.64', '198.51.100.127', '2001:db8::']) {
    const refused = refusal(/network or broadcast address of \S+ on node beta/);
    t.match(await add(address), refused);
    t.match(await create('web', address), refused);
  }
  for (const address of [
    '198.51.100.126',
    '192.0.2.9',
    '192.0.2.16',
    '2001:db8::ffff:ffff:ffff:ffff',
  ]) {
    t.match(await add(address), { status: 201 });
  }
  await pool('dmz', '198.51.100.64/28');
  t.equal((await add('dmz')).body.Address, '198.51.100.65');
});
