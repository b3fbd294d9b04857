// Tests of the thread that enters network namespaces, and of the main thread, which must not.
import { once } from 'node:events';
import { existsSync, readlinkSync } from 'node:fs';
import { createServer } from 'node:net';
import type { Worker } from 'node:worker_threads';
import koffi from 'koffi';
import { type Test, test } from 'tap';
import { parseCidr, parseIpv4 } from '../../../src/core/net/address.ts';
import { ProxySocket } from '../../../src/features/http/node/proxy-socket.ts';
import { openNetns } from '../../../src/io/linux/foreign-netns.ts';
import { AF_INET, SOCK_DGRAM } from '../../../src/io/linux/kernel-constants.ts';
import { listeningPortsIn, portActivityIn } from '../../../src/io/linux/listeners.ts';
import {
  configureInterface,
  createNetns,
  deleteNetns,
  netnsPath,
} from '../../../src/io/linux/netns.ts';
import { KeptDescriptors, prepareNetnsThread } from '../../../src/io/linux/netns-descriptors.ts';
import type { NetnsAnswer, NetnsRequest } from '../../../src/io/linux/netns-worker.ts';
import { runInNetns } from '../../../src/io/linux/run-in-netns.ts';
import { closeTap } from '../../../src/io/linux/tap.ts';
import { TapOpener } from '../../../src/io/linux/tap-opener.ts';
import { setUpContainer, setUpUdpReplies } from '../../../src/io/nftables/container-rules.ts';
import { setUpMulticast } from '../../../src/io/routing/multicast-interface.ts';
import { replaceRoute } from '../../../src/io/routing/route-changes.ts';
import { stopThreads } from '../../../src/io/threads/helper-threads.ts';
import { IdleThread } from '../../../src/io/threads/idle-thread.ts';
import { QueueDrops } from '../../../src/node/underlay/queue-drops.ts';
import { PROXY_SOCKET } from '../../../src/protocol/http-protocol.ts';
import { commandsIn } from '../../support/lab/netns-commands.ts';
import { inNetns } from '../../support/lab/own-netns.ts';
import { uniqueHex } from '../../support/unique.ts';

const AS_ROOT = { skip: process.getuid?.() !== 0 && 'needs root' };
const WORKER = new URL('../../../src/io/linux/netns-worker.ts', import.meta.url);
const UDP = { kind: 'socket', domain: AF_INET, type: SOCK_DGRAM, protocol: 0 } as const;
const NOWHERE = { netnsPath: '/run/netns/weft-there-is-no-such-namespace', wanted: UDP };
const ETH0 = { name: 'eth0', address: parseIpv4('10.9.0.2'), prefix: 24 };

// Constants from linux/capability.h.
const CAPABILITY_VERSION_3 = 0x2008_0522;
const CAP_SYS_ADMIN = 21;

async function newNetns(t: Test): Promise<{ name: string; path: string }> {
  const name = `weft-t${uniqueHex(4)}`;
  await createNetns(name);
  t.teardown(() => deleteNetns(name));
  return { name, path: netnsPath(name) };
}

/** Returns the exits of the threads that start from now on. */
function watchThreads(t: Test): Promise<unknown>[] {
  const exits: Promise<unknown>[] = [];
  const watch = (worker: Worker) => void exits.push(once(worker, 'exit'));
  process.on('worker', watch);
  t.teardown(() => process.off('worker', watch));
  return exits;
}

/** Starts a stand-in for HAProxy, which answers each command with `pong`. */
async function listenAsProxy(t: Test, path: string): Promise<void> {
  const server = createServer((socket) => socket.once('data', () => socket.end('pong\n')));
  inNetns(path, () => server.listen(`\0${PROXY_SOCKET}`.padEnd(108, '\0')));
  t.teardown(() => server.close());
  await once(server, 'listening');
}

/** Makes setns(2) fail on this thread alone until the test ends. Programs regain the capability. */
function forbidSetns(t: Test): void {
  const libc = koffi.load('libc.so.6');
  const [capget, capset] = ['capget', 'capset'].map((name) =>
    libc.func(`int ${name}(void *header, void *data)`),
  );
  const header = Uint32Array.of(CAPABILITY_VERSION_3, 0);
  const before = new Uint32Array(6);
  capget!(header, before);
  capset!(header, before.with(0, before[0]! & ~(1 << CAP_SYS_ADMIN)));
  t.teardown(() => capset!(header, before));
}

test('one thread serves concurrent requests, exits when idle, and restarts on demand', async (t) => {
  const exits = watchThreads(t);
  const alive = setInterval(() => {}, 60_000); // An idle thread would not keep this process alive.
  t.teardown(() => clearInterval(alive));
  const thread = new IdleThread<NetnsRequest, NetnsAnswer>(WORKER, 1, 'exited');
  const missing = { code: 'ENOENT' };
  t.match(await Promise.all([thread.ask(NOWHERE), thread.ask(NOWHERE)]), [missing, missing]);
  t.equal(exits.length, 1, 'one thread served both');
  await exits[0];
  t.match(await thread.ask(NOWHERE), missing, 'the next one is served, too');
  t.equal(exits.length, 2);
  await exits[1];
});

