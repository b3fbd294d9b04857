import { test } from 'tap';
import {
  type Advertised,
  findMemberUnderlay,
  identityAt,
  UnderlayFinder,
} from '../../src/host/advertised-address.ts';
import { chooseAddresses } from '../../src/node/common/swarm-addresses.ts';
import type { Identity } from '../../src/node/files/identity.ts';
import { tablesOf } from './fake-links.ts';

const OUTER = '203.0.113.1';
const LOCAL = '192.168.0.2';
const TAKEN = '203.0.113.9';
const ETH0 = { device: 'eth0', mtuBytes: 1500 };
const HOST = {
  lo: ['127.0.0.1'],
  eth0: [LOCAL, 'fd00::2'],
  eth1: ['198.51.100.1'],
  eth2: ['169.254.0.2'],
  weft0: ['10.0.0.2'],
};

function choose(AdvertiseAddr: string, ListenAddr: string, more = {}, host = '0.0.0.0') {
  const defaults = { listenAddress: { host, port: 2377 } };
  return chooseAddresses(tablesOf(HOST, 'eth0'), { AdvertiseAddr, ListenAddr, ...more }, defaults);
}

test('an address that the host lacks is advertised for the listen address', async (t) => {
  for (const [advertise, listen, listenAddress, address, outerAddress] of [
    [OUTER, LOCAL, `${LOCAL}:2377`, LOCAL, OUTER],
    [OUTER, 'eth0', `${LOCAL}:2377`, LOCAL, OUTER],
    [`${OUTER}:2400`, 'eth0:2400', `${LOCAL}:2400`, LOCAL, OUTER],
    ['2001:DB8:0::1', 'eth0', '[fd00::2]:2377', 'fd00::2', '2001:db8::1'],
    ['2001:db8::1', '[fd00:0::2]:2400', '[fd00::2]:2400', 'fd00::2', '2001:db8::1'],
  ] as const) {
    const expected = { listenAddress, underlay: { device: 'eth0', address, outerAddress } };
    t.match(await choose(advertise, listen), expected, `${advertise} ${listen}`);
  }
});

test("the agent's listen address applies if the request has none, or Docker's wildcard", async (t) => {
  const underlay = { address: LOCAL, outerAddress: OUTER };
  t.match(await choose(OUTER, '', {}, 'eth0'), { underlay, listenAddress: `${LOCAL}:2377` });
  t.match(await choose(OUTER, '0.0.0.0:2377', {}, LOCAL), { underlay, listenAddress: '0.0.0.0' });
});

test("a command without a local address takes the host's only one", async (t) => {
  const others = {
    lo: ['127.0.0.1', '192.0.2.1'],
    docker0: ['172.17.0.1'],
    docker_gwbridge: ['172.18.0.1'],
    'br-0123456789ab': ['172.19.0.1'],
    weft0: ['10.0.0.2'],
    wt0123456789ab: ['10.0.1.2'],
    eth2: ['169.254.0.2'],
  };
  const defaults = { listenAddress: { host: '0.0.0.0', port: 2377 } };
  const chooseOn = (eth0: string[], AdvertiseAddr: string, ListenAddr = '') =>
    chooseAddresses(tablesOf({ ...others, eth0 }), { AdvertiseAddr, ListenAddr }, defaults);
  for (const listen of ['', '0.0.0.0', '0.0.0.0:2377']) {
    t.strictSame(await chooseOn([LOCAL, 'fd00::2'], OUTER, listen), {
      underlay: { device: 'eth0', address: LOCAL, outerAddress: OUTER, mtuBytes: 1400 },
      wanted: 'eth0',
      listenAddress: '0.0.0.0:2377',
    });
  }
  t.match(await chooseOn([LOCAL, 'fe80::2', 'fd00::2'], '2001:db8::1', '[::]:2400'), {
    underlay: { address: 'fd00::2' },
    listenAddress: '[::]:2400',
  });
  await t.rejects(chooseOn([LOCAL, '192.168.0.3'], OUTER), {
    message: /name the local address, one of 192\.168\.0\.2, 192\.168\.0\.3, with --listen-addr/,
  });
  await t.rejects(chooseOn(['fd00::2'], OUTER), { message: /name the local address with/ });
  await t.rejects(
    chooseAddresses(tablesOf({ eth0: [LOCAL] }), {}, { ...defaults, advertiseAddress: OUTER }),
    { message: /name the local address with/ },
    'the address of a setting may be one that the host gets later',
  );
});

