import 'reflect-metadata';
import { execFileSync } from 'node:child_process';
import { createPrivateKey, generateKeyPairSync, X509Certificate } from 'node:crypto';
import {
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  Extension,
  KeyUsageFlags,
  KeyUsagesExtension,
} from '@peculiar/x509';
import { test } from 'tap';
import { readOwnBundle } from '../../../../src/io/pki/own-bundle.ts';
import { readSiteBundle } from '../../../../src/io/pki/site-bundle.ts';
import {
  intermediateCa,
  SITE_ROOT,
  siteCertificate,
} from '../../../support/http/site-certificates.ts';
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

test('a bundle is read as people save and paste it', async (t) => {
  const { certificate, key, pem } = await siteCertificate(['a.test']);
  const wide = (text: string) => Buffer.from(`\ufeff${text.replaceAll('\n', '\r\n')}`, 'utf16le');
  const forms = {
    'UTF-16': wide(pem).toString('latin1'),
    'UTF-16 with the high byte first': wide(pem).swap16().toString('latin1'),
    'UTF-16 after UTF-8': certificate + SITE_ROOT + wide(key).toString('latin1'),
    indented: pem.replaceAll(/^/gm, ' \t'),
    'doubled line ends': pem.replaceAll('\n', '\r\r\n\n'),
    'one line': pem.replaceAll('\n', ''),
    'one line with spaces': pem.replaceAll('\n', ' '),
    'a string of JSON': JSON.stringify(pem.replaceAll('\n', '\r\n')),
  };
  for (const [name, text] of Object.entries(forms))
    t.has(readOwnBundle(text), { certificate: { data: btoa(pem) }, isPlainPem: false }, name);
  const twice = (pem + pem).replaceAll('\n', '\r\n');
  t.has(readOwnBundle(twice), { certificate: { data: btoa(pem) }, isPlainPem: true });
  t.notOk(readOwnBundle(pem).certificate.data, 'no second copy');
});

test('a chain follows the order of signing, and its gaps are found', async (t) => {
  const upper = await intermediateCa('Upper');
  const issuer = await intermediateCa('Lower', { issuer: upper });
  const { certificate, key } = await siteCertificate(['a.test'], { issuer });
  const namesake = (await intermediateCa('Lower', { issuer: upper })).certificate;
  const chain = [certificate, issuer.certificate, upper.certificate, SITE_ROOT];
  const mixed = [namesake, ...chain.toReversed(), issuer.certificate, key];
  t.equal(readSiteBundle(mixed.join('')).pem, [...chain, namesake, key].join(''));

  const missing = (...parts: string[]) => readOwnBundle(parts.join('')).certificate.missingIssuer;
  t.equal(missing(certificate, key), 'Lower');
  t.equal(missing(certificate, namesake, upper.certificate, SITE_ROOT, key), 'Lower');
  t.equal(missing(certificate, issuer.certificate, key), undefined, 'a private root is not needed');
  const stale = await intermediateCa('Stale', { notAfterMs: Date.now() - 9 * 86_400_000 });
  t.equal(missing((await siteCertificate(['a.test'], { issuer: stale })).pem), 'Stale');
  const extensions = [new Extension('1.3.6.1.4.1.11129.2.4.2', false, Uint8Array.of(4, 0))];
  const logged = await siteCertificate(['a.test'], { issuer, extensions });
  t.equal(missing(logged.pem), 'Upper', "a public CA's chain must reach a root");
  t.equal(missing(logged.pem, upper.certificate, SITE_ROOT), undefined);
});

test('a key that only some clients accept is noted', async (t) => {
  const keys = generateKeyPairSync('ed25519');
  const { pem } = await siteCertificate(['a.test'], { keys });
  t.equal(readOwnBundle(pem).certificate.rareKey, 'ed25519');
});

test('a stored certificate stays in use, although a new one would be refused', async (t) => {
  const { lab } = await cluster(t, 0);
  const { pem } = await siteCertificate(['a.test'], { hash: 'SHA-1' });
  const { ID } = (await lab.post('/secrets/create', { Name: 'old', Data: btoa(pem) })).body;
  const record = lab.manager.state.find('secrets', ID);
  const certificate = readSiteBundle(pem).facts;
  const value = JSON.parse(
    JSON.stringify({ ...record, certificate, spec: { ...record?.spec, Labels } }),
  );
  const { revision } = await lab.store.transact([], [{ kind: 'put', key: `secrets/${ID}`, value }]);
  await lab.manager.state.reached(revision);
  const Spec = { Name: 'old', Labels: { ...Labels, team: 'shop' } };
  t.has(await lab.post(`/secrets/${ID}/update?version=${revision}`, Spec), { status: 200 });
  t.same(lab.manager.state.find('secrets', ID)?.certificate, certificate);
});

test('the manager refuses a certificate that the proxy cannot use', async (t) => {
  const { lab } = await cluster(t, 0);
  const { certificate, key, pem } = await siteCertificate(['a.test']);
  const other = await siteCertificate([]);
  const locked = (type: 'pkcs8' | 'sec1') =>
    createPrivateKey(key).export({ type, format: 'pem', cipher: 'aes-128-cbc', passphrase: 'x' });
  const issued = async (options: Parameters<typeof siteCertificate>[1]) =>
    (await siteCertificate(['a.test'], options)).pem;
  const file = `${t.testdir({ 'site.pem': pem })}/site.pem`;
  const openssl = (line: string) =>
    execFileSync('openssl', [...line.split(' '), file], { encoding: 'latin1' });
  const roots = await Promise.all(
    Array.from({ length: 40 }, (_, at) => intermediateCa(`CA ${at}`)),
  );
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
    [pem + roots.map((one) => one.certificate).join(''), /bytes, expected 15000 at most/],
    [
      await issued({ keys: generateKeyPairSync('ec', { namedCurve: 'secp256k1' }) }),
      /type secp256k1/,
    ],
    [await issued({ hash: 'SHA-1' }), /signed by ecdsa-with-SHA1/],
    [
      await issued({ extensions: [new ExtendedKeyUsageExtension([ExtendedKeyUsage.clientAuth])] }),
      /expected serverAuth/,
    ],
    [
      await issued({ extensions: [new KeyUsagesExtension(KeyUsageFlags.keyAgreement)] }),
      /expected digitalSignature/,
    ],
    [openssl('pkcs12 -export -passout pass:x -in'), /format PKCS #12 \(\.pfx\).*"openssl pkcs12/],
    [openssl('crl2pkcs7 -nocrl -certfile') + key, /format PKCS #7.*-print_certs -in/],
    [openssl('crl2pkcs7 -nocrl -outform der -certfile'), /format PKCS #7.*-inform der/],
    [key + new X509Certificate(certificate).raw.toString('latin1'), /format DER/],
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
