// The kernel limits a process to about 65,000 mappings, and a crash loop starts threads for ever.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { parseIpv4 } from '../../src/core/net/address.ts';
import { DataPlane } from '../../src/dataplane/data-plane.ts';
import { PacketThread } from '../../src/dataplane/packet-thread.ts';
import { systemTables } from '../../src/dataplane/table-files.ts';
import { FdQueue } from '../../src/io/linux/fd-queue.ts';
import { openSharedPort } from '../../src/io/linux/shared-port.ts';
import { IdleThread } from '../../src/io/threads/idle-thread.ts';
import { seededRandom } from '../support/seed.ts';

const LOOPBACK = parseIpv4('127.0.0.1');
const NETNS_WORKER = new URL('../../src/io/linux/netns-worker.ts', import.meta.url);
const STARTS = 4;

function mappings(): string[] {
  return readFileSync('/proc/self/maps', 'utf8').trim().split('\n');
}

/** Counts the stacks: megabytes above a guard page. Other mappings vary with the size of the heaps. */
function stacks(): number {
  const areas = mappings().map((line) => {
    const [range = '', access] = line.split(' ');
    const [start = 0, end = 0] = range.split('-').map((hex) => Number.parseInt(hex, 16));
    return { access, start, end, kiB: (end - start) / 1024 };
  });
  const guards = areas.filter(({ access, kiB }) => access === '---p' && kiB === 4);
  const large = areas.filter(({ access, kiB }) => access === 'rw-p' && kiB >= 2048);
  return large.filter(({ start }) => guards.some(({ end }) => end === start)).length;
}

/** Lists the mappings of arenas below 2 GiB. The garbage collector removes the others. */
function arenas(): string[] {
  return mappings().filter((line) => /^\w{8}-.*weft-arena/.test(line));
}

const LIVES = {
  'a helper thread': async () => {
    const thread = new IdleThread(NETNS_WORKER, 60_000, 'exited');
    await thread.ask({
      netnsPath: '/nonexistent',
      wanted: { kind: 'tap', device: 'eth0', queues: 1 },
    });
    await thread.close();
  },
  'a packet thread': () => new PacketThread().stop(),
};

for (const [kind, live] of Object.entries(LIVES)) {
  test(`${kind} leaves no stack of its native calls behind`, async (t) => {
    const counts: number[] = [];
    for (let start = 0; start <= STARTS; start++) {
      await live();
      counts.push(stacks());
    }
    t.ok(counts.at(-1)! - counts[0]! < STARTS, `stacks after each exit: ${counts}`);
  });
}

test('a data plane leaves no arena behind', async (t) => {
  const flowFile = join(t.testdir(), 'flows');
  for (const threads of [1, 2]) {
    const dataPlane = await DataPlane.start(seededRandom(), {
      vtepAddress: LOOPBACK,
      sockets: Array.from({ length: threads }, () => openSharedPort(LOOPBACK, 0, 1)).flat(),
      linkMtuBytes: 1500,
      io: systemTables(flowFile),
      onPath: () => {},
      onSecureEvent: () => {},
      onPortGone: () => {},
      onFailure: (error) => t.threw(error),
    });
    t.equal(arenas().length, threads);
    await dataPlane.close();
    t.same(arenas(), []);
  }
});

test('a closed descriptor queue frees its arena, and leaves the next queue alone', async (t) => {
  const closed = FdQueue.create();
  closed.close();
  const next = FdQueue.create();
  closed.close();
  t.ok(next.send({ name: 'own', fd: 1 }));
  t.same([closed.send({ name: 'late', fd: 1 }), closed.receive()], [false, undefined]);
  next.close();
  t.same(arenas(), []);
});
