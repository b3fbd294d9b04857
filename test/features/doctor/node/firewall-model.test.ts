// Compares the doctor's model of firewalls with the kernel: each ruleset gets a real datagram.
import { createSocket, type Socket } from 'node:dgram';
import { on, once } from 'node:events';
import { test } from 'tap';
import { exchangeDrops } from '../../../../src/features/doctor/node/firewall-drops.ts';
import { readFirewalls } from '../../../../src/features/doctor/node/firewall-reader.ts';
import { runCommand } from '../../../../src/io/process.ts';
import { canMakeLab, Lab } from '../../../support/lab/lab.ts';
import { enterNetns } from '../../../support/lab/own-netns.ts';

const OWN = { address: '127.0.0.1', device: 'lo', mtuBytes: 1500, hostDevice: 'weft0' };
const PEER = '127.0.0.2';
/** Sender of the datagram that follows each test datagram, and that every ruleset accepts. */
const SENTINEL = '127.0.0.9';
const PORT = 7946;

const nft = (rules: string, more = ''): string =>
  `nft 'table inet t { ${more} chain in { type filter hook input priority 0; ip saddr ${SENTINEL} accept; ${rules}; }; }'`;
const iptables = (program: string, ...rules: readonly string[]): string =>
  `${program}-restore <<'END'\n*filter\n:sub -\n-A INPUT -s ${SENTINEL} -j ACCEPT\n${rules.join('\n')}\nCOMMIT\nEND`;

const RULESETS: readonly string[] = [
  nft('udp dport 7000-8000 counter log drop'),
  nft('udp dport != { 53, 7946 } drop; tcp dport 7946 drop; ip6 nexthdr udp drop'),
  nft('ct state established,related accept; meta l4proto { tcp, udp } th dport > 1024 reject'),
  nft('ct state { new, untracked } accept; drop'),
  nft('ct state != new drop; iifname "eth*" drop; iifname != "l*" drop'),
  nft(
    'ip saddr @ban drop',
    'set ban { type ipv4_addr; flags interval; elements = { 127.0.0.0/30 }; };',
  ),
  nft('ip saddr { 127.0.0.3-127.0.0.5, 10.0.0.1 } drop'),
  nft('iifname vmap { "eth0" : accept, "lo" : jump sub }; drop', 'chain sub { return; accept; };'),
  nft('goto sub; drop', 'chain sub { udp dport 53 drop; };'),
  nft('fib daddr type local meta pkttype host meta nfproto ipv4 drop'),
  nft('drop', 'flags dormant;'),
  iptables('iptables-nft', '-A INPUT -p udp -m multiport --dports 1,7900:8000 -j REJECT'),
  iptables(
    'iptables-nft',
    '-A INPUT ! -s 127.0.0.0/8 -j DROP',
    '-A INPUT -j LOG',
    '-A INPUT -i eth+ -j DROP',
  ),
  iptables(
    'iptables-nft',
    '-A INPUT -m comment --comment "a -j ACCEPT" -m conntrack --ctstate NEW -j DROP',
  ),
  iptables(
    'iptables-legacy',
    '-A INPUT -j sub',
    '-A sub -m addrtype --dst-type LOCAL -j RETURN',
    '-A sub -j DROP',
  ),
  iptables(
    'iptables-legacy',
    '-A INPUT -p tcp -j ACCEPT',
    '-A INPUT -g sub',
    '-A sub -p udp ! --dport 53 -j DROP',
  ),
];

test('the model drops exactly the datagrams that the kernel drops', {
  skip: !canMakeLab() && 'needs root',
  timeout: 300_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  enterNetns(t, lab.addHost('host').netns);
  const bound = async (address: string, port = 0): Promise<Socket> => {
    const socket = createSocket('udp4').bind(port, address);
    t.teardown(() => void socket.close());
    await once(socket, 'listening');
    return socket;
  };
  const server = await bound(OWN.address, PORT);
  const senders = [await bound(PEER), await bound(SENTINEL)];
  const exchange = {
    role: 'server',
    protocol: 'udp',
    port: PORT,
    peer: { id: 'a', address: PEER },
  } as const;
  const outcomes = new Set<boolean>();
  for (const ruleset of RULESETS) {
    await runCommand(['sh', '-ec', `nft flush ruleset; ${ruleset}`]);
    const arrivals = on(server, 'message');
    for (const sender of senders)
      await new Promise((sent) => sender.send('x', PORT, OWN.address, sent));
    let isDropped = true;
    for await (const [, { address }] of arrivals) {
      if (address === SENTINEL) break;
      isDropped = false;
    }
    const drops = exchangeDrops(await readFirewalls(false), OWN, exchange);
    t.same(
      drops.map(({ when }) => when),
      isDropped ? ['always'] : [],
      ruleset,
    );
    outcomes.add(isDropped);
  }
  t.equal(outcomes.size, 2, 'the kernel has passed some datagrams and dropped others');
});
