import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { test } from 'tap';
import { tlsAcceptor } from '../../../src/io/http/http-server.ts';
import { sha256 } from '../../../src/io/system.ts';
import { requestJoin } from '../../../src/node/session/join-client.ts';
import { PEER_ROUTES } from '../../../src/protocol/peer-routes.ts';
import { identityFrom, MAKER } from '../../support/manager/certificates.ts';

test('a joining host returns to a manager that has closed its handshakes', async (t) => {
  const root = await MAKER.newRoot(Date.now());
  let requests = 0;
  const answer = (): Response => {
    requests += 1;
    return new Response(null, { status: 204 });
  };
  const tls = tlsAcceptor(answer, await identityFrom(root, { role: 'manager' }));
  // The first connection fetches the root in vain, and the third would carry the request.
  let connections = 0;
  const server = createServer((socket) => {
    connections += 1;
    if (connections === 1 || connections === 3) socket.destroy();
    else tls.accept(socket);
  }).listen(0, '127.0.0.1');
  t.teardown(() => Promise.all([server.close(), tls.close()]));
  await once(server, 'listening');
  const manager = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const digest = sha256(new X509Certificate(root.certificate).raw);
  await requestJoin([manager], digest, (client) => client.call(PEER_ROUTES.NodeLeave, {}));
  t.same({ connections, requests }, { connections: 4, requests: 1 });
});
