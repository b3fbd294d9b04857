import { type Test, test } from 'tap';
import type {
  AddressRequest,
  AddressResponse,
  LeaseClaim,
} from '../../../src/protocol/session-protocol.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { type LabOptions, ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

async function startLab(t: Test, options?: LabOptions): Promise<ManagerLab> {
  const lab = await ManagerLab.start(options);
  t.teardown(() => lab.stop());
  return lab;
}

/** Creates an attachable network and returns its ID. */
async function makeNetwork(lab: ManagerLab, Name: string, fields: object = {}): Promise<string> {
  const { status, body } = await lab.post('/networks/create', {
    Name,
    Attachable: true,
    ...fields,
  });
  if (status !== 201) throw new Error(body.message);
  return body.Id;
}

const leaseId = (number: number): string => number.toString(16).padStart(32, '0');

async function ask(agent: FakeAgent, request: Partial<AddressRequest>): Promise<Response> {
  const body = { claims: [], releases: [], ...request };
  return await agent.request('POST', '/weft/v1/addresses', body);
}

async function claim(
  agent: FakeAgent,
  ...claims: readonly LeaseClaim[]
): Promise<AddressResponse['claims']> {
  const response = await ask(agent, { claims });
  if (response.status !== 200) throw new Error(await response.text());
  const { claims: outcomes } = (await response.json()) as AddressResponse;
  return outcomes;
}

/** Returns the number of a network's addresses that are in use. */
async function used(lab: ManagerLab, network: string): Promise<number> {
  const { body } = await lab.get(`/networks/${network}`);
  return body.Status.IPAM.Subnets[body.IPAM.Config[0].Subnet].IPsInUse;
}

test('a repeated request for an address lease returns the same IPv4 and IPv6 addresses', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  const networkId = await makeNetwork(lab, 'app', {
    EnableIPv6: true,
    IPAM: { Config: [{ Subnet: '10.5.0.0/24' }, { Subnet: 'fd00:5::/64' }] },
  });
  const first = { leaseId: leaseId(1), networkId, container: 'db' };
  const lease = { leaseId: leaseId(1), address: '10.5.0.2', address6: 'fd00:5::2' };
  t.same(await claim(agent, first), [lease]);
  t.same(await claim(agent, first, { ...first, address: '10.5.0.2' }), [lease, lease]);
  t.same(await claim(agent, { ...first, address6: 'FD00:5:0::2' }), [lease], 'in any form');
  t.equal(await used(lab, 'app'), 1);
  await claim(agent, { leaseId: leaseId(9), networkId });
  t.same((await lab.get('/networks/app')).body.Containers, {
    [leaseId(1)]: {
      Name: 'db',
      EndpointID: leaseId(1),
      MacAddress: '02:42:0a:05:00:02',
      IPv4Address: '10.5.0.2/24',
      IPv6Address: 'fd00:5::2/64',
    },
  });
  await ask(agent, { releases: [leaseId(9)] });
  await lab.restartManager();
  t.same(await claim(agent, first), [lease], 'also by another manager on the same store');
  t.equal(await used(lab, 'app'), 1);
  for (const other of [{ address: '10.5.0.9' }, { address6: 'fd00:5::9' }, { networkId: 'x' }]) {
    t.match(await claim(agent, { ...first, ...other }), [
      { message: /^Cannot lease by id 0+1: it already holds 10\.5\.0\.2 of network app/ },
    ]);
  }
  const stranger = await FakeAgent.join(lab, 'beta');
  t.match(await claim(stranger, first), [{ message: /another node has it/ }]);
});

test("a host that has joined again keeps a container's address beyond its former node", async (t) => {
  const lab = await startLab(t);
  const join = () => FakeAgent.join(lab, 'beta', 'worker', { advertiseAddress: '192.0.2.77' });
  const former = await join();
  const held = { leaseId: leaseId(1), networkId: await makeNetwork(lab, 'app'), container: 'db' };
  const granted = await claim(former, held);
  await lab.time.advance(1);
  t.same(await claim(await join(), held), granted);
  t.match(await claim(former, held), [{ message: /another node has it/ }]);
  t.equal((await lab.delete(`/nodes/${former.id}?force=1`)).status, 200);
  t.equal(await used(lab, 'app'), 1);
});

