import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as grpc from '@grpc/grpc-js';
import { load } from '@grpc/proto-loader';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { StoreError } from '../../../src/core/store-error.ts';
import type { TlsIdentity } from '../../../src/io/pki/tls-identity.ts';
import {
  describeOutage,
  type EndpointState,
  EtcdClient,
  type EtcdClientOptions,
} from '../../../src/store/etcd/etcd-client.ts';
import { EtcdError, judgeFailure } from '../../../src/store/etcd/etcd-error.ts';
import type { EtcdStatus } from '../../../src/store/etcd/etcd-protocol.ts';
import { ETCD_MISSING, EtcdCluster } from '../../support/lab/etcd.ts';
import { identityFrom, MAKER } from '../../support/manager/certificates.ts';
import { reservePort } from '../../support/unique.ts';

const skip = ETCD_MISSING;
const KEY = Buffer.from('key');

async function open(t: Test, options: Omit<EtcdClientOptions, 'log'>): Promise<EtcdClient> {
  const client = await EtcdClient.open({ ...options, log: SILENT_LOG });
  t.teardown(() => client.close());
  return client;
}

test('EtcdClient: validates endpoints, and names each unreachable endpoint with the reason', async (t) => {
  for (const endpoint of ['etcd:2379', 'ftp://etcd:2379', 'unix:relative', '', 'https://']) {
    await t.rejects(
      EtcdClient.open({ endpoints: [endpoint], log: SILENT_LOG }),
      RangeError,
      endpoint,
    );
  }
  await t.rejects(EtcdClient.open({ endpoints: [], log: SILENT_LOG }), RangeError);
  const port = await reservePort();
  const endpoints = ['unix:/nowhere/etcd', `http://127.0.0.1:${port}`];
  const client = await open(t, { endpoints, timeoutMs: 300 });
  const reason =
    'etcd does not answer at unix:/nowhere/etcd (connect ENOENT /nowhere/etcd), ' +
    `http://127.0.0.1:${port} (connect ECONNREFUSED 127.0.0.1:${port})`;
  const error = new StoreError({ code: 'STORE_NO_QUORUM', reason });
  await t.rejects(client.call('KV/Range', { key: KEY }), error);
});

test('EtcdClient: uses mutual TLS with a server name that differs from the address', {
  skip,
}, async (t) => {
  const root = await MAKER.newRoot(Date.now());
  const server = await identityFrom(root, { role: 'manager' });
  const node = await identityFrom(root, { role: 'manager' });
  const stranger = await identityFrom(await MAKER.newRoot(Date.now()), { role: 'manager' });
  const directory = t.testdir({ cert: server.certificate, key: server.key, ca: root.certificate });
  const url = `https://127.0.0.1:${await reservePort()}`;
  await EtcdCluster.start(t, 1, [
    `--listen-client-urls=unix://client-n1:0,${url}`,
    `--cert-file=${join(directory, 'cert')}`,
    `--key-file=${join(directory, 'key')}`,
    `--trusted-ca-file=${join(directory, 'ca')}`,
    '--client-cert-auth',
  ]);
  const connect = (
    { certificate: cert, key }: TlsIdentity,
    timeoutMs: number,
    name: { readonly serverName?: string } = { serverName: 'swarm-manager' },
  ): Promise<EtcdClient> => {
    const tls = { ca: root.certificate, cert, key, ...name };
    return open(t, { endpoints: [url], tls, timeoutMs });
  };
  const client = await connect(node, 10_000);
  t.match(await client.call('KV/Range', { key: KEY }), { kvs: [] });
  const refused = { name: 'StoreError', detail: { code: 'STORE_NO_QUORUM' } };
  const misled = await connect(node, 300, {});
  await t.rejects(misled.call('KV/Range', { key: KEY }), {
    ...refused,
    message: /IP: 127\.0\.0\.1 is not in the cert's list/,
  });
  const foreign = await connect(stranger, 300);
  await t.rejects(foreign.call('KV/Range', { key: KEY }), refused, 'another authority’s client');
});

/** Protobuf definitions for creating etcd users, which weft itself never does. */
const AUTH_PROTO = `
  syntax = "proto3";
  package etcdserverpb;
  service Auth {
    rpc UserAdd(User) returns (Nothing);
    rpc RoleAdd(Role) returns (Nothing);
    rpc UserGrantRole(Grant) returns (Nothing);
    rpc AuthEnable(Nothing) returns (Nothing);
  }
  message Nothing {}
  message User { string name = 1; string password = 2; }
  message Role { string name = 1; }
  message Grant { string user = 1; string role = 2; }
`;

