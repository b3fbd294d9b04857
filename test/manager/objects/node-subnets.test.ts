import { type Test, test } from 'tap';
import { cidrAround, parseIpCidr } from '../../../src/core/net/cidr.ts';
import type { HostSubnet } from '../../../src/core/net/host-subnet.ts';
import { parseIp } from '../../../src/core/net/ip.ts';
import { hostSubnetsOf } from '../../../src/io/routing/host-subnets.ts';
import { describeHost, FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab } from '../../support/manager/manager-lab.ts';

async function startLab(t: Test, addressPools: readonly string[]): Promise<ManagerLab> {
  const lab = await ManagerLab.start({ cluster: { addressPools } });
  t.teardown(() => lab.stop());
  await FakeAgent.join(lab, 'first', 'manager');
  return lab;
}

function join(lab: ManagerLab, advertiseAddress: string, hostSubnets: readonly HostSubnet[] = []) {
  const description = { ...describeHost('beta'), hostSubnets };
  return FakeAgent.join(lab, 'beta', 'worker', { advertiseAddress, description });
}

/** Creates a network, and returns its subnet or the refusal. */
async function create(lab: ManagerLab, Name: string, Subnet?: string): Promise<string> {
  const IPAM = { Config: Subnet === undefined ? [] : [{ Subnet }] };
  const { body } = await lab.post('/networks/create', { Name, IPAM });
  return body.message ?? (await lab.get(`/networks/${Name}`)).body.IPAM.Config[0].Subnet;
}

test('the default pool starts in a rarely used block, and a chosen pool at its beginning', async (t) => {
  const lab = await startLab(t, []);
  t.equal(await create(lab, 'app'), '10.79.1.0/24');
  t.same((await lab.get('/swarm')).body.DefaultAddrPool, ['10.0.0.0/8']);
  t.equal(await create(await startLab(t, ['10.0.0.0/8']), 'app'), '10.0.1.0/24');
});

test('a new network avoids what any node needs', async (t) => {
  const lab = await startLab(t, ['10.0.0.0/8']);
  const agent = await join(lab, '10.0.1.10', [
    { destination: '10.0.2.0/24', holder: 'eth1' },
    { destination: '10.0.3.2/32', holder: 'resolver' },
    { destination: '10.0.4.0/23', holder: 'tun0', isRouted: true },
    { destination: '10.0.0.0/8', holder: 'tun0', isRouted: true },
  ]);
  await agent.report([], { description: describeHost('beta') }); // As after a restart of the agent.
  t.equal(await create(lab, 'app'), '10.0.6.0/24');
  t.match(await create(lab, 'a', '10.0.1.0/24'), 'node beta (advertised address)');
  t.match(await create(lab, 'b', '10.0.3.0/24'), 'node beta (resolver)');
  t.match(await create(lab, 'c', '10.0.5.0/24'), 'node beta (tun0)');
});

test('a host cannot join if that would harm it or the other hosts', async (t) => {
  const lab = await startLab(t, ['10.0.0.0/8']);
  await create(lab, 'app');
  await t.rejects(join(lab, '10.0.1.10'), /10\.0\.1\.10 lies in 10\.0\.1\.0\/24 of network app/);
  const resolver = { destination: '10.0.0.2/32', holder: 'resolver' };
  await t.rejects(
    join(lab, '10.0.5.10', [resolver]),
    /\(resolver\) overlaps .* --ingress --subnet/,
  );
  const harmless: HostSubnet[] = [
    { destination: '10.0.1.0/24', holder: 'eth1' },
    { destination: '10.0.0.0/16', holder: 'tun0', isRouted: true },
  ];
  await t.resolves(join(lab, '10.0.5.10', harmless));
});

test("hostSubnetsOf() lists a host's links, gateways, resolvers and routes once", (t) => {
  const address = (device: string, text: string, prefix: number) => ({
    device,
    address: parseIp(text),
    subnet: cidrAround(parseIp(text), prefix),
  });
  const route = (text: string, device: string, via?: string) => ({
    subnet: parseIpCidr(text),
    table: 254,
    metric: 0,
    device,
    ...(via && { via: parseIp(via) }),
  });
  const addresses = [
    address('lo', '127.0.0.1', 8),
    address('eth0', '10.0.5.10', 32),
    address('weft0', '10.79.0.2', 32),
  ];
  const routes = [
    route('0.0.0.0/0', 'eth0', '10.0.0.1'),
    route('10.79.0.0/24', 'weft0', '240.86.0.0'),
    route('10.8.1.0/24', 'tun0'),
    route('10.8.0.0/16', 'tun0'),
    route('10.0.0.0/8', 'tun0'),
  ];
  t.strictSame(
    hostSubnetsOf({ addresses, routes }, ['127.0.0.53', '10.0.0.2', 'fe80::1%eth0'], 'weft0'),
    [
      { destination: '10.0.5.10/32', holder: 'eth0' },
      { destination: '10.0.0.1/32', holder: 'gateway' },
      { destination: '10.0.0.2/32', holder: 'resolver' },
      { destination: '10.0.0.0/8', holder: 'tun0', isRouted: true },
      { destination: '10.8.0.0/16', holder: 'tun0', isRouted: true },
    ],
  );
  t.end();
});
