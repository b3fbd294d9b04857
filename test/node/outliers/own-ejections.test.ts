import { test } from 'tap';
import type { Suspect } from '../../../src/node/outliers/outlier-detector.ts';
import { DECAY_MS, OwnEjections } from '../../../src/node/outliers/own-ejections.ts';
import type { Ejection } from '../../../src/node/tables/ejection-index.ts';

const REFUSING: Suspect = { taskId: 't', port: 80, reason: 'refused', isStarting: false };

/** Creates ejections on a clock that each pause advances. The backend recovers at `repairedMs`. */
function rig(repairedMs = 0, crowdedMs = Number.POSITIVE_INFINITY) {
  const time = { nowMs: 0 };
  /** Announcements as `SECOND: LENGTH`, or `SECOND: end`. */
  const said: string[] = [];
  const own = new OwnEjections({
    clock: { nowMs: () => time.nowMs, epochMs: () => time.nowMs },
    pause: async (ms) => {
      await Promise.resolve();
      time.nowMs += ms;
    },
    announce: (_, value) => {
      const length = value === undefined ? 'end' : (value as Ejection).durationMs / 1_000;
      said.push(`${time.nowMs / 1_000}: ${length}`);
    },
    isCrowded: () => time.nowMs >= crowdedMs,
    isListening: async () => time.nowMs >= repairedMs,
    isFrozen: async () => time.nowMs < repairedMs,
  });
  return { own, said, time };
}

test('ejections grow by 30 s up to 300 s, and shrink again in good times', async (t) => {
  const { own, said, time } = rig();
  for (let count = 0; count < 12; count++) await own.eject('s', REFUSING);
  time.nowMs += 8 * DECAY_MS;
  await own.eject('s', REFUSING);
  time.nowMs += 100 * DECAY_MS;
  await own.eject('s', REFUSING);
  const lengths = said.map((line) => Number(line.split(' ')[1])).filter(Number.isFinite);
  t.same(lengths, [30, 60, 90, 120, 150, 180, 210, 240, 270, 300, 300, 300, 90, 30]);
});

test('further complaints do not prolong an ejection', async (t) => {
  const { own, said } = rig();
  await Promise.all([own.eject('s', REFUSING), own.eject('s', REFUSING)]);
  t.same(said, ['0: 30', '30: end']);
});

test('a backend that is still frozen does not return in between', async (t) => {
  const { own, said } = rig(100_000);
  await own.eject('s', { ...REFUSING, reason: 'frozen' });
  t.same(said, ['0: 30', '30: 60', '90: 90', '180: end']);
});

test('a backend that has thawed makes room for another ejection', async (t) => {
  for (const [repairedMs, end] of [
    [5_000, '10: end'],
    [20_000, '20: end'],
  ] as const) {
    const { own, said } = rig(repairedMs, 10_000);
    await own.eject('s', { ...REFUSING, reason: 'frozen' });
    t.same(said, ['0: 30', end]);
  }
});

test('a starting backend returns once it listens, or when its time is up', async (t) => {
  const { own, said } = rig(34_000);
  await own.eject('s', { ...REFUSING, isStarting: true });
  await own.eject('s', { ...REFUSING, isStarting: true });
  t.same(said, ['0: 30', '30: end', '30: 60', '34: end']);
});

test('the ejection of a removed backend is withdrawn once', async (t) => {
  const { own, said } = rig(Number.POSITIVE_INFINITY);
  const ejection = own.eject('s', { ...REFUSING, reason: 'frozen' });
  own.keep('s', new Set());
  await ejection;
  t.same(said, ['0: 30', '0: end']);
  t.notOk(own.has('s'));
});
