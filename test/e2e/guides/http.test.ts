import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { SHOP_IMAGE } from '../../support/docker/guide-images.ts';
import { HAPROXY_IMAGE } from '../../support/docker/haproxy-image.ts';
import { Pebble } from '../../support/http/pebble.ts';
import { SITE_ROOT, siteCertificate } from '../../support/http/site-certificates.ts';
import { SiteClient } from '../../support/http/site-client.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { REMOTE_ADDRESS, testGuide } from './guide-cluster.ts';

const HOST = 'shop.example.com';

testGuide('http.md', 'a site gets a certificate, a path and a private part', async (t, guide) => {
  const { upTo, run, replacements, lab, hosts, client, folder } = guide;
  const { address } = hosts[1]!.host;
  await Promise.all(hosts.map(({ engine }) => engine.importMissing([HAPROXY_IMAGE, SHOP_IMAGE])));
  const pebble = await Pebble.start(t, lab, 'ca', { address });
  replacements.set('enable', ['enable', ...pebble.flags].join(' '));
  const ca = pebble.root + SITE_ROOT;
  const own = await siteCertificate([HOST]);
  const files = {
    'roots.pem': ca,
    '.curlrc': `cacert = roots.pem\nresolve = ${HOST}:443:${address}\n`,
    'fullchain.pem': own.certificate + SITE_ROOT,
    'privkey.pem': own.key,
  };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(folder, name), text);
  const stranger = new SiteClient(client, address, { ca, source: REMOTE_ADDRESS });
  t.teardown(() => stranger.close());

  await upTo('http ls');
  t.same(pebble.orders, [HOST]);

  await upTo('strip');
  t.match(await stranger.get(`http://${HOST}/`), { status: 308 });
  const [task, , path] = (await stranger.get(`https://${HOST}/api/items`)).body.split(/\s/);
  t.same([`${task}\n`, path], [await run('weft service exec api hostname'), '/items']);

  t.match(await upTo('--user'), / \/admin\/\n$/);
  const headers = { authorization: `Basic ${btoa('ann:a long password')}` };
  t.match(await stranger.get(`https://${HOST}/admin/`, { headers }), { status: 403 });
  t.match(await stranger.get(`https://${HOST}/`), { status: 200 }, 'the rest stays public');

  await upTo('weft.certificate');
  // The creation of a secret waits for no node.
  const isOwn = async () =>
    (await stranger.certificate(HOST)).serialNumber === own.serial || undefined;
  await eventually('the proxy serves the own certificate', isOwn);

  await upTo('secret rm');
  await run('weft http disable');
});
