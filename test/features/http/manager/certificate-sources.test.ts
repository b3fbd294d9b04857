// Tests what a host serves, and what the commands say, while the source of its certificate changes.

import { type Test, test } from 'tap';
import { HTTP_PART } from '../../../../src/features/http/manager/http-part.ts';
import { routesOf } from '../../../../src/protocol/http-protocol.ts';
import { startRealManager } from '../../../cli/real-manager.ts';
import { siteCertificate } from '../../../support/http/site-certificates.ts';

const MINUTE_MS = 60_000;
const DAY_MS = 24 * 60 * MINUTE_MS;
const ENABLE = 'http enable --detach --runtime process';

/** Starts a manager with a proxy and these routes. No part orders, so `issue` stands for the CA. */
async function start(t: Test, ...hosts: string[]) {
  const { lab, agent, run } = await startRealManager(t);
  const { time } = lab;
  /** Runs a command that must succeed, and returns its warnings. */
  const weft = async (line: string, files: Record<string, string | Uint8Array> = {}) => {
    const { code, stderr } = await run(line, '', { files, clock: time });
    if (code !== 0) throw new Error(`${line}: ${stderr}`);
    await time.advance(1_000);
    return stderr;
  };
  const route = (...names: string[]) =>
    weft(`service create -d --name shop --runtime process --http ${names.join(':80,')}:80 serve`);
  const make = (names: string[], fromDays = -1, toDays = 89) =>
    siteCertificate(names, {
      notBeforeMs: time.epochMs() + fromDays * DAY_MS,
      notAfterMs: time.epochMs() + toDays * DAY_MS,
    });
  const store = (name: string, data: string | Uint8Array) =>
    weft(`secret create --label weft.certificate=true ${name} -`, { '-': data });
  await weft(`${ENABLE} --email ops@weft.test`);
  if (hosts.length > 0) await route(...hosts);
  return {
    lab,
    agent,
    run,
    weft,
    route,
    make,
    store,
    async own(name: string, names: string[], fromDays?: number, toDays?: number) {
      const { pem } = await make(names, fromDays, toDays);
      await store(name, pem);
      return pem;
    },
    async issue(host: string): Promise<string> {
      const notBeforeMs = time.epochMs();
      const dates = { notBeforeMs, notAfterMs: notBeforeMs + 90 * DAY_MS };
      const [id, data, directory] = [
        `acme${notBeforeMs}`,
        `ordered for ${host}`,
        'https://ca.test',
      ];
      const issued = { ...dates, id, names: [host], data: btoa(data), directory, renewAtMs: 0 };
      await lab.store.transact(
        [],
        [{ kind: 'put', key: `certificates/${host}`, value: { id: host, directory, issued } }],
      );
      await time.advance(1_000);
      return data;
    },
    /** Returns the content that the proxy's node has for a host. */
    served(host: string): string | undefined {
      const { services = [], contents = [] } = agent.assignments ?? {};
      const found = services.flatMap(({ http }) => routesOf(http)).find((one) => one.host === host);
      const content = contents.find(({ id }) => id === found?.certificateId);
      return content && atob(content.data);
    },
    async status(host: string) {
      const { Routes } = (await lab.get('/weft/http')).body;
      return Routes.find(({ Route }: { Route: string }) => Route === host).Certificate;
    },
    kept: () => Array.from(lab.manager.state.all('kept-certificates'), ({ secret }) => secret),
    /** Moves the wall clock, and waits until the leader has noticed that. */
    async skip(ms: number): Promise<void> {
      time.setClock(ms - 11 * MINUTE_MS);
      await time.advance(11 * MINUTE_MS);
    },
  };
}

test('ACME takes over in the last third of a life, but not before the last 30 days', async (t) => {
  const { own, issue, served, status, skip } = await start(t, 'a.test', 'b.test', 'long.test');
  const short = await own('short', ['a.test', 'b.test'], -5, 4);
  const long = await own('long', ['long.test'], -3_000, 32);
  const early = await issue('b.test');
  const ordering = async () => {
    const all = await Promise.all(['a.test', 'long.test'].map(status));
    return all.map(({ NextAttemptAt }) => NextAttemptAt !== undefined);
  };
  t.same([await ordering(), served('b.test')], [[false, false], short]);
  await skip(DAY_MS);
  t.same([await ordering(), served('a.test'), served('b.test')], [[true, false], short, early]);
  await skip(DAY_MS);
  t.same([await ordering(), served('long.test')], [[true, true], long]);
  t.equal(await issue('long.test'), served('long.test'));
  t.equal(await own('next', ['long.test'], -1, 20), served('long.test'), 'a new own one wins');
});

