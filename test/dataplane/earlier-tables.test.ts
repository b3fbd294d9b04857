// Conversion of the tables that earlier releases wrote. test/releases/record-tables.ts records them.

import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { brotliDecompressSync } from 'node:zlib';
import * as fc from 'fast-check';
import { type Test, test } from 'tap';
import { formatIp, isIpv6 } from '../../src/core/net/ip.ts';
import { PROTO_TCP } from '../../src/core/net/packet.ts';
import {
  exportFlows,
  importConnections,
  importFlows,
} from '../../src/dataplane/release-0.2.0-tables.ts';
import { openTableFiles } from '../../src/dataplane/table-files.ts';
import {
  ConnectionRecords,
  STATUS,
} from '../../src/routing-mesh/connections/connection-records.ts';
import {
  ANSWERED,
  CLOSED,
  IS_SEARCHING,
  NEW,
  withState,
} from '../../src/routing-mesh/connections/connection-status.ts';
import {
  type ConnectionTable,
  connectionTableBytes,
} from '../../src/routing-mesh/connections/connection-table.ts';
import { type FlowRecord, readFlow } from '../../src/routing-mesh/flow-listing.ts';
import { prepareWorld, type RecordedTables } from '../releases/record-tables.ts';
import { FIRST_RELEASE, RELEASES } from '../releases/release.ts';
import { makeTable, sweepTable, usedSlots } from '../routing-mesh/connections/records.ts';
import { flowsOf } from '../routing-mesh/meshes.ts';
import { ethernetFrame } from './frames.ts';
import { refusing, TestTracking } from './test-tracking.ts';
import { NOW_MS, VTEP, VTEP_PORT, World } from './world.ts';

const CAPACITY = 4096;
const PING_STATE = 5;
/** Listing of each family's flows: the client's port, the kind, the state and the changes of NAT. */
const LISTED = [
  '40001 forward established vip',
  '40001 forward established vip port',
  '40002 forward established vip',
  '40003 forward established vip hairpin',
  '40004 forward established vip host',
  '40005 return established',
  '40007 forward established host',
  '40008 forward datagram vip',
  '40009 return datagram',
  '40010 forward icmp host',
  '40011 return icmp',
  '40012 forward syn-sent vip',
  '40013 forward established vip',
  '40014 forward closing vip',
];

type Files = Readonly<Record<string, Uint8Array>>;

function load(release: string): { files: Files; packets: RecordedTables['packets'] } {
  const packed = readFileSync(new URL(`../fixtures/tables/${release}.json.br`, import.meta.url));
  const { files, packets }: RecordedTables = JSON.parse(brotliDecompressSync(packed).toString());
  const entries = Object.entries(files).map(([name, text]) => [
    name,
    new Uint8Array(Buffer.from(text, 'base64')),
  ]);
  return { files: Object.fromEntries(entries), packets };
}

/** Starts an agent in a run directory with `files`. */
function upgrade(t: Test, files: Files, prepare?: (tracking: TestTracking) => void) {
  const directory = t.testdir();
  for (const [name, bytes] of Object.entries(files)) writeFileSync(`${directory}/${name}`, bytes);
  const flowFile = `${directory}/flows`;
  const opened = openTableFiles({ flowFile, capacity: CAPACITY, hashKey: new Uint8Array(8) });
  const source = makeTable(CAPACITY, { memory: opened.connections.memory });
  const world = new World();
  prepareWorld(world);
  for (const slot of usedSlots(source)) world.mesh.table.import(source.records, slot);
  const left = readdirSync(directory).sort();
  opened.close();
  const tracking = new TestTracking(world);
  prepare?.(tracking);
  tracking.thread.serve(NOW_MS);
  return { world, tracking, left, directory };
}

function describe(flow: FlowRecord): string {
  return [
    `${flow.sourcePort} ${flow.kind} ${flow.state}`,
    flow.destination !== flow.newDestination && 'vip',
    flow.source !== flow.newSource && 'hairpin',
    flow.sourcePort !== flow.newSourcePort && 'port',
    flow.scope !== flow.outScope && 'host',
  ]
    .filter(Boolean)
    .join(' ');
}

function convert(files: Files, table: ConnectionTable): void {
  const viewOf = (name: string) => new DataView(files[name]?.buffer ?? new ArrayBuffer(0));
  importConnections(viewOf('flows.connections'), table);
  importFlows(viewOf('flows'), table);
}

