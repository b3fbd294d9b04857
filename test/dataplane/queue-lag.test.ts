import { test } from 'tap';
import { QueueLag } from '../../src/dataplane/queue-lag.ts';
import { TICK_MS, toTicks } from '../../src/routing-mesh/connections/ticks.ts';

/** Returns the lag of an idle thread, and a function that gives a turn's lag in milliseconds. */
function idleThread() {
  const lag = new QueueLag(1_500);
  const turn = (atMs: number, hasPackets: boolean) => lag.turn(toTicks(atMs), hasPackets) * TICK_MS;
  turn(0, false);
  return { lag, turn };
}

test('a thread that waits for its packets has no lag, and rarely checks its queues', async (t) => {
  const { lag, turn } = idleThread();
  t.same([turn(1_000, false), lag.isChecking], [0, false]);
  t.same([turn(2_000, true), lag.isChecking], [0, true]);
  t.same([turn(2_000, false), turn(2_050, true), lag.isChecking], [0, 0, false]);
});

test('a pause counts until the queues are empty', async (t) => {
  const { turn } = idleThread();
  t.equal(turn(10_000, false), 10_000, 'the end of a pause interrupts the wait');
  t.same([turn(10_400, true), turn(11_200, true), turn(11_200, false)], [10_400, 11_200, 0]);
});

test('only the packets of a pause follow it', async (t) => {
  const { lag, turn } = idleThread();
  const follows = (atMs: number, hasPackets: boolean) => {
    turn(atMs, hasPackets);
    return lag.followsPause;
  };
  t.same([follows(2_000, false), follows(2_100, true), follows(2_200, false)], [true, true, false]);
  t.same([follows(3_000, true), follows(4_000, true)], [false, false], 'a slow thread');
  t.same([follows(6_000, false), follows(6_000, true)], [true, true], 'a pause during a check');
  const flood = Array.from({ length: 600 }, () => follows(6_100, true));
  t.equal(flood.at(-1), false, 'queues that never become empty');
});

test('the absence of an agent counts for its successor', async (t) => {
  const { lag, turn } = idleThread();
  lag.begin(toTicks(-15_000), 0);
  t.same([turn(100, true), turn(200, false)], [15_100, 0]);
});

test('the lag of a thread without CPU time grows', async (t) => {
  const { turn } = idleThread();
  const lags = Array.from({ length: 100 }, (_, index) => turn(1_000 + index * 200, true));
  t.equal(lags.at(-1), 19_800);
});

test('the lag of a fast thread stays short, although its queues never become empty', async (t) => {
  const { turn } = idleThread();
  const lags = Array.from({ length: 5_000 }, (_, index) => turn(10_000 + index / 4, true));
  t.ok(Math.max(...lags.slice(1_100)) < 300);
});
