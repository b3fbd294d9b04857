import { createPrivateKey, generateKeyPairSync } from 'node:crypto';
import { test } from 'tap';
import { readSiteBundle } from '../../../../src/io/pki/site-bundle.ts';
import { SITE_ROOT, siteCertificate } from '../../../support/http/site-certificates.ts';
import { cluster } from '../../../support/manager/manager-cluster.ts';

const Labels = { 'weft.certificate': 'true' };

test('a bundle may have any order, and any form of key', async (t) => {
  const keys = generateKeyPairSync('ec', { namedCurve: 'P-384' });
  const { certificate, key } = await siteCertificate(['A.test', '10.0.0.1', '*.b.test'], { keys });
  const older = keys.privateKey.export({ type: 'sec1', format: 'pem' });
  const { pem, facts } = readSiteBundle(`text\n${SITE_ROOT}\n${older}\n${certificate}`);
  t.equal(pem, certificate + SITE_ROOT + key);
  t.same(facts.names, ['a.test', '*.b.test']);
});

test('the manager refuses a certificate that the proxy cannot use', async (t) => {
  const { lab } = await cluster(t, 0);
  const { certificate, key, pem } = await siteCertificate(['a.test']);
  const other = await siteCertificate([]);
  const locked = (type: 'pkcs8' | 'sec1') =>
    createPrivateKey(key).export({ type, format: 'pem', cipher: 'aes-128-cbc', passphrase: 'x' });
  const cases: [string, RegExp][] = [
    [key, /it has no certificate/],
    [certificate, /it has no private key/],
    [pem + other.key, /it has several private keys/],
    [certificate + locked('pkcs8'), /its key is encrypted/],
    [certificate + locked('sec1'), /its key is encrypted/],
    [certificate + other.key, /its key matches no certificate/],
    [certificate + key.replace(/\n.{8}/, '\n'), /its key is malformed/],
    [certificate.replace(/\n.{8}/, '\n') + key, /a certificate is malformed/],
    [other.pem, /names no host/],
    [
      (
        await siteCertificate(['a.test'], {
          keys: generateKeyPairSync('rsa', { modulusLength: 1_024 }),
        })
      ).pem,
      /has 1024 bits, expected at least 2048/,
    ],
    [pem + SITE_ROOT.repeat(40), /bytes, expected 15000 at most/],
  ];
  for (const [at, [text, reason]] of cases.entries()) {
    const Spec = { Name: `s${at}`, Data: btoa(text), Labels };
    const created = await lab.post('/secrets/create', Spec);
    t.match(created, { status: 400, body: { message: reason } });
    t.notMatch(created.body.message, key.split('\n')[2]);
    const Changes = [{ Action: 'create', Kind: 'secret', ID: 'new', Spec }];
    t.match((await lab.post('/weft/dry-run', { Changes })).body.Refusals, [{ Message: reason }]);
    const { ID } = (await lab.post('/secrets/create', { ...Spec, Labels: {} })).body;
    const { Index } = (await lab.get(`/secrets/${ID}`)).body.Version;
    const updated = await lab.post(`/secrets/${ID}/update?version=${Index}`, Spec);
    t.match(updated, { status: 400, body: { message: reason } });
  }
  const good = { Name: 'good', Data: btoa(pem), Labels };
  const create = (fields: object) => lab.post('/secrets/create', { ...good, ...fields });
  t.match((await create({ Labels: { 'weft.certificate': 'yes' } })).body.message, /"true" or/);
  t.match((await create({ Templating: { Name: 'golang' } })).body.message, /no template/);
  const { ID } = (await create({})).body;
  t.ok(lab.manager.state.find('secrets', ID)?.certificate);
  const { Index } = (await lab.get(`/secrets/${ID}`)).body.Version;
  await lab.post(`/secrets/${ID}/update?version=${Index}`, { Name: 'good' });
  t.notOk(lab.manager.state.find('secrets', ID)?.certificate, 'it needs its label');
});
