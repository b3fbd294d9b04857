// Runs the commands of docs/guide/move-a-site.md under load. Only the node's address and the CA
// differ, the tasks are processes, and the lists omit the test's second name.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { readGuide, stepRunner, stepsOf } from '../../support/guide-steps.ts';
import { checkGrpc, GRPC_COMMAND, GRPC_HOSTS, GRPC_ROUTES } from '../../support/http/grpc-site.ts';
import { Pebble } from '../../support/http/pebble.ts';
import {
  createCertificateSecret,
  SITE_ROOT,
  siteCertificate,
} from '../../support/http/site-certificates.ts';
import { SITE_COMMAND, SITE_PORT, SiteClient } from '../../support/http/site-client.ts';
import { eventually, startCluster, startScript, WEFT } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { logOnFailure } from '../../support/lab/manager-hosts.ts';
import { enterNetns } from '../../support/lab/own-netns.ts';
import { SteadyLoad } from '../http/steady-load.ts';

/** Name of the guide. Its certificate is near its end, so ACME takes over before the removal. */
const SHOP = 'shop.example.com';
/** Name with a new certificate, which only the removal hands over. */
const BLOG = 'blog.example.com';
const RATE = 50;
const DAY_MS = 86_400_000;
const STEP_MS = 180_000;

/** Starts three nodes, the CA, and the old server. */
async function start(t: Test) {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster = await startCluster(lab, 3);
  const { manager, agents } = cluster;
  logOnFailure(t, agents);
  const nodes = agents.map(({ host }) => host.address);
  const pebble = await Pebble.start(t, lab, 'ca', { address: nodes[1]! });
  pebble.resolveFor(t, lab, manager.host);
  const { address: old, netns } = lab.addHost('old');
  for (const name of [SHOP, BLOG]) await pebble.dns('add-a', name, old);

  const shop = await siteCertificate([SHOP], { notBeforeMs: Date.now() - 70 * DAY_MS });
  const blog = await siteCertificate([BLOG]);
  // Node accepts one connection per turn of its event loop, and the load makes this process's turns long.
  const sites = JSON.stringify({ [SHOP]: shop.pem, [BLOG]: blog.pem });
  await (await startScript(lab, netns, 'old-web-server.ts', [sites])).next();

  const ca = SITE_ROOT + pebble.root;
  const files = { 'fullchain.pem': shop.certificate + SITE_ROOT, 'privkey.pem': shop.key, ca };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(lab.folder, name), text);
  const shell = (line: string) => {
    const adapted = line
      .replaceAll('192.0.2.12', nodes[1]!)
      .replace('http enable', `$& --runtime process ${pebble.flags.join(' ')}`)
      .replace('http ls', `$& | grep -v ^${BLOG}`)
      .replace('shop:1', `--runtime process ${SITE_COMMAND.join(' ')}`);
    const script = `weft() { '${process.execPath}' '${WEFT}' -H unix://${manager.socket} "$@"; }
      cd ${lab.folder}; export no_proxy=* CURL_CA_BUNDLE=ca; ${adapted}`;
    return lab.exec(manager.host, ['sh', '-ec', script], STEP_MS);
  };
  return { cluster, nodes, old, pebble, ca, shop, blog, shell, outside: lab.addHost('outside') };
}

test('the guide moves a live site, and no request fails', {
  skip: !canMakeLab() && 'needs root',
  timeout: 600_000,
}, async (t) => {
  const { cluster, nodes, old, pebble, ca, shop, blog, shell, outside } = await start(t);
  const { manager } = cluster;
  const commands = stepsOf(readGuide('move-a-site.md'));
  const upTo = stepRunner(t, commands, shell);
  const loads = [
    new SteadyLoad(outside, [old], { secureHost: SHOP, ca }, RATE),
    new SteadyLoad(outside, [old], { secureHost: BLOG, ca }, RATE / 5),
  ];
  t.teardown(() => Promise.all(loads.map((load) => load.close())));
  const noFailure = async (step: string) =>
    t.same(await Promise.all(loads.map((load) => load.check())), [{}, {}], step);
  /** Waits until all nodes serve one certificate that fits, and returns its serial number. */
  const served = (host: string, fits: (serial: string) => boolean) => {
    const ask = (node: string) => new SiteClient(outside, node, { ca }).certificate(host);
    const probe = async () => {
      const all = await Promise.all(nodes.map(ask)).catch(() => []);
      const [serial, other] = new Set(all.map(({ serialNumber }) => serialNumber));
      return serial !== undefined && other === undefined && fits(serial) ? serial : undefined;
    };
    return eventually(`all nodes have the next certificate of ${host}`, probe, STEP_MS);
  };
  const listed = (pattern: RegExp) => manager.shows(pattern, 'http', 'ls');

  t.notMatch(await upTo('secret create'), /warning/i);
  t.match(await upTo('http ls'), /shop.example.com +shop +3000 +secret shop-old +\d{4}-/);
  t.has(JSON.parse(await upTo('https://')), { service: 'shop' });
  t.match(await upTo('http://'), /^HTTP\/1.1 308 .*location: https:\/\/shop.example.com\//s);
  await createCertificateSecret(cluster, 'blog-old', blog.pem);
  await manager.weft('service', 'update', '--http-add', `${BLOG}:${SITE_PORT}`, 'shop');
  await served(BLOG, (serial) => serial === blog.serial);
  await served(SHOP, (serial) => serial === shop.serial);
  await listed(/secret shop-old .* Another server has answered the CA/);
  await noFailure('before the DNS changes');

  // Some visitors already come while the CA still reaches the old server.
  for (const load of loads) load.moveTo([old, ...nodes]);
  await manager.weft('secret', 'rm', 'blog-old');
  await listed(/secret blog-old \(removed\) .* Another server has answered the CA/);
  await noFailure('while the orders fail');
  const changedAtMs = performance.now();
  for (const host of [SHOP, BLOG]) await pebble.dns('clear-a', host);
  const ordered = await served(SHOP, (serial) => serial !== shop.serial);
  await served(BLOG, (serial) => serial !== blog.serial);
  t.comment(`ACME has taken over after ${Math.round(performance.now() - changedAtMs)} ms`);
  await noFailure('while ACME takes over');

  for (const load of loads) load.moveTo(nodes);
  t.match(await upTo('http ls'), /shop.example.com +shop +3000 +ACME +\d{4}-\S+ *$/m);
  await noFailure('after the removal of the secret');
  t.equal(await upTo('http renew'), `${SHOP}\n`);
  await served(SHOP, (serial) => serial !== ordered && serial !== shop.serial);
  await noFailure('after the renewal');
  t.same(commands, [], 'all commands have run');
  t.comment(`requests: ${loads.map(({ sent }) => sent).join(' and ')}`);

  await t.test('gRPC passes the proxy of one node to a task on another', async (t) => {
    const placement = ['--constraint', `node.hostname==${manager.host.name}`];
    const create = ['service', 'create', '--runtime', 'process', '--update-monitor', '500ms'];
    await manager.weft(...create, ...placement, '--http', GRPC_ROUTES, ...GRPC_COMMAND);
    const client = new SiteClient(outside, nodes[1]!, { ca });
    t.teardown(() => client.close());
    // A gRPC server answers so to a request that is not gRPC.
    for (const host of GRPC_HOSTS) await client.until(`https://${host}/`, 415, STEP_MS);
    enterNetns(t, outside.netns);
    await checkGrpc(t, nodes[1]!, ca);
  });
  await noFailure('beside a new service');
});
