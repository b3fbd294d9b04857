import { test } from 'tap';
import { parseIpCidr } from '../../src/core/net/cidr.ts';
import { findUnderlay, hostRoutes } from '../../src/io/host-facts.ts';
import type { KernelTables } from '../../src/io/routing/kernel-tables.ts';

type Link = readonly [name: string, ...addresses: string[]];

type Route = readonly [subnet: string, devices: readonly string[], mtuBytes?: number];

/** Returns tables with the given interfaces and routes. */
function tablesWith(links: readonly Link[], routes: readonly Route[] = []): KernelTables {
  const interfaces = links.map(([name, ...texts]) => ({
    name,
    mac: '',
    mtuBytes: 1500,
    isUp: true,
    addresses: texts.map((address) => ({ address, prefix: 64 })),
  }));
  return {
    interfaces: async () => interfaces,
    scanRoutes: async (family, take) => {
      for (const [text, devices, mtuBytes] of routes) {
        if (text.includes(':') !== (family === 6)) continue;
        const { address, prefix } = parseIpCidr(text);
        take({ address: () => address, prefix, devices, mtuBytes, isConnected: false });
      }
    },
  };
}

const BOTH: Link = ['eth0', 'fd00::1', '192.0.2.1'];
const ONLY_V6: Link = ['eth1', 'fd00:1::1'];
const DEFAULT_V4 = [['0.0.0.0/0', ['eth0']]] as const;
const DEFAULT_V6 = [['::/0', ['eth1']]] as const;

for (const [title, links, routes, wanted, expected] of [
  [
    'the address of the default route’s interface',
    [ONLY_V6, BOTH],
    DEFAULT_V4,
    undefined,
    '192.0.2.1',
  ],
  ['IPv6 without an IPv4 default route', [BOTH, ONLY_V6], DEFAULT_V6, undefined, 'fd00:1::1'],
  [
    'the first addressed next hop of a multipath route',
    [ONLY_V6, BOTH, ['eth2']],
    [['0.0.0.0/0', ['eth2', 'eth0', 'eth1']]],
    undefined,
    '192.0.2.1',
  ],
  ['the host’s only address', [['lo', '::1'], ONLY_V6], [], undefined, 'fd00:1::1'],
  ['the IPv4 address of a dual-stack interface', [BOTH], [], 'eth0', '192.0.2.1'],
  ['IPv6 of an interface without IPv4', [ONLY_V6], [], 'eth1', 'fd00:1::1'],
  ['an IPv6 address in any form', [BOTH], [], 'FD00:0::1', 'fd00::1'],
] as const satisfies readonly (readonly [
  string,
  readonly Link[],
  Parameters<typeof tablesWith>[1],
  string | undefined,
  string,
])[]) {
  test(`findUnderlay() advertises ${title}`, async (t) => {
    t.match(await findUnderlay(tablesWith(links, routes), wanted), { address: expected });
  });
}

test("findUnderlay() lists the host's interfaces when it cannot choose an address", async (t) => {
  await t.rejects(findUnderlay(tablesWith([BOTH, ONLY_V6]), undefined), {
    message: /--advertise-addr one of eth0 \(192.0.2.1\), eth1 \(fd00:1::1\)/,
  });
  for (const wanted of ['fd00::9', 'fe80::5', 'fd00:::', 'eth7']) {
    await t.rejects(findUnderlay(tablesWith([ONLY_V6, ['eth2']]), wanted), {
      message:
        /expected an IP address or interface of this host, which has eth1 \(fd00:1::1\), eth2 \(no address\)/,
    });
  }
});

test('hostRoutes() returns IPv4 and IPv6 routes, except link-local routes', async (t) => {
  const ip = tablesWith(
    [],
    [
      ['0.0.0.0/0', []],
      ['192.0.2.0/24', ['eth0']],
      ['10.0.0.1/32', []],
      ['fd00:8::/64', ['weft0']],
      ['fe80::/64', ['eth0']],
      ['fd00:9::1/128', ['eth0']],
      ['fd00:a::/48', ['eth0']],
    ],
  );
  t.same(await hostRoutes(ip, 'weft0'), [
    { destination: '192.0.2.0/24', holder: 'this host (eth0)' },
    { destination: '10.0.0.1/32', holder: 'this host (a route)' },
    { destination: 'fd00:9::1/128', holder: 'this host (eth0)' },
    { destination: 'fd00:a::/48', holder: 'this host (eth0)' },
  ]);
});

for (const [name, devices, routeMtuBytes, mtuBytes] of [
  ['without an MTU', ['eth0'], undefined, 1500],
  ['with a smaller MTU', ['eth0'], 1400, 1400],
  ['with a larger MTU', ['eth0'], 9000, 1500],
  ['with several next hops', ['eth1', 'eth0'], 1400, 1400],
  ['through another interface', ['eth1'], 1400, 1500],
] as const) {
  test(`findUnderlay() computes the MTU for a route ${name}`, async (t) => {
    for (const [address, subnet] of [
      ['192.0.2.1', '198.51.100.0/24'],
      ['fd00::1', 'fd00:7::/64'],
    ] as const) {
      const route: Route =
        routeMtuBytes === undefined ? [subnet, devices] : [subnet, devices, routeMtuBytes];
      const ip = tablesWith([['eth0', address]], [...DEFAULT_V4, route]);
      for (const wanted of [undefined, 'eth0', address]) {
        const expected = { device: 'eth0', address, mtuBytes };
        t.same(await findUnderlay(ip, wanted), expected, wanted ?? 'the default');
      }
    }
  });
}

test("without a default route, Docker's bridges do not count as addresses", async (t) => {
  const bridges: readonly Link[] = [
    ['docker0', '172.17.0.1'],
    ['docker_gwbridge', '172.18.0.1'],
    ['br-0123456789ab', '172.19.0.1'],
  ];
  t.match(await findUnderlay(tablesWith([...bridges, BOTH]), undefined), { device: 'eth0' });
  await t.rejects(findUnderlay(tablesWith([...bridges, BOTH, ['br-lan', '10.1.0.1']]), undefined));
});

test('a loopback address is advertised only on request', async (t) => {
  const ip = tablesWith([['lo', '127.0.0.1', '::1']]);
  for (const address of ['127.0.0.1', '127.0.0.2', '::1']) {
    t.match(await findUnderlay(ip, address), { device: 'lo', address });
  }
  t.match(await findUnderlay(ip, 'lo'), { address: '127.0.0.1' });
  await t.rejects(findUnderlay(ip, undefined), /Cannot choose the address/);
});
