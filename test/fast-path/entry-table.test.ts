import { test } from 'tap';
import { NO_CONNECTION } from '../../src/connections/connection-table.ts';
import { packOwner, packPorts } from '../../src/connections/flow-key.ts';
import { TICK_MS } from '../../src/connections/ticks.ts';
import { AddressWords } from '../../src/core/net/address-words.ts';
import { parseIp } from '../../src/core/net/ip.ts';
import { PROTO_TCP } from '../../src/core/net/packet.ts';
import { Entry, hashOf, portsForHash, TO_VTEP } from '../../src/fast-path/entry.ts';
import { EntryCounts, EntryTable } from '../../src/fast-path/entry-table.ts';
import { countHits } from './thread.ts';

const words = (text: string): AddressWords => AddressWords.of(parseIp(text));

/** Returns an entry from a switch port to a VTEP, with NAT. */
function makeEntry(scope = 0): Entry {
  const entry = new Entry();
  const { from, to } = entry;
  const client = words('fd00::1');
  from.key.set(packOwner(scope, PROTO_TCP), client, words('fd00::64'), packPorts(50_000, 80));
  to.key.set(packOwner(4096, PROTO_TCP), client, words('fd00::2'), packPorts(50_001, 80));
  from.ifindex = 7;
  from.macs.setUint32(8, 0xf000_0001);
  to.macs.setUint32(0, 0x0242_f000);
  to.vtep.copy(words('198.51.100.2'));
  return Object.assign(entry, { target: TO_VTEP, vtepPort: 4790, mtuBytes: 1450 });
}

function makeTable() {
  const memory = new Uint8Array(ENTRY_TABLE_BYTES);
  const table = new EntryTable(memory);
  const entry = makeEntry();
  const slot = table.slotFor(entry.from.key, 100);
  table.add(slot, entry, 100);
  return { memory, table, entry, slot };
}

test('an entry is found and read until it is removed', (t) => {
  const { table, entry, slot } = makeTable();
  const copy = new Entry();
  table.read(slot, copy);
  t.strictSame(copy, entry);
  t.ok(table.holds(slot, copy));
  t.notOk(table.holds(slot, Object.assign(copy, { mtuBytes: 1449 })));
  t.equal(table.find(entry.from.key), slot);
  t.equal(table.slotFor(entry.from.key, 100), slot);
  table.remove(slot);
  t.strictSame([table.find(entry.from.key), table.size], [NO_CONNECTION, 0]);
  t.notOk(table.holds(slot, entry));
  t.end();
});

test('networks with the same addresses have separate entries', (t) => {
  const { table, entry, slot } = makeTable();
  const other = makeEntry(4097);
  t.equal(table.find(other.from.key), NO_CONNECTION);
  table.add(table.slotFor(other.from.key, 100), other, 100);
  t.strictSame([table.find(entry.from.key), table.size], [slot, 2]);
  table.clear();
  t.equal(table.size, 0);
  t.end();
});

test('counts are taken once, also across the wrap of 32 bits', (t) => {
  const { memory, table, slot } = makeTable();
  const counts = new EntryCounts();
  for (let round = 0; round < 3; round++) {
    countHits(memory, slot, 2 ** 31 + 1, 2 ** 40);
    t.ok(table.takeCounts(slot, 200, counts));
    t.same({ ...counts }, { packets: 2 ** 31 + 1, bytes: 2 ** 40 });
    t.notOk(table.takeCounts(slot, 300, counts));
  }
  t.equal(table.idleTicks(slot, 350), 150, 'only traffic sets the time of last use');
  t.equal(table.idleTicks(slot, 50), 150, 'an entry ages after the clock was set back');
  t.end();
});

test('a listing shows both sides, the totals and the idle time', (t) => {
  const { memory, table, entry, slot } = makeTable();
  countHits(memory, slot, 3, 4_000);
  table.takeCounts(slot, 200, new EntryCounts());
  const arriving = { scope: 0, source: 'fd00::1', sourcePort: 50_000, destinationPort: 80 };
  const leaving = { outScope: 4096, newSourcePort: 50_001, newDestination: parseIp('fd00::2') };
  const traffic = { packets: 3, bytes: 4_000, idleMs: 50 * TICK_MS };
  t.hasStrict(table.list(250 * TICK_MS), [
    { ...arriving, source: parseIp(arriving.source), ...leaving, ...traffic },
  ]);
  table.add(slot, entry, 250);
  t.hasStrict(table.list(250 * TICK_MS), [{ packets: 0, bytes: 0, idleMs: 0 }]);
  t.end();
});

test('ports can be chosen for any hash', (t) => {
  const { key } = makeEntry().from;
  for (const hash of [0, 49_152, 49_153, 65_535, 0x7654_3210, -1]) {
    key.ports = portsForHash(key, hash);
    t.equal(hashOf(key), hash);
  }
  t.end();
});