test('a host that has the advertised address is not behind NAT', async (t) => {
  t.strictSame(await choose('198.51.100.1', 'eth0'), {
    underlay: { device: 'eth1', address: '198.51.100.1', mtuBytes: 1400 },
    wanted: '198.51.100.1',
    listenAddress: `${LOCAL}:2377`,
  });
  t.match(await choose('eth0', '', {}, 'localhost'), { listenAddress: 'localhost:2377' });
});

test('the data path address must be the advertised or the local one', async (t) => {
  for (const DataPathAddr of [OUTER, LOCAL, 'eth0']) {
    await t.resolves(choose(OUTER, LOCAL, { DataPathAddr }));
  }
  for (const DataPathAddr of [TAKEN, 'eth1']) {
    await t.rejects(choose(OUTER, LOCAL, { DataPathAddr }), /one address for both/);
  }
});

test('addresses that no router can translate are refused', async (t) => {
  const advice = /weft init --advertise-addr 203\.0\.113\.1 --listen-addr eth0$/;
  const lacks = /expected an IP address or interface of this host, which has [^;]*\)$/;
  for (const [advertise, listen, message] of [
    [OUTER, '', advice],
    [OUTER, '0.0.0.0', advice],
    [OUTER, '[::]:2377', advice],
    [OUTER, '127.0.0.1', /--listen-addr 127\.0\.0\.1: expected an IPv4 address that a router/],
    [OUTER, 'lo', /--listen-addr lo: expected an IPv4 address/],
    [OUTER, 'eth2', /--listen-addr eth2: expected an IPv4 address/],
    [OUTER, 'fd00::2', /expected an IPv4 address/],
    ['2001:db8::1', 'eth1', /expected an IPv6 address/],
    ...['192.168.0.3', '224.0.0.1', 'eth9', 'weft0', '10.0.0.2'].map(
      (listen) => [OUTER, listen, lacks] as const,
    ),
    ...['0.0.0.0', '::', '::1', '224.0.0.1', 'ff02::1', '255.255.255.255', '10.0.0.2', 'eth9'].map(
      (advertise) => [advertise, 'eth0', lacks] as const,
    ),
  ] as const) {
    await t.rejects(choose(advertise, listen), { message }, `${advertise} ${listen}`);
  }
  await t.rejects(choose(OUTER, '', { JoinToken: 'token' }), /weft join .*--listen-addr eth0/);
});

const FLAGS = { flag: OUTER, listenFlag: 'eth0' };
const BY_COMMAND = {
  advertiseAddress: OUTER,
  localAddress: LOCAL,
  addressChoice: { ...ETH0, wanted: 'eth0' },
};
const BY_FLAGS = { ...BY_COMMAND, addressChoice: { ...BY_COMMAND.addressChoice, ...FLAGS } };
const PLAIN = { advertiseAddress: LOCAL, addressChoice: ETH0 };