test('a removed certificate serves until every host has its successor', async (t) => {
  const { lab, agent, weft, own, issue, served, status, kept } = await start(t, 'a.test', 'b.test');
  const pem = await own('shop', ['a.test', 'b.test', 'unused.test']);
  t.match(await weft('secret rm shop'), /shop serves until ACME has replaced it: "weft secret rm/);
  t.match((await lab.get('/secrets')).body, {
    length: 1,
    0: { Spec: { Name: /^weft-http-fallback-/ } },
  });
  await lab.restartManager();
  await agent.connect();
  const ordered = await issue('a.test');
  t.same([served('a.test'), served('b.test')], [ordered, pem]);
  t.match(await status('b.test'), {
    Secret: 'shop (removed)',
    Error: String,
    NextAttemptAt: String,
  });
  t.equal(await own('shop', ['b.test'], -1, 40), served('b.test'));
  t.same(kept(), []);
  await own('spare', ['a.test']);
  t.same([await weft('secret rm spare'), kept(), served('a.test')], ['', [], ordered]);
});

test('a certificate without its label is kept, until it expires', async (t) => {
  const { lab, own, served, kept, skip } = await start(t, 'a.test');
  const pem = await own('shop', ['a.test'], -1, 2);
  const { Index } = (await lab.get('/secrets/shop')).body.Version;
  await lab.post(`/secrets/shop/update?version=${Index}`, { Name: 'shop' });
  await skip(2 * DAY_MS - MINUTE_MS);
  t.equal(served('a.test'), pem);
  await lab.time.advance(MINUTE_MS);
  t.same([served('a.test'), kept()], [undefined, []]);
});

test('a certificate outlives its stack for an hour', async (t) => {
  const { lab, weft, route, make, served, kept } = await start(t, 'other.test');
  const { pem, certificate, key } = await make(['a.test']);
  const stack = JSON.stringify({
    'x-weft-runtime': 'process',
    services: { web: { command: 'serve', 'x-weft-http': ['a.test:80'] } },
    secrets: { tls: { file: 'tls.pem', labels: { 'weft.certificate': 'true' } } },
  });
  const deploy = (data: string, flags = '-d') =>
    weft(`stack deploy ${flags} -c - site`, { '-': stack, '/home/user/tls.pem': data });
  t.match(await deploy(certificate + key, '--dry-run'), /site_tls lacks its issuer "Test CA"/);
  t.match(await deploy(certificate + key), /site_tls lacks its issuer "Test CA"/);
  t.notMatch(await deploy(pem), /certificate/);
  t.same([served('a.test'), kept()], [pem, []]);
  t.match(await weft('stack rm site'), /site_tls-2 stays for an hour/);
  await weft('service rm shop');
  await lab.time.advance(50 * MINUTE_MS);
  await route('a.test');
  await lab.time.advance(20 * MINUTE_MS);
  t.equal(served('a.test'), pem);
  await weft('service rm shop');
  await lab.time.advance(59 * MINUTE_MS);
  t.same(kept(), ['site_tls-2']);
  await lab.time.advance(MINUTE_MS);
  t.same(kept(), []);
});

test('--now ends a certificate before or after the removal of its secret', async (t) => {
  const { run, weft, own, served, kept } = await start(t, 'a.test');
  await own('shop', ['a.test']);
  t.match(await weft('secret rm --now shop'), /HTTPS fails for a\.test/);
  t.same([served('a.test'), kept()], [undefined, []]);
  const pem = await own('shop', ['a.test']);
  await weft('secret rm shop');
  t.match(await run('secret rm shop'), { code: 1, stderr: /not found/ });
  t.equal(served('a.test'), pem);
  await weft('secret rm --now shop');
  t.same([served('a.test'), kept()], [undefined, []]);
  t.match(await run('secret rm --now shop'), { code: 1, stderr: /not found/ });
});

test('a removal takes effect, and warns, where weft can order no successor', async (t) => {
  const { weft, own, served, kept } = await start(t, '*.a.test', 'x.a.test', 'b.test');
  const pem = await own('wild', ['*.a.test']);
  t.match(await weft('secret rm wild'), /serves until.*\n.*HTTPS fails for \*\.a\.test:/);
  t.same([served('*.a.test'), served('x.a.test')], [undefined, pem]);
  await own('shop', ['b.test']);
  await weft(`${ENABLE} --no-acme`);
  t.match(await weft('secret rm shop'), /^Warning: .*plain HTTP replaces HTTPS for b\.test:.*\n$/);
  t.same([served('x.a.test'), served('b.test'), kept()], [undefined, undefined, []]);
});

test("a name with a new route keeps the wildcard's ordered certificate", async (t) => {
  const { weft, issue, served } = await start(t, '*.a.test');
  const wildcard = await issue('*.a.test');
  await weft('service update -d --http-add x.a.test:80 shop');
  t.equal(served('x.a.test'), wildcard);
  t.equal(await issue('x.a.test'), served('x.a.test'));
});

test('nodes get plain PEM under an ID of its own, and a task gets the secret', async (t) => {
  const { agent, weft, make, store, served } = await start(t, 'a.test');
  const { pem } = await make(['a.test']);
  const saved = Buffer.from(`\ufeff${pem.replaceAll('\n', '\r\n')}`, 'utf16le');
  t.equal(await store('shop', saved), '');
  await weft('service create -d --name mail --runtime process --secret shop serve');
  t.equal(served('a.test'), pem);
  t.ok(agent.assignments?.contents?.some(({ data }) => data === saved.toBase64()));
});

test('a certificate that clients may refuse, or that no route uses, gives a warning', async (t) => {
  const { lab, weft, make, store, status } = await start(t, 'a.test');
  const warnings = () => HTTP_PART.problems(lab.manager.state, lab.time.epochMs());
  await weft(`${ENABLE} --no-acme`);
  const cases = [
    [await make(['www.a.test']), /covers no route yet: it is for www\.a\.test\n$/],
    [await make(['a.test'], -9, -1), /has expired at \d{4}-/],
    [await make(['a.test'], 1, 9), /is not valid before \d{4}-/],
  ] as const;
  for (const [at, [{ pem }, warning]] of cases.entries())
    t.match(await store(`s${at}`, pem), warning);
  const { certificate, key, pem } = await make(['a.test']);
  t.match(await store('alone', certificate + key), /alone lacks its issuer "Test CA"/);
  t.match(await status('a.test'), { Error: /alone lacks its issuer "Test CA"/ });
  t.match(warnings(), [/^A certificate lacks its issuer, for a\.test/]);
  t.equal((await store('whole', pem)) + (await weft('secret rm alone')), '');
  t.same(warnings(), []);
});
