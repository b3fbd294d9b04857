import { test } from 'tap';
import { AddressWords } from '../../../src/core/net/address-words.ts';
import { parseIp } from '../../../src/core/net/ip.ts';
import { PROTO_TCP } from '../../../src/core/net/packet.ts';
import { LAYOUT } from '../../../src/dataplane/fast-path/bpf/bytecode.ts';
import {
  Entry,
  hashOf,
  portsForHash,
  TO_VTEP,
} from '../../../src/dataplane/fast-path/bpf/entry.ts';
import { EntryCounts } from '../../../src/dataplane/fast-path/bpf/entry-table.ts';
import { NO_CONNECTION } from '../../../src/routing-mesh/connections/connection-table.ts';
import { packOwner, packPorts } from '../../../src/routing-mesh/connections/flow-key.ts';
import { entryOf, numbersOf, PlainTable } from './plain-table.ts';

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
  const table = new PlainTable();
  const entry = makeEntry();
  const pair = table.claim(7);
  table.add(pair * 2, entry);
  return { table, entry, pair, number: pair * 2 };
}

test('an entry is found and read until it is removed', (t) => {
  const { table, entry, pair, number } = makeTable();
  const copy = entryOf(table, number);
  t.strictSame(copy, entry);
  t.ok(table.holds(number, copy));
  t.notOk(table.holds(number, Object.assign(copy, { mtuBytes: 1449 })));
  t.equal(table.ownerOf(pair), 7);
  table.remove(number);
  t.equal(table.size, 0);
  t.notOk(table.holds(number, entry));
  table.release(pair);
  t.equal(table.ownerOf(pair), NO_CONNECTION);
  t.end();
});

test('networks with the same addresses have separate entries', (t) => {
  const { table, entry } = makeTable();
  const other = makeEntry(4097);
  table.add(table.claim(8) * 2, other);
  t.strictSame(
    numbersOf(table).map((one) => entryOf(table, one)),
    [entry, other],
  );
  table.clear();
  t.equal(table.size, 0);
  t.end();
});

test('counts are taken once, also across the wrap of 32 bits', (t) => {
  const { table, number } = makeTable();
  const counts = new EntryCounts();
  for (let round = 0; round < 3; round++) {
    table.countHits(number, 2 ** 31 + 1, 2 ** 40);
    t.not(table.unreported(number), 0);
    table.takeCounts(number, counts);
    t.same({ ...counts }, { packets: 2 ** 31 + 1, bytes: 2 ** 40 });
    table.takeCounts(number, counts);
    t.same({ ...counts }, { packets: 0, bytes: 0 });
  }
  t.end();
});

test('the totals of an entry include the taken counts, and start again with the entry', (t) => {
  const { table, entry, number } = makeTable();
  table.countHits(number, 3, 4_000);
  table.takeCounts(number, new EntryCounts());
  t.same(table.traffic(number), { packets: 3, bytes: 4_000 });
  table.remove(number);
  t.equal(table.traffic(number), undefined);
  table.add(number, entry);
  t.same(table.traffic(number), { packets: 0, bytes: 0 });
  t.end();
});

test('notes are news once, and outlast the entry until its pair is claimed again', (t) => {
  const { table, pair, number } = makeTable();
  const news: number[] = [];
  table.note(number, LAYOUT.noteFin);
  for (let round = 0; round < 2; round++) table.takeNews((one) => news.push(one));
  t.strictSame(news, [pair]);
  table.remove(number);
  table.release(pair);
  t.equal(table.notes(number), LAYOUT.noteAck | LAYOUT.noteFin);
  t.strictSame([table.claim(8), table.notes(number)], [pair, 0]);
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
