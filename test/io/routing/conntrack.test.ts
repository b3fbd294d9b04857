// Tests for conntrack entries that become stale when published ports change or addresses move.

import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect } from 'node:net';
import { test } from 'tap';
import { parseCidr } from '../../../src/core/net/address.ts';
import { parseIpv6Cidr } from '../../../src/core/net/cidr.ts';
import { parseIp } from '../../../src/core/net/ip.ts';
import { createNetns, deleteNetns } from '../../../src/io/linux/netns.ts';
import { staleFlowTest } from '../../../src/io/nftables/published-port-table.ts';
import { runCommand } from '../../../src/io/process.ts';
import {
  forgetUdpFlows,
  relaxTcpFlows,
  type TrackedFlow,
} from '../../../src/io/routing/conntrack.ts';
import { ipBatch } from '../../support/lab/netns-commands.ts';
import { enterNetns } from '../../support/lab/own-netns.ts';

const HOST = '192.0.2.2';
const CLIENT = '192.0.2.1';

/** Builds a flow from {@link CLIENT} to `to` that is translated to `target`. */
function flow(to: string, port: number, target = to, targetPort = port): TrackedFlow {
  const client = { address: parseIp(CLIENT), port: 40_000 };
  return {
    original: {
      source: client.address,
      sourcePort: client.port,
      destination: parseIp(to),
      destinationPort: port,
    },
    reply: {
      source: parseIp(target),
      sourcePort: targetPort,
      destination: client.address,
      destinationPort: client.port,
    },
  };
}

test('a conntrack entry counts as stale if a new flow would get a different DNAT target', (t) => {
  const published = {
    ports: [
      { protocol: 'udp', publishedPort: 514, vip: '10.0.0.5', vip6: 'fd00::5', targetPort: 5140 },
      { protocol: 'tcp', publishedPort: 80, vip: '10.0.0.6', targetPort: 80 },
    ],
    gateways: ['10.0.1.1'],
  } as const;
  const targets = [parseCidr('10.0.0.0/24'), parseIpv6Cidr('fd00::/64')];
  const local = new Set([HOST, '10.0.1.1', '2001:db8::2'].map(parseIp));
  const isStale = staleFlowTest(targets, published, local);
  for (const [what, tracked, expected] of [
    ['from before the port was published', flow(HOST, 514), true],
    ['the same by IPv6', flow('2001:db8::2', 514), true],
    ['by loopback', flow('127.0.0.1', 514), true],
    ['to the right service', flow(HOST, 514, '10.0.0.5', 5140), false],
    ['to the right service by IPv6', flow('2001:db8::2', 514, 'fd00::5', 5140), false],
    ['to a service that had the port before', flow(HOST, 514, '10.0.0.4', 5140), true],
    ['to another port of the service', flow(HOST, 514, '10.0.0.5', 514), true],
    ['by a port that is no longer published', flow(HOST, 515, '10.0.0.5', 5140), true],
    ["where an administrator's rule leads", flow(HOST, 514, '198.51.100.9'), false],
    ['that the host forwards to another machine', flow('198.51.100.9', 514), false],
    ['to a program of this host', flow(HOST, 53), false],
    ['to a gateway', flow('10.0.1.1', 514), false],
    ['to the number of a published TCP port', flow(HOST, 80), false],
  ] as const) {
    t.equal(isStale(tracked), expected, `a flow ${what}`);
  }
  t.end();
});

const skip = process.getuid?.() !== 0 && 'needs root';
test('forgetUdpFlows() deletes the IPv4 and IPv6 conntrack entries of the given ports', {
  skip,
}, async (t) => {
  const netns = `weft-t${process.pid}ct`;
  await createNetns(netns);
  t.teardown(() => deleteNetns(netns));
  enterNetns(t, netns);
  await ipBatch(undefined, ['link set lo up']);
  await runCommand(['sysctl', '-qw', 'net.ipv6.conf.lo.disable_ipv6=0']);
  const chain = 'add chain inet track out { type filter hook output priority 0; }';
  const rule = 'add rule inet track out ct state new accept';
  await runCommand(['nft', `add table inet track; ${chain}; ${rule}`]);
  for (const [type, address] of [
    ['udp4', '127.0.0.1'],
    ['udp6', '::1'],
  ] as const) {
    const socket = createSocket(type);
    t.teardown(() => socket.close());
    socket.on('error', () => {}); // The ports have no listener.
    socket.bind(0, address);
    await once(socket, 'listening');
    for (const port of [514, 515]) {
      await new Promise((resolve) => socket.send('x', port, address, resolve));
    }
  }
  const ports = () =>
    readFileSync('/proc/thread-self/net/nf_conntrack', 'utf8')
      .split('\n')
      .flatMap((line) => /^(ipv\d) .* udp .*? dport=(\d+)/.exec(line)?.slice(1).join() ?? [])
      .sort();
  t.same(ports(), ['ipv4,514', 'ipv4,515', 'ipv6,514', 'ipv6,515']);
  t.equal(await forgetUdpFlows(new Set([514]), () => false), 0);
  t.equal(await forgetUdpFlows(new Set([514]), () => true), 2);
  t.same(ports(), ['ipv4,515', 'ipv6,515']);
  t.equal(await forgetUdpFlows(undefined, () => true), 2);
  t.same(ports(), []);
});

test('relaxTcpFlows() completes a handshake that went on elsewhere', { skip }, async (t) => {
  const netns = `weft-t${process.pid}syn`;
  await createNetns(netns);
  t.teardown(() => deleteNetns(netns));
  enterNetns(t, netns);
  const chain = 'chain in { type filter hook input priority 0; ct state new drop; }';
  await runCommand(['nft', `table inet track { ${chain}; }`]);
  for (const host of ['127.0.0.2', '127.0.0.3']) {
    const socket = connect(80, host).on('error', () => {});
    t.teardown(() => socket.destroy());
    await once(socket, 'connectionAttempt');
  }
  for (const turn of ['first', 'second'])
    t.same(
      await relaxTcpFlows(new Set([parseIp('127.0.0.2')])),
      [],
      `no reply at the ${turn} call`,
    );
  const entries = readFileSync('/proc/thread-self/net/nf_conntrack', 'utf8');
  t.match(entries, /ESTABLISHED src=\S+ dst=127.0.0.2 /);
  t.match(entries, /SYN_SENT src=\S+ dst=127.0.0.3 /);
});
