// Tests `weft http renew` against a real manager, with a test clock and a simulated CA.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { serveHttp } from '../../../../src/io/http/http-server.ts';
import { weft } from '../../../cli/fake-agent.ts';
import { CLOSED, DAY_MS, startAcmeLab } from '../../../support/http/acme-lab.ts';

async function start(t: Test, ...hosts: string[]) {
  const acme = await startAcmeLab(t, ...hosts);
  const folder = mkdtempSync(join(tmpdir(), 'weft-cli-'));
  const path = join(folder, 'agent.sock');
  const server = await serveHttp((request) => acme.lab.answer(request), { kind: 'unix', path });
  t.teardown(async () => {
    await server.close();
    rmSync(folder, { recursive: true });
  });
  const options = { env: { WEFT_HOST: `unix://${path}` }, clock: acme.time };
  const renew = (...words: string[]) => weft(undefined, ['http', 'renew', ...words], options);
  return { ...acme, renew };
}

test('the command waits for each certificate, and reports each failure', async (t) => {
  const hosts = ['a.test', 'b.test', 'c.test'];
  const { ca, serve, served, renew } = await start(t, ...hosts);
  await serve();
  const before = hosts.map(served);
  const changed = () => hosts.filter((host, at) => served(host) !== before[at]);
  ca.onStep = (step, host) => (step === 'advance' && host === 'b.test' ? CLOSED : undefined);
  t.match(await renew('A.test/api', 'b.test'), {
    code: 1,
    stdout: /^a\.test\n$/,
    stderr: /^weft: Cannot renew b\.test: The CA cannot reach .* Cause: refused\. Next attempt: 2/,
  });
  t.same(changed(), ['a.test']);
  ca.onStep = () => undefined;
  t.has(await renew('b.test'), { code: 0, stdout: 'b.test\n' }, 'an old failure does not count');
  t.same(changed(), ['a.test', 'b.test']);
});

test('a request outlasts the command and the leader', async (t) => {
  const { ca, serve, served, newLeader, renew } = await start(t, 'a.test');
  await serve();
  const first = served('a.test');
  ca.onStep = () => new Promise(() => {});
  t.has(await renew('--detach', 'a.test'), { code: 0, sleeps: 0 });
  t.match(await renew('--wait-timeout', '10s', 'a.test'), { code: 1, stderr: 'a.test continues' });
  t.equal(served('a.test'), first);
  ca.onStep = () => undefined;
  await newLeader();
  t.not(served('a.test') ?? first, first);
  t.equal(ca.orders.length, 2);
});

test("the CA's limit and a missing proxy end the wait at once", async (t) => {
  const { ca, serve, enable, renew } = await start(t, 'a.test', 'b.test');
  await serve();
  const limit = { type: 'rateLimited', detail: 'exact set', outcome: 'transient' } as const;
  ca.onStep = (step) => (step === 'order' ? limit : undefined);
  await renew('a.test');
  t.match(await renew('a.test'), { code: 1, sleeps: 0, stderr: 'rate limit is reached' });
  await enable({ Constraints: ['node.hostname==none'] });
  t.match(await renew('b.test'), { code: 1, sleeps: 0, stderr: 'No task of the proxy runs' });
  t.equal(ca.orders.length, 3);
});

test('a name without orders is refused, and nothing is ordered', async (t) => {
  const { ca, time, serve, enable, own, renew } = await start(t, 'a.test', 'own.test', '*.b.test');
  t.match(await renew('a.test'), { code: 1, stderr: 'there is no proxy' });
  await own('tls', ['own.test'], 0, 90 * DAY_MS);
  await serve();
  for (const [host, stderr] of [
    ['x.test', 'Cannot renew "x.test": no route has this host name'],
    ['https://a.test', 'no route has this host name'],
    ['own.test', 'it has the certificate in secret tls'],
    ['*.b.test', 'HTTP-01 cannot validate a wildcard'],
  ] as const) {
    t.match(await renew('a.test', host), { code: 1, stderr });
  }
  await time.advance(5_000);
  t.same(ca.hosts, ['a.test']);
  await enable({ Acme: false });
  t.match(await renew('a.test'), { code: 1, stderr: 'the proxy has --no-acme' });
});
