import { test } from 'tap';
import { QueueReplay } from '../../src/dataplane/queue-replay.ts';
import { TICK_MS, toTicks } from '../../src/routing-mesh/ticks.ts';

/** Returns a replay after an idle start, and a function that gives a turn's retry time in ms. */
function idleThread() {
  const replay = new QueueReplay(1_500);
  const turn = (atMs: number, hasPackets: boolean) =>
    replay.turn(toTicks(atMs), hasPackets) * TICK_MS;
  turn(0, false);
  turn(0, false);
  return { replay, turn };
}

test('a busy or idle thread takes a SYN after 0.5 s for a retransmission', async (t) => {
  const { replay, turn } = idleThread();
  t.same([turn(1_000, false), turn(2_000, true), turn(2_900, true)], [500, 500, 500]);
  t.equal(replay.isActive, false);
});

test('the time of a replay does not count, until its last SYNs are 0.5 s old', async (t) => {
  const { replay, turn } = idleThread();
  t.equal(turn(10_000, false), 500, 'the end of a pause interrupts the wait');
  t.same([turn(10_400, true), turn(11_200, true)], [900, 1_700]);
  t.equal(turn(11_200, false), 1_700);
  t.equal(replay.isActive, false);
  t.same([turn(11_600, true), turn(11_700, true)], [1_700, 500]);
});

test('a replay after a start ends, although the queues never become empty', async (t) => {
  const { replay, turn } = idleThread();
  replay.expect();
  const times = [1, 2, 3, 4, 5, 6, 7].map((seconds) => turn(seconds * 1_000, true));
  t.same(times, [500, 1_500, 2_500, 3_500, 4_500, 5_500, 500]);
});
