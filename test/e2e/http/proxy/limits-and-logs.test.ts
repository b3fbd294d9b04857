// Tests the proxy's limits, its log, and clients that leave, with each supported HAProxy.
import { EventEmitter, once } from 'node:events';
import { connect } from 'node:http2';
import { test } from 'tap';
import { FAILURE_RING } from '../../../../src/protocol/http-protocol.ts';
import { CONFIG_SETTINGS } from '../../../../src/protocol/options/proxy-settings.ts';
import { describeRequest, echoServer } from '../../../support/http/echo-server.ts';
import { HAPROXY_VERSIONS, LoneProxy } from '../../../support/http/lone-proxy.ts';
import { eventually } from '../../../support/lab/cluster.ts';
import { canMakeLab } from '../../../support/lab/lab.ts';

const skip = !canMakeLab() && 'needs root';
const CANARY = { canary: {} } as never;

for (const version of HAPROXY_VERSIONS) {
  test(`HAProxy ${version} starts without warnings`, { skip }, async (t) => {
    const { TrustedProxies, ProxyProtocol, AccessLog } = CONFIG_SETTINGS;
    const all = {
      [TrustedProxies.label]: '10.2.0.0/16',
      [ProxyProtocol.label]: '10.3.0.0/16',
      [AccessLog.label]: 'on',
    };
    for (const labels of [{}, all]) t.same((await LoneProxy.start(t, version, labels)).errors, []);
  });

  test(`limits and errors of HAProxy ${version}`, { skip }, async (t) => {
    const proxy = await LoneProxy.start(t, version);
    const task = new EventEmitter();
    const server = echoServer((request, response) => {
      const [url = ''] = request.url!.split('?');
      if (url === '/links') response.setHeader('link', Array(490).fill('</a>'));
      if (url === '/cut') return request.socket.destroy();
      if (url === '/500') return response.writeHead(500).end();
      if (!url.startsWith('/quiet')) return describeRequest(request, response);
      if (url === '/quiet-stream') response.flushHeaders();
      response.on('close', () => task.emit('left'));
      return task.emit('asked');
    });
    await proxy.serve(server, 3000);
    await proxy.route(['a.test:3000 down.test:1 a.test/private:3000,from=::1'], {
      balancing: CANARY,
    });
    const client = proxy.client();
    const h2 = async () => {
      const socket = await client.connect(80);
      const options = { createConnection: () => socket, maxSendHeaderBlockLength: 2 ** 20 };
      return connect('http://a.test', options).on('error', () => {});
    };
    const failures = async () =>
      (await proxy.socket.send(`show events ${FAILURE_RING}`)).match(/<.*>/g) ?? [];

    await t.test('headers may have 60,000 bytes, and 500 fields', async (t) => {
      const cookie = Array.from({ length: 150 }, (_, at) => `c${at}=${'x'.repeat(394)}`);
      const reply = await client.get('http://a.test', { headers: { cookie: cookie.join('; ') } });
      t.equal(reply.headers?.cookie, cookie.join('; '));
      const session = await h2();
      t.has((await once(session.request({ cookie }), 'response'))[0], { ':status': 200 });
      session.destroy();
      t.has(await client.get('http://a.test/links'), { status: 200 });
      t.same(proxy.log, [], 'success leaves no line');
    });

    await t.test(
      'a request ends at the task when its client leaves, and is no failure of a canary',
      async (t) => {
        for (const path of ['/quiet', '/quiet-stream']) {
          const session = await h2();
          const starts = [
            () => client.open(`http://a.test${path}`).end(),
            () => session.request({ ':path': path }),
            () => session.request({ ':path': path }).on('error', () => {}) && session,
          ];
          for (const start of starts) {
            const request = start().on('error', () => {});
            await once(task, 'asked');
            if (path === '/quiet-stream') await client.get('http://a.test');
            request.destroy();
            await t.resolves(once(task, 'left', { signal: AbortSignal.timeout(10_000) }));
          }
        }
        t.same(await failures(), []);
      },
    );

    await t.test("the log has the proxy's own errors, with a reason", async (t) => {
      for (const url of [
        'a.test/500',
        'a.test/.well-known/weft/health',
        'a.test/.well-known/acme-challenge/x',
      ])
        await client.get(`http://${url}`);
      t.match(await failures(), [/^<10\.0\.9\.1 \d+ \d{13} \d{13}>$/]);
      for (const [url, status, state, reason] of [
        ['down.test/1', 503, 'SC', 'No task has accepted the connection'],
        [
          'a.test/cut',
          502,
          'SH',
          'The task has closed the connection or has sent an invalid response',
        ],
        ['none.test/2', 404, 'PR', 'No service has this host name and path'],
        ['a.test/private', 403, 'PR', 'This address may not use the route'],
      ] as const) {
        const { hostname: host, pathname: path } = new URL(`http://${url}`);
        await proxy.client().get(`http://${url}?token=secret`);
        const entry = await proxy.logged('path', path);
        t.has(entry, { client: '10.1.1.1', method: 'GET', host, status, state, reason });
        t.ok(Math.abs(Date.parse(String(entry.time)) - Date.now()) < 60_000);
      }
      await proxy.exchange('NO HTTP\r\n\r\n');
      await proxy.logged('reason', 'The request is invalid or too large');
      t.notMatch(proxy.log.join(), /secret|"\/500|well-known/);
      t.match(proxy.log.join(), '"path":"/cut"', 'grep finds a path');
    });

    await t.test('a reset between the handshake and the request gives 503', async (t) => {
      const chain = 'type filter hook input priority 0; tcp dport 3000 tcp flags syn drop';
      await proxy.run('nft', `table inet slow { chain in { ${chain}; }; }`);
      const reply = proxy.client().get('http://a.test/early');
      await eventually('the proxy has sent its SYN', async () => {
        return (await proxy.run('ss', '-Htn', 'state', 'syn-sent')).includes(':3000') || undefined;
      });
      process.kill(proxy.pid, 'SIGSTOP');
      await proxy.run('nft', 'delete table inet slow');
      const [socket] = await once(server, 'connection');
      await once(socket.resetAndDestroy(), 'close');
      process.kill(proxy.pid, 'SIGCONT');
      t.has(await reply, { status: 503 });
    });
  });

  test(`the access log of HAProxy ${version} keeps a client's text as text`, {
    skip,
  }, async (t) => {
    const proxy = await LoneProxy.start(t, version, { 'weft.http-access-log': 'on' });
    await proxy.serve(echoServer(), 3000);
    await proxy.route(['a.test:3000']);
    const agent = '"},\\ \t\x1b[2J\x7f %[src] \u009b\u202eü';
    const bytes = Buffer.from(agent).toString('latin1');
    const path = '/"\\%0a';
    for (const [at, text] of [bytes, '\xff\xc3', 'ü'.repeat(9_000)].entries())
      await proxy.exchange(
        `GET ${path}${at} HTTP/1.1\r\nHost: a.test\r\nUser-Agent: ${text}\r\nReferer: ${text}\r\nConnection: close\r\n\r\n`,
      );
    await proxy.client().get('http://a.test/fine', {
      headers: { 'user-agent': 'curl', referer: 'http://b.test/p?token=x' },
    });
    t.has(await proxy.logged('path', '/fine'), {
      status: 200,
      agent: 'curl',
      referer: 'http://b.test/p',
      state: '--',
    });
    t.has(await proxy.logged('path', `${path}0`), { agent });
    t.equal(proxy.log.length, 4);
    for (const line of proxy.log) t.match(line, /^\{[ -~]+\}$/);
  });
}
