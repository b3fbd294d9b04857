// Tests the entries in real BPF maps, under the programs that read them.

import { deepEqual, equal, ok } from 'node:assert/strict';
import { test } from 'tap';
import { TCP_ACK, TCP_FIN, TCP_RST, TCP_SYN } from '../../../src/core/net/packet.ts';
import { LAYOUT } from '../../../src/dataplane/fast-path/bpf/bytecode.ts';
import { Entry, portsForHash } from '../../../src/dataplane/fast-path/bpf/entry.ts';
import {
  CHUNK_PAIRS,
  type EntryTable,
  indexBytesOf,
  NO_PAIR,
} from '../../../src/dataplane/fast-path/bpf/entry-table.ts';
import { EntryMaps, joinEntries } from '../../../src/dataplane/fast-path/entry-maps.ts';
import { viewAt } from '../../../src/io/linux/ffi.ts';
import { ENTRY_PAIR } from '../../../src/routing-mesh/connections/connection-records.ts';
import { isClosing } from '../../../src/routing-mesh/connections/connection-status.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { KeptMaps } from './kept-maps.ts';
import { NodeUnderTest } from './node-under-test.ts';
import { entryOf } from './plain-table.ts';
import { cluster, TestThread, type TestThreadOptions } from './thread.ts';
import { type Direction, frameOf, request } from './traffic.ts';
import { CONNECTIONS_MAX, Wiring } from './wiring.ts';

const KIND = { route: 'VIP of local task', protocol: 'tcp', family: 4, underlay: 4 } as const;
const FIN = TCP_FIN | TCP_ACK;
const LARGE = { capacity: 2 * CHUNK_PAIRS };

function start(wiring: Wiring, table: EntryTable, options: TestThreadOptions = {}): NodeUnderTest {
  return new NodeUnderTest(new TestThread(table, options).apply(cluster(4)), wiring);
}

/** Sends a SYN from each port of a range to the agent. */
function sendSyns({ thread }: NodeUnderTest, firstPort: number, count: number): void {
  const frame = frameOf(request(KIND), { tcpFlags: TCP_SYN });
  for (let port = firstPort; port < firstPort + count; port++) {
    new DataView(frame.buffer).setUint16(34, port);
    thread.switchFrame('alice', frame, false, thread.nowMs);
  }
}

function chunkNames(store: KeptMaps): string[] {
  return store.names.flatMap((name) => /chunk \d+/.exec(name) ?? []);
}

function pairOf({ thread: { mesh } }: NodeUnderTest): number {
  return mesh.table.records.get(mesh.tracker.slot, ENTRY_PAIR);
}

/** Returns flows whose client's entries share a hash bucket. */
function collidingFlows(node: NodeUnderTest, count: number): Direction[] {
  node.connect(request(KIND));
  const { key } = entryOf(node.thread.table, pairOf(node) * 2).from;
  return Array.from({ length: count }, (_, index) => {
    const ports = portsForHash(key, 0x1234_5600 + index);
    return request(KIND, ports >>> 16, ports & 0xffff);
  });
}

class Killed extends Error {}

/** Killer of an agent, which lets a number of writes to the tables' 32-bit words pass. */
class Killer {
  writesLeft = Number.POSITIVE_INFINITY;
  readonly #targets = new WeakMap<object, Int32Array>();

  /** Runs `create`, and watches the arrays that it lays over existing memory. */
  watching<Result>(create: () => Result): Result {
    const real = Int32Array;
    globalThis.Int32Array = new Proxy(real, {
      construct: (_, args) => {
        const words: Int32Array = Reflect.construct(real, args);
        return args.length === 3 ? this.#watch(words) : words;
      },
    });
    try {
      return create();
    } finally {
      globalThis.Int32Array = real;
    }
  }

