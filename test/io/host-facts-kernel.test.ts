// Reads the underlay and the routes of a network namespace from the kernel.

import { type Test, test } from 'tap';
import { findUnderlay, hostRoutes } from '../../src/io/host-facts.ts';
import { createNetns, deleteNetns } from '../../src/io/linux/netns.ts';
import { writeSysctls } from '../../src/io/linux/sysctls.ts';
import { runCommand } from '../../src/io/process.ts';
import { KERNEL_TABLES, readInterfaces } from '../../src/io/routing/kernel-tables.ts';
import { canMakeLab } from '../support/lab/lab.ts';
import { ipBatch } from '../support/lab/netns-commands.ts';
import { enterNetns } from '../support/lab/own-netns.ts';
import { uniqueHex } from '../support/unique.ts';

const AS_ROOT = { skip: !canMakeLab() && 'needs root' };

/** Enters a new namespace with the uplinks `up1` and `up2`. */
async function enterHost(t: Test): Promise<void> {
  const name = `weft-t${uniqueHex(4)}-routes`;
  await createNetns(name);
  t.teardown(() => deleteNetns(name));
  enterNetns(t, name);
  await writeSysctls({ 'net/ipv6/conf/default/disable_ipv6': '0' });
  const uplink = (n: number): string[] => [
    `link add up${n} up type veth peer name far${n}`,
    `link set far${n} up`,
    `address add 203.0.${n}.2/24 dev up${n}`,
    `address add 2001:db8:${n}::2/64 dev up${n} nodad`,
  ];
  await ipBatch(undefined, [1, 2].flatMap(uplink));
}

test('an interface is listed with its stable addresses alone', AS_ROOT, async (t) => {
  await enterHost(t);
  await writeSysctls({ 'net/ipv6/conf/up1/use_tempaddr': '2' });
  await ipBatch(undefined, [
    'link set up1 address 02:42:0a:00:00:05 mtu 1450',
    'address add 203.0.1.3/24 dev up1',
    'address add 203.0.9.2/24 dev up1 preferred_lft 0',
    'address add fd00::a2/64 dev up1 nodad preferred_lft 0',
    'address add fd00:1::5/64 dev up1 nodad mngtmpaddr',
    'address add fe80::1/64 dev up1 nodad',
  ]);
  t.match(await runCommand(['ip', 'address', 'show', 'up1']), 'temporary');
  t.strictSame(
    (await readInterfaces()).find(({ name }) => name === 'up1'),
    {
      name: 'up1',
      mac: '02:42:0a:00:00:05',
      mtuBytes: 1450,
      isUp: true,
      addresses: [
        { address: '203.0.1.2', prefix: 24 },
        { address: '203.0.1.3', prefix: 24 },
        { address: 'fd00:1::5', prefix: 64 },
        { address: '2001:db8:1::2', prefix: 64 },
      ],
    },
  );
});

test(
  'a multipath default route selects the interface of its first next hop',
  AS_ROOT,
  async (t) => {
    await enterHost(t);
    await t.rejects(findUnderlay(KERNEL_TABLES, undefined), /there is no default route/);
    await ipBatch(
      undefined,
      ['route add default nexthop via 2001:db8:1::1 nexthop via 2001:db8:2::1'],
      6,
    );
    t.match(await findUnderlay(KERNEL_TABLES, undefined), { device: 'up1' }, 'IPv6');
    await ipBatch(undefined, [
      'route add default via 203.0.1.1 table 100',
      'route add blackhole default metric 1',
      'route add default via 203.0.1.1 metric 9',
      'route add default metric 5 mtu 1400 nexthop via 203.0.2.1 nexthop via 203.0.1.1',
    ]);
    t.same(await findUnderlay(KERNEL_TABLES, undefined), {
      device: 'up2',
      address: '203.0.2.2',
      mtuBytes: 1400,
    });
    await ipBatch(undefined, ['link set up2 down']);
    t.match(
      await findUnderlay(KERNEL_TABLES, undefined),
      { device: 'up1' },
      'a dead next hop does not count',
    );
  },
);

test(
  'a host with 230,000 routes has an underlay and a short list of routes',
  AS_ROOT,
  async (t) => {
    await enterHost(t);
    const routes = Array.from(
      { length: 230_000 },
      (_, n) => `route add ${20 + (n >> 16)}.${(n >> 8) & 255}.${n & 255}.0/24 via 203.0.1.1`,
    );
    // Each command has a timeout of 10 s.
    while (routes.length > 0) await ipBatch(undefined, routes.splice(0, 10_000));
    await ipBatch(undefined, [
      'route add 10.1.2.0/24 via 203.0.1.1',
      'route add 172.20.7.0/24 via 203.0.1.1 mtu 1300',
      'route add default via 203.0.1.1',
    ]);
    t.same(await findUnderlay(KERNEL_TABLES, undefined), {
      device: 'up1',
      address: '203.0.1.2',
      mtuBytes: 1300,
    });
    const listed = (await hostRoutes(KERNEL_TABLES, 'weft0')).map(({ destination }) => destination);
    t.ok(listed.length < 5_000, `${listed.length} routes`);
    t.same(
      listed.filter((one) => !one.startsWith('20.')),
      [
        '10.1.2.0/24',
        '172.20.0.0/16',
        '203.0.1.0/24',
        '203.0.2.0/24',
        '2001:db8:1::/64',
        '2001:db8:2::/64',
      ],
    );
  },
);
