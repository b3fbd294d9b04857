// Interoperability tests in which openssl parses, verifies and requests weft's certificates.
import { test } from 'tap';
import { newCertificateRequest } from '../../../src/io/pki/node-key.ts';
import { datedRoot } from '../../support/http/site-certificates.ts';
import { identityFrom, MAKER, OpensslLab, orderOf } from '../../support/manager/certificates.ts';

const openssl = new OpensslLab();
process.once('exit', () => openssl.remove());

const YEAR_MS = 365 * 24 * 3_600_000;
const root = await MAKER.newRoot(Date.now());
const next = await MAKER.newRoot(Date.now());

/** Returns the output of `openssl x509 -text` with its whitespace collapsed. */
function textOf(certificate: string): string {
  return openssl
    .run('x509 -in shown.pem -noout -text', { 'shown.pem': certificate })
    .replace(/\s+/g, ' ');
}

test('a root certificate is a CA that is valid for 20 years, and today whatever the clock said', async (t) => {
  const text = textOf(root.certificate);
  for (const part of [
    'Issuer: CN = swarm-ca',
    'Subject: CN = swarm-ca',
    'NIST CURVE: P-256',
    'Basic Constraints: critical CA:TRUE',
    'Key Usage: critical Certificate Sign, CRL Sign',
  ]) {
    t.match(text, part);
  }
  openssl.run('verify -x509_strict -check_ss_sig -CAfile root.pem root.pem', {
    'root.pem': root.certificate,
  });
  const late = await MAKER.newRoot(Date.UTC(2035, 0, 1));
  t.match(textOf(late.certificate), 'Not Before: Jan 1 00:00:00 1970 GMT');
  t.match(textOf((await MAKER.newRoot(0)).certificate), 'Not After : Dec 27 00:00:00 2045 GMT');
  t.match(
    textOf(late.certificate),
    'Not After : Dec 27 00:00:00 2054 GMT',
    'past the years of UTCTime',
  );
});

test("a node certificate carries the node's identity and is valid for clients and servers", async (t) => {
  const { certificate } = await identityFrom(root, { role: 'manager', nodeId: 'abc' });
  const text = textOf(certificate);
  for (const part of [
    'Subject: O = cluster1, OU = swarm-manager, CN = abc',
    'Basic Constraints: critical CA:FALSE',
    'Extended Key Usage: TLS Web Server Authentication, TLS Web Client Authentication',
    'Subject Alternative Name: DNS:swarm-manager, DNS:abc, DNS:swarm-ca',
  ]) {
    t.match(text, part);
  }
  t.match(text, /Serial Number: ([0-9a-f]{2}:){15}[0-9a-f]{2} /);
  const worker = await identityFrom(root);
  t.match(textOf(worker.certificate), 'Alternative Name: DNS:swarm-worker, DNS:node1 X509v3');
  const files = { 'root.pem': root.certificate, 'node.pem': certificate };
  for (const purpose of ['sslserver', 'sslclient']) {
    openssl.run(`verify -x509_strict -purpose ${purpose} -CAfile root.pem node.pem`, files);
  }
  t.throws(() => openssl.run('verify -CAfile root.pem node.pem', { 'root.pem': next.certificate }));
});

test("a cross-signed certificate links the new root's certificates to the old root", async (t) => {
  const bridge = await MAKER.crossSign(next, root);
  const { certificate } = await identityFrom(next);
  const files = { 'node.pem': certificate, 'bridge.pem': bridge };
  const verify = (options: string, trusted: string) =>
    openssl.run(`verify -x509_strict ${options} node.pem`, { ...files, 'trusted.pem': trusted });
  t.match(verify('-CAfile trusted.pem -untrusted bridge.pem', root.certificate), 'OK');
  t.match(verify('-CAfile trusted.pem -untrusted bridge.pem', next.certificate), 'OK');
  t.match(verify('-CAfile trusted.pem', next.certificate), 'OK');
  t.throws(
    () => verify('-CAfile trusted.pem', root.certificate),
    'verification needs the cross-signed certificate',
  );
});

