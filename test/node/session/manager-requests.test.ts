import type { Server } from 'node:https';
import type { AddressInfo } from 'node:net';
import { type Test, test } from 'tap';
import { ManagerRequests } from '../../../src/node/session/manager-requests.ts';
import { PEER_ROUTES } from '../../../src/protocol/peer-routes.ts';
import { TestAuthority } from '../../support/manager/tls-manager.ts';

/** Creates a node's client for fake managers that respond with the given statuses, or never for 0. */
async function requestsTo(t: Test, ...statuses: readonly number[]) {
  const authority = await TestAuthority.make();
  const asked: string[] = [];
  const servers: Server[] = [];
  for (const status of statuses) {
    const server = await authority.serve(
      (request, response) => {
        asked.push(`${request.url} ${status}`);
        if (status === 0) return;
        response.writeHead(status, { 'content-type': 'application/json' });
        response.end(JSON.stringify({ message: `says ${status}` }));
      },
      '127.0.0.1',
      0,
    );
    t.teardown(() => server.close());
    servers.push(server);
  }
  const managers = servers.map((server) => `127.0.0.1:${(server.address() as AddressInfo).port}`);
  const identity = { nodeId: 'node', role: 'worker', clusterId: 'cluster' } as const;
  const own = await authority.identify(identity);
  return { requests: new ManagerRequests({ trust: () => own, managers: () => managers }), asked };
}

test('a node tries the next manager after a 503 response', async (t) => {
  const { requests, asked } = await requestsTo(t, 503, 200, 200);
  await requests.call(PEER_ROUTES.NodeLeave, {});
  t.same(asked, ['/weft/v1/leave 503', '/weft/v1/leave 200']);
});

test('a node does not try another manager after a 403 response', async (t) => {
  const { requests, asked } = await requestsTo(t, 403, 200);
  await t.rejects(requests.call(PEER_ROUTES.NodeLeave, {}), { message: 'says 403' });
  t.same(asked, ['/weft/v1/leave 403']);
});

test('a node’s request fails with the error of the last manager if all managers fail', async (t) => {
  const { requests, asked } = await requestsTo(t, 503, 500);
  await t.rejects(requests.call(PEER_ROUTES.NodeLeave, {}), { message: 'says 500' });
  t.equal(asked.length, 2);
});

test('the announcement of a restart ends at its timeout, without asking further managers', async (t) => {
  const { requests, asked } = await requestsTo(t, 0, 200);
  await t.rejects(requests.announceRestart({}), { name: 'TimeoutError' });
  t.notOk(asked.includes('/weft/v1/restart 200'));
});
