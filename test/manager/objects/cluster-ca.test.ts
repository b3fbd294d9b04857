import { type Test, test } from 'tap';
import { authorityOf } from '../../../src/manager/trust/cluster-ca.ts';
import { digestOfToken } from '../../../src/manager/trust/join-tokens.ts';
import { API_PREFIX, PEER_HEADER } from '../../../src/protocol/peer-routes.ts';
import type { Peer } from '../../../src/protocol/pki/node-identity.ts';
import { FAKE_CERTIFICATES, fakeChain, fakeRoot } from '../../support/manager/fake-certificates.ts';
import { FakeAgent, joinRequest } from '../../support/manager/manager-agent.ts';
import { type Answer, type LabOptions, ManagerLab } from '../../support/manager/manager-lab.ts';

const HOUR_MS = 3_600_000;
const STRANGER: Peer = { kind: 'none' };

async function startLab(t: Test, options: LabOptions = {}): Promise<ManagerLab> {
  const lab = await ManagerLab.start({ isStateShared: true, ...options });
  t.teardown(() => lab.stop());
  return lab;
}

/** Sends a request to the session API as `peer`. Returns the status and the body text. */
async function ask(
  lab: ManagerLab,
  peer: Peer,
  [method, path]: readonly [method: string, path: string],
  headers: Readonly<Record<string, string>> = {},
): Promise<readonly [status: number, text: string]> {
  const { sessionApi } = lab.manager;
  const response = await sessionApi.request(path, { method, headers }, { peer });
  if (path.endsWith('/session') && response.status === 200) {
    await response.body?.cancel();
    return [200, ''];
  }
  return [response.status, await response.text()];
}

/** Updates the `CAConfig` of the cluster spec, as the docker CLI does. */
async function updateCa(lab: ManagerLab, config: object, query = ''): Promise<Answer> {
  const { Spec, Version } = (await lab.get('/swarm')).body;
  const spec = { ...Spec, CAConfig: { ...Spec.CAConfig, ...config } };
  return await lab.post(`/swarm/update?version=${Version.Index}${query}`, spec);
}

async function setRole(lab: ManagerLab, node: FakeAgent, Role: string): Promise<Answer> {
  const { Spec, Version } = (await lab.get(`/nodes/${node.id}`)).body;
  const answer = await lab.post(`/nodes/${node.id}/update?version=${Version.Index}`, {
    ...Spec,
    Role,
  });
  await lab.time.advance(1_000);
  return answer;
}

test('a replayed join request is refused', async (t) => {
  const lab = await startLab(t);
  const request = { token: lab.manager.joinTokens().worker, certificateRequest: 'request stolen' };
  const first = await joinRequest(lab, { ...request, hostname: 'alpha' });
  t.equal(first.status, 200);
  const repeated = {
    status: 401,
    body: { message: /^this request to join has been made before: its key is that of node alpha$/ },
  };
  t.match(await joinRequest(lab, request), repeated);
  const { clusterId, nodeId, role } = first.body;
  const peer: Peer = { kind: 'node', identity: { clusterId, nodeId, role } };
  t.same(await ask(lab, peer, ['POST', '/weft/v1/leave']), [204, '']);
  t.match(await joinRequest(lab, request), repeated, 'also when that node has left');
  t.equal((await lab.get('/nodes')).body.length, 1);
  const malformed = await joinRequest(lab, { ...request, certificateRequest: 'nonsense' });
  t.equal(malformed.status, 400);
  t.match(malformed.body.message, /^Invalid certificateRequest: malformed certificate request$/);
});

test('a node certificate names cluster, role and node, and has the configured lifetime', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  const { clusterId, nodeId } = agent.identity;
  const [own, ...others] = fakeChain(agent.identity.certificate);
  const { root } = authorityOf(lab.manager.state);
  const nowMs = lab.time.epochMs();
  t.match(own, {
    subject: `${clusterId}/worker/${nodeId}`,
    issuer: root.publicKey,
    notBeforeMs: nowMs - 48 * HOUR_MS,
    notAfterMs: nowMs + 90 * 24 * HOUR_MS,
  });
  t.same(others, []);
  t.equal(agent.identity.trust, root.certificate);

  t.equal((await updateCa(lab, { NodeCertExpiry: 3600e9 })).status, 200);
  await lab.time.advance(60_000);
  const renewed = await agent.renew();
  const [next] = fakeChain(renewed.certificate);
  t.match(next, {
    subject: `${clusterId}/worker/${nodeId}`,
    notAfterMs: lab.time.epochMs() + HOUR_MS,
  });
  t.not(next?.publicKey, own?.publicKey, 'the renewed certificate has a new key');
  t.match((await lab.get('/nodes/alpha')).body.Description.TLSInfo, {
    TrustRoot: root.certificate,
    CertIssuerPublicKey: root.publicKey,
  });
  const request = { certificateRequest: '' };
  t.equal((await agent.request('POST', '/weft/v1/certificate', request)).status, 400);
});

