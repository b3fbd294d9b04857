// Tests the choice, orders and renewal of certificates, with a test clock and a simulated CA.

import { test } from 'tap';
import type { HTTP_PART } from '../../../../src/features/http/manager/http-part.ts';
import {
  CLOSED,
  DAY_MS,
  HOUR_MS,
  MINUTE_MS,
  startAcmeLab as start,
} from '../../../support/http/acme-lab.ts';

test('a valid own certificate wins, and then the latest expiry', async (t) => {
  const hosts = ['a.test', '*.b.test', 'x.b.test', 'y.x.b.test', '*.c.test'];
  const { lab, time, inner, enable, own, served, status, warnings } = await start(t, ...hosts);
  await enable({ Acme: false });
  const expired = await own('expired', ['a.test'], -2 * DAY_MS, DAY_MS);
  t.equal(served('a.test'), expired, 'the host does not fall back to plain HTTP');
  t.match(await status('a.test'), { Secret: 'expired', Error: /has expired: put a new one/ });
  t.match(warnings(), [/^A certificate expires soon or has expired, for a\.test\./]);
  const later = await own('later', ['a.test'], MINUTE_MS, 9 * DAY_MS);
  const current = await own('current', ['a.test'], -DAY_MS, 3 * DAY_MS);
  await own('shorter', ['a.test'], -DAY_MS, 2 * DAY_MS);
  const wild = await own('wild', ['*.b.test', 'x.c.test'], 0, DAY_MS);
  t.same(hosts.map(served), [current, wild, wild, undefined, undefined]);
  t.has(await status('y.x.b.test'), { Source: 'plain' });
  t.same(warnings(), []);
  await time.advance(MINUTE_MS);
  t.equal(served('a.test'), later, 'without a write');
  await lab.delete('/secrets/later');
  await time.advance(1_000);
  t.equal(served('a.test'), current);
  t.notMatch(JSON.stringify(inner.messages), '"data"', 'a node without a proxy gets no key');
});

test('orders wait for the proxy, and are only for hosts that need them', async (t) => {
  const { ca, lab, time, enable, confirm, own, served, status } = await start(
    t,
    'a.test',
    'own.test',
    '*.b.test',
  );
  const id = await own('own', ['own.test'], 0, 5 * MINUTE_MS);
  await enable({ Email: 'ops@example.com', Constraints: ['node.hostname==none'] });
  t.match(await status('a.test'), { Source: 'none', Error: /^No task of the proxy runs/ });
  await enable();
  await time.advance(MINUTE_MS);
  t.same(ca.hosts, [], 'no proxy has confirmed the thumbprint');
  await confirm();
  t.same([ca.hosts, served('own.test')], [['a.test'], id]);
  t.match(await status('*.b.test'), { Error: /cannot validate a wildcard/ });
  await time.advance(5 * MINUTE_MS);
  t.has(await status('own.test'), { Source: 'acme' });
  await enable({ Email: 'new@example.com' });
  t.same(ca.contacts, ['ops@example.com', 'new@example.com']);
  t.notMatch(JSON.stringify([await lab.get('/weft/http'), lab.manager.events]), 'PRIVATE');
  const { Warnings } = (await lab.post('/weft/http/enable', { Acme: false })).body;
  t.match(Warnings.at(-1), /plain HTTP replaces the ACME certificates of 2 host names/);
  await enable({ Acme: false });
  t.equal(served('a.test'), undefined);
});

test('a renewal follows two thirds of the lifetime, and its failure changes nothing', async (t) => {
  const { ca, lab, serve, skip, served, status, warnings } = await start(t, 'a.test');
  await serve();
  const first = served('a.test');
  await skip(60 * DAY_MS - MINUTE_MS);
  t.equal(ca.orders.length, 1);
  ca.onStep = (step) => (step === 'advance' ? CLOSED : undefined);
  await lab.time.advance(70_000);
  t.equal(served('a.test'), first);
  t.match(await status('a.test'), { Source: 'acme', Failures: 1, Error: /cannot reach port 80/ });
  t.match(lab.manager.term?.parts.workOf<typeof HTTP_PART>('http').certificates(), [
    { host: 'a.test', failures: 1 },
  ]);
  await skip(17 * DAY_MS);
  t.match(warnings(), [/^Cannot obtain a certificate for a\.test/, /expires soon/]);
  ca.onStep = () => undefined;
  await skip(HOUR_MS);
  t.not(served('a.test') ?? first, first);
  t.same(warnings(), []);
});

