// Tests the proxy behind a CDN or a load balancer, with each supported HAProxy.
import { test } from 'tap';
import { echoServer } from '../../../support/http/echo-server.ts';
import { HAPROXY_VERSIONS, LoneProxy } from '../../../support/http/lone-proxy.ts';
import { canMakeLab } from '../../../support/lab/lab.ts';

const [CDN, BALANCER, VISITOR] = ['10.200.0.1', '10.201.0.1', '198.51.100.7'];
const LABELS = {
  'weft.http-trusted-proxy': '10.200.0.0/16,2001:db8:cd::/48',
  'weft.http-proxy-protocol': BALANCER,
};

for (const version of HAPROXY_VERSIONS) {
  test(`HAProxy ${version} behind other devices`, {
    skip: !canMakeLab() && 'needs root',
  }, async (t) => {
    const proxy = await LoneProxy.start(t, version, LABELS);
    await proxy.serve(echoServer(), 3000);
    await proxy.route(['a.test:3000 new.test:3000 plain.test:3000,plain'], {
      certified: ['a.test'],
    });
    const [cdn, stranger] = [proxy.client(CDN), proxy.client()];
    const claims = {
      'x-forwarded-for': VISITOR,
      'x-forwarded-proto': 'https',
      'x-forwarded-user': 'ann',
      'x-forwarded-port': '8443',
    };
    const curl = (...args: string[]) => proxy.run('curl', '-sS', '--noproxy', '*', ...args);

    await t.test('a trusted device decides the scheme, and keeps its headers', async (t) => {
      for (const host of ['a.test', 'new.test']) {
        const headers = { ...claims, x_forwarded_for: 'x', forwarded: 'x', 'x-real-ip': 'x' };
        t.same((await cdn.get(`http://${host}`, { headers })).headers, {
          ...{ host, connection: 'close', 'x-forwarded-host': host, 'x-real-ip': VISITOR },
          ...claims,
        });
      }
      const redirect = { status: 308, responseHeaders: { location: 'https://a.test/p?q' } };
      t.has(
        await cdn.get('https://a.test/p?q', { headers: { 'x-forwarded-proto': 'http' } }),
        redirect,
      );
      t.has(await cdn.get('http://a.test/p?q', { headers: { host: 'A.test:80' } }), redirect);
    });

    await t.test('the headers of any other client stay untrusted', async (t) => {
      t.has(await stranger.get('http://a.test', { headers: claims }), { status: 308 });
      t.same((await stranger.get('https://a.test', { headers: claims })).headers, {
        ...{ host: 'a.test', connection: 'close', 'x-forwarded-host': 'a.test' },
        ...{ 'x-real-ip': '10.1.1.1', 'x-forwarded-for': '10.1.1.1' },
        ...{ 'x-forwarded-proto': 'https', 'x-forwarded-port': '443' },
      });
    });

    await t.test(
      'the visitor is the last untrusted address, for each request of a connection',
      async (t) => {
        const before = cdn.connections;
        for (const [chain, visitor] of [
          [`1.1.1.1, ${VISITOR}`, VISITOR],
          [undefined, CDN],
          [`1.1.1.1, ${VISITOR}, 2001:db8:cd::1,10.200.3.3`, VISITOR],
          ['10.200.3.3', '10.200.3.3'],
          [`${VISITOR}:4711`, VISITOR],
          ['[2001:db8::7]:4711', '2001:db8::7'],
          ['2001:db8::7', '2001:db8::7'],
          [`${VISITOR}, unknown`, '0.0.0.0'],
        ]) {
          const headers = chain === undefined ? {} : { 'x-forwarded-for': chain };
          const reply = await cdn.get('http://plain.test', { headers });
          t.has(
            reply.headers,
            { 'x-forwarded-for': visitor, 'x-forwarded-port': '80' },
            `${chain}`,
          );
        }
        t.equal(cdn.connections - before, 1);
      },
    );

    await t.test(
      'a listed balancer must use the PROXY protocol, and no other client can',
      async (t) => {
        const request = `GET / HTTP/1.1\r\nHost: plain.test\r\nX-Forwarded-For: 1.1.1.1\r\nConnection: close\r\n\r\n`;
        const from = (address: string) => `PROXY TCP4 ${address} 10.0.0.1 1 80\r\n${request}`;
        t.match(await proxy.exchange(from(VISITOR), BALANCER), `"x-forwarded-for":"${VISITOR}"`);
        t.match(await proxy.exchange(from(CDN), BALANCER), '"x-forwarded-for":"1.1.1.1"');
        const binary = Buffer.from(
          '0d0a0d0a000d0a515549540a2111000cc63364070a00000100010050',
          'hex',
        ).toString('latin1');
        t.match(
          await proxy.exchange(binary + request, BALANCER),
          `"x-forwarded-for":"${VISITOR}"`,
          'version 2',
        );
        t.equal(await proxy.exchange(request, BALANCER), '');
        t.match(await proxy.exchange(from(VISITOR)), /^HTTP\/1.1 400/);
        const flags = [
          '-k',
          '--interface',
          BALANCER,
          '--haproxy-protocol',
          '--connect-to',
          '::10.0.0.1:',
        ];
        t.has(JSON.parse(await curl(...flags, 'https://a.test')), { service: '1' }, 'with TLS');
      },
    );

    await t.test('TLS works without a name, and for a name without a certificate', async (t) => {
      t.has(JSON.parse(await curl('-k', '-H', 'Host: a.test', 'https://10.0.0.1')), {
        service: '1',
      });
      t.equal(await curl('-k', 'https://10.0.0.1/.well-known/weft/health'), 'ok\n');
      const challenge = 'https://new.test/.well-known/acme-challenge/token';
      t.equal(await curl('-k', '--connect-to', '::10.0.0.1:', challenge), 'token.print');
      await t.rejects(stranger.certificate('new.test'), { code: 'ERR_TLS_CERT_ALTNAME_INVALID' });
      t.equal((await stranger.certificate('a.test')).subjectaltname, 'DNS:a.test');
    });
  });
}
