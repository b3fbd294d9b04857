import { test } from 'tap';
import { EngineError } from '../../../src/io/docker/engine.ts';
import { EngineAvailability } from '../../../src/runtime/docker/engine-availability.ts';

const away = () => new EngineError({ code: 'ENGINE_AWAY' }, 'away');

test('a Docker API call waits for the engine and is retried after an outage', async (t) => {
  const availability = new EngineAvailability();
  let calls = 0;
  const result = availability.call(async () => {
    calls += 1;
    if (calls === 1) {
      availability.set(false);
      throw away();
    }
    return 'done';
  });
  t.equal(calls, 0);
  availability.set(true);
  await new Promise((resolve) => setImmediate(resolve));
  t.equal(calls, 1);
  availability.set(true);
  t.equal(await result, 'done');
  t.equal(calls, 2);
});

test('the wait for an unreachable Docker engine ends on timeout, abort or close', async (t) => {
  const availability = new EngineAvailability();
  await t.rejects(
    availability.call(async () => 1, { timeoutMs: 1 }),
    { name: 'EngineError' },
  );
  t.equal(await availability.waitUntilAvailable(1), false);
  await availability.waitForOutage(1);
  const stopped = new AbortController();
  const waiting = availability.call(async () => 1, { signal: stopped.signal });
  stopped.abort();
  await t.rejects(waiting, { name: 'AbortError' });
  availability.set(true);
  t.equal(await availability.waitUntilAvailable(1), true);
  let calls = 0;
  const never = async () => {
    calls += 1;
    throw away();
  };
  await t.rejects(
    availability.call(never, { timeoutMs: 1 }),
    /away/,
    'the timeout also applies while the outage is undetected',
  );
  t.equal(calls, 1);
  await t.rejects(
    availability.call(async () => Promise.reject(new RangeError('no'))),
    RangeError,
  );
  availability.set(false);
  const closed = availability.call(async () => 1);
  availability.close();
  await t.rejects(closed, { name: 'EngineError' });
});
