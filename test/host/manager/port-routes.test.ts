// Calls every route of the managers' port as every kind of client.
import { once } from 'node:events';
import { duplexPair } from 'node:stream';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { LeaderProxy, type LeaderProxyDeps } from '../../../src/host/manager/leader-proxy.ts';
import { PortRoutes } from '../../../src/host/manager/port-routes.ts';
import { PEER_HEADER, PEER_ROUTES, UPGRADE_ROUTES } from '../../../src/protocol/peer-routes.ts';
import type { Peer } from '../../../src/protocol/pki/node-identity.ts';
import { type PeerRoute, splitRequest } from '../../../src/protocol/route.ts';
import { describeHost, FakeAgent } from '../../support/manager/manager-agent.ts';
import { jsonBody, ManagerLab } from '../../support/manager/manager-lab.ts';

/**
 * Clients, in the order of the columns below:
 * - `foreign` has a manager's certificate of another cluster, and `expired` that of a manager
 * - `removed` was a worker, and `demoted` is a worker that still has a manager's certificate
 * - `posing` is a worker that names a manager as its client, and `relayed` a manager that names a worker
 */
const CLIENTS = 'stranger foreign expired removed posing worker demoted relayed manager';

/** Status for each client. A client that a route admits may still get a 404 or a 409. */
const ANSWERS: Readonly<Record<string, string>> = {
  'POST /weft/v1/join': '              401 401 401 401 403 401 401 401 401',
  'POST /weft/v1/way-back': '          401 401 401 401 404 401 401 404 401',
  'GET /weft/v1/session': '            401 401 403 401 403 200 200 200 200',
  'POST /weft/v1/clone': '             401 401 403 401 403 204 204 204 204',
  'POST /weft/v1/status': '            401 401 403 401 403 200 200 200 200',
  'POST /weft/v1/load': '              401 401 403 401 403 204 204 204 204',
  'POST /weft/v1/logs/:id': '          401 401 403 401 403 404 404 404 404',
  'POST /weft/v1/logs/:id/refusal': '  401 401 403 401 403 404 404 404 404',
  'POST /weft/v1/addresses': '         401 401 403 401 403 200 200 200 200',
  'POST /weft/v1/networks': '          401 401 403 401 403 404 404 404 404',
  'POST /weft/v1/certificate': '       401 401 403 401 403 200 200 200 200',
  'POST /weft/v1/restart': '           401 401 403 401 403 204 204 204 204',
  'GET /weft/v1/drain': '              401 401 403 401 403 409 409 409 409',
  'POST /weft/v1/leave': '             401 401 403 401 403 204 204 204 204',
  'GET /weft/v1/recovery': '           401 401 200 200 403 200 200 200 200',
  'GET /weft/v1/recovery/inventory': ' 401 401 401 403 403 403 200 403 200',
  'POST /weft/v1/invitation': '        401 401 403 401 403 403 403 403 200',
  'POST /weft/v1/exec': '              401 401 403 401 403 403 403 403 404',
  'ALL /weft/v1/api/*': '              401 401 403 401 403 403 403 200 200',
  'GET /weft/v1/pulse': '              403 403 403 403 403 403 200 200 200',
  'POST /weft/v1/recovery': '          403 403 403 403 403 403 204 204 204',
  'GET /weft/v1/etcd': '               403 403 403 403 403 403 403 101 101',
  // The manager awaits `worker`, whose certificate `posing` has too.
  'GET /weft/v1/exec/:id': '           403 403 403 403 101 101 403 403 403',
};

const HOST = { advertiseAddress: '203.0.113.9', gossipPort: 7946, managerPort: 2377 };
const RECOVERY = { atMs: 1, id: 'a', kind: 'force', hostname: 'other', revision: 0 };

/** Returns a body that is valid for every route, because each ignores the fields of the others. */
function bodyOf(client: string, token = 'wrong'): object {
  return {
    ...{ ...HOST, token, description: describeHost(client), availability: 'active' },
    ...{ certificateRequest: `request of ${client}`, recovery: RECOVERY, managers: [] },
    ...{ runId: 'run', hostname: client, address: HOST.advertiseAddress, name: 'absent' },
    ...{ tasks: [], portConflicts: [], services: [], serving: [], claims: [], releases: [] },
    ...{ message: 'no', requestId: 'r'.repeat(25), taskId: 'absent', program: 'sh' },
  };
}

