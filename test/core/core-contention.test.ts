import { test } from 'tap';
import { CoreContention } from '../../src/core/core-contention.ts';

/** Thread whose readings are about to wrap. */
class Thread {
  readonly #contention = new CoreContention();
  #nowMs = 2 ** 31 - 500;
  #usedUs = 0;
  #waitedUs = 0;
  #progress = 2 ** 31 - 5_000;

  constructor() {
    this.pass(0, 0, false);
  }

  /** Passes the given times at a rate of progress, and returns the verdict. */
  pass(usedMs: number, waitedMs: number, wasOrdinary = true, rate = 100): boolean {
    this.#progress = (this.#progress + rate * (usedMs + waitedMs)) | 0;
    this.#nowMs = (this.#nowMs + usedMs + waitedMs) | 0;
    this.#usedUs = (this.#usedUs + usedMs * 1_000) | 0;
    this.#waitedUs = (this.#waitedUs + waitedMs * 1_000) | 0;
    return this.#contention.update(
      this.#nowMs,
      this.#usedUs,
      this.#waitedUs,
      this.#progress,
      wasOrdinary,
    );
  }
}

test('a host is busy only if an ordinary thread mostly waits, for long enough', (t) => {
  t.notOk(new Thread().pass(30, 36), 'few clients of its own');
  t.notOk(new Thread().pass(10, 90, false), 'other real-time threads');
  const thread = new Thread();
  t.notOk(thread.pass(1, 30));
  t.ok(thread.pass(1, 30));
  t.end();
});

test('after a moderate wait, priority stays if it does not slow the work down', (t) => {
  const thread = new Thread();
  t.ok(thread.pass(20, 40));
  t.ok(thread.pass(100, 0, false, 50), 'the trial is too short to fail');
  t.ok(thread.pass(100, 0, false, 150));
  t.ok(thread.pass(700, 0, false, 140));
  t.end();
});

test('priority that slows the work down ends, and only a long wait brings it back soon', (t) => {
  const slowed = (): Thread => {
    const thread = new Thread();
    t.ok(thread.pass(20, 40));
    t.notOk(thread.pass(200, 0, false, 75));
    return thread;
  };
  const thread = slowed();
  t.notOk(thread.pass(600, 1_200));
  t.ok(thread.pass(100, 200), 'the next trial');
  const starved = slowed();
  t.ok(starved.pass(10, 50));
  t.ok(starved.pass(500, 0, false, 1), 'a certain verdict needs no trial');
  t.end();
});

test('the verdict lasts twice as long each time, until a sample finds the host idle', (t) => {
  const thread = new Thread();
  const lasts = (): number => {
    thread.pass(5, 95);
    let seconds = 1;
    while (thread.pass(1_000, 0, false)) seconds += 1;
    return seconds;
  };
  t.same(Array.from({ length: 7 }, lasts), [1, 2, 4, 8, 16, 32, 32]);
  t.notOk(thread.pass(60, 0));
  t.equal(lasts(), 1);
  t.end();
});
