// Tests the answers of a CA that pebble does not give, with a server on loopback.
import { once } from 'node:events';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { json } from 'node:stream/consumers';
import { test } from 'tap';
import { acmeOnThread } from '../../../../src/features/http/acme/acme-thread.ts';
import type { AcmeError } from '../../../../src/protocol/pki/acme.ts';
import { SITE_ROOT, siteCertificate } from '../../../support/http/site-certificates.ts';
import { reservePort } from '../../../support/unique.ts';

type Answer = readonly [status: number, body: unknown, headers?: Record<string, string>];

/** Example of RFC 9773 appendix A, whose serial number begins with a zero byte. */
const RFC_CERTIFICATE = `-----BEGIN CERTIFICATE-----
MIIBQzCB66ADAgECAgUAh2VDITAKBggqhkjOPQQDAjAVMRMwEQYDVQQDEwpFeGFt
cGxlIENBMCIYDzAwMDEwMTAxMDAwMDAwWhgPMDAwMTAxMDEwMDAwMDBaMBYxFDAS
BgNVBAMTC2V4YW1wbGUuY29tMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEeBZu
7cbpAYNXZLbbh8rNIzuOoqOOtmxA1v7cRm//AwyMwWxyHz4zfwmBhcSrf47NUAFf
qzLQ2PPQxdTXREYEnKMjMCEwHwYDVR0jBBgwFoAUaYhba4dGQEHhs3uEe6CuLN4B
yNQwCgYIKoZIzj0EAwIDRwAwRAIge09+S5TZAlw5tgtiVvuERV6cT4mfutXIlwTb
+FYN/8oCIClDsqBklhB9KAelFiYt9+6FDj3z4KGVelYM5MdsO3pK
-----END CERTIFICATE-----`;
const RFC_ID = 'aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE';

const problem = (type: string, detail = 'no') => ({
  type: `urn:ietf:params:acme:error:${type}`,
  detail,
});
const problemOf = (step: Promise<unknown>) => step.catch((error: AcmeError) => error.problem);