test('a node that rejoins with an expired certificate keeps its ID and role', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha', 'manager');
  const { clusterId, nodeId } = agent.identity;
  const identity = { clusterId, nodeId, role: 'manager' } as const;
  const expired: Peer = { kind: 'refused', reason: 'the certificate has expired', identity };
  t.match(
    await ask(lab, expired, ['GET', '/weft/v1/session']),
    [403, /the certificate has expired/],
    'not 401, which would make the node stop its tasks',
  );
  const { worker } = lab.manager.joinTokens();
  t.equal(
    (await joinRequest(lab, { token: 'SWMTKN-1-x' }, expired)).status,
    401,
    'an expired certificate also needs a valid token',
  );
  const again = await joinRequest(lab, { token: worker, hostname: 'alpha' }, expired);
  t.match(
    again,
    { status: 200, body: { nodeId, role: 'manager' } },
    'a worker token does not change the role',
  );
  t.equal(fakeChain(again.body.certificate)[0]?.subject, `${clusterId}/manager/${nodeId}`);
  t.equal((await lab.get('/nodes')).body.length, 1);

  const elsewhere: Peer = { ...expired, identity: { ...identity, clusterId: 'another' } };
  t.not((await joinRequest(lab, { token: worker }, elsewhere)).body.nodeId, nodeId);
  await agent.request('POST', '/weft/v1/leave');
  const afterLeave = await joinRequest(lab, { token: worker }, expired);
  t.match(afterLeave, { status: 200, body: { role: 'worker' } });
  t.not(afterLeave.body.nodeId, nodeId, 'a node that left gets a new ID');
});

test('a manager can renew its own node certificate locally only while it is the leader', async (t) => {
  const lab = await startLab(t);
  const { id } = await FakeAgent.join(lab, 'alpha', 'manager');
  const node = lab.manager.state.find('nodes', id);
  if (node === undefined) throw new Error('It has joined');
  const request = { certificateRequest: 'request of-alpha' };
  const [own] = fakeChain((await lab.manager.renew(node, request)).certificate);
  t.match(own?.subject, new RegExp(`/manager/${id}$`));
  lab.manager.follow();
  await t.rejects(lab.manager.renew(node, request), {
    message: 'this manager does not lead the cluster',
  });
});

test('manager-only routes refuse workers and unauthenticated clients', async (t) => {
  const invite = async (nodeId: string) =>
    ({ settings: { kind: 'members' }, stateKey: '', managers: [], members: [nodeId] }) as const;
  const lab = await startLab(t, { deps: { invite } });
  const alpha = await FakeAgent.join(lab, 'alpha', 'manager');
  const beta = await FakeAgent.join(lab, 'beta');
  const routes = [
    ['POST', '/weft/v1/invitation'],
    ['GET', `${API_PREFIX}/nodes/beta`],
    ['DELETE', `${API_PREFIX}/nodes/alpha`],
  ] as const;
  const statuses = async (peer: Peer) =>
    await Promise.all(routes.map(async (route) => (await ask(lab, peer, route))[0]));
  const { clusterId, nodeId } = alpha.identity;
  const ofAnother = { clusterId: 'another', nodeId, role: 'manager' } as const;
  t.same(await statuses(alpha.peer), [200, 200, 400]);
  t.same(await ask(lab, alpha.peer, routes[0]), [200, JSON.stringify(await invite(alpha.id))]);
  t.same(await statuses(STRANGER), [401, 401, 401]);
  t.same(await statuses({ kind: 'node', identity: ofAnother }), [401, 401, 401]);
  t.same(await statuses(beta.peer), [403, 403, 403]);
  t.match(await ask(lab, beta.peer, routes[0]), [403, `node ${beta.id} is not a manager`]);

  t.equal((await setRole(lab, beta, 'manager')).status, 200);
  t.same(await statuses(beta.peer), [403, 403, 403], 'a promoted node needs a manager certificate');
  await beta.renew();
  t.same(await statuses(beta.peer), [200, 200, 400]);
  t.equal((await setRole(lab, beta, 'worker')).status, 200);
  t.same(
    await statuses(beta.peer),
    [403, 403, 403],
    'a demoted node is refused despite its certificate',
  );
  t.equal(clusterId, beta.identity.clusterId);
});

