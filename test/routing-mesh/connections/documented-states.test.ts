// Compares the states and flags in src/routing-mesh/connections/README.md with the code. A search
// applies every event to every status that the events before it have produced.
import { readFileSync } from 'node:fs';
import { test } from 'tap';
import {
  Packet,
  PROTO_TCP,
  PROTO_UDP,
  TCP_ACK,
  TCP_FIN,
  TCP_RST,
  TCP_SYN,
} from '../../../src/core/net/packet.ts';
import { ConnectionReviews } from '../../../src/routing-mesh/connections/connection-reviews.ts';
import {
  ANSWERED,
  BRIEF_TICKS,
  CLOSED,
  ESTABLISHED,
  FORBIDDEN,
  firstStatus,
  HAS_RETURN,
  IS_TCP,
  idleLimit,
  NEW,
  REFUSED,
  STATE_MASK,
  withState,
} from '../../../src/routing-mesh/connections/connection-status.ts';
import {
  ConnectionTracker,
  NewFlow,
} from '../../../src/routing-mesh/connections/connection-tracker.ts';
import type { FlowJudge } from '../../../src/routing-mesh/connections/flow-judge.ts';
import { TICK_MS } from '../../../src/routing-mesh/connections/ticks.ts';
import { Flow } from '../../../src/routing-mesh/flow.ts';
import { addRecord, makeTable, parseKey, replyTo, START_MS, usedSlots } from './records.ts';

const PAGE = readFileSync('src/routing-mesh/connections/README.md', 'utf8');
const STATES = Object.entries({ NEW, ANSWERED, ESTABLISHED, CLOSED, REFUSED, FORBIDDEN });
const SEGMENTS = [TCP_SYN, TCP_SYN | TCP_ACK, TCP_ACK, TCP_FIN | TCP_ACK, TCP_RST];
const REFUSING: FlowJudge = {
  generation: 1,
  hasRules: true,
  judge: (_flow, judgment) => {
    judgment.isAllowed = false;
  },
};

const stateOf = (status: number) =>
  STATES.find(([, state]) => state === (status & STATE_MASK))?.[0];
const namesIn = (text: string): string[] => text.match(/(?<=`)[A-Z_]+(?=`)/g) ?? [];

/** Lists functions that each add a record with `status`, let time pass, and apply one event. */
function eventsOf(tracker: ConnectionTracker, status: number): (() => void)[] {
  const { table } = tracker;
  const reviews = new ConnectionReviews(tracker);
  const protocol = (status & IS_TCP) === 0 ? PROTO_UDP : PROTO_TCP;
  const key = parseKey(1, protocol, '::1 1 ::2 2');
  const arrive = (tcpFlags: number, isFromClient: boolean): void => {
    const [packet, found, flow] = [new Packet(), new Flow(), new NewFlow()];
    const own = isFromClient ? key : replyTo(key);
    packet.protocol = protocol;
    packet.tcpFlags = tcpFlags;
    tracker.read(own, found);
    if (tracker.follow(own, found, packet) !== 'unknown' || !isFromClient) return;
    flow.key.copy(key);
    flow.setEnds();
    flow.status = firstStatus(protocol, tcpFlags);
    tracker.open(flow);
  };
  const events = [
    ...(protocol === PROTO_TCP ? SEGMENTS : [0]).flatMap((tcpFlags) => [
      () => arrive(tcpFlags, true),
      () => arrive(tcpFlags, false),
    ]),
    () => tracker.followError(replyTo(key), true),
    () => reviews.judgeAgain(REFUSING, () => {}),
    () =>
      reviews.endOrphans(
        () => 'server-gone',
        () => true,
        () => {},
      ),
    () => reviews.sweep(),
  ];
  return [0, BRIEF_TICKS, idleLimit(status) + 1].flatMap((idleTicks) =>
    events.map((event) => () => {
      table.setTime(START_MS);
      table.records.restart(addRecord(table, key, status), table);
      table.shiftTime(idleTicks * TICK_MS);
      event();
    }),
  );
}

test('the documented transitions are those of the tracker', (t) => {
  const table = makeTable(32);
  const tracker = new ConnectionTracker(table);
  tracker.rulesVersion = 1;
  const made = new Set<string>();
  const setStatus = table.setStatus.bind(table);
  table.setStatus = (slot, status) => {
    const [from, to] = [tracker.writer.status(slot), status].map(stateOf);
    if (from !== to && from !== undefined && to !== undefined) made.add(`${from} > ${to}`);
    setStatus(slot, status);
  };
  const statuses = new Set(
    [firstStatus(PROTO_TCP, TCP_SYN), firstStatus(PROTO_TCP, TCP_ACK), firstStatus(PROTO_UDP, 0)]
      .flatMap((status) => [status, withState(status, REFUSED)])
      .flatMap((status) => [status, status | HAS_RETURN]),
  );
  for (const status of statuses) {
    for (const event of eventsOf(tracker, status)) {
      event();
      for (const slot of usedSlots(table)) {
        statuses.add(tracker.writer.status(slot));
        table.remove(slot);
      }
    }
  }
  const drawn = [...PAGE.matchAll(/^\| [^|]+ \| ([`A-Z, ]+) \| `([A-Z]+)` \|/gm)].flatMap(
    ([, from = '', to]) => namesIn(from).map((state) => `${state} > ${to}`),
  );
  t.strictSame([...made].sort(), drawn.sort());
  t.end();
});

test('the table of flags has every flag once', (t) => {
  const source = readFileSync('src/routing-mesh/connections/connection-status.ts', 'utf8');
  const flags = source.match(/\w+(?=: number = 1 << )/g) ?? [];
  const [table = ''] = /^\| subject \| flags \|.*?\n\n/ms.exec(PAGE) ?? [];
  t.ok(flags.length > 0, 'finds the flags');
  t.strictSame(namesIn(table).sort(), flags.sort());
  t.end();
});
