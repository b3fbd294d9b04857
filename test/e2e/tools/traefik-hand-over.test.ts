// Runs the files and commands of docs/guide/traefik.md, with the real Traefik behind the real
// HAProxy. The application and the authentication service are processes.
import { test } from 'tap';
import { startEngineCluster, stopEngines } from '../../support/docker/engine-hosts.ts';
import { importTraefik } from '../../support/docker/traefik-image.ts';
import { readGuide, stepsOf } from '../../support/guide-steps.ts';
import {
  createCertificateSecret,
  SITE_ROOT,
  siteCertificate,
} from '../../support/http/site-certificates.ts';
import { createSite, SITE_COMMAND, SITE_PORT, SiteClient } from '../../support/http/site-client.ts';
import { WEFT } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { commandsIn } from '../../support/lab/netns-commands.ts';
import { runningTasks } from '../../support/lab/services.ts';

const STEP_MS = 240_000;
const WIKI = 'https://wiki.example.com';
const FORGED = '198.51.100.7';
/** Authentication service that admits one cookie, and shows the others what it has been told. */
const SIGN_IN = `require('node:http').createServer(({ headers }, response) => {
  if (headers.cookie === 'session=ann') response.writeHead(200, { 'x-user': 'ann' }).end();
  else response.writeHead(401, { 'content-type': 'application/json' }).end(JSON.stringify({ headers }));
}).listen(4181)`;

/** Runs `site-server.mjs` as the application, with two more routers. */
function withProcess(step: string, visitor: string): string {
  const labels = [
    'weft.runtime: process',
    'traefik.http.routers.office.rule: Host(`office.test`)',
    'traefik.http.routers.office.middlewares: office',
    `traefik.http.middlewares.office.ipallowlist.sourcerange: ${visitor}`,
    'traefik.http.middlewares.office.ipallowlist.ipstrategy.depth: "1"',
    'traefik.http.routers.rest.rule: Host(`rest.test`)',
    'traefik.http.routers.rest.middlewares: limit',
    'traefik.http.middlewares.limit.ratelimit.average: "1"',
    'traefik.http.middlewares.limit.ratelimit.period: 1h',
    'traefik.http.middlewares.limit.ratelimit.sourcecriterion.ipstrategy.depth: "1"',
  ];
  return step
    .replace('image: wiki:1', `command: ${JSON.stringify(SITE_COMMAND)}`)
    .replace('labels:', ['labels:', ...labels].join('\n        '));
}

