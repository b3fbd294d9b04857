import { test } from 'tap';
import {
  type Advertised,
  findMemberUnderlay,
  identityAt,
  UnderlayFinder,
} from '../../src/host/advertised-address.ts';
import type { KernelTables } from '../../src/io/routing/kernel-tables.ts';
import type { Identity } from '../../src/node/files/identity.ts';
import { locateManagers } from '../../src/node/session/manager-requests.ts';
import { type HostLinks, tablesOf } from './fake-links.ts';

const CHECKS = { isTaken: async () => false, onRefused: () => {} };
const OLD = '192.0.2.1';
const ETH0 = { device: 'eth0', mtuBytes: 1500 };

for (const [title, links, addressChoice, flag, expected] of [
  ['keeps its address', { eth0: [OLD] }, ETH0, undefined, OLD],
  ['keeps its address on another interface', { eth5: ['192.0.2.9', OLD] }, ETH0, undefined, OLD],
  [
    'takes the new address of its interface',
    { eth0: ['192.0.2.2'], eth1: ['198.51.100.1'] },
    ETH0,
    undefined,
    '192.0.2.2',
  ],
  [
    'takes no address of the other family',
    { eth0: ['fd00::1'] },
    ETH0,
    undefined,
    `${OLD} missing`,
  ],
  ['takes no link-local address', { eth0: ['169.254.3.4'] }, ETH0, undefined, `${OLD} missing`],
  [
    'waits for its interface before it takes another one',
    { eth0: [], eth1: ['198.51.100.1'] },
    ETH0,
    undefined,
    `${OLD} missing`,
  ],
  [
    'chooses a new address if its file does not record how the address was chosen',
    { eth3: ['192.0.2.3'] },
    undefined,
    undefined,
    '192.0.2.3',
  ],
  [
    'does not choose its own weft0',
    { weft0: ['10.0.0.2'] },
    undefined,
    undefined,
    `${OLD} missing`,
  ],
  [
    'waits for an address that was given',
    { eth0: ['192.0.2.2'] },
    { ...ETH0, wanted: OLD },
    undefined,
    `${OLD} missing`,
  ],
  [
    'follows an interface that was given',
    { eth0: ['192.0.2.2'] },
    { ...ETH0, wanted: 'eth0' },
    undefined,
    '192.0.2.2',
  ],
  ['follows a new flag', { eth0: [OLD, '192.0.2.4'] }, ETH0, '192.0.2.4', '192.0.2.4'],
  [
    'follows a new flag with an interface',
    { eth0: [OLD], eth1: ['198.51.100.1'] },
    ETH0,
    'eth1',
    '198.51.100.1',
  ],
  [
    'prefers the requested address to an unchanged flag',
    { eth0: [OLD, '192.0.2.4'] },
    { ...ETH0, wanted: OLD, flag: '192.0.2.4' },
    '192.0.2.4',
    OLD,
  ],
  ['ignores a flag with an address that the host lacks', { eth0: [OLD] }, ETH0, '192.0.2.4', OLD],
  ['ignores a flag of the other family', { eth0: [OLD, 'fd00::1'] }, ETH0, 'fd00::1', OLD],
  [
    'chooses a new address after its flag is removed',
    { eth0: ['192.0.2.2'] },
    { ...ETH0, wanted: OLD, flag: OLD },
    undefined,
    '192.0.2.2',
  ],
] as const satisfies readonly (readonly [
  string,
  HostLinks,
  Advertised['addressChoice'],
  string | undefined,
  string,
])[]) {
  test(`when choosing its advertised address, a starting node ${title}`, async (t) => {
    const known = { advertiseAddress: OLD, ...(addressChoice && { addressChoice }) };
    const { underlay } = await findMemberUnderlay(
      tablesOf(links),
      known,
      { ...(flag && { flag }) },
      CHECKS,
    );
    t.equal(`${underlay.address}${underlay.isMissing ? ' missing' : ''}`, expected);
    if (underlay.isMissing) t.equal(underlay.mtuBytes, 1500, 'the last known MTU');
  });
}

test('a node that loses its advertised address adopts a newly added address at once, other addresses after a delay', async (t) => {
  const links = { eth0: [OLD, '192.0.2.7'], eth1: ['198.51.100.1'] };
  let now: HostLinks = links;
  let route = 'eth0';
  const tables: KernelTables = {
    interfaces: () => tablesOf(now).interfaces(),
    scanRoutes: (family, take) => tablesOf(now, route).scanRoutes(family, take),
  };
  const finder = new UnderlayFinder(tables, { advertiseAddress: OLD, addressChoice: ETH0 });
  t.match(await finder.locate(0), { address: OLD, device: 'eth0', mtuBytes: 1400 });
  now = { ...links, eth0: ['192.0.2.7'] };
  t.match(
    await finder.locate(100),
    { isMissing: true },
    'ignores a secondary address, such as one of keepalived',
  );
  t.match(await finder.locate(3_000), { address: '192.0.2.7' });
  now = { ...links, eth0: ['192.0.2.7', '192.0.2.8'] };
  t.match(await finder.locate(100), { address: '192.0.2.8' });
  now = { ...links, eth0: [] };
  route = 'eth1';
  t.match(await finder.locate(3_000), { isMissing: true }, 'a DHCP client may still be at work');
  t.match(await finder.locate(20_000), { address: '198.51.100.1', device: 'eth1' });
});

test('a node that changes its address records the time and updates its listen and manager addresses', (t) => {
  const identity: Identity = {
    clusterId: 'c',
    nodeId: 'n',
    role: 'manager',
    dataPathPort: 4789,
    gossipPort: 7946,
    advertiseAddress: OLD,
    listenAddress: `${OLD}:2400`,
    generation: 50,
    managers: [`${OLD}:2400`, 'manager.example.com:2377'],
  };
  const at = (address: string) => ({ underlay: { ...ETH0, address } });
  t.strictSame(identityAt(identity, at(OLD), 40), {
    ...identity,
    generation: 51,
    addressChoice: ETH0,
  });
  const moved = identityAt(identity, at('192.0.2.2'), 60);
  t.match(moved, {
    advertiseAddress: '192.0.2.2',
    listenAddress: '192.0.2.2:2400',
    generation: 60,
    managers: ['192.0.2.2:2400', 'manager.example.com:2377'],
    addressChoice: { movedAtMs: 60 },
  });
  t.equal(
    identityAt(moved, at('192.0.2.2'), 70).addressChoice?.movedAtMs,
    60,
    'a restart keeps the time',
  );
  t.end();
});

test('locateManagers() adds the addresses that gossip reports for managers', (t) => {
  const nodes = [
    { id: 'a', address: '192.0.2.1' },
    { id: 'b', address: 'fd00::2' },
    { id: 'c', address: '192.0.2.3' },
  ];
  const now = new Map([
    ['a', '192.0.2.9'],
    ['b', 'fd00::9'],
    ['c', '192.0.2.3'],
  ]);
  const managers = ['192.0.2.1:2377', '[fd00::2]:2400', '192.0.2.3:2377', 'example.com:2377'];
  t.same(locateManagers(managers, { nodes, addressOf: (id) => now.get(id) }), [
    ...['192.0.2.9:2377', '192.0.2.1:2377', '[fd00::9]:2400', '[fd00::2]:2400'],
    ...['192.0.2.3:2377', 'example.com:2377'],
  ]);
  t.same(locateManagers(managers, { nodes, addressOf: () => undefined }), managers);
  t.end();
});
