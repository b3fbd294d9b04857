// Tests grpc-js and Chromium as the clients of each supported HAProxy.
import { test } from 'tap';
import { describeRequest, echoServer } from '../../../support/http/echo-server.ts';
import { checkGrpc, GRPC_HOSTS, GRPC_ROUTES, serveGrpc } from '../../../support/http/grpc-site.ts';
import { HAPROXY_VERSIONS, LoneProxy } from '../../../support/http/lone-proxy.ts';
import { SITE_ROOT } from '../../../support/http/site-certificates.ts';
import { hasBrowser, launchBrowser, openTab } from '../../../support/lab/browser.ts';
import { canMakeLab } from '../../../support/lab/lab.ts';
import { enterNetns } from '../../../support/lab/own-netns.ts';
import { seededBytes } from '../../../support/seed.ts';

const SITE = 'a.test';
const randomBytes = seededBytes();
/** 30 KB in few and in many cookies. Chromium sends each as a field, and keeps up to 180. */
const JARS = [
  { count: 8, bytes: 3_900 },
  { count: 150, bytes: 208 },
].map(({ count, bytes }) =>
  Array.from(
    { length: count },
    (_, at) => `c${at}=${randomBytes(bytes * 0.75).toString('base64url')}`,
  ),
);

for (const version of HAPROXY_VERSIONS) {
  test(`real clients with HAProxy ${version}`, {
    skip: !canMakeLab() && 'needs root',
    timeout: 200_000,
  }, async (t) => {
    const proxy = await LoneProxy.start(t, version);
    await proxy.route([GRPC_ROUTES, `${SITE}:3000 ${SITE}/admin:3000,auth=staff`], {
      certified: [...GRPC_HOSTS, SITE],
      secrets: { staff: 'zoë:pass: wörd\n' },
    });

    await t.test('gRPC', async (t) => {
      enterNetns(t, proxy.netns);
      const server = await serveGrpc();
      t.teardown(() => server.forceShutdown());
      await checkGrpc(t, '10.0.0.1', SITE_ROOT);
    });

    await t.test(
      'Chromium',
      { skip: !hasBrowser() && 'needs chromium-headless-shell' },
      async (t) => {
        const server = echoServer((request, response) => {
          const jar = /^\/sign-in\/(\d)$/.exec(request.url ?? '')?.[1];
          const cookies = JARS[Number(jar)]?.map((cookie) => `${cookie}; Path=/; Secure`);
          if (cookies === undefined) describeRequest(request, response);
          else response.writeHead(303, { location: '/home', 'set-cookie': cookies }).end();
        });
        await proxy.serve(server, 3000);
        const browser = await launchBrowser(proxy.netns, { [SITE]: '10.0.0.1' });
        t.teardown(() => browser.close());
        const visit = async (path: string, password?: string) => {
          const { page } = await openTab(browser, `https://${SITE}${path}`, {
            ignoreHTTPSErrors: true,
            ...(password && { httpCredentials: { username: 'zoë', password } }),
          });
          const { nextHopProtocol, responseStatus } = await page.evaluate<Record<string, unknown>>(
            'performance.getEntries()[0].toJSON()',
          );
          const body = await page.innerText('pre');
          return { outcome: `${nextHopProtocol} ${responseStatus}`, body };
        };

        for (const [at, jar] of JARS.entries()) {
          const { outcome, body } = await visit(`/sign-in/${at}`);
          t.equal(outcome, 'h2 200');
          const { cookie } = JSON.parse(body).headers;
          t.ok(cookie.length > 30 * 1_024, `${cookie.length} bytes of cookies`);
          t.same(cookie.split('; ').sort(), jar.toSorted());
        }

        // Chromium sends a password only after a challenge that it understands.
        t.match(await visit('/admin', 'pass: wörd'), { outcome: 'h2 200', body: '"url":"/admin"' });
        t.match(await visit('/admin', 'wrong'), { outcome: 'h2 401', body: 'needs a user name' });
      },
    );
  });
}
