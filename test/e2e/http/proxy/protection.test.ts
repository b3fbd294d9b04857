// Tests that the options `from` and `auth` fail closed, with each supported HAProxy.

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect } from 'node:http2';
import { test } from 'tap';
import { describeRequest, echoServer } from '../../../support/http/echo-server.ts';
import { HAPROXY_VERSIONS, LoneProxy } from '../../../support/http/lone-proxy.ts';
import { canMakeLab } from '../../../support/lab/lab.ts';

const OFFICE = '10.7.1.9';
const basic = (credentials: string) => ({
  authorization: `Basic ${Buffer.from(credentials).toString('base64')}`,
});

/** Spellings of a protected path. Some server or framework reads each as /admin, or below it. */
const PATHS = `
  /admin /admin/ /admin/x /admin?x /admin#x /ADMIN /Admin/x /%61dmin /%41DMIN /adm%69n/x
  /%61%64%6d%69%6e /%2561dmin /%25%36%31dmin /%u0061dmin /%25u0061dmin /%c1%a1dmin /%e0%81%a1dmin
  //admin ///admin/x /./admin /%2e/admin /.//admin /x/../admin /x/%2e%2e/admin /x/.%2E/admin
  /x/..%2fadmin /x%2f..%2fadmin /x/..;/admin /x/..%3b/admin /x/..%20/admin /x/.../admin /../admin
  /%2fadmin /admin%2fx /admin%2Fx /\\admin /%5cadmin /x\\..\\admin /x%5c..%5cadmin /%c0%afadmin
  /admin;x /admin;x/y /;/admin /;x/admin /;%2fx/admin /admin%3bx /admin%3fx /admin%23x /admin.
  /admin../x /admin%2e /admin%20 /admin%20/x /%20admin /%20/admin /admin%09 /admin%00 /admin%0a
  /admin%0d%0a /admin%zz /%61dmin/% /admin/open/../x /admin/open/%2e%2e/x /admin/open/..;/x
  /admin/open%2f..%2fx /%61dmin/open /admin/OPEN /open/../admin /files/../admin /files/%2e%2e/admin
  admin ./admin *
  http://shop.test/admin http://SHOP.test:80/%61dmin https://shop.test//admin http://x@shop.test/admin
`
  .trim()
  .split(/\s+/);

/** Heads of requests that name the protected host or path in another place, or forge an address. */
const HEADS = [
  ...['SHOP.TEST', 'shop.test.', 'shop.test..', 'shop.test:80', 'shop.test.:443', 'shop.test:'],
  ...[' shop.test ', 'x@shop.test', 'shop.test,x', 'x, shop.test', 'shop%2etest', 'shop.test/x'],
  ...[
    'shop.test x',
    'shop.test\tx',
    'x\r\nHost: shop.test',
    'shop.test\r\nHost: x',
    'x\r\n shop.test',
  ],
]
  .map((host) => `GET /admin HTTP/1.1\r\nHost: ${host}`)
  .concat(
    'GET http://shop.test/admin HTTP/1.1\r\nHost: other.test',
    'GET http://other.test/admin HTTP/1.1\r\nHost: shop.test',
    'GET http://shop.test/admin HTTP/1.0',
    'GET /admin HTTP/1.0',
    'HEAD /admin HTTP/1.1\r\nHost: shop.test',
    'OPTIONS /admin HTTP/1.1\r\nHost: shop.test',
    'CONNECT shop.test:80 HTTP/1.1\r\nHost: shop.test:80',
    'GET /admin HTTP/1.1\r\nHost: shop.test\r\nUpgrade: websocket\r\nConnection: upgrade',
    `PROXY TCP4 ${OFFICE} 10.0.0.1 1 80\r\nGET /admin HTTP/1.1\r\nHost: shop.test`,
    ...[
      ...['X-Forwarded-For', 'X_Forwarded_For', 'X-Real-IP', 'True-Client-IP', 'CF-Connecting-IP'],
    ].map((name) => `GET /admin HTTP/1.1\r\nHost: shop.test\r\n${name}: ${OFFICE}`),
    `GET /admin HTTP/1.1\r\nHost: shop.test\r\nForwarded: for=${OFFICE}`,
  );