test('the client reports what a CA answers', async (t) => {
  const { certificate: cert, key } = await siteCertificate(['127.0.0.1']);
  const answers: Record<string, Answer[]> = {};
  const payloads: [string, unknown][] = [];
  const server = createServer({ cert, key }, async (request, response) => {
    const { url = '', method } = request;
    if (method === 'POST') {
      const { payload } = (await json(request)) as { payload: string };
      if (payload) payloads.push([url, JSON.parse(Buffer.from(payload, 'base64url').toString())]);
    }
    const directory = {
      newNonce: `${at}/nonce`,
      newAccount: `${at}/new`,
      newOrder: `${at}/order`,
      renewalInfo: `${at}/advice/`,
    };
    const [status, body, headers] = answers[url]?.shift() ?? [200, directory];
    response.writeHead(status, { 'replay-nonce': 'n', ...headers }).end(JSON.stringify(body));
  }).listen(await reservePort(), '127.0.0.1');
  t.teardown(() => server.close().closeAllConnections());
  await once(server, 'listening');
  const at = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const client = acmeOnThread();
  const account = { directory: `${at}/dir`, roots: SITE_ROOT, key: (await client.newKey()).key };
  const session = { ...account, url: `${at}/account` };
  const order = (...given: Answer[]) => {
    answers['/order'] = given;
    return problemOf(client.order(session, 'a.test'));
  };

  answers['/new'] = [[200, {}, { location: session.url }]];
  t.equal(await client.register(account, 'new@example.com'), session.url);
  t.has(payloads.at(-1), ['/account', { contact: ['mailto:new@example.com'] }], 'a known key');
  await client.register(session, 'next@example.com');
  t.same(payloads.at(-1), ['/account', { contact: ['mailto:next@example.com'] }], 'a known URL');
  const created: Answer = [201, {}, { location: `${at}/1` }];
  t.equal(await order([400, problem('badNonce')], created), `${at}/1`);
  t.same(await order([429, problem('rateLimited', 'a\n\u001b[2Jb'), { 'retry-after': '7200' }]), {
    type: 'rateLimited',
    detail: 'a [2Jb',
    outcome: 'transient',
    retryAfterMs: 7_200_000,
  });
  const later = { 'retry-after': new Date(Date.now() + 3_600_000).toUTCString() };
  t.match(await order([503, 'busy', later]), { outcome: 'transient', retryAfterMs: /^3\d{6}$/ });
  t.has(await order([400, problem('caa')]), { type: 'caa', outcome: 'refused' });
  t.match(await order([302, '', { location: `${at}/dir` }]), { detail: /^status 302 from/ });
  const link = `https://ca.test/sfe/v1/unpause?jwt=${'a'.repeat(800)}`;
  t.same(await order([429, problem('rateLimited', `Please visit: ${link}`)]), {
    type: 'rateLimited',
    detail: `Please visit: ${link}`,
    outcome: 'transient',
  });

  const replace = async (...given: Answer[]) => {
    answers['/order'] = given;
    const before = payloads.length;
    await problemOf(client.order(session, 'a.test', RFC_CERTIFICATE));
    return payloads.slice(before).map(([, payload]) => (payload as { replaces?: string }).replaces);
  };
  t.same(await replace(created), [RFC_ID]);
  t.same(await replace([409, problem('alreadyReplaced')], created), [RFC_ID, undefined]);
  t.same(await replace([429, problem('rateLimited')], created), [RFC_ID]);
  const advise = (answer: Answer, pem = RFC_CERTIFICATE) => {
    answers[`/advice/${RFC_ID}`] = [answer];
    return problemOf(client.renewalAdvice(account, pem));
  };
  const suggestedWindow = { start: '1970-01-01T00:00:01Z', end: '1970-01-01T01:00:02+01:00' };
  const advice = { suggestedWindow, explanationURL: 'https://ca.test/\u001b' };
  t.same(await advise([200, advice, { 'retry-after': '60' }]), {
    window: { startMs: 1_000, endMs: 2_000 },
    explanation: 'https://ca.test/ ',
    retryAfterMs: 60_000,
  });
  const empty = { suggestedWindow: { ...suggestedWindow, end: suggestedWindow.start } };
  for (const body of [empty, null, 'text'])
    t.match(await advise([200, body]), { detail: /expected a start before an end$/ });
  t.has(await advise([404, problem('malformed')]), { outcome: 'refused' });
  t.equal(await advise([200, advice], cert), undefined, "a certificate without its issuer's key");
  answers['/dir'] = [
    [200, {}],
    [200, {}],
  ];
  t.equal(await advise([200, advice]), undefined, 'a CA without renewal information');
  t.same(await replace(created), [undefined]);

  const advance = (url: string, isAsked = false) =>
    problemOf(client.advance(session, { host: 'a.test', url, key, isAsked }));
  answers['/1'] = [
    [200, { status: 'processing' }, { 'retry-after': '3' }],
    [200, { status: 'invalid', authorizations: [`${at}/expired`] }],
  ];
  answers['/expired'] = [[404, problem('malformed')]];
  t.same(await advance(`${at}/1`), { waitMs: 3_000 });
  t.has(await advance(`${at}/1`), { detail: 'the order is invalid', outcome: 'refused' });
  const pending: Answer = [200, { status: 'pending', authorizations: [`${at}/name`] }];
  const challenges = [{ type: 'http-01', status: 'pending', url: `${at}/challenge` }];
  answers['/2'] = [pending, pending];
  answers['/name'] = answers['/2'].map(() => [200, { status: 'pending', challenges }]);
  answers['/challenge'] = [[400, problem('malformed', 'Cannot update a valid challenge')]];
  t.same(await advance(`${at}/2`), { waitMs: 0 }, 'a validation that has just ended is no failure');
  await advance(`${at}/2`, true);
  t.equal(payloads.filter(([url]) => url === '/challenge').length, 1, 'it is asked for once');
  t.match(await advance(at.replace('https', 'http')), { detail: /expected an https URL/ });
  t.equal(await client.findOrder(session, 'a.test'), undefined, 'a CA need not list orders');

  const untrusting = client.register({ ...account, roots: undefined }, undefined);
  const untrusted = await problemOf(untrusting);
  t.has(untrusted, { type: 'untrusted', outcome: 'transient' });
  t.match(untrusted, { detail: /certificate$/ }, "without Node's advice of its own flag");
  server.close().closeAllConnections();
  t.has(await order(), { type: 'unreachable', outcome: 'transient' });
});