test("the manager leases a requested IP address if it is free, and otherwise names the address's current user", async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  const Config = [
    { Subnet: '10.5.0.0/24', IPRange: '10.5.0.128/25', AuxiliaryAddresses: { nas: '10.5.0.9' } },
    { Subnet: 'fd00:5::/64' },
  ];
  const networkId = await makeNetwork(lab, 'app', { EnableIPv6: true, IPAM: { Config } });
  await lab.post('/services/create', serviceSpec('web', 1, { networks: ['app'] }));
  await lab.time.advance(1_000);
  const [task] = agent.running;
  const taken = { leaseId: leaseId(1), networkId, address: '10.5.0.40', container: 'db' };
  t.same(await claim(agent, taken), [
    { leaseId: leaseId(1), address: '10.5.0.40', address6: 'fd00:5::28' },
  ]);
  t.same(await claim(agent, { leaseId: leaseId(2), networkId, address6: 'fd00:5::29' }), [
    { leaseId: leaseId(2), address: '10.5.0.41', address6: 'fd00:5::29' },
  ]);
  let number = 10;
  const refusals = async (fields: object, message: string | RegExp): Promise<void> => {
    number += 1;
    const before = await used(lab, 'app');
    t.match(await claim(agent, { leaseId: leaseId(number), networkId, ...fields }), [{ message }]);
    t.equal(await used(lab, 'app'), before);
  };
  const has = (address: string, who: string) =>
    `Cannot allocate ${address} of network app: ${who} has it`;
  await refusals({ address: '10.5.0.40' }, has('10.5.0.40', 'container db on node alpha'));
  await refusals({ address6: 'fd00:5::28' }, has('fd00:5::28', 'container db on node alpha'));
  await refusals({ address: '10.5.0.41' }, has('10.5.0.41', 'a spare lease on node alpha'));
  await refusals({ address: '10.5.0.9' }, has('10.5.0.9', 'auxiliary address "nas"'));
  await refusals({ address: '10.5.0.128' }, has('10.5.0.128', 'the gateway'));
  await refusals({ address: '10.5.0.129' }, has('10.5.0.129', 'service web'));
  await refusals(
    { address: task?.attachments[0]?.address },
    /task web\.1\.\w+ on node alpha has it$/,
  );
  await refusals(
    { address: '10.6.0.1' },
    /10\.6\.0\.1: expected a host address of 10\.5\.0\.0\/24/,
  );
  await refusals({ address: '10.5.0.255' }, /expected a host address/);
  await refusals({ address: '10.5.0' }, /"10\.5\.0".*\(network app\)$/);
  await refusals(
    { address6: 'fd00:5::1:0:0' },
    /expected an address paired with a host of 10\.5\.0\.0\/24/,
  );
  await refusals({ address6: 'nonsense' }, /^Cannot allocate "nonsense": expected/);
  await refusals(
    { address: '10.5.0.50', address6: 'fd00:5::33' },
    /"10\.5\.0\.50": fd00:5::33 is paired with 10\.5\.0\.51/,
  );
});

test('only attachable networks lease addresses to containers', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  const { Id } = (await lab.post('/networks/create', { Name: 'closed' })).body;
  const ingress = (await lab.get('/networks/ingress')).body.Id;
  const [closed, mesh, none] = await claim(
    agent,
    { leaseId: leaseId(1), networkId: Id },
    { leaseId: leaseId(2), networkId: ingress },
    { leaseId: leaseId(3), networkId: 'nothing' },
  );
  t.match(closed, { message: /network closed: it is not manually attachable.*--attachable/ });
  t.match(mesh, { message: /network ingress: the routing mesh is on it/ });
  t.match(none, { message: /network nothing: it has been removed/ });
});

