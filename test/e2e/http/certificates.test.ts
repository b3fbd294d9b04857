// Tests certificates by ACME, with pebble, HAProxy, three managers and a floating address.
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import type { HttpListing } from '../../../src/protocol/messages/http-messages.ts';
import { Pebble } from '../../support/http/pebble.ts';
import { createSite, SITE_PORT, SiteClient } from '../../support/http/site-client.ts';
import { hasBrowser, launchBrowser, openTab } from '../../support/lab/browser.ts';
import { allowLongRestarts, allReady, eventually } from '../../support/lab/cluster.ts';
import { floatingAddresses, holderAmong } from '../../support/lab/floating-lab.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { leaderOf, logOnFailure, startManagers } from '../../support/lab/manager-hosts.ts';

const HOSTS = Array.from({ length: 20 }, (_, at) => `site-${at + 10}.test`);
const SITE = 'site-10.test';
const DAY_MS = 86_400_000;
const HMAC_KEY = 'HjudV5qnbreN-n9WyFSH-t4HXuEx_XFen45zuxY-G1h6fr74V3cUM_dVlwQZBWmc';
const routes = (hosts: readonly string[]) => hosts.map((host) => `${host}:${SITE_PORT}`).join();

test('the leader obtains and renews certificates', {
  skip: !canMakeLab() && 'needs root',
  timeout: 800_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const { agents } = await startManagers(lab, { managers: 3, workers: 0 });
  logOnFailure(t, agents);
  const first = await leaderOf(agents);
  const others = agents.filter((agent) => agent !== first);
  const [manager = first] = others;
  const [address] = floatingAddresses(manager.host, 200);
  const [ca, brief] = await Promise.all([
    Pebble.start(t, lab, 'ca', { address, externalAccounts: { customer: HMAC_KEY } }),
    Pebble.start(t, lab, 'brief', { address, validitySeconds: 24 }),
  ]);
  const inDays = (days: number) => new Date(Date.now() + days * DAY_MS);
  const window = { start: inDays(40), end: inDays(41) };
  ca.window = window;
  for (const { host } of agents) ca.resolveFor(t, lab, host);
  const outside = lab.addHost('outside');
  const clientOf = (target: string) => {
    const one = new SiteClient(outside, target, { ca: ca.root + brief.root });
    t.teardown(() => one.close());
    return one;
  };
  const client = clientOf(address);
  const update = (...flags: string[]) => manager.weft('service', 'update', ...flags);
  const listed = (what: string, holds: (rows: readonly Record<string, string>[]) => boolean) => {
    const probe = async () => {
      // A busy machine can make any manager the leader that the test kills.
      const asked = manager.isRunning ? manager : first;
      const rows = await asked.list('http', 'ls').catch(() => undefined);
      return rows && holds(rows) ? rows : undefined;
    };
    return eventually(what, probe, 120_000);
  };
  await allowLongRestarts(manager);
  await manager.weft('network', 'create', 'back');
  const placement = ['--network', 'back', '--constraint', `node.hostname==${manager.host.name}`];
  await createSite(manager, 'shop', '--http', routes(HOSTS), ...placement);

  await t.test(
    'a CA that needs an external account says so, and refuses a wrong key',
    async (t) => {
      for (const [name, key] of Object.entries({ eab: HMAC_KEY, wrong: 'A'.repeat(43) })) {
        writeFileSync(join(lab.folder, name), `${key}\n`);
        await manager.weft('secret', 'create', name, join(lab.folder, name));
      }
      const flags = ['--runtime', 'process', '--email', 'ops@example.com', '--address', address];
      await manager.weft('http', 'enable', ...flags, ...ca.flags);
      const [unbound] = await listed('the CA has refused', ([one]) => one?.Error !== '');
      t.match(unbound, { Error: /^The CA admits only its customers/ });
      const wrong = ['--acme-eab-kid', 'customer', '--acme-eab-secret', 'wrong'];
      await manager.weft('http', 'enable', '--detach', ...wrong);
      await t.rejects(manager.weft('http', 'renew', SITE), /The external account is of no use/);
    },
  );

  await t.test('20 hosts get one order each, although the leader dies during four', async (t) => {
    // The leader has stored the URLs of two orders, and never learns those of two more.
    let withheld = 0;
    ca.withholds = (path) => {
      const isLost = path.startsWith('/authZ/') || (path === '/order-plz' && ca.orders.length > 2);
      withheld += Number(isLost);
      return isLost;
    };
    await manager.weft('http', 'enable', '--detach', '--acme-eab-secret', 'eab');
    await eventually('four orders wait', async () => withheld >= 4 || undefined, 120_000);
    await (await leaderOf(agents)).kill();
    ca.withholds = () => false;
    const rows = await listed('all have one', (all) => all.every((one) => one.Expires !== ''));
    t.match(
      rows,
      HOSTS.map((Route) => ({ Route, Certificate: 'ACME', Error: /^$/ })),
    );
    t.same(ca.orders.toSorted(), HOSTS);
    const lines = agents.flatMap(({ log }) => log.split('\n'));
    t.same(
      lines.filter((line) => line.includes('cannot obtain')),
      [],
    );
    for (const agent of agents) if (!agent.isRunning) await agent.start();
    await allReady(manager, agents.length);
  });

  await t.test('HTTP leads to HTTPS', async (t) => {
    await holderAmong(agents, address);
    await client.until(`https://${SITE}/`);
    t.match(await client.get(`http://${SITE}/a?b`), {
      status: 308,
      responseHeaders: { location: `https://${SITE}/a?b` },
    });
  });

  await t.test("the CA's window sets the renewal, and a user may ask for it earlier", async (t) => {
    const isAdvised = ({ Certificate }: HttpListing['Routes'][number]) => {
      const at = new Date(Certificate.NextAttemptAt ?? 0);
      return window.start <= at && at <= window.end;
    };
    await eventually('every renewal is in the window', async () => {
      const { Routes } = (await manager.api.json('GET', '/weft/http')) as HttpListing;
      return Routes.every(isAdvised) || undefined;
    });
    const { serialNumber } = await client.certificate(SITE);
    t.equal((await manager.weft('http', 'renew', SITE)).stdout, `${SITE}\n`);
    const isNew = async () => (await client.certificate(SITE)).serialNumber !== serialNumber;
    await eventually('the new certificate serves', async () => (await isNew()) || undefined);
    const [replaced = ''] = ca.replaced;
    const serial = Buffer.from(replaced.replace(/.*\./, ''), 'base64url').toHex();
    t.equal(BigInt(`0x${serial}`), BigInt(`0x${serialNumber}`));
    t.ok(ca.advised.includes(replaced));
  });

  const skip = !hasBrowser() && 'needs chromium-headless-shell';
  await t.test('Chromium loads a site over HTTP/2', { skip }, async (t) => {
    const browser = await launchBrowser(outside.netns, { [SITE]: address });
    t.teardown(() => browser.close());
    const { page } = await openTab(browser, `http://${SITE}/`, { ignoreHTTPSErrors: true });
    t.match(await page.textContent('body'), '"x-forwarded-proto":"https"');
    t.equal(await page.evaluate('performance.getEntries()[0].nextHopProtocol'), 'h2');
  });

  await t.test('a name that fails affects only itself, and is explained', async (t) => {
    await ca.dns('add-a', 'closed.test', '127.0.0.1');
    await ca.dns('add-a', 'elsewhere.test', ca.host.address);
    await ca.dns('set-servfail', 'unknown.test');
    const added = ['*.wild.test', 'closed.test', 'elsewhere.test', 'good.test', 'unknown.test'];
    await update('--http-add', routes(added), 'shop');
    const rows = await listed('all have a result', (all) =>
      all.every((one) => one.Expires !== '' || one.Error !== ''),
    );
    t.match(
      rows.filter(({ Route = '' }) => added.includes(Route)),
      [
        { Certificate: 'none', Error: /^HTTP-01 cannot validate a wildcard/ },
        { Error: /^The CA cannot reach port 80 of closed\.test: .* Next attempt: \d{4}-/ },
        { Error: /^Another server has answered the CA: .* of elsewhere\.test/ },
        { Certificate: 'ACME', Error: /^$/ },
        { Error: /^The CA finds no address for unknown\.test/ },
      ],
    );
    await client.until('https://good.test/');
    t.match((await client.get('http://closed.test/')).body, /^503 .* no certificate yet/);
    await manager.shows(/Cannot obtain a certificate for \*\.wild\.test, closed\.test/, 'status');
    const scrape = ['curl', '-fsS', 'http://127.0.0.1:9477/metrics'];
    const { stdout } = await lab.exec((await leaderOf(agents)).host, scrape);
    t.match(stdout, /^weft_http_certificate_failures\{host="closed\.test"\} [1-9]$/m);
    t.match(stdout, /^weft_http_certificate_expiry_seconds\{host="good\.test"\} \d{10}$/m);
    t.notMatch(stdout, 'expiry_seconds{host="closed.test"}');
    await ca.dns('clear-a', 'closed.test');
    await manager.weft('http', 'enable');
    await client.until('https://closed.test/', 200, 120_000);
  });

  await t.test('a changed DNS record ends the back-off', async (t) => {
    // After the second failure, the next attempt is minutes away.
    await t.rejects(manager.weft('http', 'renew', 'elsewhere.test'), /Another server has answered/);
    await ca.dns('clear-a', 'elsewhere.test');
    await client.until('https://elsewhere.test/', 200, 90_000);
  });

  await t.test(
    "a task that answers every challenge does not disturb the leader's order",
    async (t) => {
      const challenges = 'mail.test/.well-known/acme-challenge';
      await update('--http-add', routes(['mail.test', challenges]), 'shop');
      await client.until('https://mail.test');
      t.has(await client.get(`http://${challenges}/own`), { status: 200, service: 'shop' });
      t.same(ca.orders.filter((host) => host === 'mail.test').length, 1);
      await update('--http-rm', `mail.test,${challenges}`, 'shop');
    },
  );

  await t.test('no disk, log or event has a key', async (t) => {
    const filesIn = (folder: string) =>
      readdirSync(folder, { recursive: true, withFileTypes: true })
        .filter((entry) => entry.isFile())
        .map(({ parentPath, name }) => join(parentPath, name));
    const read = (path: string) => readFileSync(path, 'latin1');
    const hasKey = (text: string) => text.includes('PRIVATE KEY');
    // Three more names have a certificate, and the proxy has one for clients without SNI.
    const keys = HOSTS.length + 4;
    // The holder of the address may get the last certificate before this node.
    const inMemory = await eventually('the node has stored every certificate', async () => {
      const files = filesIn(join(manager.runDirectory, 'contents'));
      if (files.some((file) => file.endsWith('.new'))) return undefined;
      return files.map(read).filter(hasKey).length >= keys ? files : undefined;
    });
    const bundles = inMemory.map(read).filter(hasKey);
    t.equal(bundles.length, keys, 'the search finds the keys in memory');
    const { stdout } = await lab.exec(outside, ['stat', '-fc%T', ...inMemory]);
    t.same(new Set(stdout.trim().split('\n')), new Set(['tmpfs']));
    // The store's form of a key is the end of the base64 of its bundle.
    const needles = bundles.flatMap((pem) => [
      /KEY-----\n(.+)/.exec(pem)?.[1] ?? '',
      btoa(pem).slice(-260, -180),
    ]);
    const patterns = needles.flatMap((needle) => ['-e', needle]);
    const search = ['grep', '-rlF', '--devices=skip', '--exclude-dir=contents', ...patterns];
    const found = await lab.exec(outside, [...search, lab.folder]).catch((error) => error);
    t.equal(found.stdout, '');
    const until = String(Math.floor(Date.now() / 1_000));
    const events = await manager.weft('events', '--since', '1', '--until', until);
    const listing = JSON.stringify(await manager.api.json('GET', '/weft/http'));
    const texts = [events.stdout, listing, ...agents.map(({ log }) => log)].join();
    t.notOk(['PRIVATE KEY', ...needles].some((needle) => texts.includes(needle)));
  });

  await t.test('another directory orders anew, and a renewal keeps a WebSocket', async (t) => {
    const socket = await client.webSocket(`https://${SITE}/ws`);
    await update('--http', routes([SITE]), 'shop');
    await manager.weft('http', 'enable', ...brief.flags);
    const serials = new Set([(await client.certificate(SITE)).serialNumber]);
    const probe = async () => {
      const certificate = await client.certificate(SITE).catch(() => undefined);
      return (certificate && serials.add(certificate.serialNumber).size === 3) || undefined;
    };
    await eventually('the second CA has renewed its certificate', probe, 120_000);
    t.equal(await socket.echo('still here'), 'still here');
    socket.close();
    t.same(brief.orders.slice(0, 2), [SITE, SITE]);
  });

  await t.test('every node serves each name, also after a restart without a manager', async (t) => {
    const ordered = ca.orders.length;
    await manager.weft('http', 'enable', ...ca.flags);
    await update('--http', routes(HOSTS), 'shop');
    const isLasting = ({ Expires = '' }) => Date.parse(Expires) > Date.now() + DAY_MS;
    await listed('the first CA is back', (all) => all.every(isLasting));
    await update('--label-rm', 'weft.address', 'weft-http');
    for (const { host } of agents) {
      const one = clientOf(host.address);
      for (const name of HOSTS) await one.until(`https://${name}/`);
    }
    t.same(ca.orders.slice(ordered), [SITE], 'removed routes have kept their certificates');
    const socket = await clientOf(manager.host.address).webSocket(`https://${SITE}/ws`);
    await Promise.all(agents.map((agent) => agent.kill()));
    await manager.start();
    const alone = clientOf(manager.host.address);
    for (const name of HOSTS) await alone.until(`https://${name}/`);
    t.equal(await socket.echo('still here'), 'still here');
    socket.close();
  });
});
