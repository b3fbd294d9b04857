import { test } from 'tap';
import {
  DECAY_MS,
  type Fault,
  OwnEjections,
} from '../../../../src/features/balancing/node/own-ejections.ts';
import type { Ejection } from '../../../../src/node/gossip/ejection-index.ts';

/** Creates ejections on a clock that each pause advances. The backend recovers at `repairedMs`. */
function rig(repairedMs = Number.POSITIVE_INFINITY) {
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
    isFrozen: async () => time.nowMs < repairedMs,
  });
  const eject = (traits: Partial<Fault> = {}) =>
    own.eject('s', {
      ...{ taskId: 't', port: 80, reason: 'refused', isStarting: false, isConfirmed: true },
      ...{ hasEnded: async () => time.nowMs >= repairedMs, ...traits },
    });
  return { own, eject, said, time };
}

test('ejections grow by 30 s up to 300 s, and shrink again in good times', async (t) => {
  const { eject, said, time } = rig();
  for (let count = 0; count < 12; count++) await eject();
  time.nowMs += 8 * DECAY_MS;
  await eject();
  time.nowMs += 100 * DECAY_MS;
  await eject();
  const lengths = said.map((line) => Number(line.split(' ')[1])).filter(Number.isFinite);
  t.same(lengths, [30, 60, 90, 120, 150, 180, 210, 240, 270, 300, 300, 300, 90, 30]);
});

test('further complaints do not prolong an ejection', async (t) => {
  const { eject, said } = rig();
  await Promise.all([eject(), eject()]);
  t.same(said, ['0: 30', '30: end']);
});

test('an ejection without a check grows by 5 s up to 30 s', async (t) => {
  const { eject, said } = rig();
  for (let count = 0; count < 7; count++) await eject({ isConfirmed: false });
  const lengths = said.map((line) => Number(line.split(' ')[1])).filter(Number.isFinite);
  t.same(lengths, [5, 10, 15, 20, 25, 30, 30]);
});

test('a backend that is still frozen does not return in between', async (t) => {
  const { eject, said } = rig(100_000);
  await eject({ reason: 'frozen' });
  t.same(said, ['0: 30', '30: 60', '90: 90', '100: end']);
});

test('a backend returns when it has recovered, and its ejections are forgotten', async (t) => {
  const { eject, said } = rig(34_000);
  for (let count = 0; count < 3; count++) await eject();
  t.same(said, ['0: 30', '30: end', '30: 60', '34: end', '34: 30', '34: end']);
});

test('the ejection of a removed backend is withdrawn once', async (t) => {
  const { own, eject, said } = rig();
  const ejection = eject({ reason: 'frozen' });
  own.keep('s', new Set());
  await ejection;
  t.same(said, ['0: 30', '0: end']);
  t.notOk(own.has('s'));
});