test("a container with a service label can lease an address on its service's network, even a non-attachable network", async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  const closed = await makeNetwork(lab, 'closed', { Attachable: false });
  const other = await makeNetwork(lab, 'other', { Attachable: false });
  await lab.post('/services/create', serviceSpec('web', 1, { networks: ['closed'] }));
  const asWeb = { container: 'c', service: 'web' };
  t.match(
    await claim(
      agent,
      { leaseId: leaseId(1), networkId: closed, ...asWeb },
      { leaseId: leaseId(2), networkId: other, ...asWeb },
      { leaseId: leaseId(3), networkId: closed, container: 'c', service: 'api' },
    ),
    [{ address: String }, { message: /not manually attachable/ }, { message: /not manually/ }],
  );
});

test('a nearly full network refuses to lease addresses in advance, and a full network refuses all address leases', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  const networkId = await makeNetwork(lab, 'tiny', {
    IPAM: { Config: [{ Subnet: '10.5.0.0/28' }] },
  });
  const spares = Array.from({ length: 13 }, (_, at) => ({ leaseId: leaseId(at), networkId }));
  const given = await claim(agent, ...spares);
  t.equal(given.filter((outcome) => 'address' in outcome).length, 10, 'three quarters of 13');
  t.match(given.at(-1), {
    message: 'Cannot lease an address of network tiny in advance: 3 of 13 in 10.5.0.0/28 are free',
  });
  const needed = [20, 21, 22, 23].map((at) => ({
    leaseId: leaseId(at),
    networkId,
    container: `c${at}`,
  }));
  const answers = await claim(agent, ...needed);
  t.equal(
    new Set([...given, ...answers].flatMap((one) => ('address' in one ? one.address : []))).size,
    13,
  );
  t.match(answers[3], {
    leaseId: leaseId(23),
    message: 'Cannot allocate an address of network tiny: all 13 in 10.5.0.0/28 are in use',
  });
  const releases = [leaseId(0), leaseId(0), leaseId(99)];
  const response = await ask(agent, { releases, claims: needed.slice(3) });
  const { claims } = (await response.json()) as AddressResponse;
  t.match(
    claims,
    [{ leaseId: leaseId(23), address: /^10\.5/ }],
    'releases are applied before claims',
  );
});

test('an IP address lease ends when the node releases it, omits it after reconnecting, or leaves the cluster', async (t) => {
  const lab = await startLab(t);
  const alpha = await FakeAgent.join(lab, 'alpha');
  const beta = await FakeAgent.join(lab, 'beta');
  const networkId = await makeNetwork(lab, 'app');
  const lease = (number: number) => ({ leaseId: leaseId(number), networkId, container: 'c' });
  await claim(alpha, lease(1), lease(2), lease(3));
  await claim(beta, lease(4), lease(5));
  t.equal((await ask(beta, { releases: [leaseId(1)] })).status, 200);
  t.equal(await used(lab, 'app'), 5, 'a node cannot release the lease of another node');
  await ask(alpha, { releases: [leaseId(1)] });
  await ask(alpha, { releases: [leaseId(1)] });
  t.equal(await used(lab, 'app'), 4);

  alpha.kill();
  await lab.time.advance(60_000);
  t.equal((await lab.get('/nodes/alpha')).body.Status.State, 'down');
  t.equal(await used(lab, 'app'), 4, 'a down node keeps its leases');
  await alpha.connect();
  await claim(alpha, lease(6));
  await alpha.report([], { leases: [leaseId(3), leaseId(77)] });
  const kept = await claim(alpha, lease(3), lease(6));
  t.equal(
    await used(lab, 'app'),
    4,
    'unlisted leases are released, except those claimed in this session',
  );
  t.match(kept, [{ address: String }, { address: String }]);
  await alpha.report([]);
  t.equal(await used(lab, 'app'), 4, 'a report without a lease list releases nothing');

  t.equal((await beta.request('POST', '/weft/v1/leave')).status, 204);
  t.equal(await used(lab, 'app'), 2);
  t.equal((await ask(beta, { claims: [lease(8)] })).status, 401);
  await lab.delete(`/nodes/${alpha.id}?force=true`);
  t.equal(await used(lab, 'app'), 0);
  t.same((await lab.store.list('leases/')).entries, []);
});