  /** Runs `work`, with Atomics that accept watched arrays. Returns true if the agent was killed. */
  kills(writes: number, work: () => void): boolean {
    const names = ['load', 'store', 'and', 'exchange', 'compareExchange'] as const;
    const reals = Object.fromEntries(names.map((name) => [name, Atomics[name]]));
    for (const name of names) {
      const real = Atomics[name] as (...args: unknown[]) => number;
      const call = (words: Int32Array, ...rest: unknown[]): number => {
        if (name !== 'load' && this.#targets.has(words)) this.#write();
        return real(this.#targets.get(words) ?? words, ...rest);
      };
      Object.assign(Atomics, { [name]: call });
    }
    this.writesLeft = writes;
    try {
      work();
      return false;
    } catch (error) {
      if (!(error instanceof Killed)) throw error;
      return true;
    } finally {
      this.writesLeft = Number.POSITIVE_INFINITY;
      Object.assign(Atomics, reals);
    }
  }

  #write(): void {
    if (this.writesLeft-- <= 0) throw new Killed();
  }

  #watch(words: Int32Array): Int32Array {
    const proxy = new Proxy(words, {
      get: (_, name) => {
        if (name === 'subarray') return (a: number, b: number) => this.#watch(words.subarray(a, b));
        const value = Reflect.get(words, name);
        return typeof value === 'function' ? value.bind(words) : value;
      },
      set: (_, name, value) => {
        this.#write();
        return Reflect.set(words, name, value);
      },
    });
    this.#targets.set(proxy, words);
    return proxy;
  }
}

/**
 * Kills an agent that removes a closed connection's entries from the middle of a bucket, and adds
 * those of a SYN. Returns false if the agent needs fewer writes.
 */
function checkKill(wiring: Wiring, writes: number): boolean {
  wiring.reset(4);
  const first = start(wiring, wiring.table);
  const { flowMemory } = first.thread;
  const [before, closed, after, fresh] = collidingFlows(first, 4);
  ok(before && closed && after && fresh);
  first.connect(before);
  const reply = first.connect(closed);
  const { slot } = first.thread.mesh.tracker;
  first.connect(after);
  first.thread.wait(0);
  const killer = new Killer();
  const table = killer.watching(() => joinEntries(wiring.programs.entries.place));
  const thread = new TestThread(table, { flowMemory });
  killer.kills(Number.POSITIVE_INFINITY, () => thread.apply(cluster(4)));
  for (const flow of [before, closed, reply, after]) first.hits(flow);
  ok(first.hits(closed, FIN) && first.hits(reply, FIN));
  const isKilled = killer.kills(writes, () => {
    thread.entries?.remove(slot);
    thread.send(fresh.sender, frameOf(fresh, { tcpFlags: TCP_SYN }));
  });
  ok(first.hits(before) && first.hits(after), 'the other entries of the bucket go on');
  const next = start(wiring, wiring.table, { flowMemory });
  next.thread.entries?.removeOutdated(next.thread.nowMs);
  ok(isClosing(next.thread.mesh.tracker.writer.status(slot)), 'the notes have reached the record');
  equal(wiring.table.pairAfter(0), NO_PAIR);
  const index = viewAt(wiring.programs.entries.place.indexAddress, indexBytesOf(CONNECTIONS_MAX));
  const buckets = index.subarray(
    Buffer.from(index.buffer).readInt32LE(4 * LAYOUT.indexBucketsAt) * 4,
  );
  equal(Buffer.compare(buckets, new Uint8Array(buckets.length)), 0, 'all buckets are empty');
  next.thread.nowMs += 1_000;
  next.connect(fresh);
  deepEqual([next.misses, next.hits(before), next.hits(before)], [1, false, true]);
  return isKilled;
}

