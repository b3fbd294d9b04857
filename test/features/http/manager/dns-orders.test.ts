// Tests the leader's jobs for DNS-01, with a test clock. The test plays the node and lego.

import { type Test, test } from 'tap';
import { acmePart } from '../../../../src/features/http/manager/acme-part.ts';
import { dnsVariables } from '../../../../src/features/http/manager/dns-variables.ts';
import { PARTS } from '../../../../src/features/manager-parts.ts';
import type { AcmeClient } from '../../../../src/protocol/pki/acme.ts';
import type { LogRecord } from '../../../../src/protocol/session-protocol.ts';
import { FAKE_CERTIFICATES } from '../../../support/manager/fake-certificates.ts';
import { describeHost, FakeAgent } from '../../../support/manager/manager-agent.ts';
import { change } from '../../../support/manager/manager-cluster.ts';
import { ManagerLab, serviceSpec } from '../../../support/manager/manager-lab.ts';

const MINUTE_MS = 60_000;
const LIFE_MS = 90 * 24 * 60 * MINUTE_MS;
const DNS = { DnsProvider: 'cloudflare', DnsSecret: 'dns' };

/** Starts a cluster of two nodes, with the hosts as routes. Only `edge` may hold keys. */
async function start(t: Test, ...hosts: string[]) {
  let keys = 0;
  const client: Partial<AcmeClient> = {
    newKey: async () => ({ key: `key ${++keys}`, thumbprint: 'thumbprint' }),
    register: async () => 'https://ca.test/account',
    renewalAdvice: async () => undefined,
  };
  const logs = new Map<string, LogRecord[]>();
  const deps = {
    parts: [
      ...PARTS,
      acmePart(client as AcmeClient, () => Promise.reject(new Error('DNS-01 needs no check'))),
    ],
    certificates: {
      ...FAKE_CERTIFICATES,
      readSite: (pem: string) => JSON.parse(pem.replace(/\n.*/s, '')),
    },
    taskLogs: (id: string) => ReadableStream.from(logs.get(id) ?? []),
  };
  const lab = await ManagerLab.start({ deps });
  t.teardown(() => lab.stop());
  const { time } = lab;
  const [inner, edge] = [await FakeAgent.join(lab, 'inner'), await FakeAgent.join(lab, 'edge')];
  const labels = (names: string[]) => ({
    Labels: { 'weft.runtime': 'process', 'weft.http': names.map((one) => `${one}:80`).join() },
  });
  await lab.post('/services/create', serviceSpec('shop', 0, labels(hosts)));
  const secret = (Name: string, data: string | Buffer) =>
    lab.post('/secrets/create', { Name, Data: Buffer.from(data).toString('base64') });
  await secret('dns', 'CF_DNS_API_TOKEN=hunter2-token');
  const enable = (settings: object) => {
    const fixed = {
      Email: 'ops@shop.test',
      Runtime: 'process',
      Constraints: ['node.hostname==edge'],
    };
    return lab.post('/weft/http/enable', { ...fixed, ...settings });
  };
  const jobs = () => edge.running.filter(({ serviceName }) => serviceName.includes('-dns-'));
  const hostOf = (serviceId: string) =>
    lab.manager.state.find('services', serviceId)?.spec.Labels?.['com.weft.dns-order'];
  const print = (stream: LogRecord['stream'], line: string) =>
    logs.set(jobs()[0]!.id, [{ stream, line, timestampMs: 0 }]);
  const end = async (state: 'complete' | 'failed' | 'rejected', more: object) => {
    const taskId = jobs()[0]!.id;
    edge.states.set(taskId, state);
    await edge.report([{ taskId, state, message: state, timestampMs: time.epochMs(), ...more }]);
  };
  return {
    ...{ lab, time, edge, secret, enable, jobs, print, end },
    route: (...names: string[]) => change(lab, 'shop', labels(names)),
    async serve(settings: object = {}): Promise<void> {
      t.has(await enable({ ...DNS, ...settings }), { status: 200 });
      await time.advance(2_000);
      await edge.report([], {
        description: { ...describeHost('edge'), acmeThumbprint: 'thumbprint' },
      });
      await time.advance(5_000);
    },
    /** Lets the first job print a certificate for its host, and returns that host. */
    async succeed(): Promise<string | undefined> {
      const host = hostOf(jobs()[0]!.serviceId);
      const notBeforeMs = time.epochMs();
      print(
        'stdout',
        JSON.stringify({ names: [host], notBeforeMs, notAfterMs: notBeforeMs + LIFE_MS }),
      );
      await end('complete', { exitCode: 0 });
      return host;
    },
    async newLeader(): Promise<void> {
      await lab.restartManager();
      for (const agent of [inner, edge]) await agent.connect();
      await time.advance(5_000);
    },
    /** Returns the names of the jobs and of their secrets. */
    left: () =>
      [...lab.manager.state.all('services'), ...lab.manager.state.all('secrets')]
        .map(({ spec }) => spec.Name)
        .filter((name) => name?.startsWith('weft-http-dns-')),
    async status(host: string) {
      const { Routes } = (await lab.get('/weft/http')).body;
      return Routes.find(({ Route }: { Route: string }) => Route === host).Certificate;
    },
    failure: (host: string) => lab.manager.state.find('certificates', host)?.failure,
  };
}