test('the CA issues certificates for CSRs from openssl and ignores the requested subject', async (t) => {
  for (const kind of ['P-256', 'P-384', 'RSA-2048'] as const) {
    const key = openssl.key(kind);
    openssl.run(`req -new -key ${key} -out own.csr -subj /O=other/OU=swarm-manager/CN=me`);
    const certificate = await MAKER.issue(orderOf(openssl.read('own.csr')), root);
    t.match(textOf(certificate), 'Subject: O = cluster1, OU = swarm-worker, CN = node1', kind);
    const certified = openssl.run('x509 -in node.pem -noout -pubkey', { 'node.pem': certificate });
    t.equal(certified, openssl.run(`pkey -in ${key} -pubout`));
  }
  const { request } = await newCertificateRequest();
  openssl.run('req -in ours.csr -noout -verify', { 'ours.csr': request });
});

test('CSRs that are malformed, weak or signed by another key are refused', async (t) => {
  const [{ request }, other] = [await newCertificateRequest(), await newCertificateRequest()];
  const der = (pem: string) => Buffer.from(pem.replace(/-----.*-----/g, ''), 'base64');
  const pem = (bytes: Uint8Array) =>
    `-----BEGIN CERTIFICATE REQUEST-----\n${Buffer.from(bytes).toString('base64')}\n-----END CERTIFICATE REQUEST-----\n`;
  const issue = (text: string) => MAKER.issue(orderOf(text), root);
  await t.resolves(issue(pem(der(request))));
  const keyStart = der(request).indexOf(Buffer.of(0x42, 0x00, 0x04)) + 3;
  const swapped = der(request);
  der(other.request).copy(swapped, keyStart, keyStart, keyStart + 64);
  await t.rejects(issue(pem(swapped)), { message: /the request is not signed by its own key/ });
  for (const broken of [
    '',
    'x',
    request.slice(0, 200),
    root.certificate,
    pem(Buffer.alloc(99, 0x30)),
  ]) {
    await t.rejects(
      issue(broken),
      { message: /expected a PKCS #10 request in PEM/ },
      broken.slice(0, 40),
    );
  }
  for (const [kind, message] of [
    ['RSA-1024', 'unsupported RSA key parameters'],
    ['secp256k1', 'unsupported ECDSA key parameters'],
    ['Ed25519', 'unknown or unsupported certificate public key algorithm'],
  ] as const) {
    openssl.run(`req -new -key ${openssl.key(kind)} -out own.csr -subj /CN=me`);
    await t.rejects(issue(openssl.read('own.csr')), { message }, kind);
  }
});

test("an operator's own root CA can issue certificates, and root rotation works both to and from that CA", async (t) => {
  const name = '-utf8 -subj /C=DE/O=Käse,AG/CN=root';
  for (const [kind, options, algorithm] of [
    ['P-384', name, 'ecdsa-with-SHA384'],
    ['P-521', name, 'ecdsa-with-SHA512'],
    ['RSA-2048', name, 'sha256WithRSAEncryption'],
    ['P-256', `${name} -addext subjectKeyIdentifier=none`, 'ecdsa-with-SHA256'],
  ] as const) {
    const own = openssl.root(kind, options);
    MAKER.check(own);
    const { certificate } = await identityFrom(own);
    t.match(textOf(certificate), `Signature Algorithm: ${algorithm}`, kind);
    const files = {
      'own.pem': own.certificate,
      'root.pem': root.certificate,
      'node.pem': certificate,
    };
    openssl.run('verify -CAfile own.pem node.pem', files);
    const bridge = await MAKER.crossSign(own, root);
    openssl.run('verify -CAfile root.pem -untrusted bridge.pem node.pem', { 'bridge.pem': bridge });
    const back = {
      'bridge.pem': await MAKER.crossSign(root, own),
      'node.pem': (await identityFrom(root)).certificate,
    };
    openssl.run('verify -CAfile own.pem -untrusted bridge.pem node.pem', back);
  }
  const isLast = '-addext basicConstraints=critical,CA:TRUE,pathlen:0';
  const last = openssl.root('P-256', `-subj /CN=last ${isLast}`);
  await t.rejects(MAKER.crossSign(root, last), { message: /Cannot let CN=last sign CN=swarm-ca/ });
});

test("an unusable root CA is rejected with Docker's error messages", async (t) => {
  const plain = openssl.root('P-256', '-subj /CN=x -addext basicConstraints=CA:FALSE');
  const noUse = openssl.root('P-256', '-subj /CN=x -addext keyUsage=digitalSignature');
  const old = await datedRoot(Date.now() - 21 * YEAR_MS);
  const early = await datedRoot(Date.now() + YEAR_MS);
  for (const [authority, message] of [
    [{ ...root, key: next.key }, 'certificate key mismatch'],
    [{ ...root, key: 'x' }, 'malformed private key'],
    [{ ...root, certificate: 'x' }, 'no valid root CA certificates found'],
    [{ ...root, certificate: root.certificate.replace(/M/, 'N') }, 'invalid root certificates'],
    [
      { ...root, certificate: root.certificate + next.certificate },
      'the desired CA certificate cannot contain multiple certificates',
    ],
    [plain, 'certificate not a CA'],
    [noUse, 'certificate not a CA'],
    [old, /certificate has expired or is not yet valid: current time \S+ is after \S+$/],
    [early, /certificate has expired or is not yet valid: current time \S+ is before \S+$/],
    [openssl.root('RSA-1024'), 'unsupported RSA key parameters'],
    [openssl.root('secp256k1'), 'unsupported ECDSA key parameters'],
    [openssl.root('RSA-2048', '-subj /CN=x -sha1'), /^unsupported signature algorithm: .*sha1/i],
    [openssl.root('Ed25519'), /^unsupported signature algorithm: ED25519$/i],
  ] as const) {
    t.throws(() => MAKER.check(authority), { message }, String(message));
  }
  t.doesNotThrow(() => MAKER.check(root));
  t.end();
});

test('the certificate parser returns the same fields as openssl', (t) => {
  const own = openssl.root('RSA-2048', '-utf8 -subj /C=DE/O=Käse,AG/CN=root');
  for (const { certificate } of [root, own]) {
    const { digest, notBeforeMs, notAfterMs, publicKey, subject } = MAKER.read(certificate);
    const ask = (option: string) =>
      openssl.run(`x509 -in it.pem -noout ${option}`, { 'it.pem': certificate });
    const print = ask('-fingerprint -sha256')
      .split('=')[1]
      ?.trim()
      .replaceAll(':', '')
      .toLowerCase();
    t.equal(Buffer.from(digest).toString('hex'), print);
    t.equal(notBeforeMs, Date.parse(ask('-startdate').split('=')[1]!));
    t.equal(notAfterMs, Date.parse(ask('-enddate').split('=')[1]!));
    t.equal(publicKey, ask('-pubkey').replace(/-----.*-----|\s/g, ''));
    const parsed = openssl
      .run('asn1parse -in it.pem')
      .split('\n')
      .filter((line) => /d=2 /.test(line))[5]!;
    const [, at, header, length] = /^ *(\d+):d=2 +hl=(\d) +l= *(\d+)/.exec(parsed)!.map(Number);
    const der = Buffer.from(certificate.replace(/-----.*-----/g, ''), 'base64');
    t.equal(subject, der.subarray(at, at! + header! + length!).toString('base64'));
  }
  t.throws(() => MAKER.read('x'), { message: 'Cannot read a certificate: expected one in PEM' });
  t.end();
});