test('the maps of the entries', {
  skip: !canMakeLab() && 'needs root',
  timeout: 600_000,
}, async (t) => {
  const wiring = await Wiring.create(t);
  const { table, store } = wiring;
  const maps = wiring.programs.entries;

  await t.test('leave a connection to the agent while its hash bucket is full', async (t) => {
    wiring.reset(4);
    const node = start(wiring, table);
    const [late, ...flows] = collidingFlows(node, LAYOUT.chainMax + 1);
    for (const flow of [...flows, late!]) node.connect(flow);
    t.ok(flows.every((flow) => node.hits(flow)));
    t.notOk(node.hits(late!));
    t.ok(node.thread.counters.traffic()['fast-path-full'] > 0);
    node.hits(flows.splice(5, 1)[0]!, TCP_RST);
    for (const ms of [0, 1_000]) node.thread.wait(ms);
    t.strictSame([node.hits(late!), node.hits(late!)], [false, true]);
    t.ok(flows.every((flow) => node.hits(flow)));
  });

  await t.test('survive a kill between any two writes', { timeout: 600_000 }, async (t) => {
    let writes = 0;
    while (checkKill(wiring, writes)) writes += 1;
    t.ok(writes > LAYOUT.entryBytes / 2, `${writes} writes`);
  });

  await t.test('grow, pass to the next agent, and shrink', async (t) => {
    wiring.reset(4);
    const node = start(wiring, table, LARGE);
    sendSyns(node, 1, CHUNK_PAIRS / 2 - 1);
    t.equal(node.thread.resizes, 0);
    sendSyns(node, CHUNK_PAIRS / 2, CHUNK_PAIRS / 2 + 1);
    const { 'fast-path-full': full } = node.thread.counters.traffic();
    t.strictSame([node.thread.resizes, full], [1, 2], 'the last SYN finds no room');
    await maps.resize();
    t.strictSame([table.chunks, chunkNames(store)], [2, ['chunk 0', 'chunk 1']]);
    const flow = request(KIND);
    const reply = node.connect(flow);
    t.strictSame([pairOf(node), node.misses], [CHUNK_PAIRS, 1], 'the programs read the new chunk');

    const adopted = new EntryMaps(store, CONNECTIONS_MAX);
    t.teardown(() => adopted.close());
    t.strictSame([adopted.table.chunks, adopted.table.size], [2, 2 * CHUNK_PAIRS]);
    const thread = new TestThread(adopted.table, { ...LARGE, flowMemory: node.thread.flowMemory });
    const next = new NodeUnderTest(thread, wiring);
    t.ok(next.hits(flow) && next.hits(reply), 'the entries outlast their agent');
    thread.entries?.sweep(thread.nowMs);
    t.equal(thread.counters.traffic()['fast-path-packets'], 4);

    for (const ms of [9_000, 2_000, 1_000]) thread.wait(ms);
    t.strictSame([adopted.table.size, thread.resizes], [2, 0], 'a surplus chunk stays for a while');
    thread.wait(10_000);
    await adopted.resize();
    t.strictSame([thread.resizes, table.chunks, chunkNames(store)], [1, 1, ['chunk 0']]);
    thread.apply(cluster(4));
    t.strictSame([next.hits(flow), pairOf(next), next.hits(flow)], [false, 1, true]);
    sendSyns(next, 20_000, CHUNK_PAIRS / 2);
    await adopted.resize();
    t.strictSame([thread.resizes, table.chunks], [2, 2], 'the table grows again');
  });

  await t.test('start empty if the fd store has lost one of them', async (t) => {
    for (const lost of ['lines', 'chunks', 'chunk 0', 'chunk 1']) {
      const kept = new KeptMaps();
      const old = new EntryMaps(kept, CONNECTIONS_MAX);
      for (let slot = 1; slot < CHUNK_PAIRS; slot++) old.table.claim(slot);
      old.table.add(2, new Entry());
      await old.resize();
      kept.drop(new Set(kept.names.filter((name) => name.includes(`map ${lost},`))));
      const next = new EntryMaps(kept, CONNECTIONS_MAX);
      await next.resize();
      const state = [next.table.chunks, next.table.claim(1), next.table.size, chunkNames(kept)];
      t.strictSame(state, [1, 1, 0, ['chunk 0']], lost);
      for (const one of [old, next, kept]) one.close();
    }
  });
});