for (const release of RELEASES) {
  const { files, packets } = load(release);
  const hasConnections = release !== FIRST_RELEASE;
  const decisions = packets.map(({ flow, decision }) => `${flow}: ${decision}`);
  const decide = (world: World): string[] =>
    packets.map(
      ({ flow, sender, spec }) => `${flow}: ${world.sendBytes(sender, ethernetFrame(spec))}`,
    );

  test(`the flows of ${release} are listed, and forward as before`, async (t) => {
    const { world, tracking, left } = upgrade(t, files);
    t.same(left, ['flows.4096', 'flows.clients']);
    const flows = flowsOf(world.mesh, NOW_MS + 5_000);
    for (const isV6 of [false, true]) {
      const own = flows.filter(({ source }) => isIpv6(source) === isV6);
      t.same(own.map(describe).sort(), LISTED);
    }
    t.same(new Set(flows.map(({ ageMs, idleMs }) => `${ageMs} ${idleMs}`)), new Set(['5000 5000']));
    const vteps = flows.flatMap(({ kind, vtep, vtepPort }) =>
      kind === 'return' ? `${formatIp(vtep)} ${vtepPort}` : [],
    );
    t.same(new Set(vteps), new Set([`${formatIp(VTEP)} ${VTEP_PORT}`]));
    t.equal(
      usedSlots(world.mesh.table).length,
      2 * (LISTED.length + Number(hasConnections)),
      'one record each',
    );
    t.same(decide(world), decisions);
    const news = tracking.events().map(({ kind, clientPort }) => `${kind} ${clientPort}`);
    const opened = hasConnections ? ['open 40012'] : ['open 40006', 'open 40012'];
    t.same(news, [...opened, ...opened], 'no known connection opens or ends again');
  });

  test(`the connections of ${release} stay open while they are idle`, async (t) => {
    const { world, tracking } = upgrade(t, files);
    tracking.thread.sweep(NOW_MS + 86_400_000);
    const left = flowsOf(world.mesh, NOW_MS).map(describe).sort();
    t.same(
      left,
      LISTED.filter((line) => line.includes('established')).flatMap((line) => [line, line]),
    );
    t.equal(tracking.open(NOW_MS).length, hasConnections ? 16 : 14, 'all but the return flows');
  });

  test(`the flows of ${release} obey the rules from the first packet on`, async (t) => {
    const all = upgrade(t, files, (tracking) => tracking.setRules(refusing(7), NOW_MS));
    t.same(
      decide(all.world).filter((line) => /: (port|vtep) /.test(line)),
      [],
    );
    const { world, tracking } = upgrade(t, files, (one) =>
      one.setRules(
        refusing(7, ({ clientPort }) => clientPort === 40_003),
        NOW_MS,
      ),
    );
    const end = 'end rule 240.0.1.12:40003>240.0.1.12:80 via 240.0.1.100 rule 7';
    t.same(tracking.lines(), [end, end]);
    const others = (lines: string[]) => lines.filter((line) => !line.startsWith('hairpin'));
    t.same(others(decide(world)), others(decisions));
  });

  if (files.flows === undefined) continue; // The table has today's format, and needs no conversion.

  test(`a conversion from ${release} that is killed at any write can be repeated`, async (t) => {
    const listing = (table: ConnectionTable) =>
      usedSlots(table).map((slot) => readFlow(table, slot));
    const whole = makeTable(64);
    convert(files, whole);
    const wrong: number[] = [];
    let isKilled = true;
    for (let writes = 0; isKilled; writes++) {
      const memory = new Uint8Array(connectionTableBytes(64));
      const killed = makeTable(64, { memory });
      let left = writes;
      killed.records.set = (...field) => {
        if (left-- === 0) throw new RangeError('Killed');
        ConnectionRecords.prototype.set.apply(killed.records, field);
      };
      try {
        convert(files, killed);
        isKilled = false;
      } catch (error) {
        if (!(error instanceof RangeError && error.message === 'Killed')) throw error;
      }
      const next = makeTable(64, { memory });
      convert(files, next);
      if (JSON.stringify(listing(next)) !== JSON.stringify(listing(whole))) wrong.push(writes);
    }
    t.same(wrong, []);
  });

  test(`an agent continues the conversion from ${release} with the files that are left`, async (t) => {
    const memory = new Uint8Array(connectionTableBytes(CAPACITY));
    const { flows: _, ...withoutFlows } = files;
    convert(files, makeTable(CAPACITY, { memory }));
    for (const rest of [files, withoutFlows]) {
      t.same(decide(upgrade(t, { ...rest, [`flows.${CAPACITY}`]: memory }).world), decisions);
    }
  });

  test(`a table from before a rollback to ${release} is discarded`, async (t) => {
    const memory = new Uint8Array(connectionTableBytes(CAPACITY));
    convert(files, makeTable(CAPACITY, { memory }));
    const { world } = upgrade(t, { 'flows.4096': memory, flows: files.flows!.slice().fill(0, 12) });
    t.same(usedSlots(world.mesh.table), []);
  });

  test(`the first stop after an upgrade from ${release} leaves a table for a rollback`, async (t) => {
    const filesIn = (directory: string): Files =>
      Object.fromEntries(
        readdirSync(directory).map((name) => [name, readFileSync(`${directory}/${name}`)]),
      );
    const stopped = filesIn(upgrade(t, files).directory);

    const restarted = upgrade(t, stopped);
    t.same(decide(restarted.world), decisions, 'a restart keeps all connections');
    t.same(Object.keys(filesIn(restarted.directory)), ['flows.4096', 'flows.clients']);

    // The bytes of each TCP and UDP flow, without its marks, its place and its times.
    const entriesOf = (flows: Uint8Array): string[] => {
      const file = Buffer.from(flows);
      const capacity = file.readUInt32LE(8);
      const slots = Array.from({ length: capacity }, (_, slot) => slot);
      const entry = (slot: number) => file.subarray(2_048 + capacity * 2 + slot * 128);
      const used = slots.filter((slot) => file[2_056 + (slot >> 3) * 16 + (slot & 7)] !== 0);
      return used.flatMap((slot) => {
        const one = entry(slot);
        const isReturn = one[18] === 3;
        const forward = one[18] === 2 ? entry(one.readInt32LE(44)) : one;
        if (forward[16] === PING_STATE) return [];
        const isIpv6 = one[42] === 6;
        const ranges = [
          [0, 16],
          [18, 19],
          isReturn ? [36, 43] : [20, 36],
          ...(isIpv6 ? [isReturn ? [64, 88] : [64, 112]] : []),
          ...(isReturn ? [[112, 124]] : []),
        ];
        const fields = ranges.map(([from, to]) => one.toString('hex', from, to));
        return [slot >> 3, forward[16], ...fields].join();
      });
    };
    const own = entriesOf(files.flows!).sort();
    t.ok(own.length > 30);
    const table = makeTable(CAPACITY);
    convert(files, table);
    const capacity = Buffer.from(files.flows!).readUInt32LE(8);
    const exported = exportFlows(table, capacity, files.flows!.subarray(12, 20));
    t.same(entriesOf(exported).sort(), own, 'the entries are those of the release, in their sets');
  });

  test(`a rollback to ${release} keeps handshakes and closed connections, if there is room`, async (t) => {
    /** Exports the flows, after all but one of the open TCP connections have got another state. */
    const rolledBack = (capacity: number, state: number, flags = 0): string[] => {
      const [table, back] = [makeTable(64), makeTable(64)];
      convert(files, table);
      for (const slot of usedSlots(table)) {
        const flow = readFlow(table, slot)!;
        if (flow.state !== 'established' || isIpv6(flow.source)) table.remove(slot);
        else if (flow.sourcePort !== 40_013)
          table.setStatus(slot, withState(table.records.get(slot, STATUS), state) | flags);
      }
      // The release overwrites the mark of an export with its counts.
      const flows = exportFlows(table, capacity, new Uint8Array(8)).fill(0, 128, 132);
      convert({ flows }, back);
      return usedSlots(back)
        .map((slot) => readFlow(back, slot)!.state)
        .sort();
    };
    t.same(rolledBack(CAPACITY, CLOSED), [...Array(7).fill('closing'), 'established']);
    t.same(rolledBack(CAPACITY, ANSWERED), Array(8).fill('established'), 'a SYN-ACK is binding');
    t.same(rolledBack(CAPACITY, NEW, IS_SEARCHING), ['established'], 'a guess is not');
    t.same(rolledBack(8, CLOSED), [...Array(3).fill('closing'), 'established']);
  });

  test(`a cut or foreign file of ${release} is deleted, and the other one is used`, async (t) => {
    for (const [name, bytes] of Object.entries(files)) {
      const huge = Uint8Array.from(bytes).fill(0xff, 8, 12);
      const newer = Uint8Array.from(bytes).fill(9, 4, 5);
      for (const damaged of [
        bytes.slice(0, 0),
        bytes.slice(0, 11),
        bytes.slice(0, -1),
        huge,
        newer,
      ]) {
        const { world, left } = upgrade(t, { ...files, [name]: damaged });
        t.same(left, ['flows.4096', 'flows.clients']);
        if (name === 'flows') t.same(flowsOf(world.mesh, NOW_MS), []);
        else t.same(decide(world), decisions);
      }
    }
  });

  test(`damaged records of ${release} leave a table whose records all expire`, async (t) => {
    const places = Object.entries(files).flatMap(([name, bytes]) =>
      Array.from(bytes.keys()).flatMap((at) => (bytes[at] === 0 ? [] : { name, at })),
    );
    const damage = fc.tuple(fc.nat(places.length - 1), fc.nat(7), fc.nat(255));
    const property = fc.property(fc.array(damage, { maxLength: 200, size: 'max' }), (list) => {
      const damaged = structuredClone(files);
      for (const [index, behind, byte] of list)
        damaged[places[index]!.name]![places[index]!.at + behind] = byte;
      const world = new World();
      const { table } = world.mesh;
      table.setTime(NOW_MS);
      convert(damaged, table);
      const tracking = new TestTracking(world);
      tracking.thread.serve(NOW_MS);
      decide(world);
      flowsOf(world.mesh, NOW_MS);
      for (let week = 0; week < 3; week++) {
        sweepTable(table);
        table.shiftTime(7 * 86_400_000);
      }
      return usedSlots(table).length === 0 && table.mappings(PROTO_TCP) === 0;
    });
    await t.resolves(fc.assert(property, { numRuns: 40 }));
  });
}
