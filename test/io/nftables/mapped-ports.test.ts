import { test } from 'tap';
import { parseCidr } from '../../../src/core/net/address.ts';
import { parseIp } from '../../../src/core/net/ip.ts';
import {
  elementSets,
  type PublishedPort,
} from '../../../src/io/nftables/published-port-elements.ts';
import { staleFlowTest } from '../../../src/io/nftables/published-port-table.ts';

const PORT: PublishedPort = {
  protocol: 'udp',
  publishedPort: 53,
  targetPort: 5353,
  vip: '240.87.0.53',
  vip6: 'fd00::53',
};

test('hostIp selects the DNAT maps of a port', (t) => {
  for (const [hostIp, wanted] of [
    ['0.0.0.0', 'udp-ports 53 : 240.87.0.53 . 5353'],
    ['::', 'udp6-ports 53 : fd00::53 . 5353'],
    ['192.0.2.1', 'udp-addresses 192.0.2.1 . 53 : 240.87.0.53 . 5353'],
    ['2001:db8::1', 'udp6-addresses 2001:db8::1 . 53 : fd00::53 . 5353'],
  ] as const) {
    const sets = elementSets(true, [{ ...PORT, hostIp }], []);
    t.same(
      sets.flatMap(({ name, elements }) => elements.map((one) => `${name} ${one}`)),
      [wanted],
    );
  }
  t.throws(() => elementSets(true, [PORT, { ...PORT, hostIp: '::' }], []), /twice/);
  t.end();
});

test('a port on one address leaves the UDP flows to other addresses alone', (t) => {
  const [mapped, other] = [parseIp('192.0.2.1'), parseIp('192.0.2.2')];
  const published = { ports: [{ ...PORT, hostIp: '192.0.2.1' }], gateways: [] };
  const isStale = staleFlowTest([parseCidr('240.86.0.0/15')], published, new Set([mapped, other]));
  const client = parseIp('198.51.100.1');
  const stale = [mapped, other].map((local) =>
    isStale({
      original: { source: client, sourcePort: 999, destination: local, destinationPort: 53 },
      reply: { source: local, sourcePort: 53, destination: client, destinationPort: 999 },
    }),
  );
  t.same(stale, [true, false]);
  t.end();
});
