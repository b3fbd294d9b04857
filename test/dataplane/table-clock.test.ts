import { test } from 'tap';
import { openTableFiles } from '../../src/dataplane/table-files.ts';
import { SYSTEM_CLOCK } from '../../src/io/system.ts';
import { ConnectionTable } from '../../src/routing-mesh/connections/connection-table.ts';
import { TableClock } from '../../src/routing-mesh/connections/table-clock.ts';
import { toTicks } from '../../src/routing-mesh/connections/ticks.ts';
import { FakeTime } from '../support/manager/manager-lab.ts';

const DAY_MS = 86_400_000;

test('steps of the wall clock change the shown times, but not the time of the tables', async (t) => {
  const time = new FakeTime();
  const clock = new TableClock(time, time.epochMs() - time.nowMs());
  for (const stepMs of [0, -DAY_MS, 3 * DAY_MS]) {
    const startMs = clock.nowMs();
    time.setClock(stepMs);
    await time.advance(50);
    t.equal(clock.nowMs(), startMs + 50);
    t.equal(clock.toEpochMs(startMs), time.epochMs() - 50);
  }
  const shownMs = clock.toEpochMs(0);
  time.setClock(1);
  t.equal(clock.toEpochMs(0), shownMs, 'rounding is no step');
});

test('the next agent continues the clock of the tables', async (t) => {
  const flowFile = `${t.testdir()}/flows`;
  /** Runs an agent whose wall clock is some days ahead, and returns the lead of its tables. */
  const run = (days: number, capacity: number, servedDays = -1): number => {
    const hashKey = new Uint8Array(8);
    const { restore } = t.capture(SYSTEM_CLOCK, 'epochMs', () => Date.now() + days * DAY_MS);
    const files = openTableFiles({ flowFile, capacity, hashKey });
    restore();
    const table = new ConnectionTable({ ...files.connections, capacity, hashKey });
    files.saveClock();
    table.served = toTicks(files.clock.nowMs() + servedDays * DAY_MS);
    files.close();
    return Math.round((files.clock.nowMs() - Date.now()) / DAY_MS);
  };
  t.equal(run(2, 64), 2, 'a new table starts at the wall-clock time');
  t.equal(run(-5, 64), 2);
  t.equal(run(9, 128), 2, 'also with another size');
  t.equal(run(7, 128, 1), 2);
  t.equal(run(7, 128), 7, 'unless it would go back');
});
