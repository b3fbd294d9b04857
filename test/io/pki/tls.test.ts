// TLS tests over real sockets, between managers, nodes and openssl.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { statSync } from 'node:fs';
import {
  type AddressInfo,
  connect as connectPlain,
  createServer as createPlain,
  type Server as PlainServer,
} from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import {
  type ConnectionOptions,
  connect,
  createServer,
  type SecureVersion,
  type Server,
  type TlsOptions,
} from 'node:tls';
import { type Test, test } from 'tap';
import { HttpError } from '../../../src/io/http/http-client.ts';
import { explainDates, remoteAuthority } from '../../../src/io/pki/remote-authority.ts';
import { tlsConnector } from '../../../src/io/pki/tls-connector.ts';
import { type TlsIdentity, TlsIdentityFile } from '../../../src/io/pki/tls-identity.ts';
import { tlsClientOptions, tlsServerOptions } from '../../../src/io/pki/tls-options.ts';
import { peerOf } from '../../../src/io/pki/tls-peer.ts';
import { identifyServer } from '../../../src/io/tcp-checks.ts';
import type { RootAuthority } from '../../../src/protocol/pki/authority.ts';
import { datedRoot } from '../../support/http/site-certificates.ts';
import {
  identityFrom,
  MAKER,
  type NodeWish,
  OpensslLab,
} from '../../support/manager/certificates.ts';
import { stoppedAfter } from '../stopped-files.ts';

const openssl = new OpensslLab();
process.once('exit', () => openssl.remove());

const VERSIONS: readonly SecureVersion[] = ['TLSv1.2', 'TLSv1.3'];
const root = await MAKER.newRoot(Date.now());
const next = await MAKER.newRoot(Date.now());
const foreign = await MAKER.newRoot(Date.now());
const bridge = await MAKER.crossSign(next, root);
const manager = await identityFrom(root, { role: 'manager', nodeId: 'manager1' });