test('EtcdClient: authenticates with a password, and again after etcd loses the token', {
  skip,
}, async (t) => {
  const cluster = await EtcdCluster.start(t, 1);
  const [server] = cluster.servers;
  const endpoints = [server?.url ?? ''];
  const credentials = { user: 'root', password: 'secret' };
  const early = await open(t, { endpoints, credentials });
  t.match(await early.call('KV/Range', { key: KEY }), { kvs: [] }, 'with authentication off');
  const path = join(t.testdir(), 'auth.proto');
  writeFileSync(path, AUTH_PROTO);
  const { Auth } = grpc.loadPackageDefinition(await load(path)).etcdserverpb as grpc.GrpcObject;
  const admin = new (Auth as grpc.ServiceClientConstructor)(
    endpoints[0] ?? '',
    grpc.credentials.createInsecure(),
  );
  t.teardown(() => admin.close());
  for (const [method, request] of [
    ['UserAdd', { name: 'root', password: 'secret' }],
    ['RoleAdd', { name: 'root' }],
    ['UserGrantRole', { user: 'root', role: 'root' }],
    ['AuthEnable', {}],
  ] as const) {
    await new Promise((resolve, reject) => {
      admin[method]?.(request, (error: Error | null) =>
        error ? reject(error) : resolve(undefined),
      );
    });
  }
  const denied = { name: 'EtcdError', detail: { code: 'DENIED' } };
  const nobody = await open(t, { endpoints });
  await t.rejects(nobody.call('KV/Range', { key: KEY }), denied);
  const wrong = await open(t, { endpoints, credentials: { user: 'root', password: 'guess' } });
  await t.rejects(wrong.call('KV/Range', { key: KEY }), denied);
  const client = await open(t, { endpoints, credentials });
  t.match(await client.call('KV/Range', { key: KEY }), { kvs: [] });
  await server?.signal('SIGKILL');
  server?.start();
  t.match(await client.call('KV/Range', { key: KEY }), { kvs: [] });
  t.match(
    await early.call('KV/Range', { key: KEY }),
    { kvs: [] },
    'a client opened before authentication was enabled',
  );
});

test('EtcdClient: distinguishes permanent refusals from retryable failures', async (t) => {
  for (const [code, details, verdict] of [
    [11, 'etcdserver: mvcc: required revision has been compacted', 'COMPACTED'],
    [
      9,
      'etcdserver: can only promote a learner member which is in sync with leader',
      'LEARNER_NOT_READY',
    ],
    [9, 'etcdserver: can only promote a learner member', 'NOT_A_LEARNER'],
    [14, 'etcdserver: unhealthy cluster', 'UNHEALTHY'],
    [14, 'etcdserver: no leader', 'pass'],
    [9, 'etcdserver: rpc not supported for learner', 'pass'],
    [16, 'etcdserver: invalid auth token', 'token'],
    [3, 'etcdserver: duplicate key given in txn request', 'OTHER'],
  ] as const) {
    t.equal(judgeFailure({ code, details }), verdict, details);
  }
  t.equal(new EtcdError('OTHER', 'no').detail.code, 'OTHER');
});

test('EtcdClient: an outage error reports the responding members and the quorum size', (t) => {
  const members = ['1', '2', '3'].map(
    (ID) => ({ ID, name: ID, peerURLs: [], clientURLs: [], isLearner: false }) as const,
  );
  const up = (id: string, leader: string): EndpointState => ({
    url: `n${id}`,
    status: { header: { memberId: id, revision: '1' }, leader } as EtcdStatus,
  });
  const down = (id: string): EndpointState => ({ url: `n${id}`, reason: 'gone' });
  for (const [endpoints, text] of [
    [[down('1'), down('2')], 'etcd does not answer at n1 (gone), n2 (gone)'],
    [
      [up('1', '1'), down('2'), down('3')],
      'etcd has no leader: need 2 of 3 members, n1 answers, no answer from n2 (gone), n3 (gone)',
    ],
    [[up('1', '0')], 'etcd has no leader: need 2 of 3 members, n1 answers'],
    [
      [up('1', '3'), up('2', '3'), down('3')],
      'etcd has no leader at the moment, n1, n2 answer, no answer from n3 (gone)',
    ],
    [[up('1', '2')], 'etcd did not complete the request in time (late), n1 answers'],
  ] as const) {
    t.equal(describeOutage(endpoints, members, 'late'), text);
  }
  t.end();
});