test('the certificate of every host is renewed again and again', async (t) => {
  const hosts = ['a.test', 'b.test'];
  const { ca, serve, skip, served } = await start(t, ...hosts);
  await serve();
  const ids = hosts.map(served);
  for (const _ of [1, 2]) {
    await skip(61 * DAY_MS);
    ids.push(...hosts.map(served));
  }
  t.equal(new Set(ids.filter(Boolean)).size, 6);
  t.equal(ca.orders.length, 6);
});

test('a new leader resumes every order', async (t) => {
  for (const lost of ['order', 'advance']) {
    const hosts = ['a', 'b', 'c', 'd', 'e', 'f'].map((name) => `${name}.test`);
    const { ca, serve, newLeader, served } = await start(t, ...hosts);
    ca.onStep = (step) => (step === lost ? new Promise(() => {}) : undefined);
    await serve();
    t.equal(ca.orders.length, 4, 'a few at once');
    ca.onStep = () => undefined;
    await newLeader();
    t.same(ca.hosts, hosts);
    t.ok(hosts.every(served));
  }
});

test('the back-off grows, and survives a leader and a removed route', async (t) => {
  const { ca, time, serve, enable, newLeader, route, status } = await start(
    t,
    'bad.test',
    'good.test',
  );
  ca.onStep = (step, host) => (step === 'advance' && host === 'bad.test' ? CLOSED : undefined);
  await serve();
  await newLeader();
  await route('good.test');
  await time.advance(1_000);
  await route('good.test', 'bad.test');
  await time.advance(20 * MINUTE_MS);
  const times = () => ca.orders.filter(({ host }) => host === 'bad.test').map(({ atMs }) => atMs);
  const gaps = times().map((atMs, at, all) => Math.floor((atMs - (all[at - 1] ?? atMs)) / 10_000));
  t.same(gaps, [0, 3, 15, 75]);
  t.has(await status('good.test'), { Source: 'acme', Failures: 0 });
  for (let turn = 0; turn < 3; turn += 1) {
    await enable();
    await time.advance(5_000);
  }
  t.equal(times().length, 5, 'a user may retry at once, but only five validations fail in an hour');
  const { NextAttemptAt } = await status('bad.test');
  t.equal(Date.parse(NextAttemptAt) - HOUR_MS, times()[0]);
});

test('a rate limit holds its hosts, also against a user and a new leader', async (t) => {
  const limits = {
    'too many new orders (300) from this account': [],
    'too many certificates (50) already issued for "a.test"': ['b.test'],
  };
  for (const [detail, others] of Object.entries(limits)) {
    const { ca, time, serve, enable, newLeader, route, skip, status } = await start(
      t,
      'www.a.test',
    );
    const limit = { type: 'rateLimited', detail, retryAfterMs: 3 * HOUR_MS } as const;
    ca.onStep = (step) => (step === 'order' ? { ...limit, outcome: 'transient' } : undefined);
    await serve();
    ca.onStep = () => undefined;
    await route('www.a.test', 'b.test');
    await enable();
    await newLeader();
    await skip(3 * HOUR_MS - MINUTE_MS);
    t.same(ca.hosts, ['www.a.test', ...others]);
    t.match(await status('www.a.test'), { Failures: 1, Error: /rate limit is reached.*too many/ });
    await time.advance(MINUTE_MS);
    for (const host of ['www.a.test', 'b.test']) t.has(await status(host), { Source: 'acme' });
  }
});

test('an unreachable CA delays all hosts, and loses no order', async (t) => {
  const { ca, time, serve, status } = await start(t, 'a.test', 'b.test');
  const down = { type: 'unreachable', detail: 'ECONNREFUSED', outcome: 'transient' } as const;
  ca.onStep = (step) => (step === 'advance' ? down : undefined);
  await serve();
  t.match(await status('b.test'), { Failures: 1, Error: /^The leader cannot reach https:/ });
  ca.onStep = () => undefined;
  await time.advance(40_000);
  t.has(await status('b.test'), { Source: 'acme', Failures: 0 });
  t.same(ca.hosts, ['a.test', 'b.test']);
});

test('an account that the CA has lost is registered again', async (t) => {
  const { ca, time, serve, served } = await start(t, 'a.test');
  const lost = { type: 'accountDoesNotExist', detail: '', outcome: 'refused' } as const;
  ca.onStep = (step) => (step === 'order' && ca.contacts.length === 1 ? lost : undefined);
  await serve();
  await time.advance(MINUTE_MS);
  t.ok(served('a.test'));
});

test('a refused contact is reported before a renewal needs the account', async (t) => {
  const { ca, serve, enable, status } = await start(t, 'a.test');
  await serve();
  ca.onStep = () => ({ type: 'invalidContact', detail: 'no', outcome: 'refused' });
  await enable({ Email: 'ops@example.invalid' });
  t.match(await status('a.test'), {
    Source: 'acme',
    Error: /contact ops@example.invalid: .* --email/,
  });
  await enable();
  t.notOk((await status('a.test')).Error);
});

