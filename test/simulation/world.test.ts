import { readFile } from 'node:fs/promises';
import { setTimeout as delay } from 'node:timers/promises';
import { test } from 'tap';
import { Process, World } from './world.ts';

const HOUR_MS = 3_600_000;

test('a frozen process gets its events later, and a dead one never', async (t) => {
  const world = new World(1);
  const woken: string[] = [];
  await world.run(HOUR_MS, async () => {
    const [frozen, dead] = [new Process(world), new Process(world)];
    for (const [name, process] of Object.entries({ frozen, dead })) {
      const note = () => woken.push(`${name} after ${Math.round(performance.now())} ms`);
      process.after(0, () => void delay(100).then(note));
    }
    await delay(50);
    frozen.freeze();
    dead.kill();
    await delay(60_000);
    frozen.thaw();
    await delay(1);
  });
  t.strictSame(woken, ['frozen after 60050 ms']);
});

test('a run fails if it hangs, a process throws, or real I/O reaches it', async (t) => {
  await t.rejects(
    new World(1).run(HOUR_MS, () => new Promise(() => {})),
    /hangs/,
  );
  const throwing = async () => {
    setTimeout(() => void Promise.reject(new Error('a bug')), 1);
    await delay(HOUR_MS / 2);
  };
  await t.rejects(
    new World(1).run(HOUR_MS, () => busy(throwing)),
    /a bug/,
  );
  const reading = () => readFile(import.meta.filename).then(() => delay(1));
  await t.rejects(
    new World(1).run(Number.POSITIVE_INFINITY, () => busy(reading)),
    /Real I\/O/,
  );
});

/** Keeps the time going beside `work`, as the agents do. */
function busy(work: () => Promise<void>): Promise<void> {
  setInterval(() => {}, 100);
  return work();
}
