import { test } from 'tap';
import { EngineError } from '../../src/io/engine.ts';
import { EngineAvailability } from '../../src/runtime/engine-availability.ts';

const away = () => new EngineError({ code: 'ENGINE_AWAY' }, 'away');

test('calls wait for the engine, and are made again when it went away', async (t) => {
  const gate = new EngineAvailability();
  let calls = 0;
  const result = gate.through(async () => {
    calls += 1;
    if (calls === 1) {
      gate.set(false);
      throw away();
    }
    return 'done';
  });
  t.equal(calls, 0);
  gate.set(true);
  await new Promise((resolve) => setImmediate(resolve));
  t.equal(calls, 1);
  gate.set(true);
  t.equal(await result, 'done');
  t.equal(calls, 2);
});

test('patience ends, by time, by signal and by a close', async (t) => {
  const gate = new EngineAvailability();
  await t.rejects(
    gate.through(async () => 1, { boundMs: 1 }),
    { name: 'EngineError' },
  );
  t.equal(await gate.opens(1), false);
  await gate.isClosedFor(1);
  const stopped = new AbortController();
  const waiting = gate.through(async () => 1, { signal: stopped.signal });
  stopped.abort();
  await t.rejects(waiting, { name: 'AbortError' });
  gate.set(true);
  t.equal(await gate.opens(1), true);
  let calls = 0;
  const never = async () => {
    calls += 1;
    throw away();
  };
  await t.rejects(
    gate.through(never, { boundMs: 1 }),
    /away/,
    'it is said to answer, and does not',
  );
  t.equal(calls, 1);
  await t.rejects(
    gate.through(async () => Promise.reject(new RangeError('no'))),
    RangeError,
  );
  gate.set(false);
  const closed = gate.through(async () => 1);
  gate.close();
  await t.rejects(closed, { name: 'EngineError' });
});