for (const version of HAPROXY_VERSIONS) {
  test(`protected routes of HAProxy ${version}`, {
    skip: !canMakeLab() && 'needs root',
  }, async (t) => {
    const proxy = await LoneProxy.start(t, version, { 'weft.http-trusted-proxy': '10.200.0.0/16' });
    const seen: string[] = [];
    const server = echoServer((request, response) => {
      seen.push(`${request.method} ${request.url}`);
      describeRequest(request, response);
    });
    await proxy.serve(server, 3000);
    const [stranger, office] = [proxy.client(), proxy.client(OFFICE)];
    const secrets = { staff: '# Staff\r\nann:pä:ss word\r\n\r\nbob:b\r\n' };
    const open = 'shop.test:3000 shop.test/admin/open:3000 shop.test/files:3000,strip *:3000';

    for (const guard of ['from=10.7.0.0/23', 'auth=staff']) {
      await t.test(`no spelling passes ${guard}`, async (t) => {
        await proxy.route([`${open} shop.test/admin:3000,${guard}`], { secrets });
        seen.length = 0;
        const heads = [...PATHS.map((path) => `GET ${path} HTTP/1.1\r\nHost: shop.test`), ...HEADS];
        for (const head of heads) {
          const answer = await proxy.exchange(`${head}\r\nConnection: close\r\n\r\n`);
          t.match(answer, /^HTTP\/1.1 40[0134] /, JSON.stringify(head));
        }
        const socket = await stranger.connect(80);
        const session = connect('http://shop.test', { createConnection: () => socket });
        const requests = [
          ...PATHS.filter((path) => path.startsWith('/')).map((path) => ({ ':path': path })),
          { ':path': '/admin', ':authority': 'shop.test', host: 'other.test' },
          { ':path': '/admin', ':authority': 'SHOP.test.:80' },
        ];
        for (const headers of requests) {
          const stream = session.request(headers).on('error', () => {});
          await new Promise((resolve) => stream.resume().on('close', resolve));
        }
        const [alive] = await once(session.request({ ':path': '/admin' }), 'response');
        t.ok([401, 403].includes(alive[':status']), 'the HTTP/2 connection has carried them all');
        session.destroy();
        t.same(seen, [], 'no task has seen any');
      });
    }

    await t.test('the open paths of the same service stay open', async (t) => {
      for (const path of [
        '/',
        '/administrator',
        '/a%20b/%C3%BC',
        '/x%2Fy',
        '/a;b',
        '//x',
        '/.env.x',
        '/admin/open/x',
        '/x?a=../admin',
      ])
        t.has(await stranger.get(`http://shop.test${path}`), { url: path }, path);
      const headers = {
        'x-original-url': '/admin',
        x_rewrite_url: '/admin',
        'x-forwarded-host': 'a',
      };
      for (const client of [stranger, proxy.client('10.200.0.1')]) {
        const reply = await client.get('http://shop.test/', { headers });
        t.notMatch(JSON.stringify(reply.headers), '/admin');
        t.equal(reply.headers?.['x-forwarded-host'], 'shop.test');
      }
    });

    await t.test('a prefix is protected however its owner has spelled it', async (t) => {
      const routes =
        'a.test:3000 a.test/Caf%C3%A9%20x:3000,from=::1 a.test/caf%c3%a9%20X/y:3000,from=::1';
      await proxy.route([routes]);
      for (const path of ['/Caf%C3%A9%20x', '/caf%c3%a9%20x/z', '/%43af%C3%A9%20X/Y'])
        t.has(await stranger.get(`http://a.test${path}`), { status: 403 }, path);
    });

    await t.test('a list admits exactly its addresses, of both families', async (t) => {
      await proxy.route([
        'a.test:3000,from=10.7.0.0/23,from=10.9.9.9,from=fd00:1:8000::/33',
        'b.test:3000,from=0.0.0.0/0',
      ]);
      const admitted = [
        '10.7.0.0',
        '10.7.1.255',
        '10.9.9.9',
        'fd00:1:8000::',
        'fd00:1:ffff::1',
        '::ffff:10.9.9.9',
      ];
      const refused = [
        '10.6.255.255',
        '10.7.2.0',
        '10.9.9.8',
        'fd00:1:7fff::1',
        'a07::',
        '253.0.0.1',
        'unknown',
        '',
      ];
      const cdn = proxy.client('10.200.0.1');
      const from = (address: string, host = 'a.test') =>
        cdn.get(`http://${host}`, { headers: { 'x-forwarded-for': address } });
      for (const address of admitted) t.has(await from(address), { status: 200 }, address);
      for (const address of refused) t.has(await from(address), { status: 403 }, address);
      t.has(await from(`${OFFICE}, 10.1.1.1`), { status: 403 }, 'a visitor forges earlier entries');
      t.has(await office.get('http://a.test'), { status: 200 });
      t.has(
        [await from('1.2.3.4', 'b.test'), await from('::1', 'b.test')],
        [{ status: 200 }, { status: 403 }],
      );
    });

    await t.test(
      "a subnet admits the hosts' loopback clients only if it lies within their network",
      async (t) => {
        for (const [from, statuses] of Object.entries({
          '10.0.0.0/8': [403, 403, 200],
          '10.79.0.0/23': [403, 403, 200],
          '10.0.0.0/8,from=10.79.0.2': [200, 403, 200],
          '10.0.0.0/8,from=10.79.0.0/24': [200, 200, 200],
          '0.0.0.0/0': [200, 200, 200],
        })) {
          await proxy.route([`a.test:3000,from=${from}`]);
          const replies = ['10.79.0.2', '10.79.0.3', '10.79.1.1'].map((source) =>
            proxy.client(source).get('http://a.test'),
          );
          t.same(
            (await Promise.all(replies)).map(({ status }) => status),
            statuses,
            from,
          );
        }
      },
    );

    await t.test('a password is that of the route, and is asked for only over TLS', async (t) => {
      const routes = ['a.test:3000,auth=staff b.test:3000,auth=other c.test:3000,auth=gone'];
      const certified = ['a.test', 'b.test', 'c.test'];
      await proxy.route(routes, { secrets: { ...secrets, other: 'eve:e' }, certified });
      const status = async (host: string, headers: Record<string, string>) =>
        (await stranger.get(`https://${host}`, { headers })).status;
      t.has(await stranger.get('http://a.test'), { status: 308 });
      t.has(await stranger.get('https://a.test'), {
        status: 401,
        responseHeaders: { 'www-authenticate': 'Basic realm="a.test", charset="UTF-8"' },
      });
      for (const valid of ['ann:pä:ss word', 'bob:b'])
        t.equal(await status('a.test', basic(valid)), 200);
      t.equal(await status('a.test', { authorization: `bASIC  ${btoa('bob:b')}` }), 200);
      for (const wrong of [
        'bob:B',
        'bob:',
        'bob:b\r',
        'bob:b\0',
        'bob',
        ':',
        '',
        'eve:e',
        '# Staff',
      ])
        t.equal(await status('a.test', basic(wrong)), 401, JSON.stringify(wrong));
      for (const authorization of ['Basic', 'Basic !', `Bearer ${btoa('bob:b')}`])
        t.equal(await status('a.test', { authorization }), 401, authorization);
      t.equal(await status('c.test', basic('bob:b')), 401, 'a secret that is gone admits nobody');
    });

    await t.test('a CA reaches a private name', async (t) => {
      await proxy.route(['a.test:3000,from=::1,auth=staff'], { secrets, certified: [] });
      t.has(await stranger.get('http://a.test/.well-known/acme-challenge/x'), { body: 'x.print' });
    });
  });
}

