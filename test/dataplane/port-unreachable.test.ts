import { test } from 'tap';
import { GATEWAY_MAC, parseIpv4 } from '../../src/core/net/address.ts';
import { PROTO_UDP } from '../../src/core/net/packet.ts';
import { HOST_SCOPE } from '../../src/routing-mesh/verdict.ts';
import { wrongChecksums } from '../routing-mesh/packets.ts';
import { ethernetFrame, parsedAt } from './frames.ts';
import { BLUE, FAMILIES, frameIn, GATEWAY, NOW_MS, toIpv6, VIPS, World } from './world.ts';

const ALICE = '240.0.1.11';

for (const family of FAMILIES) {
  const ip = (text: string) => (family === 4 ? parseIpv4(text) : toIpv6(parseIpv4(text)));

  /** Sends a datagram, and returns it with the error that answers it. */
  const ask = (world: World, sender: 'alice' | 'host', from: string, to: string) => {
    const port = world.ports[sender];
    const macs = { fromMac: port.mac, toMac: GATEWAY_MAC };
    const spec = { from: `${from}:7000`, to: `${to}:53`, protocol: PROTO_UDP, ...macs };
    const frame = ethernetFrame(frameIn(family, spec));
    const fate = world.sendBytes(sender, frame);
    const isAnswered = world.vswitch.refuseDatagram(port, NOW_MS);
    return { frame, fate, answer: isAnswered ? world.describe(world.vswitch.decision) : 'none' };
  };

  test(`IPv${family}: a UDP port without a backend is unreachable`, async (t) => {
    const world = new World();
    const empty = { gateway: ip(GATEWAY), backends: [] };
    world.mesh.setService({ ...empty, scope: HOST_SCOPE, vip: ip(VIPS.publishedBob) });
    for (const [sender, from, to] of [
      ['alice', ALICE, VIPS.nobody],
      ['host', '192.0.2.7', VIPS.publishedBob],
    ] as const) {
      const { frame, fate, answer } = ask(world, sender, from, to);
      t.equal(fate, 'drop no-backend');
      t.equal(answer, `unreachable: gateway>${sender} ${to}>${from}`);
      const { answerStart, answerBytes } = world.vswitch.decision;
      const error = world.bytes.slice(answerStart, answerStart + answerBytes);
      const view = new DataView(error.buffer);
      const { l4Start } = parsedAt(view, 0, answerBytes);
      t.strictSame(wrongChecksums(view), []);
      t.strictSame([...error.subarray(l4Start, l4Start + 2)], family === 4 ? [3, 3] : [1, 4]);
      t.strictSame(error.subarray(l4Start + 8), frame.subarray(14));
    }
  });

  test(`IPv${family}: other dropped datagrams get no error`, async (t) => {
    const world = new World();
    const holding = { gateway: ip(GATEWAY), backends: [], balancing: { holdMs: 1_000 } };
    world.mesh.setService({ ...holding, scope: BLUE, vip: ip(VIPS.bob) });
    for (const to of [VIPS.bob, VIPS.stranger, '240.0.1.77']) {
      t.match(ask(world, 'alice', ALICE, to), { fate: /^drop/, answer: 'none' }, to);
    }
  });

  test(`IPv${family}: the errors are limited, apart from those for the path MTU`, async (t) => {
    const world = new World();
    const answers = Array.from({ length: 200 }, () => ask(world, 'alice', ALICE, VIPS.nobody));
    t.equal(answers.filter(({ answer }) => answer !== 'none').length, 50);
    t.ok(world.ports.alice.errors.take(NOW_MS));
  });
}