test('a recently released address is not reused immediately', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  const networkId = await makeNetwork(lab, 'app');
  const [first] = await claim(agent, { leaseId: leaseId(1), networkId });
  await ask(agent, { releases: [leaseId(1)] });
  const [second] = await claim(agent, { leaseId: leaseId(2), networkId });
  t.match(first, { address: '10.0.1.2' });
  t.match(second, { address: '10.0.1.3' });
});

test('an address leased to a container blocks network removal, but an unused address leased in advance does not', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  const networkId = await makeNetwork(lab, 'app', {
    IPAM: { Config: [{ Subnet: '10.5.0.0/24' }] },
  });
  await claim(agent, { leaseId: leaseId(1), networkId });
  const late = { leaseId: leaseId(2), networkId };
  await claim(agent, late);
  await claim(agent, { ...late, container: 'db' });
  t.match(await lab.delete('/networks/app'), {
    status: 400,
    body: { message: /network app is in use by container db on node alpha$/ },
  });
  await claim(agent, late);
  t.equal(
    (await lab.delete('/networks/app')).status,
    400,
    'a stale claim does not make the lease spare again',
  );
  t.same((await lab.post('/networks/prune', {})).body.NetworksDeleted ?? [], []);
  await ask(agent, { releases: [leaseId(2)] });
  t.equal((await lab.delete('/networks/app')).status, 204);
  t.equal((await lab.get('/networks/app')).status, 404);
  await lab.time.advance(1_000);
  t.match(
    agent.assignments?.networks.find(({ id }) => id === networkId),
    { removed: true, attachable: true },
    'nodes see the network as removed',
  );
  t.match(await claim(agent, { leaseId: leaseId(3), networkId, container: 'x' }), [
    { message: /network app: it has been removed/ },
  ]);
  const again = { Name: 'app', Attachable: true, IPAM: { Config: [{ Subnet: '10.5.0.0/24' }] } };
  t.match((await lab.post('/networks/create', again)).body, {
    message:
      /overlaps 10\.5\.0\.0\/24 of network app, which is removed, but has tasks or containers/,
  });
  await ask(agent, { releases: [leaseId(1)] });
  await lab.time.advance(1_000);
  t.notOk(agent.assignments?.networks.some(({ id }) => id === networkId));
  t.equal((await lab.post('/networks/create', again)).status, 201, 'and its subnet is free');
});

test('each field of an address lease request is validated', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  const networkId = await makeNetwork(lab, 'app');
  const one = { leaseId: leaseId(1), networkId };
  for (const [body, message] of [
    [{}, /claims/],
    [{ claims: [one] }, /releases/],
    [{ claims: [{ ...one, leaseId: 'x' }], releases: [] }, /claims\[0\]\.leaseId.*32 hexadecimal/],
    [{ claims: [{ ...one, address: 7 }], releases: [] }, /claims\[0\]\.address/],
    [{ claims: [], releases: ['ab'] }, /releases\[0\]/],
    [{ claims: Array.from({ length: 257 }, () => one), releases: [] }, /256 claims at most/],
  ] as const) {
    const response = await agent.request('POST', '/weft/v1/addresses', body);
    t.equal(response.status, 400);
    t.match(await response.json(), { message });
  }
  t.equal(await used(lab, 'app'), 0);
});

test('a node can hold at most 4096 address leases', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  const networkId = await makeNetwork(lab, 'app', {
    IPAM: { Config: [{ Subnet: '10.64.0.0/16' }] },
  });
  for (let batch = 0; batch < 16; batch += 1) {
    const claims = Array.from({ length: 256 }, (_, at) => ({
      leaseId: leaseId(batch * 256 + at),
      networkId,
    }));
    t.ok((await claim(agent, ...claims)).every((outcome) => 'address' in outcome));
  }
  t.match(await claim(agent, { leaseId: leaseId(9_999), networkId }), [
    { message: /to node alpha: it has 4096, expected 4096 at most/ },
  ]);
});
