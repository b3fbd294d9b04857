import { type Clock, SILENT_LOG } from '../../src/core/capabilities.ts';
import { Scope } from '../../src/core/scope.ts';
import { SYSTEM_CLOCK } from '../../src/io/system.ts';

/** Clock for a test that mocks `setTimeout`, so that each delay is exact. */
export const STOPPED_CLOCK: Clock = { nowMs: () => 0, epochMs: () => 0 };

/** Returns a scope on `setTimeout`, which a test may mock. A failed background step throws. */
export function timerScope(clock: Clock = SYSTEM_CLOCK): Scope {
  return new Scope({
    clock,
    schedule: (atMs, task) => {
      const timer = setTimeout(task, Math.max(0, atMs - clock.nowMs()));
      return () => clearTimeout(timer);
    },
    log: {
      ...SILENT_LOG,
      error: (fields, message) => {
        throw new Error(`${message}: ${JSON.stringify(fields)}`);
      },
    },
  });
}
