// Calls every route of the managers' port as every kind of client.
import { test } from 'tap';
import { PEER_HEADER } from '../../../src/manager/session/session-api.ts';
import type { Peer } from '../../../src/protocol/pki/node-identity.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab } from '../../support/manager/manager-lab.ts';

const MANAGERS = ['manager'];
const MEMBERS = ['demoted', 'relayedWorker', 'worker', ...MANAGERS];
/** Clients that a route admits, unless those are the members. */
const ADMITTED: Readonly<Record<string, readonly string[]>> = {
  '/weft/v1/exec': MANAGERS,
  '/weft/v1/invitation': MANAGERS,
  // The follower itself is the client.
  '/weft/v1/api/*': ['relayedWorker', ...MANAGERS],
  // A restored cluster may lack the node, or its role.
  '/weft/v1/recovery': ['removed', ...MEMBERS],
  '/weft/v1/recovery/inventory': ['demoted', ...MANAGERS],
};

/** Joins nodes, and returns each client's certificate with the client for which it relays. */
async function joinClients(lab: ManagerLab): Promise<Record<string, readonly [Peer, Peer?]>> {
  const manager = await FakeAgent.join(lab, 'manager', 'manager');
  const worker = await FakeAgent.join(lab, 'worker');
  const relayed = await FakeAgent.join(lab, 'relayed');
  const demoted = await FakeAgent.join(lab, 'demoted');
  const removed = await FakeAgent.join(lab, 'removed');
  await lab.delete('/nodes/removed?force=true');
  const asManager = (nodeId: string, clusterId = manager.identity.clusterId): Peer => ({
    kind: 'node',
    identity: { clusterId, nodeId, role: 'manager' },
  });
  return {
    stranger: [{ kind: 'none' }],
    foreigner: [asManager(manager.id, 'another')],
    relayingWorker: [worker.peer, manager.peer],
    removed: [removed.peer],
    demoted: [asManager(demoted.id)],
    relayedWorker: [manager.peer, relayed.peer],
    worker: [worker.peer],
    manager: [manager.peer],
  };
}

const first = await ManagerLab.start();
/** Routes without the middleware, and without the join, for which a token decides. */
const routes = first.manager.sessionApi.routes.filter(
  ({ path }) => path !== '/*' && path !== '/weft/v1/join',
);
first.stop();

test('each route with its own list of clients exists', async (t) => {
  t.same(
    Object.keys(ADMITTED).filter((path) => !routes.some((route) => route.path === path)),
    [],
  );
});

for (const { method, path } of routes) {
  test(`${path} admits only its clients`, async (t) => {
    const lab = await ManagerLab.start();
    t.teardown(() => lab.stop());
    const admitted: string[] = [];
    for (const [name, [peer, relayed]] of Object.entries(await joinClients(lab))) {
      const headers = relayed === undefined ? {} : { [PEER_HEADER]: JSON.stringify(relayed) };
      const init = { method: method === 'ALL' ? 'GET' : method, headers };
      const { status, body } = await lab.manager.sessionApi.request(path, init, { peer });
      await body?.cancel();
      if (status !== 401 && status !== 403) admitted.push(name);
    }
    t.same(admitted, ADMITTED[path] ?? MEMBERS);
  });
}
