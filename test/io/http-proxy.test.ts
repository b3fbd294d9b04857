import { once } from 'node:events';
import { createServer, type Server } from 'node:https';
import type { AddressInfo } from 'node:net';
import { type Test, test } from 'tap';
import { type ForwardTarget, forward, NotSentError } from '../../src/io/http-proxy.ts';
import { tlsClientOptions, tlsServerOptions } from '../../src/io/pki/tls-options.ts';
import { identityFrom, MAKER } from '../support/certificates.ts';

const root = await MAKER.newRoot(Date.now());
const identity = await identityFrom(root, { role: 'manager', nodeId: 'manager1' });

/** A server that answers when it is told to, and where it is. */
async function serve(t: Test, server: Server, futile: Promise<void>): Promise<ForwardTarget> {
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.teardown(() => {
    server.closeAllConnections();
    server.close();
  });
  const { port } = server.address() as AddressInfo;
  return {
    host: '127.0.0.1',
    port,
    path: '/',
    headers: {},
    futile,
    options: tlsClientOptions(identity),
    connectTimeoutMs: 60_000,
  };
}

test('a server that was cut off with a request is given up when there is another one', async (t) => {
  const server = createServer(tlsServerOptions(identity));
  const isAsked = once(server, 'request');
  const another = Promise.withResolvers<void>();
  const target = await serve(t, server, another.promise);
  const answer = forward(new Request('http://localhost/', { method: 'POST' }), target);
  await isAsked;
  another.resolve();
  await t.rejects(answer, { code: 'ECONNABORTED' });
});

test('an answer that has begun may take as long as it likes', async (t) => {
  const server = createServer(tlsServerOptions(identity), (_, response) => {
    response.write('a');
    another.promise.then(() => setTimeout(() => response.end('b'), 2_500));
  });
  const another = Promise.withResolvers<void>();
  const answer = await forward(
    new Request('http://localhost/'),
    await serve(t, server, another.promise),
  );
  another.resolve();
  t.equal(await answer.text(), 'ab');
});

test('what is not sent is said to be so', async (t) => {
  const worker = await identityFrom(root, { role: 'worker', nodeId: 'manager1' });
  const server = createServer(tlsServerOptions(worker), () => t.fail('it was sent'));
  const target = await serve(t, server, new Promise(() => {}));
  const request = () => new Request('http://localhost/', { method: 'POST', body: 'x' });
  await t.rejects(forward(request(), target), NotSentError, 'to one that is no manager any more');
  server.close();
  await t.rejects(forward(request(), target), NotSentError, 'to nobody');
});