test('a certificate that has expired on arrival causes no flood of orders', async (t) => {
  const { ca, time, serve, status } = await start(t, 'a.test');
  ca.lifeMs = 0;
  await serve();
  await time.advance(2 * MINUTE_MS);
  t.equal(ca.orders.length, 2);
  t.match(await status('a.test'), { Source: 'none', Error: /expired by the leader's clock/ });
});

test('another directory orders anew, and the old certificate serves until then', async (t) => {
  const { ca, serve, enable, confirm, served } = await start(t, 'a.test');
  await serve();
  const first = served('a.test');
  await enable({ AcmeDirectory: 'https://ca.test/dir' });
  t.same([served('a.test'), ca.orders.length], [first, 1]);
  await confirm();
  t.not(served('a.test') ?? first, first);
  t.has(ca.orders[1], { directory: 'https://ca.test/dir' });
});

test('the certificate of a removed route stays until it expires', async (t) => {
  const { ca, lab, serve, route, skip } = await start(t, 'a.test');
  await serve();
  await route();
  await lab.post('/weft/http/disable', undefined);
  await skip(90 * DAY_MS - MINUTE_MS);
  t.ok(lab.manager.state.find('certificates', 'a.test'));
  await lab.time.advance(MINUTE_MS);
  t.same([[...lab.manager.state.all('certificates')], ca.hosts], [[], ['a.test']]);
});

test('a paused name shows its link, holds no other, and is tried again at once', async (t) => {
  const { ca, lab, time, serve, status } = await start(t, 'a.test', 'b.test');
  const detail = 'Please visit: https://ca.test/unpause?jwt=a.b.c';
  const paused = { type: 'rateLimited', detail, outcome: 'transient' } as const;
  ca.onStep = (_, host) => (host === 'a.test' ? paused : undefined);
  await serve();
  t.match(await status('a.test'), { Error: /link, then run "weft http renew a.test".*=a\.b\.c$/ });
  t.has(await status('b.test'), { Source: 'acme' });
  ca.onStep = () => undefined;
  t.has(await lab.post('/weft/http/renew', { Hosts: ['a.test'] }), { status: 204 });
  await time.advance(5_000);
  t.has(await status('a.test'), { Source: 'acme' });
});

test('an external account is checked, and bound only by the first registration', async (t) => {
  const { ca, lab, enable, confirm, status } = await start(t, 'a.test');
  const hmacKey = 'zWNDZM6eQGHWpSRTPal5eIUYFTu7Eaj_-oguysqZ9wG4';
  await lab.post('/secrets/create', { Name: 'eab', Data: btoa(`${hmacKey}\n`) });
  await lab.post('/secrets/create', { Name: 'pair', Data: btoa(`kid=1 key=${hmacKey}`) });
  const Email = 'ops@example.com';
  for (const [settings, reason] of [
    [{ AcmeEabKid: '1' }, 'expected both --acme-eab-kid and --acme-eab-secret, or neither'],
    [{ AcmeEabSecret: 'eab' }, 'expected both --acme-eab-kid and --acme-eab-secret, or neither'],
    [{ AcmeEabKid: '1', AcmeEabSecret: 'gone' }, 'there is no secret gone'],
    [{ AcmeEabKid: '1', AcmeEabSecret: 'pair' }, 'only the HMAC key in secret pair, in base64url'],
  ] as const) {
    const answer = await lab.post('/weft/http/enable', { Runtime: 'process', Email, ...settings });
    t.match(answer, { status: 400, body: { message: new RegExp(`${reason}$`) } });
  }
  t.has((await lab.get('/weft/http')).body, { Enabled: false });
  ca.onStep = () => ({ type: 'unauthorized', detail: 'unknown key ID', outcome: 'refused' });
  await enable({ Email, AcmeEabKid: '1', AcmeEabSecret: 'eab' });
  t.match(await status('a.test'), { Error: /valid --acme-eab-kid .*Cause: unknown key ID/ });
  ca.onStep = () => undefined;
  await enable({ AcmeEabKid: '2' });
  await confirm();
  t.has(ca.registrations.at(-1), { binding: { kid: '2', hmacKey } });
  t.has(await status('a.test'), { Source: 'acme' });
  await lab.delete('/secrets/eab');
  await enable({ Email: 'new@example.com' });
  t.match(ca.registrations.at(-1), { url: /account$/, binding: undefined });
  await enable({ AcmeDirectory: 'https://other.test/dir' });
  t.match(ca.registrations.at(-1), { directory: /other/, binding: undefined });
});