test('only a manager may forward a request on behalf of another node, using the weft-peer header', async (t) => {
  const lab = await startLab(t);
  const alpha = await FakeAgent.join(lab, 'alpha', 'manager');
  const beta = await FakeAgent.join(lab, 'beta');
  const leave = ['POST', '/weft/v1/leave'] as const;
  const ofAlpha = { [PEER_HEADER]: JSON.stringify(alpha.peer) };
  const ofBeta = { [PEER_HEADER]: JSON.stringify(beta.peer) };
  const ofStranger = { [PEER_HEADER]: JSON.stringify(STRANGER) };
  t.match(await ask(lab, STRANGER, leave, ofAlpha), [401, /it has shown no certificate/]);
  t.match(await ask(lab, beta.peer, leave, ofAlpha), [403, /is not a manager/]);
  t.match(
    await ask(lab, beta.peer, leave, ofBeta),
    [403, /is not a manager/],
    'a worker cannot even name itself',
  );
  t.match(await ask(lab, alpha.peer, leave, ofStranger), [401, /it has shown no certificate/]);
  const invitation = ['POST', '/weft/v1/invitation'] as const;
  t.match(await ask(lab, alpha.peer, invitation, ofBeta), [403, /is not a manager/]);
  const stateOf = async ({ id }: FakeAgent) => (await lab.get(`/nodes/${id}`)).body.Status.Message;
  t.same([await stateOf(alpha), await stateOf(beta)], [undefined, undefined]);
  t.same(await ask(lab, alpha.peer, leave, ofBeta), [204, '']);
  t.same([await stateOf(alpha), await stateOf(beta)], [undefined, 'node left the cluster']);
});