test('a name and its wildcard take turns, and a new leader reads a finished job', async (t) => {
  const site = await start(t, 'shop.test', '*.shop.test');
  await site.serve();
  t.equal(site.jobs().length, 1);
  t.notMatch(JSON.stringify((await site.lab.get('/services')).body), /hunter2|key \d/);
  const input = [...site.lab.manager.state.all('secrets')].map(({ spec }) => atob(spec.Data));
  t.same(input.join().match(/key \d/g), ['key 1'], "the job has only the account's key");
  const first = await site.succeed();
  await site.newLeader();
  t.has(await site.status(`${first}`), { Source: 'acme' });
  const running = site.jobs().map(({ id }) => id);
  await site.newLeader();
  t.match([running.length, site.jobs().map(({ id }) => id)], [1, running], 'the job goes on');
  const second = await site.succeed();
  await site.time.advance(3_000);
  t.same([first, second].sort(), ['*.shop.test', 'shop.test']);
  t.has(await site.status(`${second}`), { Source: 'acme', Failures: 0 });
  t.same(site.left(), []);
});

test('--dns-domain limits DNS-01 to whole labels', async (t) => {
  const site = await start(t, '*.shop.test', '*.myshop.test', '*.a.xn--bcher-kva.test');
  await site.serve({ DnsDomains: 'Shop.test., bücher.test' });
  t.equal(site.jobs().length, 2);
  t.match((await site.status('*.myshop.test')).Error, /^HTTP-01 cannot validate a wildcard/);
});

type Site = Awaited<ReturnType<typeof start>>;

for (const [cause, act] of Object.entries<(site: Site) => Promise<unknown>>({
  'its route': (site) => site.route(),
  'the provider': (site) => site.enable({ DnsProvider: 'none', DnsSecret: 'none' }),
  'its domain': (site) => site.enable({ DnsDomains: 'other.test' }),
  ACME: (site) => site.enable({ Acme: false, Email: undefined }),
  'the proxy': (site) => site.lab.delete('/services/weft-http'),
})) {
  test(`a new leader removes a job without ${cause}`, async (t) => {
    const site = await start(t, '*.shop.test');
    await site.serve();
    t.equal(site.left().length, 2);
    await act(site);
    await site.newLeader();
    t.same(site.left(), []);
  });
}