test('the guide hands names to Traefik', {
  skip: !canMakeLab() && 'needs root',
  timeout: 600_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster = await startEngineCluster(lab, 2, { images: [] });
  const { hosts, manager } = cluster;
  t.teardown(() => stopEngines(hosts));
  const [outside, stranger] = [lab.addHost('outside'), lab.addHost('stranger')];
  const { pem } = await siteCertificate(['*.example.com']);
  await createCertificateSecret(cluster, 'sites', pem);
  await Promise.all([
    importTraefik(hosts[0]!.engine),
    manager.weft('http', 'enable', '--runtime', 'process', '--no-acme'),
  ]);
  const script = [
    `weft() { '${process.execPath}' '${WEFT}' -H unix://${manager.socket} "$@"; }; cd ${lab.folder}`,
    ...stepsOf(readGuide('traefik.md')).map(({ command }) => withProcess(command, outside.address)),
  ];
  await lab.exec(manager.host, ['sh', '-ec', script.join('\n')], STEP_MS);
  const signIn = ['--name', 'sign-in', '--network', 'public', process.execPath, '-e', SIGN_IN];
  await Promise.all([
    manager.weft('service', 'create', '--runtime', 'process', '--detach', ...signIn),
    createSite(manager, 'shop', '--http', `shop.example.com:${SITE_PORT}`),
  ]);
  t.match(await manager.list('service', 'ls', '--filter', 'name=edge'), [{ Ports: /^$/ }]);
  const clientOf = (from: typeof outside, address: string) => {
    const client = new SiteClient(from, address, { ca: SITE_ROOT });
    t.teardown(() => client.close());
    return client;
  };
  const forged = {
    'x-forwarded-for': FORGED,
    'x-real-ip': FORGED,
    'x-forwarded-proto': 'http',
    'x-forwarded-host': FORGED,
    'x-forwarded-uri': `/${FORGED}`,
    forwarded: `for=${FORGED}`,
    'x-user': FORGED,
  };
  const visitor = {
    'x-real-ip': outside.address,
    'x-forwarded-proto': 'https',
    'x-forwarded-host': 'wiki.example.com',
  };

  // Traefik runs on the first host.
  for (const { host } of hosts) {
    await t.test(`through the proxy of ${host.name}`, async (t) => {
      const client = clientOf(outside, host.address);
      await client.until(`${WIKI}/`, 401, STEP_MS);
      const refused = await client.get(`${WIKI}/w/home?a`, { headers: forged });
      t.has(refused, { status: 401, headers: { ...visitor, 'x-forwarded-uri': '/w/home?a' } });
      t.notMatch(refused.body.replace(/"x-user":"[^"]*"/, ''), FORGED);

      const headers = { ...forged, cookie: 'session=ann' };
      const page = await client.get(`${WIKI}/w/home?a`, { headers });
      t.has(page, { url: '/pages/home?a', headers: { ...visitor, 'x-user': 'ann' } });
      const [first, ...proxies] = `${page.headers?.['x-forwarded-for']}`.split(', ');
      t.same([first, proxies.length], [outside.address, 1]);
      t.notMatch(page.body, FORGED);

      t.has(await client.until('https://shop.example.com/'), {
        service: 'shop',
        headers: { 'x-forwarded-for': outside.address },
      });
    });
  }

  await t.test('on the default route, middlewares tell visitors apart', async (t) => {
    const { address } = hosts[1]!.host;
    const [known, other] = [clientOf(outside, address), clientOf(stranger, address)];
    t.has(await known.get('http://office.test/'), {
      service: 'wiki_web',
      headers: { 'x-real-ip': outside.address, 'x-forwarded-proto': 'http' },
    });
    const headers = { 'x-forwarded-for': outside.address };
    t.has(await other.get('http://office.test/', { headers }), { status: 403 });
    const statuses: number[] = [];
    for (const one of [known, known, other])
      statuses.push((await one.get('http://rest.test/')).status);
    t.same(statuses, [200, 429, 200]);
    t.has(await known.get('http://unknown.test/'), { status: 404, body: '404 page not found\n' });
  });

  await t.test('no other task can pass for a proxy', async (t) => {
    const inspect = async (kind: string, name: string, format: string) =>
      (await manager.weft(kind, 'inspect', '--format', format, name)).stdout.trim();
    const statusAt = async (service: string, count: number, network: string) => {
      const id = await inspect('network', network, '{{.Id}}');
      const vips = `{{range .Endpoint.VirtualIPs}}{{if eq .NetworkID "${id}"}}{{.Addr}}{{end}}{{end}}`;
      const [vip] = (await inspect('service', 'edge_traefik', vips)).split('/');
      const [task] = await runningTasks(cluster, service, count);
      const headers = ['-H', 'Host: office.test', '-H', `X-Forwarded-For: ${outside.address}`];
      const curl = ['curl', '-sS', '--noproxy', '*', '--connect-timeout', '3', ...headers];
      const status = ['-o', '/dev/null', '-w', '%{http_code}', `http://${vip}/`];
      return await commandsIn(task!.netns)([...curl, ...status]);
    };
    t.equal(await statusAt('weft-http', 2, 'weft-http'), '200');
    t.equal(await statusAt('sign-in', 1, 'public'), '403');
    // A service without a network has addresses in the trusted subnet.
    await t.rejects(statusAt('shop', 1, 'weft-http'), /Failed to connect/);
  });
});
