// Tests the choice, orders and renewal of certificates, with a test clock and a simulated CA.

import { type Test, test } from 'tap';
import { acmePart } from '../../../../src/features/http/manager/acme-part.ts';
import { certificateWarnings } from '../../../../src/features/http/manager/certificate-status.ts';
import type { HTTP_PART } from '../../../../src/features/http/manager/http-part.ts';
import { PARTS } from '../../../../src/features/manager-parts.ts';
import { type AcmeClient, AcmeError, type AcmeProblem } from '../../../../src/protocol/pki/acme.ts';
import { FAKE_CERTIFICATES } from '../../../support/manager/fake-certificates.ts';
import { describeHost, FakeAgent } from '../../../support/manager/manager-agent.ts';
import { change } from '../../../support/manager/manager-cluster.ts';
import { ManagerLab, serviceSpec } from '../../../support/manager/manager-lab.ts';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const DAY_MS = 24 * HOUR_MS;
const CLOSED: AcmeProblem = { type: 'connection', detail: 'refused', outcome: 'invalid' };

/** Simulated CA. A certificate is one line of JSON with its facts. */
class FakeCa implements AcmeClient {
  readonly orders: { host: string; directory: string; atMs: number; isOpen: boolean }[] = [];
  readonly contacts: (string | undefined)[] = [];
  lifeMs = 90 * DAY_MS;
  /** Runs after the CA has handled a step, and may fail it or hold its answer. */
  onStep: (step: string, host: string) => AcmeProblem | Promise<never> | undefined = () =>
    undefined;
  nowMs = (): number => 0;
  #keys = 0;

  newKey: AcmeClient['newKey'] = async () => {
    this.#keys += 1;
    return { key: `PRIVATE KEY ${this.#keys}`, thumbprint: `thumbprint-${this.#keys}` };
  };
  register: AcmeClient['register'] = async ({ directory }, email) => {
    this.contacts.push(email);
    await this.#answer('register', '');
    return `${directory}/account`;
  };
  order: AcmeClient['order'] = async ({ directory }, host) => {
    const number = this.orders.push({ host, directory, atMs: this.nowMs(), isOpen: true }) - 1;
    await this.#answer('order', host);
    return String(number);
  };
  findOrder: AcmeClient['findOrder'] = async (_, host) => {
    const number = this.orders.findIndex((one) => one.host === host && one.isOpen);
    return number < 0 ? undefined : String(number);
  };
  advance: AcmeClient['advance'] = async (_, { host, url }) => {
    const order = this.orders[Number(url)];
    if (order?.host !== host) throw new RangeError(`No order ${url} is for ${host}`);
    order.isOpen = false;
    await this.#answer('advance', host);
    return { chain: bundle([host], this.nowMs(), this.lifeMs) };
  };

  async #answer(step: string, host: string): Promise<void> {
    const problem = await this.onStep(step, host);
    if (problem !== undefined) throw new AcmeError(problem);
  }

  get hosts(): string[] {
    return this.orders.map(({ host }) => host);
  }
}

function bundle(names: readonly string[], notBeforeMs: number, lifeMs: number): string {
  return JSON.stringify({ names, notBeforeMs, notAfterMs: notBeforeMs + lifeMs });
}

/** Starts a cluster of two nodes, with the hosts as routes. Only the first node gets a proxy. */
async function start(t: Test, ...hosts: string[]) {
  const ca = new FakeCa();
  const readSite = (pem: string) => JSON.parse(pem.replace(/\n.*/s, ''));
  const readOwn = (pem: string) => ({ certificate: readSite(pem), isPlainPem: true });
  const deps = {
    parts: [...PARTS, acmePart(ca)],
    certificates: { ...FAKE_CERTIFICATES, readSite, readOwn },
  };
  const lab = await ManagerLab.start({ deps });
  t.teardown(() => lab.stop());
  const { time } = lab;
  ca.nowMs = () => time.epochMs();
  const agents = [await FakeAgent.join(lab, 'edge'), await FakeAgent.join(lab, 'inner')] as const;
  const [edge, inner] = agents;
  const labels = (names: string[]) => ({
    Labels: { 'weft.runtime': 'process', 'weft.http': names.map((one) => `${one}:80`).join() },
  });
  await lab.post('/services/create', serviceSpec('shop', 0, labels(hosts)));
  const confirm = async (): Promise<void> => {
    const proxy = edge.assignments?.services.find(({ httpProxy }) => httpProxy)?.httpProxy;
    const acmeThumbprint = proxy?.thumbprint ?? 'none';
    await edge.report([], { description: { ...describeHost('edge'), acmeThumbprint } });
    await time.advance(5_000);
  };
  const enable = async (settings: object = { Email: 'ops@example.com' }): Promise<void> => {
    const body = { Runtime: 'process', Constraints: ['node.hostname==edge'], ...settings };
    t.has(await lab.post('/weft/http/enable', body), { status: 200 });
    await time.advance(2_000);
  };
  return {
    ca,
    lab,
    time,
    edge,
    inner,
    enable,
    confirm,
    route: (...names: string[]) => change(lab, 'shop', labels(names)),
    async serve(): Promise<void> {
      await enable();
      await confirm();
    },
    async newLeader(): Promise<void> {
      await lab.restartManager();
      for (const agent of agents) await agent.connect();
      await time.advance(5_000);
    },
    /** Moves the wall clock, and waits until the leader has noticed that. */
    async skip(ms: number): Promise<void> {
      time.setClock(ms - 11 * MINUTE_MS);
      await time.advance(11 * MINUTE_MS);
    },
    async own(Name: string, names: string[], fromMs: number, lifeMs: number): Promise<string> {
      const Data = btoa(bundle(names, time.epochMs() + fromMs, lifeMs));
      const Labels = { 'weft.certificate': 'true' };
      const { body } = await lab.post('/secrets/create', { Name, Data, Labels });
      await time.advance(1_000);
      return body.ID;
    },
    async status(host: string) {
      const { Routes } = (await lab.get('/weft/http')).body;
      return Routes.find(({ Route }: { Route: string }) => Route === host).Certificate;
    },
    /** Returns the ID of the certificate that the proxy's node has for a host. */
    served(host: string): string | undefined {
      const { services = [], contents = [] } = edge.assignments ?? {};
      const route = services
        .flatMap(({ http }) => http?.routes ?? [])
        .find((one) => one.host === host);
      return contents.find(({ id }) => id === route?.certificateId)?.id;
    },
    warnings: () => certificateWarnings(lab.manager.state, time.epochMs()),
  };
}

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
  t.match(await status('a.test'), { Source: 'acme', Error: /with another --email/ });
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
