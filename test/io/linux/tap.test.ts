import { type Test, test } from 'tap';
import { parseIpv4 } from '../../../src/core/net/address.ts';
import {
  configureInterface,
  createNetns,
  netnsPath,
  sweepNetns,
} from '../../../src/io/linux/netns.ts';
import { closeTap, negotiateOffloads, tapName } from '../../../src/io/linux/tap.ts';
import { TapOpener } from '../../../src/io/linux/tap-opener.ts';
import { commandsIn } from '../../support/lab/netns-commands.ts';
import { uniqueHex } from '../../support/unique.ts';

const skip = process.getuid?.() !== 0 && 'needs root';

async function setUp(t: Test) {
  const prefix = `weft-t${uniqueHex(4)}-`;
  const netns = `${prefix}a`;
  const opener = new TapOpener();
  t.teardown(() => sweepNetns(prefix, new Set()));
  await createNetns(netns);
  const open = async (queues: number) => (await opener.open(netnsPath(netns), 'eth0', queues)).fds;
  return { netns, open, opener };
}

test('a single-queue TAP reopens with one queue, even if more are requested', {
  skip,
}, async (t) => {
  const { open } = await setUp(t);
  const single = await open(1);
  t.equal(single.length, 1);
  await t.rejects(open(1), { code: 'EBUSY' }, 'its only queue is taken');
  closeTap(single);
  const again = await open(2);
  t.equal(again.length, 1, 'one queue is all that it has');
  closeTap(again);
});

test('a multiqueue TAP opens with the requested number of queues', { skip }, async (t) => {
  const { open } = await setUp(t);
  for (const queues of [2, 1, 4, 1, 2]) {
    const fds = await open(queues);
    t.equal(fds.length, queues);
    t.equal(new Set(fds).size, queues);
    closeTap(fds);
  }
});

test('a TAP keeps the length of its queues when their number changes', { skip }, async (t) => {
  const { netns, open } = await setUp(t);
  const run = commandsIn(netns);
  const lengthWith = async (queues: number) => {
    closeTap(await open(queues));
    return JSON.parse(await run(['ip', '-j', 'link', 'show', 'eth0']))[0].txqlen;
  };
  t.equal(await lengthWith(8), 2_048);
  for (const queues of [1, 4]) t.equal(await lengthWith(queues), 2_048, `with ${queues}`);
  await run(['ip', 'link', 'set', 'eth0', 'txqueuelen', '1000']);
  t.equal(await lengthWith(2), 8_192, 'the queues of an earlier release grow');
});

test('a TAP gets the best offloads that the kernel supports', (t) => {
  // Each mask holds the TUN_F_… flags (linux/if_tun.h) that the kernel accepts.
  for (const [kernel, accepted, expected] of [
    ['6.2', 0x67, { tcp: true, udp: true }],
    ['6.1', 0x07, { tcp: true, udp: false }],
    ['one that segments nothing', 0x01, { tcp: false, udp: false }],
    ['one without offloads', 0x00, { tcp: false, udp: false }],
  ] as const) {
    const tried: number[] = [];
    const ioctl = (fd: number, request: number, flags: number): number => {
      t.same([fd, request], [7, 0x4004_54d0]); // TUNSETOFFLOAD
      tried.push(flags);
      return (flags & ~accepted) === 0 ? 0 : -1;
    };
    t.same(negotiateOffloads(7, 'eth0', ioctl), expected, kernel);
    t.equal(tried.at(-1), accepted, kernel);
  }
  t.throws(() => negotiateOffloads(7, 'eth0', () => -1), /TUNSETOFFLOAD failed/);
  t.end();
});

test('an open TAP device reports its offload features, and negotiating them again gives the same result', {
  skip,
}, async (t) => {
  const { netns, opener } = await setUp(t);
  const { fds, offloads } = await opener.open(netnsPath(netns), 'eth0', 2);
  t.equal(offloads.tcp, true);
  for (const fd of fds) t.same(negotiateOffloads(fd, 'eth0'), offloads);
  t.equal(tapName(fds[0] ?? -1), 'eth0');
  closeTap(fds);
});

test('opening a TAP fails for a device of another type', { skip }, async (t) => {
  const { netns, open } = await setUp(t);
  await commandsIn(netns)(['ip', 'link', 'add', 'eth0', 'type', 'veth', 'peer', 'name', 'eth1']);
  for (const queues of [1, 2]) {
    await t.rejects(open(queues), { code: 'EINVAL', message: /the TAP eth0 .*another kind/ });
  }
});

test('a multiqueue interface gets no qdisc', { skip }, async (t) => {
  const { netns, open } = await setUp(t);
  const fds = await open(2);
  const config = { name: 'eth0', address: parseIpv4('10.9.0.2'), prefix: 24, hasManyQueues: true };
  for (let times = 0; times < 2; times += 1) {
    await configureInterface(netnsPath(netns), config);
    const qdiscs = await commandsIn(netns)(['tc', 'qdisc', 'show', 'dev', 'eth0']);
    t.match(qdiscs, /^qdisc noqueue [^\n]*\n$/);
  }
  closeTap(fds);
});
