import { test } from 'tap';
import { CoreContention } from '../../src/core/core-contention.ts';

/** Thread whose readings are about to wrap. */
class Thread {
  readonly #contention = new CoreContention();
  #nowMs = 2 ** 31 - 500;
  #usedUs = 0;
  #waitedUs = 0;

  /** Passes the given times, and returns the verdict. */
  pass(usedMs: number, waitedMs: number, wasOrdinary = true): boolean {
    this.#nowMs = (this.#nowMs + usedMs + waitedMs) | 0;
    this.#usedUs = (this.#usedUs + usedMs * 1_000) | 0;
    this.#waitedUs = (this.#waitedUs + waitedMs * 1_000) | 0;
    return this.#contention.update(this.#nowMs, this.#usedUs, this.#waitedUs, wasOrdinary);
  }
}

test('a host is busy only if an ordinary thread mostly waits, for long enough', (t) => {
  t.notOk(new Thread().pass(30, 36), 'its own clients');
  t.ok(new Thread().pass(30, 50), 'a workload that leaves the cores partly idle');
  t.notOk(new Thread().pass(10, 90, false), 'other real-time threads');
  const thread = new Thread();
  t.notOk(thread.pass(1, 30));
  t.ok(thread.pass(1, 30));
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