/** Starts a leader behind its port, with a node for each client. */
async function startPort(t: Test) {
  const invite = async () =>
    ({ settings: { kind: 'members' }, stateKey: '', managers: [] }) as const;
  const lab = await ManagerLab.start({ isStateShared: true, deps: { invite } });
  t.teardown(() => lab.stop());
  const manager = await FakeAgent.join(lab, 'manager', 'manager');
  const worker = await FakeAgent.join(lab, 'worker');
  const relayed = await FakeAgent.join(lab, 'relayed');
  const demoted = await FakeAgent.join(lab, 'demoted');
  const removed = await FakeAgent.join(lab, 'removed');
  await lab.delete('/nodes/removed?force=true');
  const identity = {
    clusterId: manager.identity.clusterId,
    nodeId: manager.id,
    role: 'manager',
  } as const;
  /** Certificate of each client, and the client that it names. */
  const peers: Readonly<Record<string, readonly [Peer, Peer?]>> = {
    stranger: [{ kind: 'none' }],
    foreign: [{ kind: 'node', identity: { ...identity, clusterId: 'another', nodeId: 'other' } }],
    expired: [{ kind: 'refused', reason: 'it has expired', identity }],
    removed: [removed.peer],
    worker: [worker.peer],
    demoted: [{ kind: 'node', identity: { ...identity, nodeId: demoted.id } }],
    posing: [worker.peer, manager.peer],
    relayed: [manager.peer, relayed.peer],
    manager: [manager.peer],
  };
  const proxy = new LeaderProxy({
    manager: lab.manager,
    state: { isShared: false } as LeaderProxyDeps['state'],
    election: {} as LeaderProxyDeps['election'], // A leader forwards nothing.
    roundTripOf: () => 0,
    trust: () => t.fail('a leader must not forward requests') as never,
  });
  const receiver = () => ({ nodeId: worker.id, take: () => {} });
  const port = new PortRoutes({
    log: SILENT_LOG,
    nodeId: manager.id,
    sender: { send: async () => {} },
    clusterId: () => identity.clusterId,
    isEtcdPeer: (nodeId) => nodeId === manager.id,
    pulses: () => new ReadableStream(),
    onRecovery: () => {},
    upgrades: Object.values(UPGRADE_ROUTES).map((route) => ({ route, receiver })),
    ready: async () => ({ state: lab.manager.state, proxy }),
    refusal: Response.error,
  });
  const vouched: string[] = [];
  const ask = async (route: PeerRoute, client: string, body: unknown): Promise<number> => {
    const [peer, named] = peers[client]!;
    const [method, path] = splitRequest(
      route.request.replace('ALL', 'GET').replace('*', 'nodes'),
      'id',
    );
    if (route.upgrade !== undefined) {
      const [near, far] = duplexPair();
      port.upgrade(method, path, far, peer);
      return Number(String(await once(near, 'data')).split(' ')[1]);
    }
    const headers: Record<string, string> = named ? { [PEER_HEADER]: JSON.stringify(named) } : {};
    const init = { method, headers, ...(route.body && jsonBody(body, headers)) };
    const request = new Request(`https://manager${path}`, init);
    const vouch = (): void => void vouched.push(route.request);
    const response = await port.answer(request, { peer, from: HOST.advertiseAddress, vouch });
    if (response.ok && route.output) route.output.parse(await response.json());
    else await response.body?.cancel();
    return response.status;
  };
  return { lab, ask, vouched };
}

const ROUTES: readonly PeerRoute[] = Object.values(PEER_ROUTES);

test('each declared route and each route of the leader has its answers here', async (t) => {
  const expected = Object.keys(ANSWERS);
  t.strictSame(ROUTES.map(({ request }) => request).sort(), expected.toSorted());
  const { lab } = await startPort(t);
  const served = lab.manager.sessionApi.routes.map(({ method, path }) => `${method} ${path}`);
  t.strictSame(
    served.filter((request) => !expected.includes(request)),
    [],
  );
});

for (const route of ROUTES) {
  test(`${route.request} admits only its caller`, async (t) => {
    const { ask } = await startPort(t);
    const statuses = ANSWERS[route.request]?.trim().split(' ') ?? [];
    const clients = CLIENTS.split(' ');
    const answers: string[] = [];
    for (const client of clients)
      answers.push(`${client} ${await ask(route, client, bodyOf(client))}`);
    t.strictSame(
      answers,
      clients.map((client, column) => `${client} ${statuses[column]}`),
    );
  });
}

test('a join token admits a stranger, and only to the routes for a token', async (t) => {
  const { lab, ask, vouched } = await startPort(t);
  for (const route of ROUTES) await ask(route, 'stranger', bodyOf('stranger'));
  const body = bodyOf('stranger', lab.manager.joinTokens().worker);
  const admitted: string[] = [];
  for (const route of ROUTES.toReversed()) {
    if (![401, 403].includes(await ask(route, 'stranger', body))) admitted.push(route.request);
  }
  t.strictSame(admitted, ['POST /weft/v1/way-back', 'POST /weft/v1/join']);
  t.strictSame(vouched, admitted, 'only these requests leave the limit for strangers');
});

test('a route validates its body, but only for its caller', async (t) => {
  const { ask } = await startPort(t);
  for (const route of ROUTES.filter(({ body }) => body !== undefined)) {
    t.equal(await ask(route, 'manager', []), 400, route.request);
    if (route.caller !== 'token') t.not(await ask(route, 'stranger', []), 400, route.request);
  }
});