for (const [title, known, flags, expected] of [
  ['keeps the addresses of its join', BY_COMMAND, {}, `${OUTER} ${LOCAL}`],
  ['keeps the addresses of its flags', BY_FLAGS, FLAGS, `${OUTER} ${LOCAL}`],
  ['keeps its addresses without its flags', BY_FLAGS, {}, `${OUTER} ${LOCAL}`],
  ['moves behind NAT', PLAIN, FLAGS, `${OUTER} ${LOCAL}`],
  [
    'moves behind NAT if a router has taken over its address',
    { advertiseAddress: OUTER, addressChoice: { ...ETH0, wanted: OUTER, flag: OUTER } },
    FLAGS,
    `${OUTER} ${LOCAL}`,
  ],
  [
    'does not take a lost address for a translated one',
    { advertiseAddress: OUTER, addressChoice: { ...ETH0, wanted: OUTER, ...FLAGS } },
    FLAGS,
    `none ${OUTER}`,
  ],
  ['moves from NAT', BY_FLAGS, { ...FLAGS, flag: 'eth1' }, 'none 198.51.100.1'],
  ['takes another outer address', BY_COMMAND, { flag: '203.0.113.2' }, `203.0.113.2 ${LOCAL}`],
  ['takes another local address', BY_COMMAND, { listenFlag: 'eth1' }, `${OUTER} 198.51.100.1`],
  ['refuses a taken address', BY_FLAGS, { ...FLAGS, flag: TAKEN }, `${OUTER} ${LOCAL} refused`],
  ['refuses another family', BY_FLAGS, { flag: '2001:db8::1' }, `${OUTER} ${LOCAL} refused`],
  [
    'reports a flag that its join has replaced',
    { ...BY_FLAGS, advertiseAddress: '203.0.113.2' },
    FLAGS,
    `203.0.113.2 ${LOCAL} refused`,
  ],
  [
    'accepts the address of its join in place of that flag',
    { ...BY_FLAGS, advertiseAddress: '203.0.113.2' },
    { ...FLAGS, flag: '203.0.113.2' },
    `203.0.113.2 ${LOCAL}`,
  ],
  [
    'reports an interface that its join has replaced',
    { ...PLAIN, addressChoice: { ...ETH0, wanted: LOCAL, flag: 'eth1' } },
    { flag: 'eth1' },
    `none ${LOCAL} refused`,
  ],
  [
    'accepts the interface of the address that its join has named',
    { ...PLAIN, addressChoice: { ...ETH0, wanted: LOCAL, flag: 'eth0' } },
    { flag: 'eth0' },
    `none ${LOCAL}`,
  ],
  [
    'accepts another spelling of its address',
    { advertiseAddress: 'fd00::2', addressChoice: { ...ETH0, flag: 'FD00:0::2' } },
    { flag: 'FD00:0::2' },
    'none fd00::2',
  ],
  ['refuses NAT without a listen address', PLAIN, { flag: OUTER }, `none ${LOCAL} refused`],
] as const satisfies readonly (readonly [string, Advertised, object, string])[]) {
  test(`a starting node ${title}`, async (t) => {
    let refusal = '';
    const { underlay } = await findMemberUnderlay(tablesOf(HOST), known, flags, {
      isTaken: async (address) => address === TAKEN,
      onRefused: () => {
        refusal = ' refused';
      },
    });
    t.equal(`${underlay.outerAddress ?? 'none'} ${underlay.address}${refusal}`, expected);
  });
}

test('a node behind NAT follows its interface, and waits for an address that was given', async (t) => {
  const ip = tablesOf({ eth0: ['192.168.0.3'], eth1: ['198.51.100.1'], weft0: [LOCAL] }, 'eth1');
  t.strictSame(await new UnderlayFinder(ip, BY_COMMAND).locate(20_000), {
    device: 'eth0',
    address: '192.168.0.3',
    outerAddress: OUTER,
    mtuBytes: 1400,
  });
  const fixed = { ...BY_COMMAND, addressChoice: { ...ETH0, wanted: LOCAL } };
  t.match(await new UnderlayFinder(ip, fixed).locate(20_000), {
    address: LOCAL,
    outerAddress: OUTER,
    isMissing: true,
  });
});

test('only a change of the advertised address is a move for the peers', async (t) => {
  const identity: Identity = {
    ...{ clusterId: 'c', nodeId: 'n', role: 'manager', dataPathPort: 4789, gossipPort: 7946 },
    ...BY_COMMAND,
    listenAddress: `${LOCAL}:2400`,
    managers: [`${LOCAL}:2400`],
    generation: 50,
  };
  const address = '192.168.0.3';
  t.strictSame(identityAt(identity, { underlay: { ...ETH0, address, outerAddress: OUTER } }, 60), {
    ...identity,
    localAddress: address,
    listenAddress: `${address}:2400`,
    managers: [`${address}:2400`],
    addressChoice: ETH0,
    generation: 60,
  });
  const plain = identityAt(identity, { underlay: { ...ETH0, address: LOCAL } }, 60);
  t.match(plain, { advertiseAddress: LOCAL, addressChoice: { movedAtMs: 60 } });
  t.equal(plain.localAddress, undefined);
});
