import { test } from 'tap';
import { GATEWAY_MAC } from '../../src/core/net/address.ts';
import { TCP_SYN } from '../../src/core/net/packet.ts';
import { ethernetFrame } from './frames.ts';
import { NOW_MS, namesOf, VIPS, World } from './world.ts';

const BURST = 16_384;

/** Sends SYNs from `address`, and returns the number that the limit admits. */
function admitted(
  world: World,
  port: 'alice' | 'bob' | 'host',
  address: string,
  count: number,
  laterMs = 0,
): number {
  const to = `${port === 'host' ? VIPS.publishedRemote : VIPS.remote}:80`;
  const macs = { fromMac: namesOf(port).mac, toMac: GATEWAY_MAC };
  const frame = ethernetFrame({ from: `${address}:5000`, to, ...macs, tcpFlags: TCP_SYN });
  const send = () => world.sendBytes(port, frame, NOW_MS + laterMs);
  return Array.from({ length: count }, send).filter((one) => one !== 'drop syn-limited').length;
}

test("a task's SYN flood is cut to a rate, which completed handshakes raise", (t) => {
  const world = new World();
  t.equal(admitted(world, 'alice', '240.0.1.11', BURST + 10), BURST);
  t.equal(admitted(world, 'alice', '240.0.1.11', 600, 100), 200);
  world.mesh.tracker.writer.handshakes += 100;
  t.equal(admitted(world, 'alice', '240.0.1.11', 600, 100), 200);
  t.equal(admitted(world, 'alice', '240.0.1.12', 10, 100), 0, 'a forged address does not help');
  t.equal(admitted(world, 'bob', '240.0.1.12', 10, 100), 10, 'another task has its own limit');
  t.end();
});

test('each outside client has its own limit', (t) => {
  const world = new World();
  t.equal(admitted(world, 'host', '192.0.2.7', BURST + 10), BURST);
  t.equal(admitted(world, 'host', '192.0.2.8', 10), 10);
  t.end();
});