for (const version of HAPROXY_VERSIONS) {
  test(`a request meets one protection while the map of HAProxy ${version} changes`, {
    skip: !canMakeLab() && 'needs root',
  }, async (t) => {
    const proxy = await LoneProxy.start(t, version);
    // A redirect needs no task, so the proxy spends its time between the lookups.
    const change = (protection: string) =>
      proxy.route([`a.test:3000 a.test/admin:3000,${protection},redirect=http://b.test`], {
        secrets: { staff: 'ann:secret' },
      });
    await change('auth=staff');
    const head = `GET /admin HTTP/1.1\r\nHost: a.test\r\nAuthorization: ${basic('ann:secret').authorization}\r\n`;
    const requests = `${`${head}\r\n`.repeat(500)}${head}Connection: close\r\n\r\n`;
    const answers = new Set<string>();
    let isChanging = true;
    const visit = async () => {
      while (isChanging) {
        const text = await proxy.exchange(requests, OFFICE);
        for (const line of text.match(/^(HTTP\/1.1 \d+|location: \S*)/gm) ?? []) answers.add(line);
      }
    };
    const visits = Array.from({ length: 4 }, visit);
    for (let round = 0; round < 100; round += 1) {
      for (const protection of [`from=${OFFICE}`, 'auth=staff']) await change(protection);
    }
    isChanging = false;
    await Promise.all(visits);
    t.same([...answers], ['HTTP/1.1 308', 'location: http://b.test/admin']);
  });

  test(`HAProxy ${version} denies a request whose options have left the map`, {
    skip: !canMakeLab() && 'needs root',
  }, async (t) => {
    const proxy = await LoneProxy.start(t, version);
    await proxy.serve(echoServer(), 3000);
    await proxy.route(['a.test:3000 a.test/admin:3000,from=::1 *:3000']);
    const statuses = () =>
      Promise.all(
        ['a.test/x', 'b.test/x', 'a.test/admin', 'a.test/%61dmin'].map(
          async (url) => (await proxy.client().get(`http://${url}`)).status,
        ),
      );
    t.same(await statuses(), [200, 200, 403, 403]);
    await proxy.socket.setMap(proxy.entries.filter((entry) => !entry.startsWith('@')));
    t.same(await statuses(), [403, 403, 403, 403]);
  });
}

test('an older configuration serves no route of a protected service', {
  skip: !canMakeLab() && 'needs root',
}, async (t) => {
  const config = readFileSync('test/fixtures/haproxy-0.3.0.cfg', 'utf8');
  const proxy = await LoneProxy.start(t, '3.0', {}, config);
  await proxy.serve(echoServer(), 3000);
  await proxy.route([
    'shop.test:3000 shop.test/admin:3000,from=::1',
    'blog.test:3000 zip.test:3000,compress',
  ]);
  const statuses = {
    'shop.test/admin': 404,
    'shop.test/%61dmin': 404,
    'blog.test': 200,
    'zip.test': 200,
  };
  for (const [url, status] of Object.entries(statuses))
    t.has(await proxy.client().get(`http://${url}`), { status }, url);
});
