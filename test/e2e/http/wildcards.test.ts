// Tests DNS-01 with the commands of docs/guide/wildcards.md, and with real lego, Knot and pebble.
// The proxy and the jobs run on workers, whose resolver is Knot.
import { type Test, test } from 'tap';
import { LEGO_IMAGE } from '../../../src/protocol/options/dns-settings.ts';
import { DockerEngine } from '../../support/docker/docker-engine.ts';
import { engineFlags, untilConnected } from '../../support/docker/engine-hosts.ts';
import { HAPROXY_IMAGE } from '../../support/docker/haproxy-image.ts';
import { readGuide, stepRunner, stepsOf } from '../../support/guide-steps.ts';
import { lookUp, serveZone } from '../../support/http/dns-zone.ts';
import { Pebble } from '../../support/http/pebble.ts';
import { createSite, SITE_PORT, SiteClient } from '../../support/http/site-client.ts';
import {
  allowLongRestarts,
  allReady,
  eventually,
  LabAgent,
  WEFT,
} from '../../support/lab/cluster.ts';
import { IsolatedHost } from '../../support/lab/isolated-host.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { join, leaderOf, logOnFailure, startManagers } from '../../support/lab/manager-hosts.ts';

const GUIDE = readGuide('wildcards.md');
const [, TSIG_SECRET = ''] = /TSIG_SECRET="(.*)"/.exec(GUIDE) ?? [];
const CHALLENGE = '_acme-challenge.example.com';
const WAIT_MS = 180_000;

async function start(t: Test) {
  const lab = new Lab();
  const ends: (() => Promise<void>)[] = [];
  t.teardown(() => Promise.all(ends.map((end) => end())).finally(() => lab.close()));
  const { managers } = await startManagers(lab, { managers: 3, workers: 0 });
  const leader = await leaderOf(managers);
  const manager = managers.find((agent) => agent !== leader) ?? leader;
  // No name leads to the cluster, so HTTP-01 would fail.
  const ca = await Pebble.start(t, lab, 'ca', { address: '127.0.0.1' });
  const publish = await serveZone(lab, ca.host, TSIG_SECRET);
  const system = await IsolatedHost.start(lab, lab.addHost('edge'));
  ends.push(() => system.close());
  system.write('/etc/resolv.conf', `nameserver ${ca.host.address}\n`);
  const edge = new LabAgent(lab, system.host, system.command([process.execPath, WEFT]));
  logOnFailure(t, [...managers, edge]);
  await edge.start();
  await join(manager, edge, 'worker');
  await allowLongRestarts(manager);
  await createSite(manager, 'shop', '--constraint', 'node.hostname==edge');
  const client = new SiteClient(ca.host, edge.host.address, { ca: ca.root });
  t.teardown(() => client.close());
  /** A busy machine can make any manager the leader that the test kills. */
  const asked = (): LabAgent => (manager.isRunning ? manager : leader);
  const enable = ['--runtime process --constraint node.hostname==edge', ...ca.flags].join(' ');
  const shell = (line: string) => {
    const script = `weft() { '${process.execPath}' '${WEFT}' -H unix://${asked().socket} "$@"; }
      cd ${lab.folder}
      ${line.replace('192.0.2.53', ca.host.address).replace('http enable', `$& ${enable}`)}`;
    return lab.exec(asked().host, ['sh', '-ec', script], WAIT_MS);
  };
  const names = async (kind: string) => (await asked().list(kind, 'ls')).map(({ Name }) => Name);
  /** Waits until a route has a certificate or an error, and no job or secret of an order is left. */
  const resultOf = (route: string) => {
    const probe = async () => {
      const row = (await asked().list('http', 'ls')).find(({ Route }) => Route === route);
      if (!row?.Expires && !row?.Error) return undefined;
      const left = [await names('service'), await names('secret')];
      return left.join().includes('weft-http-dns') ? undefined : row;
    };
    return eventually(`${route} has a result`, () => probe().catch(() => undefined), WAIT_MS);
  };
  const route = (host: string) =>
    asked().weft('service', 'update', '--http', `${host}:${SITE_PORT}`, 'shop');
  return { lab, ends, managers, edge, ca, publish, client, asked, shell, names, resultOf, route };
}

