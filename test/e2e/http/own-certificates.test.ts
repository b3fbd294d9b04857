// Tests certificates from secrets with the real HAProxy.

import { generateKeyPairSync } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { ProxySocket } from '../../../src/features/http/node/proxy-socket.ts';
import { KeptDescriptors } from '../../../src/io/linux/netns-descriptors.ts';
import {
  createCertificateSecret,
  intermediateCa,
  SITE_ROOT,
  siteCertificate,
} from '../../support/http/site-certificates.ts';
import { createSite, SITE_COMMAND, SITE_PORT, SiteClient } from '../../support/http/site-client.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { runningTasks } from '../../support/lab/services.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';

const HOSTS = ['shop.test', 'weak.test', 'a.blog.test', '*.blog.test', 'stack.test', 'z.test'];

test('the proxy serves certificates from secrets', {
  skip: !canMakeLab() && 'needs root',
  timeout: 400_000,
}, async (t) => {
  const cluster = await borrowCluster(t);
  const { lab, manager, agents, outside } = cluster;
  const [, worker = manager] = agents;
  const clients = agents.map(
    ({ host }) => new SiteClient(outside, host.address, { ca: SITE_ROOT }),
  );
  const [, client = undefined as never] = clients;
  t.teardown(() => clients.map((one) => one.close()));
  const store = (name: string, pem: string) => createCertificateSecret(cluster, name, pem);
  const served = (host: string, serial: string | undefined) =>
    Promise.all(
      clients.map((one) =>
        eventually(`${host} has the certificate ${serial}`, async () => {
          const found = await one.certificate(host).catch(() => undefined);
          return found?.serialNumber === serial || undefined;
        }),
      ),
    );

  const shop = await siteCertificate(['SHOP.test', 'z.test']);
  const blog = await siteCertificate(['*.blog.test']);
  // The manager checks only the signature of a site's own certificate.
  const issuer = await intermediateCa('Weak CA', { hash: 'SHA-1' });
  t.equal(await store('shop', shop.key + SITE_ROOT + shop.certificate), '', 'no warning');
  await store('weak', (await siteCertificate(['weak.test'], { issuer })).pem);
  await store('blog', `subject=blog\n\n${blog.pem}`.replaceAll('\n', '\r\r\n  '));
  const routes = HOSTS.map((host) => `${host}:${SITE_PORT}`).join();
  await createSite(manager, 'shop', '--http', routes, '--constraint', 'node.role==worker');
  await manager.weft('http', 'enable', '--runtime', 'process', '--no-acme');

  await t.test('each host has its certificate, and a refused one affects no other', async (t) => {
    await served('shop.test', shop.serial);
    await served('z.test', shop.serial);
    await served('a.blog.test', blog.serial);
    await served('b.blog.test', blog.serial);
    t.match(await client.until('https://b.blog.test/'), {
      headers: { 'x-forwarded-proto': 'https', 'x-forwarded-port': '443' },
    });
    t.match(await client.get('http://shop.test/a?b'), {
      status: 308,
      responseHeaders: { location: 'https://shop.test/a?b' },
    });
    t.has(await client.get('http://stack.test/'), { status: 200 });
    await t.rejects(client.certificate('weak.test'), { code: 'DEPTH_ZERO_SELF_SIGNED_CERT' });
    await worker.shows(/The certificate of weak\.test is not in use; replace it/, 'status');
  });

  await t.test('a new secret replaces a certificate, and closes no connection', async (t) => {
    const socket = await client.webSocket('https://shop.test/ws');
    const notBeforeMs = Date.now() - 1_000;
    const tooWeak = await siteCertificate(['shop.test'], {
      notBeforeMs: notBeforeMs - 9e4,
      issuer,
    });
    await store('too-weak', tooWeak.pem);
    await worker.shows(/The certificate of shop\.test is not in use/, 'status');
    await served('shop.test', shop.serial);
    const rsa = generateKeyPairSync('rsa', { modulusLength: 2_048 });
    const next = await siteCertificate(['shop.test', 'weak.test'], { notBeforeMs, keys: rsa });
    await store('shop-2', next.pem);
    await served('shop.test', next.serial);
    await served('weak.test', next.serial);
    t.notMatch((await worker.weft('status')).stdout, /is not in use/);
    await manager.weft('secret', 'rm', 'shop', 'too-weak');
    await served('z.test', undefined);
    await client.until('http://z.test/');
    t.equal(await socket.echo('still here'), 'still here');
    socket.close();
    await store('shop', shop.pem);
    await served('z.test', shop.serial);
  });

  await t.test('an unfinished change of a certificate can be ended', async (t) => {
    const proxy = (await runningTasks(cluster, 'weft-http', 2)).find((one) => one.agent === worker);
    const kept = new KeptDescriptors();
    t.teardown(() => kept.close());
    const socket = new ProxySocket(
      `/run/netns/${proxy?.netns}`,
      kept,
      new AbortController().signal,
    );
    await socket.send('set ssl cert /host/z.test.pem', shop.pem.trim().split(/\n+/));
    t.match(await socket.send('show ssl cert'), /^\*\/host\/z\.test/m);
    await socket.abortTransaction();
    const next = await siteCertificate(['*.blog.test']);
    await socket.setCertificate('a.blog.test', next.pem, true);
    t.equal((await client.certificate('a.blog.test')).serialNumber, next.serial);
    t.equal((await client.certificate('z.test')).serialNumber, shop.serial);
  });

  await t.test('a stack renews its certificate with a deployment', async (t) => {
    const file = join(lab.folder, 'stack.json');
    const labels = { 'weft.certificate': 'true' };
    const deploy = { replicas: 0, labels: { 'weft.runtime': 'process' } };
    const services = { idle: { command: SITE_COMMAND, deploy } };
    writeFileSync(
      file,
      JSON.stringify({ services, secrets: { tls: { file: 'tls.pem', labels } } }),
    );
    for (const days of [60, 30]) {
      const notAfterMs = Date.now() + days * 86_400_000;
      const { pem, serial } = await siteCertificate(['stack.test'], { notAfterMs });
      writeFileSync(join(lab.folder, 'tls.pem'), pem);
      t.notMatch((await manager.weft('stack', 'deploy', '-c', file, 'site')).stderr, /weft\.cert/);
      await served('stack.test', serial);
    }
  });

  await t.test('a removed secret takes its wildcard away', async (t) => {
    t.match(
      (await manager.weft('secret', 'rm', 'blog')).stderr,
      /plain HTTP replaces HTTPS for \*\.blog/,
    );
    await served('b.blog.test', undefined);
    t.equal((await client.certificate('z.test')).serialNumber, shop.serial);
  });
});
