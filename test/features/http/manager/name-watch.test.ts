// Tests when the leader's own checks of a name end its back-off.

import { type Test, test } from 'tap';
import { StateWriter } from '../../../../src/manager/state/state-writer.ts';
import type { NameSighting } from '../../../../src/protocol/pki/acme.ts';
import {
  CLOSED,
  DAY_MS,
  HOUR_MS,
  MINUTE_MS,
  startAcmeLab,
} from '../../../support/http/acme-lab.ts';

const OLD: NameSighting = { addresses: ['192.0.2.1'], answer: 'other' };
const NEW: NameSighting = { addresses: ['192.0.2.2'], answer: 'cluster' };

/** Starts a cluster whose validations fail. */
async function failing(t: Test, see: () => NameSighting | Promise<NameSighting>) {
  const acme = await startAcmeLab(t, 'a.test');
  const { ca, names } = acme;
  ca.onStep = (step) => (step === 'advance' ? CLOSED : undefined);
  names.see = see;
  await acme.serve();
  return {
    ...acme,
    /** Lists the minutes of the orders, since the first. */
    minutes: () => ca.orders.map(({ atMs }) => Math.floor((atMs - ca.orders[0]!.atMs) / MINUTE_MS)),
    move(seen: NameSighting): void {
      names.see = () => seen;
      ca.onStep = () => undefined;
    },
  };
}

test('a name that comes to the cluster has its certificate within a minute', async (t) => {
  const moves = {
    'a new record': [OLD, NEW],
    'a first record': [{ addresses: [], answer: 'none' }, NEW],
    'a CDN with a new origin': [OLD, { ...OLD, answer: 'cluster' }],
    'an address that the leader cannot reach': [OLD, { ...NEW, answer: 'none' }],
    'an address at which the leader meets its router': [OLD, { ...NEW, answer: 'other' }],
    'a removed address of IPv6': [{ ...NEW, addresses: [...NEW.addresses, '2001:db8::1'] }, NEW],
  } satisfies Record<string, [NameSighting, NameSighting]>;
  for (const [title, [before, after]] of Object.entries(moves)) {
    const { time, names, newLeader, move, served } = await failing(t, () => before);
    await time.advance(16 * MINUTE_MS);
    move(after);
    await newLeader();
    await time.advance(40_000);
    t.ok(served('a.test'), title);
    const { length } = names.checked;
    await time.advance(2 * MINUTE_MS);
    t.equal(names.checked.length, length, 'the checks end');
  }
});

test('a CA that still sees the old record is asked again soon', async (t) => {
  const { time, names, minutes, move, served } = await failing(t, () => OLD);
  await time.advance(30 * MINUTE_MS);
  names.see = () => NEW;
  await time.advance(MINUTE_MS);
  move(NEW);
  await time.advance(2 * MINUTE_MS);
  t.same(minutes(), [0, 0, 13, 30, 32]);
  t.ok(served('a.test'));
});

test('a check that succeeds while the CA fails costs no validation', async (t) => {
  const { time, minutes } = await failing(t, () => NEW);
  await time.advance(HOUR_MS);
  t.same(minutes(), [0, 0, 3, 15]);
});

test('addresses that change all the time leave a validation for the move', async (t) => {
  let turn = 0;
  const rotating = () => ({ ...OLD, addresses: [`192.0.2.${turn++}`] });
  const { time, move, served } = await failing(t, rotating);
  await time.advance(30 * MINUTE_MS);
  move(NEW);
  await time.advance(40_000);
  t.ok(served('a.test'));
});

test("no change passes the CA's limit", async (t) => {
  let turn = 0;
  const { time, minutes } = await failing(t, () => (turn++ % 2 === 0 ? OLD : NEW));
  await time.advance(HOUR_MS + 10_000);
  t.same(minutes().slice(4), [minutes()[4], 60]);
  t.ok(minutes()[4]! < 5);
});

test('many names are checked a few at a time, and less often', async (t) => {
  const hosts = Array.from({ length: 1_000 }, (_, at) => `${at}.a.test`);
  const { lab, time, names, enable } = await startAcmeLab(t, ...hosts);
  await enable();
  const [{ id: directory } = { id: '' }] = lab.manager.state.all('acme-accounts');
  const nowMs = time.epochMs();
  const times = { retryAtMs: nowMs + HOUR_MS, earliestAtMs: nowMs, validationsAtMs: [nowMs] };
  const failure = { type: 'dns', detail: '', count: 4, seen: OLD, ...times };
  const held = Promise.withResolvers<NameSighting>();
  names.see = () => held.promise;
  await new StateWriter(lab.store, lab.manager.state).write((draft) => {
    for (const id of hosts) draft.save('certificates', { id, directory, failure });
  });
  await time.advance(5_000);
  t.equal(names.checked.length, 50);
  const revision = lab.manager.state.changedAt('certificates');
  held.resolve(OLD);
  await time.advance(40_000);
  t.equal(names.checked.length, 1_000);
  await time.advance(20_000);
  t.equal(names.checked.length, 2_000);
  t.equal(lab.manager.state.changedAt('certificates'), revision, 'an equal result is not stored');
});

test('a first check that comes after the move ends the back-off', async (t) => {
  const held = Promise.withResolvers<NameSighting>();
  const { time, move, served } = await failing(t, () => held.promise);
  await time.advance(MINUTE_MS);
  move(NEW);
  held.resolve(NEW);
  await time.advance(5_000);
  t.ok(served('a.test'));
});

test('an own certificate serves until the name has moved and ACME takes over', async (t) => {
  const { ca, names, time, own, serve, skip, served, status } = await startAcmeLab(t, 'a.test');
  const id = await own('shop', ['a.test'], -70 * DAY_MS, 90 * DAY_MS);
  const wrong = { type: 'unauthorized', detail: '404', outcome: 'invalid' } as const;
  ca.onStep = (step) => (step === 'advance' ? wrong : undefined);
  names.see = () => OLD;
  await serve();
  await skip(DAY_MS);
  t.equal(served('a.test'), id);
  t.match(await status('a.test'), {
    Error: /^ACME cannot take over from secret shop yet\. Another/,
  });
  ca.onStep = () => undefined;
  names.see = () => NEW;
  await time.advance(40_000);
  t.has(await status('a.test'), { Source: 'acme', Failures: 0 });
});
