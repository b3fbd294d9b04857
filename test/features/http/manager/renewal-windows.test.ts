// Tests renewal information (RFC 9773), with a test clock and a simulated CA.

import { type Test, test } from 'tap';
import { DAY_MS, HOUR_MS, MINUTE_MS, startAcmeLab } from '../../../support/http/acme-lab.ts';

async function start(t: Test, ...hosts: string[]) {
  const acme = await startAcmeLab(t, ...hosts);
  const firstMs = acme.time.epochMs();
  return {
    ...acme,
    advise(fromDay: number, toDay: number, retryAfterMs = HOUR_MS): void {
      const window = { startMs: firstMs + fromDay * DAY_MS, endMs: firstMs + toDay * DAY_MS };
      acme.ca.advice = { window, retryAfterMs };
    },
    async renewalDay(host = 'a.test'): Promise<number> {
      return (Date.parse((await acme.status(host)).NextAttemptAt) - firstMs) / DAY_MS;
    },
  };
}

test('each certificate gets its own time in the window, and keeps it', async (t) => {
  const hosts = ['a.test', 'b.test'];
  const { ca, serve, skip, newLeader, advise, renewalDay } = await start(t, ...hosts);
  advise(70, 72);
  await serve();
  const days = await Promise.all(hosts.map((host) => renewalDay(host)));
  t.ok(days.every((day) => day >= 70 && day <= 72));
  t.not(days[0], days[1]);
  await newLeader();
  t.equal(ca.askedAtMs.length, 2, 'a new leader honors Retry-After');
  await skip(69 * DAY_MS);
  t.same([await renewalDay(), ca.askedAtMs.length, ca.orders.length], [days[0], 4, 2]);
  advise(140, 142);
  await skip(3 * DAY_MS);
  t.match(ca.replaced, [undefined, undefined, /"names":\["[ab]\.test"\]/, /"names"/]);
});

test('a window that moves into the past renews at once, but causes no flood', async (t) => {
  const { ca, time, serve, skip, served, advise } = await start(t, 'a.test');
  advise(60, 62);
  await serve();
  const first = served('a.test');
  advise(-2, -1, MINUTE_MS);
  await skip(HOUR_MS + MINUTE_MS);
  t.not(served('a.test') ?? first, first);
  await time.advance(30 * MINUTE_MS);
  t.equal(ca.orders.length, 2);
});

test('a window after the expiry leaves a week', async (t) => {
  const { serve, advise, renewalDay } = await start(t, 'a.test');
  advise(100, 101);
  await serve();
  t.equal(Math.round(await renewalDay()), 83);
});

test('Retry-After has bounds, and no failure moves the renewal', async (t) => {
  const { ca, time, serve, skip, status, advise, renewalDay } = await start(t, 'a.test');
  advise(50, 51, 1);
  await serve();
  const day = await renewalDay();
  advise(50, 51, 30 * DAY_MS);
  await time.advance(MINUTE_MS);
  ca.onStep = () => ({ type: 'unreachable', detail: '', outcome: 'transient' });
  await skip(DAY_MS);
  ca.onStep = () => ({ type: 'malformed', detail: '', outcome: 'refused' });
  await skip(HOUR_MS);
  await skip(6 * HOUR_MS);
  const minutes = ca.askedAtMs.map((atMs, at, all) => (atMs - (all[at - 1] ?? atMs)) / MINUTE_MS);
  t.same(minutes, [0, 1, 24 * 60, 60, 6 * 60]);
  t.equal(await renewalDay(), day);
  t.match(await status('a.test'), { Failures: 0, Error: undefined });
});

test("advice that arrives late does not undo a user's request", async (t) => {
  const { ca, lab, time, serve, advise } = await start(t, 'a.test');
  advise(60, 62);
  const answer = Promise.withResolvers<undefined>();
  ca.onStep = (step) => (step === 'advice' ? answer.promise : undefined);
  await serve();
  await lab.post('/weft/http/renew', { Hosts: ['a.test'] });
  answer.resolve(undefined);
  await time.advance(5_000);
  t.equal(ca.orders.length, 2);
});