test('closing the thread rejects the pending requests', async (t) => {
  const started = once(process, 'worker') as Promise<[Worker]>;
  const thread = new IdleThread<NetnsRequest, NetnsAnswer>(WORKER, 60_000, 'exited');
  const refused = t.rejects(thread.ask(NOWHERE), { message: 'exited' });
  const [worker] = await started;
  const ended = once(worker, 'exit');
  await thread.close();
  await Promise.all([refused, ended]);
});

test('runInNetns() refuses the main thread', (t) => {
  t.throws(() => runInNetns('/proc/self/ns/net', () => t.fail('ran')), /main thread/);
  t.end();
});

test('a main thread that cannot change its namespace serves an endpoint', AS_ROOT, async (t) => {
  const { name, path } = await newNetns(t);
  await listenAsProxy(t, path);
  // A thread that started later would inherit the lack of the capability.
  prepareNetnsThread();
  const alive = setInterval(prepareNetnsThread, 100);
  t.teardown(() => clearInterval(alive));
  forbidSetns(t);
  t.throws(() => inNetns(path, () => {}), { code: 'EPERM' });

  await createNetns(name);
  const { fds } = await new TapOpener().open(path, 'eth0', 2);
  t.teardown(() => closeTap(fds));
  await configureInterface(path, { ...ETH0, hasManyQueues: true });
  await setUpContainer(path, { ...ETH0, gateway: parseIpv4('10.9.0.1'), hasManyQueues: true });
  await setUpUdpReplies(path, ETH0, { subnet: '10.9.0.0/24' });
  await setUpMulticast(path, 'eth0', false);
  t.same(await listeningPortsIn(path, 'udp'), new Set());
  t.match(await portActivityIn(path, 80), { isListening: false, sentSegments: 0 });
  const found = await openNetns(path);
  found?.close();
  t.match(found?.id, /^(cookie|inode) \d+$/);
  const kept = new KeptDescriptors();
  t.teardown(() => kept.close());
  t.equal(await new ProxySocket(path, kept, new AbortController().signal).send('ping'), 'pong');
  t.match(await commandsIn(name)(['ip', 'route', 'show', 'table', '4789']), 'via 10.9.0.1');
});

test('recurring work in a namespace starts no thread', AS_ROOT, async (t) => {
  const { name, path } = await newNetns(t);
  await listenAsProxy(t, path);
  const { fds } = await new TapOpener().open(path, 'eth0', 1);
  await configureInterface(path, ETH0);
  const drops = new QueueDrops([]);
  const unwatch = drops.watchTap(fds[0]!);
  const kept = new KeptDescriptors();
  t.teardown(() => {
    unwatch();
    closeTap(fds);
    kept.close();
  });
  const proxy = new ProxySocket(path, kept, new AbortController().signal);
  const poll = async () => {
    const found = await openNetns(path, undefined, kept.lend);
    found?.close();
    const ports = [...(await listeningPortsIn(path, 'tcp', kept.lend))];
    await listeningPortsIn(path, 'udp', kept.lend);
    return { id: found?.id, ports, answer: await proxy.send('ping') };
  };
  const first = await poll();
  await stopThreads();

  const exits = watchThreads(t);
  const server = createServer();
  inNetns(path, () => server.listen(8_080));
  t.teardown(() => server.close());
  await commandsIn(name)([
    'bash',
    '-ec',
    `ip link set eth0 txqueuelen 1; ip neigh add 10.9.0.9 lladdr 02:00:00:00:00:09 dev eth0
    for n in 1 2 3 4 5 6; do echo >/dev/udp/10.9.0.9/9; done`,
  ]);
  t.same(await poll(), { ...first, ports: [8_080] });
  const [{ stats64 }] = JSON.parse(await commandsIn(name)('ip -j -s link show eth0'.split(' ')));
  t.ok(stats64.tx.dropped > 0);
  t.equal(drops.read()['overflow-task'], stats64.tx.dropped);
  t.equal(exits.length, 0);
});

test('kept descriptors follow their path, and close with their owner', AS_ROOT, async (t) => {
  const { name, path } = await newNetns(t);
  const kept = new KeptDescriptors();
  const socket = () => kept.lend(path, UDP, (fd) => [fd, readlinkSync(`/proc/self/fd/${fd}`)]);
  const first = await socket();
  t.same(await socket(), first);
  await deleteNetns(name);
  await createNetns(name);
  const [fd, second] = await socket();
  t.not(second, first[1], 'a new namespace at the path');
  kept.close();
  t.not((await socket())[1], second, 'a late call gets its own');
  t.notOk(existsSync(`/proc/self/fd/${fd}`));
});

test('a refusal of the kernel has its explanation', AS_ROOT, async (t) => {
  const { path } = await newNetns(t);
  const route = {
    subnet: parseCidr('10.8.0.0/16'),
    via: parseIpv4('10.9.0.1'),
    index: 1,
    table: 7,
  };
  await t.rejects(replaceRoute(route, path), {
    code: 'ENETUNREACH',
    message:
      /^Cannot add the route to 10\.8\.0\.0\/16 in table 7: .* \(Nexthop has invalid gateway\)$/,
  });
});