for (const [cause, act, type, detail] of [
  [
    'a provider that refuses',
    async (site: Site) => {
      site.print('stderr', '2027/01/08 07:00:00 cloudflare: invalid token');
      await site.end('failed', { exitCode: 70 });
    },
    'dnsProvider',
    /^cloudflare: invalid token$/,
  ],
  [
    'a missing program',
    async (site: Site) => {
      site.print('stderr', 'the program lego is not installed');
      await site.end('failed', { exitCode: 1 });
    },
    'dnsJob',
    /the program lego is not installed$/,
  ],
  [
    'a missing image',
    (site: Site) => site.end('rejected', { error: 'No such image' }),
    'dnsJob',
    /No such image/,
  ],
  [
    'the removal of the job',
    (site: Site) => site.lab.delete(`/services/${site.left()[0]}`),
    'dnsJob',
    /^the job was removed$/,
  ],
  [
    'a job that hangs',
    async (site: Site) => {
      site.print('stderr', '2027/01/08 07:00:00 [INFO] Waiting');
      await site.time.advance(30 * MINUTE_MS);
    },
    'dnsProvider',
    /^no result after 30 minutes: \[INFO\] Waiting$/,
  ],
] as const) {
  test(`${cause} fails the order, and the next attempt has a new job`, async (t) => {
    const site = await start(t, '*.shop.test');
    await site.serve();
    await act(site);
    await site.time.advance(2_000);
    t.match(site.failure('*.shop.test'), { type, detail, count: 1 });
    t.same(site.left(), []);
    await site.time.advance(MINUTE_MS);
    await site.succeed();
    await site.time.advance(3_000);
    t.has(await site.status('*.shop.test'), { Source: 'acme', Failures: 0 });
  });
}

test('a lost node and a removed secret fail the order', async (t) => {
  const site = await start(t, '*.shop.test');
  await site.serve();
  await site.lab.delete('/secrets/dns');
  site.edge.kill();
  for (let turn = 0; turn < 60 && !site.failure('*.shop.test'); turn += 1)
    await site.time.advance(5_000);
  t.match(site.failure('*.shop.test'), { type: 'dnsJob', detail: /node is down/ });
  t.same(site.left(), []);
  await site.edge.connect();
  await site.time.advance(MINUTE_MS);
  t.match(site.failure('*.shop.test'), { type: 'dnsJob', detail: /^secret dns does not exist/ });
});

test('settings that cannot work are refused', async (t) => {
  const { enable, secret } = await start(t);
  const refuses = async (settings: object, message: RegExp) =>
    t.match(await enable(settings), { status: 400, body: { message } });
  await refuses({ DnsSecret: 'dns' }, /expected --dns-provider, or --dns-secret none/);
  await refuses({ ...DNS, DnsSecret: 'other' }, /secret other does not exist/);
  await refuses({ ...DNS, DnsImage: 'lego' }, /the runtime process uses the host's lego/);
  await refuses({ ...DNS, DnsDomains: '*.shop.test' }, /domains such as example\.com/);
  await refuses({ ...DNS, DnsResolvers: '192.0.2.53:0' }, /addresses such as/);
  const files = [
    ['hunter2', /line 1/],
    ['A=1\r\nTOKEN: hunter2', /line 2/],
    ['- TOKEN=hunter2', /line 1/],
    ["A='1\n2'\nTOKEN= \"hunter2", /line 3/],
    ['TOKEN=“hunter2”', /plain quotes/],
    ['TOKEN="hunter2"x', /line 1/],
    ['# TOKEN=hunter2', /has no variable/],
    [Buffer.from('TOKEN=hunter2\xe4', 'latin1'), /is no text/],
    [`TOKEN=${'hunter2'.repeat(5_000)}`, /expected 32768 at most/],
  ] as const;
  for (const [at, [data, message]] of files.entries()) {
    await secret(`file${at}`, data);
    const { status, body } = await enable({ ...DNS, DnsSecret: `file${at}` });
    t.match([status, body.message, body.message.includes('hunter2')], [400, message, false]);
  }
});

test('an env file is read as people save it', async (t) => {
  const { lab, secret } = await start(t);
  const lines = [
    '\ufeff# Comment',
    '',
    'export A=$(id) `id` $HOME # comment',
    '  B = "one \\"two\\"\\n\\$3 \\x" # comment',
    'C=\'{"key": "a\\nb"}\'',
    "D='first",
    "second'",
    'E=#no-comment==  ',
    'F=',
  ];
  await secret('crlf', lines.join('\r\n'));
  await secret('utf16', Buffer.from(`${lines.join('\r\n')}\r\n`, 'utf16le'));
  for (const name of ['crlf', 'utf16']) {
    t.strictSame(Object.fromEntries(dnsVariables(lab.manager.state, name)), {
      A: '$(id) `id` $HOME',
      B: 'one "two"\n$3 \\x',
      C: '{"key": "a\\nb"}',
      D: 'first\nsecond',
      E: '#no-comment==',
      F: '',
    });
  }
});
