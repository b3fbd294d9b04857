// Tests the options of routes that change a request or its response, with each supported HAProxy.
import { once } from 'node:events';
import { createServer as createH2cServer, createSecureServer } from 'node:http2';
import { createServer as createTlsServer } from 'node:https';
import { buffer } from 'node:stream/consumers';
import { gunzipSync } from 'node:zlib';
import { test } from 'tap';
import { ROUTE_HEADERS } from '../../../../src/protocol/options/route-options.ts';
import { describeRequest, echoServer } from '../../../support/http/echo-server.ts';
import { HAPROXY_VERSIONS, LoneProxy } from '../../../support/http/lone-proxy.ts';
import { siteCertificate } from '../../../support/http/site-certificates.ts';
import { eventually } from '../../../support/lab/cluster.ts';
import { canMakeLab } from '../../../support/lab/lab.ts';

const CHALLENGES = '/.well-known/acme-challenge';

for (const version of HAPROXY_VERSIONS) {
  test(`options of routes with HAProxy ${version}`, {
    skip: !canMakeLab() && 'needs root',
  }, async (t) => {
    const proxy = await LoneProxy.start(t, version);
    await proxy.serve(echoServer(), 3000);
    const client = proxy.client();

    await t.test('the default route gets what no other route matches', async (t) => {
      await proxy.route(['*:3000', 'a.test/api:3000 *.b.test:3000', '*/x:3000'], { certified: [] });
      for (const [url, service] of Object.entries({
        'other.test': '1',
        'a.test/y': '1',
        '10.0.0.1': '1',
        'c.d.b.test/x': '3',
      }))
        t.has(await client.get(`http://${url}`), { service }, url);
      for (const url of ['a.test/api', 'c.b.test/x'])
        t.match(await client.get(`http://${url}`), { status: 503, body: /no certificate/ });
    });

    await t.test('plain HTTP serves one route of a host with a certificate', async (t) => {
      await proxy.route(['a.test:3000 a.test/feed:3000,plain'], { certified: ['a.test'] });
      for (const [url, status] of Object.entries({
        'http://a.test': 308,
        'http://a.test/feed': 200,
        'https://a.test/feed': 200,
      }))
        t.has(await client.get(url), { status }, url);
    });

    await t.test('a stripped prefix leaves one slash and the query', async (t) => {
      const odd = "/a$(b)'.+";
      await proxy.route([`a.test/api/v1:3000,strip a.test${odd}:3000,strip`], {
        certified: ['a.test'],
      });
      for (const [path, url] of Object.entries({
        '/api/v1': '/',
        '/api/v1/': '/',
        '/api/v1?x=/api/v1': '/?x=/api/v1',
        '/api/v1//evil.test': '/evil.test',
        '/api/v1/api/v1/%7C|x?y': '/api/v1/%7C|x?y',
        [`${odd}/x`]: '/x',
      }))
        t.has(await client.get(`https://a.test${path}`), { url }, path);
      const viaH2 = await proxy.run(
        'curl',
        '-sk',
        '--http2',
        '--noproxy',
        '*',
        '--connect-to',
        '::10.0.0.1:',
        'https://a.test/api/v1/x?y',
      );
      t.has(JSON.parse(viaH2), { url: '/x?y', headers: { 'x-forwarded-prefix': '/api/v1' } });
    });

    await t.test('a redirect keeps the path and the query', async (t) => {
      await proxy.route([
        'www.a.test:1,redirect=https://a.test/ a.test/old:1,strip,redirect=/new%20,temporary',
      ]);
      for (const [url, status, location] of [
        ['www.a.test/p?q=%20', 308, 'https://a.test/p?q=%20'],
        ['www.a.test//evil.test', 308, 'https://a.test//evil.test'],
        ['a.test/old/p?q', 307, '/new%20/p?q'],
      ] as const)
        t.has(await client.get(`http://${url}`), { status, responseHeaders: { location } });
    });

    await t.test("headers replace the task's, also in the proxy's own responses", async (t) => {
      const policy = `default-src 'self', "%[src]" $HOME \\ #x`;
      const all = ROUTE_HEADERS.map((name) => `header=${name}:of-${name}`).join();
      const own = `header=${JSON.stringify(`Content-Security-Policy: ${policy}`)},header=Server:`;
      await proxy.route([
        `a.test:3000,${own} b.test:3000,${all} c.test:3000 down.test:1,${own} a.test/x:1,from=::1,${own}`,
      ]);
      for (const [url, status] of Object.entries({
        'a.test': 200,
        'down.test': 503,
        'a.test/x': 403,
      })) {
        const reply = await client.get(`http://${url}`);
        t.same(
          [
            reply.status,
            reply.responseHeaders['content-security-policy'],
            reply.responseHeaders.server,
          ],
          [status, policy, undefined],
        );
      }
      t.has(
        (await client.get('http://b.test')).responseHeaders,
        Object.fromEntries(ROUTE_HEADERS.map((name) => [name, `of-${name}`])),
      );
      t.has((await client.get('http://c.test')).responseHeaders, { server: 'echo' });
    });

    await t.test('compression is for its route, and for clients that accept it', async (t) => {
      for (const balancing of [undefined, { policy: 'client' } as const]) {
        await proxy.route(['a.test:3000,compress b.test:3000'], { balancing });
        const headers = { 'accept-encoding': 'gzip', filler: 'x'.repeat(5_000) };
        const [response] = await once(
          client.open('http://a.test/z', { headers }).end(),
          'response',
        );
        const body = await buffer(response);
        t.ok(body.length < 1_000);
        t.has(JSON.parse(gunzipSync(body).toString()), { url: '/z' });
        t.match(response.headers.vary, /accept-encoding/i);
        t.has(await client.get('http://b.test', { headers }), { service: '1' });
        t.has(await client.get('http://a.test'), { service: '1' });
      }
    });

    await t.test('tasks may speak HTTPS or h2c, with a connection per request', async (t) => {
      const { certificate: cert, key } = await siteCertificate(['task.invalid']);
      const names: unknown[] = [];
      const tls = createTlsServer({ cert, key }, describeRequest);
      tls.on('secureConnection', ({ servername }) => names.push(servername));
      const servers = [
        tls,
        createSecureServer({ cert, key }, describeRequest as never),
        createH2cServer(describeRequest as never),
      ];
      for (const [at, server] of servers.entries()) await proxy.serve(server, 3001 + at);
      for (const balancing of [undefined, { policy: 'client' } as const]) {
        await proxy.route(
          ['0.test:3001,scheme=https 1.test:3002,scheme=https,compress 2.test:3003,scheme=h2c'],
          { balancing },
        );
        for (const [at, httpVersion] of ['1.1', '2.0', '2.0'].entries()) {
          const server = servers[at]!;
          let connections = 0;
          server.on('connection', () => (connections += 1));
          for (const _ of [1, 2, 3]) t.has(await client.get(`http://${at}.test`), { httpVersion });
          t.equal(connections, 3);
          await eventually(
            'the connections end',
            () =>
              new Promise<true | undefined>((resolve) =>
                server.getConnections((_, count) => resolve(count === 0 || undefined)),
              ),
            5_000,
          );
        }
      }
      t.same(new Set(names), new Set(['0.test']));
    });

    await t.test("a task answers its own challenges, and the proxy the leader's", async (t) => {
      await proxy.serve(
        echoServer((_, response) => response.end('task')),
        3010,
      );
      await proxy.route(
        [`mail.test${CHALLENGES}:3010 idle.test${CHALLENGES}:1`, 'mail.test:3000 a.test:3000'],
        { certified: ['a.test'] },
      );
      for (const [host, token, body] of [
        ['mail', 'own', 'task'],
        ['mail', 'leaders', 'task'],
        ['mail', 'weft-name-check', 'weft-name-check.print'],
        ['mail', 'leader', 'leader.print'],
        ['idle', 'leader', 'leader.print'],
        ['a', 'own', 'own.print'],
      ])
        t.has(await client.get(`http://${host}.test${CHALLENGES}/${token}`), { status: 200, body });
    });
  });
}