test('lego obtains certificates by DNS-01', {
  skip: !canMakeLab() && 'needs root',
  timeout: 800_000,
}, async (t) => {
  const { lab, ends, managers, edge, ca, client, asked, shell, resultOf, route, ...site } =
    await start(t);
  const steps = stepsOf(GUIDE);
  const upTo = stepRunner(t, steps, shell);

  await t.test(
    'a wildcard and its domain get one order each, across a killed leader',
    async (t) => {
      await upTo('--http-add');
      const record = () => lookUp(lab, ca.host, 'TXT', CHALLENGE);
      await eventually('lego has written', async () => (await record()) || undefined, WAIT_MS);
      const jobs = (await site.names('service')).filter((name) => name?.includes('dns'));
      t.equal(jobs.length, 1, 'the other order waits for the record');
      const job = `${jobs[0]}`;
      const log = await eventually('the log shows the progress', async () => {
        const { stdout, stderr } = await asked().weft('service', 'logs', job);
        return /DNS record propagation/.test(stdout + stderr) ? stdout + stderr : undefined;
      });
      const { stdout } = await shell(`weft service inspect ${job}; weft secret inspect ${job}
      weft events --since 1 --until $(date +%s)`);
      const texts = [log, stdout, ...[...managers, edge].map((agent) => agent.log)].join();
      t.notMatch(texts, TSIG_SECRET.slice(0, 16));
      t.notMatch(texts, 'PRIVATE KEY');
      const killed = await leaderOf(managers);
      await killed.kill();
      await site.publish();
      for (const name of ['*.example.com', 'example.com']) {
        t.match(await resultOf(name), { Certificate: 'ACME', Error: /^$/ });
      }
      t.same(ca.orders.toSorted(), ['*.example.com', 'example.com']);
      t.notMatch(managers.map((agent) => agent.log).join(), 'cannot obtain');
      await client.until('https://any.example.com/');
      await client.until('https://example.com/');
      t.equal(await record(), '');
      await upTo('http ls');
      t.same(steps, [], 'all commands have run');
      await killed.start();
    },
  );

  await t.test("a refused update shows lego's reason, without the values", async (t) => {
    await shell(`sed s/c2Vj/AAAA/ dns.env | weft secret create wrong -
      weft http enable --dns-secret wrong`);
    await route('*.wrong.example.com');
    const { Error: error } = await resultOf('*.wrong.example.com');
    t.match(error, /rfc2136: failed to insert: DNS update failed/);
    t.notMatch(error, TSIG_SECRET.slice(4, 20));
  });

  await t.test('a container runs the program of the official image', async (t) => {
    const host = lab.addHost('engine');
    const agent = new LabAgent(lab, host, WEFT, engineFlags(lab, host));
    await agent.start();
    await join(asked(), agent, 'worker');
    const images = [HAPROXY_IMAGE, LEGO_IMAGE];
    const engine = await DockerEngine.start(lab, host, { nameserver: ca.host.address, images });
    ends.push(() => engine.stop());
    await untilConnected(agent);
    await allReady(asked(), managers.length + 2);
    await route('*.example.com');
    const place = ['--runtime', 'docker', '--constraint', 'node.hostname==engine'];
    const dns = ['--dns-secret', 'dns', '--dns-resolver', ca.host.address];
    await asked().weft('http', 'enable', ...place, ...dns);
    await route('*.apps.example.com');
    t.match(await resultOf('*.apps.example.com'), { Certificate: 'ACME', Error: /^$/ });
    await client.until('https://any.apps.example.com/');
  });
});
