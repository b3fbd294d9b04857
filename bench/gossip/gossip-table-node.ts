// Child process of gossip-table.ts that runs gossip nodes on loopback, configured like an agent's.
// The argument is a JSON `NodeSetup` that selects the nodes. The process then serves requests from
// its parent.

import { connect, createServer } from 'node:net';
import { monitorEventLoopDelay } from 'node:perf_hooks';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import type { GossipEvent } from '../../src/gossip/effects.ts';
import type { Gossip } from '../../src/gossip/gossip.ts';
import { collectGarbage } from '../../src/io/idle-gc.ts';
import { SYSTEM_CLOCK } from '../../src/io/system.ts';
import { GossipTransport } from '../../src/node/gossip/gossip-transport.ts';
import type { Meter, NodeRequest, NodeSetup } from './gossip-table.ts';
import { changeOf, knowingNodes, newNode, ownerAddress, ownersOf } from './gossip-table-load.ts';

/** Size of each write in the plain TCP copy that serves as the baseline. */
const CHUNK_BYTES = 65_536;
const BLOCK_RESOLUTION_MS = 1;

const setup = JSON.parse(process.argv[2] ?? '') as NodeSetup;
const delay = monitorEventLoopDelay({ resolution: BLOCK_RESOLUTION_MS });
let cpuBefore = process.cpuUsage();
let bytesSent = 0;
let receiveCpuMicroseconds = 0;
let receivedUpdates = 0;
let visible = 0;
/** Sequence number of the next endpoint update. */
let turn = 0;
let onVisible = (): void => {};

const nodes = makeNodes();
const transports = nodes.map(
  (gossip) => new GossipTransport({ gossip, clock: SYSTEM_CLOCK, log: SILENT_LOG }, { onEvent }),
);
for (const gossip of nodes) metered(gossip);
for (const transport of transports) await transport.start();
delay.enable();
process.on('message', (request: NodeRequest) => {
  void answer(request).then((result) => process.send?.({ result }));
});
process.on('disconnect', () => process.exit());
process.send?.({ result: 'ready' });

/** Creates the gossip nodes that the role of this process requires. */
function makeNodes(): Gossip[] {
  const { role, name, address, port } = setup;
  const key = Buffer.from(setup.key, 'hex');
  if (role === 'fresh') return [newNode({ name, address, port }, key)];
  const owners = ownersOf(setup.perNode).map((owner, index) => {
    return { ...owner, address: ownerAddress(index), port };
  });
  const first = owners[0]?.name;
  return knowingNodes(owners, key, (owner) => (owner.name === first) === (role === 'serve'));
}

/**
 * Instruments a node to count the bytes that it sends and the CPU time of packets that change
 * endpoints.
 */
function metered(gossip: Gossip): void {
  const { wire } = gossip;
  const { sealPacket, sealStream } = wire;
  const counted = (bytes: Uint8Array): Uint8Array => {
    bytesSent += bytes.length;
    return bytes;
  };
  wire.sealPacket = (...args) => counted(sealPacket.apply(wire, args));
  wire.sealStream = (...args) => counted(sealStream.apply(wire, args));
  const { packet } = gossip;
  gossip.packet = (...args) => {
    const before = cpuMicroseconds();
    const effects = packet.apply(gossip, args);
    if (effects.some((effect) => effect.kind === 'event' && effect.event.kind === 'endpoints')) {
      receiveCpuMicroseconds += cpuMicroseconds() - before;
      receivedUpdates += 1;
    }
    return effects;
  };
}

function onEvent(event: GossipEvent): void {
  if (event.kind !== 'endpoints') return;
  visible += event.added.length - event.removed.length;
  onVisible();
}

async function answer(request: NodeRequest): Promise<unknown> {
  switch (request.kind) {
    case 'join':
      return await join(request.address, request.entries);
    case 'leave':
      await transports[0]?.leave();
      return undefined;
    case 'meter':
      return meter();
    case 'update':
      return await update(request.count, request.everyMs);
    case 'summary':
      return nodes[0]?.table.summary();
    case 'memory':
      collectGarbage();
      collectGarbage();
      return process.memoryUsage.rss() / 1e6;
    case 'offer':
      return await offer(request.bytes);
    case 'copy':
      return await copy(request.port, request.bytes);
  }
}

/**
 * Joins the cluster and returns the milliseconds until `entries` entries of other nodes are
 * visible.
 */
async function join(address: string, entries: number): Promise<number> {
  const startMs = performance.now();
  transports[0]?.join([{ address, port: setup.port }]);
  await new Promise<void>((resolve) => {
    onVisible = () => visible >= entries && resolve();
  });
  return performance.now() - startMs;
}

/** Returns the measurements since the last call, and resets the counters. */
function meter(): Meter {
  const cpu = process.cpuUsage(cpuBefore);
  const measured = {
    bytesSent,
    blockMs: Math.max(0, delay.max / 1e6 - BLOCK_RESOLUTION_MS),
    cpuMs: (cpu.user + cpu.system) / 1_000,
    receiveCpuMicroseconds,
    receivedUpdates,
  };
  cpuBefore = process.cpuUsage();
  delay.reset();
  bytesSent = 0;
  receiveCpuMicroseconds = 0;
  receivedUpdates = 0;
  return measured;
}

/**
 * Changes `count` endpoints one after another, and returns the CPU time per change in microseconds.
 */
async function update(count: number, everyMs: number): Promise<number> {
  const [owner] = ownersOf(setup.perNode);
  if (owner === undefined) throw new RangeError('Cannot update: expected an owner');
  let used = 0;
  for (let done = 0; done < count; done += 1, turn += 1) {
    const { key, value } = changeOf(owner, turn);
    const before = cpuMicroseconds();
    nodes[0]?.table.setLocal(key, value);
    transports[0]?.announce();
    used += cpuMicroseconds() - before;
    await new Promise((resolve) => setTimeout(resolve, everyMs));
  }
  return used / count;
}

function cpuMicroseconds(): number {
  const { user, system } = process.threadCpuUsage();
  return user + system;
}

/** Starts a TCP server that sends `bytes` bytes to each client, and returns its port. */
async function offer(bytes: number): Promise<number> {
  const chunk = new Uint8Array(CHUNK_BYTES);
  const server = createServer((socket) => {
    let left = bytes;
    const write = (): void => {
      while (left > 0) {
        const size = Math.min(left, CHUNK_BYTES);
        left -= size;
        if (!socket.write(chunk.subarray(0, size))) return void socket.once('drain', write);
      }
      socket.end();
    };
    write();
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const address = server.address();
  return typeof address === 'object' && address !== null ? address.port : 0;
}

/** Downloads `bytes` bytes from a loopback port, and returns the duration in milliseconds. */
async function copy(port: number, bytes: number): Promise<number> {
  const startMs = performance.now();
  const socket = connect({ host: '127.0.0.1', port });
  let length = 0;
  for await (const chunk of socket) length += (chunk as Uint8Array).length;
  if (length !== bytes) throw new Error(`Copied ${length} of ${bytes} bytes`);
  return performance.now() - startMs;
}