test('a root CA rotation completes once every node has a certificate from the new root', async (t) => {
  const lab = await startLab(t);
  const alpha = await FakeAgent.join(lab, 'alpha', 'manager');
  const beta = await FakeAgent.join(lab, 'beta');
  const left = await FakeAgent.join(lab, 'left');
  await left.request('POST', '/weft/v1/leave');
  const swarm = async () => (await lab.get('/swarm')).body;
  const before = await swarm();
  const { root } = authorityOf(lab.manager.state);
  t.equal((await updateCa(lab, { ForceRotate: 1 })).status, 200);
  await lab.time.advance(1_000);

  const during = await swarm();
  const next = authorityOf(lab.manager.state).rotation?.root;
  t.match(during, {
    RootRotationInProgress: true,
    TLSInfo: { TrustRoot: root.certificate, CertIssuerPublicKey: next?.publicKey },
    JoinTokens: before.JoinTokens,
  });
  t.not(next?.publicKey, root.publicKey);
  const assigned = { role: 'worker', issuerPublicKey: next?.publicKey, trust: root.certificate };
  t.same(beta.assignments?.certificate, assigned);
  const renewed = await beta.renew();
  t.equal(renewed.trust, root.certificate);
  t.match(
    fakeChain(renewed.certificate),
    [
      { subject: /\/worker\//, issuer: next?.publicKey },
      { subject: 'swarm-ca', publicKey: next?.publicKey, issuer: root.publicKey },
    ],
    'the chain links the new root to the old root',
  );
  const late = await FakeAgent.join(lab, 'late');
  t.equal(fakeChain(late.identity.certificate).length, 2);
  await late.renew();
  alpha.kill();
  await lab.time.advance(60_000);
  t.match(await swarm(), { RootRotationInProgress: true }, 'a node that is down is waited for');
  await alpha.connect();
  await alpha.renew();
  await lab.time.advance(1_000);

  const after = await swarm();
  t.match(after, {
    RootRotationInProgress: false,
    TLSInfo: { TrustRoot: next?.certificate, CertIssuerPublicKey: next?.publicKey },
  });
  t.same(beta.assignments?.certificate, { ...assigned, trust: next?.certificate });
  t.equal(
    fakeChain((await beta.renew()).certificate).length,
    1,
    'the chain no longer has a cross-signed certificate',
  );
  const { digest } = FAKE_CERTIFICATES.read(next?.certificate ?? '');
  for (const role of ['Worker', 'Manager']) {
    t.same(digestOfToken(after.JoinTokens[role]), digest, 'tokens name the new root');
    const secrets = [before, after].map(({ JoinTokens }) => JoinTokens[role].split('-')[3]);
    t.equal(secrets[0], secrets[1]);
  }
  t.equal((await joinRequest(lab, { token: before.JoinTokens.Worker })).status, 401);
  t.equal((await joinRequest(lab, { token: after.JoinTokens.Worker })).status, 200);
  t.equal((await updateCa(lab, { ForceRotate: 1 })).status, 200);
  t.match(
    await swarm(),
    { RootRotationInProgress: false },
    'an unchanged counter starts no rotation',
  );
});

test('a rotation to a user-provided root CA can be repeated, redirected to another CA and canceled', async (t) => {
  const lab = await startLab(t);
  await FakeAgent.join(lab, 'alpha', 'manager');
  const { root } = authorityOf(lab.manager.state);
  const give = async ({ certificate, key }: { certificate: string; key: string }) => {
    const config = { SigningCACert: certificate, SigningCAKey: key, ForceRotate: 1 };
    t.equal((await updateCa(lab, config)).status, 200);
    return authorityOf(lab.manager.state);
  };
  const first = fakeRoot('first', lab.time.epochMs());
  const second = fakeRoot('second', lab.time.epochMs());
  const changing = await give(first);
  t.match(changing, { root, rotation: { root: first } });
  t.same(await give(first), changing, 'the same root does not restart the rotation');
  const other = await give(second);
  t.match(other, { root, rotation: { root: second } });
  t.match(fakeChain(other.rotation?.bridge ?? ''), [{ issuer: root.publicKey }]);
  t.same(await give(root), { root }, 'the current root cancels the rotation');
  t.same(await give(root), { root });
  const { Spec } = (await lab.get('/swarm')).body;
  t.same(Spec.CAConfig, { NodeCertExpiry: 7776e12, ForceRotate: 1 }, 'the spec shows no key');
});

test("an unusable root certificate is refused with swarmkit's error message", async (t) => {
  const lab = await startLab(t);
  const nowMs = lab.time.epochMs();
  const { certificate, key } = fakeRoot('given', nowMs);
  const { root } = authorityOf(lab.manager.state);
  const YEAR_MS = 365 * 24 * HOUR_MS;
  const before = (await lab.store.list('')).revision;
  for (const [SigningCACert, SigningCAKey, reason] of [
    ['', key, 'if a signing CA key is provided, the signing CA cert must also be provided'],
    [
      certificate,
      '',
      'there must be at least one valid, reachable external CA corresponding to the desired CA certificate',
    ],
    ['nonsense', key, 'no valid root CA certificates found'],
    [certificate, 'another', 'certificate key mismatch'],
    [fakeRoot(key, nowMs, YEAR_MS - 1).certificate, key, 'CA certificate expires too soon'],
    [
      fakeRoot(root.key, nowMs + 1).certificate,
      root.key,
      'Cannot update to a cert with an identical key',
    ],
  ] as const) {
    t.same(await updateCa(lab, { SigningCACert, SigningCAKey, ForceRotate: 1 }), {
      status: 400,
      body: { message: `rpc error: code = InvalidArgument desc = ${reason}` },
    });
  }
  t.equal((await lab.store.list('')).revision, before);
});

test('a new root CA rotation is refused if the previous rotation completes while the new certificates are being signed', async (t) => {
  const made = Promise.withResolvers<void>();
  const isAsked = Promise.withResolvers<void>();
  const certificates = {
    ...FAKE_CERTIFICATES,
    crossSign: async (...roots: Parameters<typeof FAKE_CERTIFICATES.crossSign>) => {
      if (roots[0].key === 'slow') {
        isAsked.resolve();
        await made.promise;
      }
      return await FAKE_CERTIFICATES.crossSign(...roots);
    },
  };
  const lab = await startLab(t, { deps: { certificates } });
  const alpha = await FakeAgent.join(lab, 'alpha', 'manager');
  await updateCa(lab, { ForceRotate: 1 });
  const { certificate: SigningCACert, key: SigningCAKey } = fakeRoot('slow', lab.time.epochMs());
  const late = updateCa(lab, { SigningCACert, SigningCAKey, ForceRotate: 2 });
  await isAsked.promise;
  await alpha.renew();
  await lab.time.advance(1_000);
  const authority = authorityOf(lab.manager.state);
  t.equal(authority.rotation, undefined);
  made.resolve();
  t.match(await late, { status: 400, body: { message: /root certificate .* has changed/ } });
  t.same(authorityOf(lab.manager.state), authority);
});
