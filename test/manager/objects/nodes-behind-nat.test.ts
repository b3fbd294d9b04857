import { type Test, test } from 'tap';
import { describeHost, FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab } from '../../support/manager/manager-lab.ts';

const OUTER = '203.0.113.11';
const LOCAL = '192.168.0.2';

async function start(t: Test) {
  const lab = await ManagerLab.start({ isStateShared: true });
  t.teardown(() => lab.stop());
  const manager = await FakeAgent.join(lab, 'manager', 'manager');
  const join = (name: string, advertiseAddress: string, localAddress?: string) => {
    const description = { ...describeHost(name), ...(localAddress && { localAddress }) };
    return FakeAgent.join(lab, name, 'worker', { advertiseAddress, description });
  };
  return { lab, manager, join };
}

test('a node shows its local address, which another node may also have', async (t) => {
  const { lab, join } = await start(t);
  const first = await join('first', OUTER, LOCAL);
  await join('second', '203.0.113.21', LOCAL);
  t.strictSame((await lab.get(`/nodes/${first.id}`)).body.Status, {
    State: 'ready',
    Addr: OUTER,
    LocalAddr: LOCAL,
  });
});

test('a second host behind one address joins only after the first one is down', async (t) => {
  const { lab, join } = await start(t);
  const first = await join('first', OUTER, LOCAL);
  const refusal = new RegExp(`node first already advertises ${OUTER}.*rm --force ${first.id}`);
  await t.rejects(join('second', OUTER, '192.168.0.3'), refusal);
  await t.rejects(join('second', OUTER, LOCAL), refusal);
  await t.rejects(join('first', OUTER, '192.168.0.3'), refusal);
  await t.rejects(join('second', OUTER), refusal);
  first.kill();
  await lab.time.advance(60_000);
  await t.resolves(join('second', OUTER, '192.168.0.3'));
});

test('a reinstalled host joins at its address while its old node is still ready', async (t) => {
  const { join } = await start(t);
  await join('first', OUTER, LOCAL);
  await t.resolves(join('first', OUTER, LOCAL));
  await join('public', '203.0.113.100');
  await t.resolves(join('renamed', '203.0.113.100'));
  await t.rejects(join('hidden', '203.0.113.100', LOCAL), /node public already advertises/);
});

test('nodes behind NAT and older managers exclude each other', async (t) => {
  const { lab, join } = await start(t);
  const description = { ...describeHost('old'), features: [] };
  const old = await FakeAgent.join(lab, 'old', 'manager', { description });
  await t.rejects(join('first', OUTER, LOCAL), /node old runs an older weft.*nodes behind NAT/);
  await old.report([], { description: describeHost('old') });
  await join('first', OUTER, LOCAL);
  await t.rejects(FakeAgent.join(lab, 'old', 'manager', { description }), /node first behind NAT/);
  await t.resolves(FakeAgent.join(lab, 'old', 'worker', { description }));
});

test('a local address lies in no network, and does not float', async (t) => {
  const { lab, join } = await start(t);
  await lab.post('/networks/create', {
    Name: 'app',
    IPAM: { Config: [{ Subnet: '10.9.0.0/24' }] },
  });
  await t.rejects(join('first', OUTER, '10.9.0.7'), /local address 10\.9\.0\.7 lies in/);
  await lab.post('/weft/addresses', { Address: '192.168.0.100' });
  await t.rejects(join('first', OUTER, '192.168.0.100'), /local address .* use --listen-addr/);
  await join('first', OUTER, LOCAL);
  t.match(await lab.post('/weft/addresses', { Address: LOCAL }), {
    status: 400,
    body: { message: /address 192\.168\.0\.2 of node first/ },
  });
});

test('a node behind NAT holds only the floating addresses that have constraints', async (t) => {
  const { lab, manager, join } = await start(t);
  const first = await join('first', OUTER, LOCAL);
  await join('second', '203.0.113.21', LOCAL);
  await lab.post('/weft/addresses', { Address: '192.168.0.100' });
  const Constraints = ['node.hostname==first'];
  await lab.post('/weft/addresses', { Address: '192.168.0.101', Constraints });
  const candidates = async () => {
    await lab.time.advance(1_000);
    return manager.assignments?.addresses?.map(({ nodeIds }) => nodeIds);
  };
  t.strictSame(await candidates(), [[manager.id], [first.id]]);
  const description = { ...describeHost('first'), localAddress: '192.168.0.101' };
  await first.report([], { description });
  t.strictSame(await candidates(), [[manager.id], []], 'a node has taken the address by DHCP');
});