/** Starts a TLS server that responds with the identity that it determined for each client. */
async function serve(t: Test, identity: TlsIdentity, options?: TlsOptions): Promise<Server> {
  const server = createServer({ ...tlsServerOptions(identity), ...options }, (socket) => {
    const isResumed = socket.isSessionReused();
    socket.end(JSON.stringify({ ...peerOf(socket, identity.trust), isResumed }));
    socket.on('error', () => {}).resume();
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.teardown(() => server.close());
  return server;
}

function placeOf(server: PlainServer): { readonly host: string; readonly port: number } {
  return { host: '127.0.0.1', port: (server.address() as AddressInfo).port };
}

/**
 * Connects with the given options and returns the server's JSON response.
 *
 * @throws {Error} if either side rejects the handshake
 */
async function ask(server: Server, options: ConnectionOptions): Promise<unknown> {
  return JSON.parse(await text(connect({ ...placeOf(server), ...options })));
}

/** Returns the options of a client that trusts the root and presents the given certificate. */
function clientWith({ certificate, key }: RootAuthority): ConnectionOptions {
  return tlsClientOptions({ certificate, key, trust: root.certificate });
}

/** Checks whether `openssl s_client` completes a handshake with a server. */
async function handshakes(server: Server, options: string): Promise<boolean> {
  const { host, port } = placeOf(server);
  const args = `s_client -connect ${host}:${port} ${options}`.split(' ');
  const client = spawn('openssl', args, { stdio: ['ignore', 'pipe', 'ignore'] });
  return /Cipher is (?!\(NONE\))/.test(await text(client.stdout));
}

test('a manager identifies each client by its certificate', async (t) => {
  const server = await serve(t, manager);
  const who = async (wish: NodeWish, issuer = root) =>
    tlsClientOptions({ ...(await identityFrom(issuer, wish)), trust: root.certificate });
  const selfSigned = openssl.root('P-256', '-subj /O=cluster1/OU=swarm-manager/CN=node1');
  const identity = { nodeId: 'node1', role: 'worker', clusterId: 'cluster1' };
  const refused = (reason: string | RegExp) => ({ kind: 'refused', reason, identity: undefined });
  const unknown = refused('the certificate is signed by an unknown authority: CN=swarm-ca');
  const expired = refused(/^the certificate has expired: \S+Z$/);
  const early = refused(/^the certificate is not valid yet: \S+Z$/);
  for (const [name, options, expected] of [
    ['nobody', tlsClientOptions({ trust: root.certificate }), { kind: 'none' }],
    ['worker', await who({}), { kind: 'node', identity }],
    ['manager', await who({ role: 'manager' }), { kind: 'node', identity: { role: 'manager' } }],
    ['expired', await who({ hours: [-2, -1] }), { ...expired, identity }],
    ['early', await who({ hours: [1, 2] }), { ...early, identity }],
    ['foreign', await who({}, foreign), unknown],
    ['foreign and expired', await who({ hours: [-2, -1] }, foreign), unknown],
    ['self-signed', clientWith(selfSigned), refused('the certificate is self-signed')],
    ['the root itself', clientWith(root), refused('the certificate is unfit: INVALID_PURPOSE')],
  ] as const) {
    for (const maxVersion of VERSIONS) {
      t.match(await ask(server, { ...options, maxVersion }), expected, `${name}, ${maxVersion}`);
    }
  }
});

test('TLS authentication rejects a certificate from the trusted root CA whose subject is not a node', async (t) => {
  const server = await serve(t, manager);
  const key = openssl.key('P-256');
  const files = { 'root.pem': root.certificate, 'signer.key': root.key };
  for (const [subject, name] of [
    [
      '/O=cluster1/OU=swarm-worker/OU=swarm-manager/CN=node1',
      'O=cluster1, OU=swarm-worker, OU=swarm-manager, CN=node1',
    ],
    ['/O=cluster1/OU=swarm-ca/CN=node1', 'O=cluster1, OU=swarm-ca, CN=node1'],
    ['/O=cluster1/OU=swarm-worker', 'O=cluster1, OU=swarm-worker'],
    ['/OU=swarm-worker/CN=node1', 'OU=swarm-worker, CN=node1'],
    ['/O=cluster1/OU=toString/CN=node1', 'O=cluster1, OU=toString, CN=node1'],
    ['/', 'nobody'],
  ] as const) {
    openssl.run(`req -new -key ${key} -subj ${subject} -out own.csr`);
    openssl.run('x509 -req -in own.csr -CA root.pem -CAkey signer.key -out own.pem', files);
    const options = clientWith({ certificate: openssl.read('own.pem'), key: openssl.read(key) });
    const reason = `the certificate names no node, but ${name}`;
    t.match(await ask(server, options), { kind: 'refused', reason });
  }
});

test('a TLS client accepts only valid manager certificates from its own root CA', async (t) => {
  const options = tlsClientOptions(await identityFrom(root));
  for (const [wish, issuer, code] of [
    [{ role: 'worker' }, root, 'ERR_TLS_CERT_ALTNAME_INVALID'],
    [{ role: 'manager', hours: [-2, -1] }, root, 'CERT_HAS_EXPIRED'],
    [{ role: 'manager' }, foreign, 'SELF_SIGNED_CERT_IN_CHAIN'],
  ] as const) {
    const server = await serve(t, await identityFrom(issuer, wish));
    for (const maxVersion of VERSIONS) {
      await t.rejects(ask(server, { ...options, maxVersion }), { code }, `${code}, ${maxVersion}`);
    }
  }
});

test('TLS session resumption is disabled, because a resumed session has no certificate chain', async (t) => {
  const own = tlsClientOptions(await identityFrom(root));
  for (const [options, isResumed] of [
    [{}, false],
    [{ secureOptions: 0 }, true], // This is Node's default.
  ] as const) {
    const server = await serve(t, manager, options);
    for (const maxVersion of VERSIONS) {
      const first = connect({ ...placeOf(server), ...own, maxVersion });
      const [[session]] = await Promise.all([once(first, 'session'), text(first)]);
      const answer = await ask(server, { ...own, maxVersion, session });
      t.match(answer, { isResumed }, maxVersion);
      if (!isResumed) t.match(answer, { kind: 'node' });
    }
  }
});

test('each connection of a connector has the certificate and the roots of its options', async (t) => {
  const server = await serve(t, manager);
  const connectTls = tlsConnector();
  const askAs = async (identity: TlsIdentity) =>
    JSON.parse(await text(connectTls({ ...placeOf(server), ...tlsClientOptions(identity) })));
  const worker = await identityFrom(root);
  for (const [identity, nodeId] of [
    [worker, 'node1'],
    [worker, 'node1'],
    [manager, 'manager1'],
  ] as const) {
    t.match(await askAs(identity), { identity: { nodeId }, isResumed: false });
  }
  await t.rejects(askAs({ ...manager, trust: foreign.certificate }), 'the root is trusted no more');
});

test('nodes with current certificates connect during and after a root CA rotation', async (t) => {
  const changed = async (wish: NodeWish, trust: string) => {
    const identity = await identityFrom(next, wish);
    return { ...identity, certificate: `${identity.certificate}\n${bridge}`, trust };
  };
  const nodes = {
    'has not changed': await identityFrom(root),
    'has changed': await changed({}, root.certificate),
    'trusts the next root': await changed({}, next.certificate),
  };
  const during = await serve(t, await changed({ role: 'manager' }, root.certificate));
  const after = await serve(t, await changed({ role: 'manager' }, next.certificate));
  for (const [name, node] of Object.entries(nodes)) {
    t.match(await ask(during, tlsClientOptions(node)), { kind: 'node' }, name);
    const kind = name === 'has not changed' ? 'refused' : 'node';
    t.match(await ask(after, tlsClientOptions(node)), { kind }, `${name}, afterwards`);
  }
  const digestOf = ({ certificate }: RootAuthority) => MAKER.read(certificate).digest;
  t.equal(await remoteAuthority(placeOf(during), digestOf(root)), root.certificate);
  t.equal(await remoteAuthority(placeOf(after), digestOf(next)), next.certificate);
  during.setSecureContext(tlsServerOptions(await identityFrom(foreign, { role: 'manager' })));
  t.equal(await remoteAuthority(placeOf(during), digestOf(foreign)), foreign.certificate);
});

test("TLS connections accept a cluster root CA that an operator's parent CA has signed", async (t) => {
  const company = openssl.root('P-384', '-subj /CN=company');
  const own = { certificate: await MAKER.crossSign(next, company), key: next.key };
  MAKER.check(own);
  const server = await serve(t, await identityFrom(own, { role: 'manager' }));
  const { digest } = MAKER.read(own.certificate);
  t.equal(await remoteAuthority(placeOf(server), digest), own.certificate);
  t.match(await ask(server, tlsClientOptions(await identityFrom(own))), { kind: 'node' });
  // Errors that only OpenSSL detects must still reject the certificate.
  const key = openssl.key('P-256');
  openssl.run(`req -new -key ${key} -subj /O=cluster1/OU=swarm-worker/CN=node1 -out own.csr`);
  openssl.run('x509 -req -in own.csr -CA root.pem -CAkey signer.key -extfile x.ext -out own.pem', {
    'root.pem': own.certificate,
    'signer.key': own.key,
    'x.ext': 'extendedKeyUsage=serverAuth',
  });
  const options = {
    certificate: openssl.read('own.pem'),
    key: openssl.read(key),
    trust: own.certificate,
  };
  const reason = 'the certificate is unfit: INVALID_PURPOSE';
  t.match(await ask(server, tlsClientOptions(options)), { kind: 'refused', reason });
});

test('a joining host rejects a manager with another root CA, and explains connection failures', async (t) => {
  const server = await serve(t, manager);
  const { digest } = MAKER.read(foreign.certificate);
  await t.rejects(remoteAuthority(placeOf(server), digest), {
    detail: { code: 'BAD_REPLY' },
    message: `remote CA does not match fingerprint. Expected: ${Buffer.from(digest).toString('hex')}`,
  });
  const plain = createPlain((socket) =>
    socket.on('error', () => {}).end('HTTP/1.1 400 Bad\r\n\r\n'),
  );
  const silent = createPlain((socket) => void socket.on('error', () => {}));
  for (const other of [plain, silent]) {
    other.listen(0, '127.0.0.1');
    await once(other, 'listening');
    t.teardown(() => other.close());
  }
  await t.rejects(remoteAuthority(placeOf(plain), digest), {
    detail: { code: 'UNREACHABLE' },
    message: /^Cannot reach the manager at 127\.0\.0\.1:\d+: it does not speak TLS$/,
  });
  await t.rejects(remoteAuthority(placeOf(silent), digest, 50), {
    detail: { code: 'TIMED_OUT' },
    message:
      /^Cannot get an answer from the manager at 127\.0\.0\.1:\d+: it was silent for 0\.05 s$/,
  });
  await t.rejects(remoteAuthority({ host: '127.0.0.1', port: 1 }, digest), {
    message: 'Cannot reach the manager at 127.0.0.1:1: the connection was refused',
  });
});

test('a root outside its dates needs a rotation, and not another join', async (t) => {
  const error = new HttpError({ code: 'UNREACHABLE', systemCode: 'CERT_NOT_YET_VALID' }, '');
  for (const fromMs of [0, Date.now() + 1e10]) {
    const server = await serve(t, await identityFrom(await datedRoot(fromMs), { role: 'manager' }));
    t.match(await explainDates(error, placeOf(server)), /root certificate .* "weft ca --rotate"/);
  }
});

test('only a certificate of the cluster with its ID identifies a node', async (t) => {
  const tls = { ...tlsClientOptions(manager), servername: 'sought' };
  for (const [issuer, nodeId, owner] of [
    [root, 'sought', 'expected'],
    [root, 'another', 'other'],
    [foreign, 'sought', 'other'],
  ] as const) {
    const server = await serve(t, await identityFrom(issuer, { nodeId }));
    t.equal(await identifyServer(placeOf(server), tls), owner);
  }
});

test('a manager rejects old TLS versions, weak ciphers and plaintext', async (t) => {
  const server = await serve(t, manager);
  // This permissive server proves that the client supports the rejected options.
  const lax = await serve(t, manager, { minVersion: 'TLSv1', ciphers: 'ALL:@SECLEVEL=0' });
  for (const [options, isAccepted] of [
    ['-tls1_1 -cipher ALL:@SECLEVEL=0', false],
    ['-tls1_2 -cipher ECDHE-ECDSA-AES128-SHA256', false],
    ['-tls1_2 -cipher ECDHE-ECDSA-AES256-SHA', false],
    ['-tls1_2 -cipher ECDHE-ECDSA-CHACHA20-POLY1305', true],
    ['-tls1_3 -ciphersuites TLS_AES_128_GCM_SHA256', true],
  ] as const) {
    t.equal(await handshakes(server, options), isAccepted, options);
    t.ok(await handshakes(lax, options), `${options}: the permissive server accepts`);
  }
  const refused = once(server, 'tlsClientError');
  const plain = connectPlain(placeOf(server));
  plain.write('GET / HTTP/1.1\r\n\r\n');
  t.notMatch(await text(plain), 'HTTP');
  t.match(await refused, [{ code: 'ERR_SSL_HTTP_REQUEST' }]);
});

test('the TLS identity file is private to its owner and survives a crash intact', async (t) => {
  const path = join(openssl.directory, 'state', 'tls.json');
  const file = new TlsIdentityFile(path);
  t.equal(await file.read(), undefined);
  await file.write(manager);
  t.equal(statSync(path).mode & 0o777, 0o600);
  const renewed = await identityFrom(next);
  let isDone = false;
  for (let steps = 0; !isDone; steps += 1) {
    await file.write(manager);
    // An interrupted write never finishes, so a new object stands in for the restarted process.
    isDone = await stoppedAfter(steps, () => new TlsIdentityFile(path).write(renewed));
    const kept = await file.read();
    t.same(kept, kept?.key === renewed.key ? renewed : manager, `after ${steps} steps`);
  }
  t.same(await file.read(), renewed);
  await file.remove();
  t.equal(await file.read(), undefined);
  openssl.write('state/tls.json', '{"certificate":"x","key":""}');
  await t.rejects(file.read(), {
    message: /^Cannot use \S+tls\.json: key: /,
    detail: { code: 'FILE_DAMAGED' },
  });
});
