import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import t, { type Test } from 'tap';
import { z } from 'zod';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import type { MemberState, MemberView } from '../../../src/gossip/member.ts';
import { encodeTags } from '../../../src/gossip/member-tags.ts';
import { SYSTEM_NETWORK } from '../../../src/io/linux/network.ts';
import { LocalApiError } from '../../../src/node/common/local-api-error.ts';
import { ClusterQueries } from '../../../src/node/queries/cluster-queries.ts';
import type { QueryHandlers } from '../../../src/node/queries/node-queries.ts';
import { identityFrom, MAKER, type NodeWish } from '../../support/manager/certificates.ts';
import { reservePort } from '../../support/unique.ts';

const ROOT = await MAKER.newRoot(Date.now());
const ROUTES = {
  who: {
    request: 'GET /test/who',
    output: z.object({ node: z.string(), caller: z.string(), role: z.string() }),
  },
  echo: {
    request: 'POST /test/echo',
    query: z.object({ q: z.string() }),
    body: z.unknown(),
    output: z.unknown(),
  },
  refuse: { request: 'GET /test/refuse' },
  silent: { request: 'GET /test/silent' },
  endless: { request: 'GET /test/endless', stream: 'text/plain' },
} as const;

/** Nodes on loopback that share one list of members and one list of assigned nodes. */
class Nodes {
  readonly members = new Map<string, MemberView>();
  readonly assigned = new Set<string>();
  /** Resolvers of the endless answers, which are called when the caller has gone. */
  readonly canceled = new Map<string, PromiseWithResolvers<void>>();
  readonly #t: Test;

  constructor(test: Test) {
    this.#t = test;
  }

  async add(id: string, wish: NodeWish = {}): Promise<ClusterQueries> {
    const identity = await identityFrom(ROOT, { nodeId: id, ...wish });
    const queries = new ClusterQueries({
      network: SYSTEM_NETWORK,
      roundTripOf: () => 0,
      log: SILENT_LOG,
      certificate: {
        identity,
        owner: { nodeId: id, role: wish.role ?? 'worker', clusterId: 'cluster1' },
      },
      members: () => [...this.members.values()],
      assigned: () => Array.from(this.assigned, (one) => ({ id: one, address: '127.0.0.1' })),
    });
    const server = createServer((socket) => queries.accept(socket)).listen(
      await reservePort(),
      '127.0.0.1',
    );
    await once(server, 'listening');
    this.list(id, { port: (server.address() as AddressInfo).port });
    queries.serve(ROUTES, this.#handlers(id));
    this.#t.teardown(async () => {
      server.close();
      await queries.close();
    });
    return queries;
  }

  list(id: string, facts: { port?: number; state?: MemberState; isOld?: boolean }): void {
    const { port = 1, state = 'alive', isOld = false } = facts;
    const tags = new Map([['hostname', `host-${id}`]]);
    if (!isOld) tags.set('queries', '1');
    const wire = { incarnation: 1, meta: encodeTags(tags), versions: new Uint8Array(6) };
    this.members.set(id, { name: id, address: '127.0.0.1', port, state, ...wire });
    this.assigned.add(id);
  }

  #handlers(node: string): QueryHandlers<typeof ROUTES> {
    const canceled = Promise.withResolvers<void>();
    this.canceled.set(node, canceled);
    return {
      who: (_, { env: { caller } }) => ({ node, caller: caller.nodeId, role: caller.role }),
      echo: ({ query, body }) => [query.q, body],
      refuse: () => {
        throw new LocalApiError(404, 'no such \u001b[2Jtask');
      },
      silent: () => new Promise(() => {}),
      endless: () => {
        const start = (controller: ReadableStreamDefaultController): void =>
          controller.enqueue(new TextEncoder().encode('first'));
        return new ReadableStream({ start, cancel: () => canceled.resolve() });
      },
    };
  }
}

t.test('this node and another node answer alike', async (t) => {
  const nodes = new Nodes(t);
  const a = await nodes.add('a', { role: 'manager' });
  await nodes.add('b');
  for (const id of ['a', 'b']) {
    t.same(await a.json(id, ROUTES.who, {}), { node: id, caller: 'a', role: 'manager' });
    const echo = await a.json(id, ROUTES.echo, {
      query: { q: 'x y' },
      body: { n: 1 },
    });
    t.same(echo, ['x y', { n: 1 }]);
    await t.rejects(a.ask(id, ROUTES.refuse, {}), {
      detail: { code: 'refused', status: 404 },
      message: 'no such \\u001b[2Jtask',
    });
    await t.rejects(a.ask(id, { request: 'GET /tested' }, {}), {
      message: /does not know this query/,
    });
    await t.rejects(a.json(id, { ...ROUTES.who, output: z.object({ more: z.number() }) }, {}), {
      message: 'its answer has an invalid field more',
    });
    await t.rejects(a.ask(id, ROUTES.silent, { timeoutMs: 20 }), {
      name: 'QueryError',
      detail: { code: 'timeout' },
    });
    const reader = (await a.ask(id, ROUTES.endless, {})).body?.getReader();
    t.equal(new TextDecoder().decode((await reader?.read())?.value), 'first');
    await reader?.cancel();
    await nodes.canceled.get(id)?.promise;
  }
});

t.test('a query of all nodes names each missing node', async (t) => {
  const nodes = new Nodes(t);
  const a = await nodes.add('a');
  await nodes.add('b');
  nodes.list('dead', { state: 'dead' });
  nodes.list('left', { state: 'left' });
  nodes.list('old', { isOld: true });
  nodes.list('removed', { state: 'dead' });
  nodes.assigned.delete('removed');
  nodes.list('stopped', {});
  const { answers, missing } = await a.askAll(ROUTES.who, {});
  t.same(
    answers.map(({ value }) => value.node),
    ['a', 'b'],
  );
  t.same(missing, [
    { id: 'dead', name: 'host-dead', code: 'down', reason: 'it is down' },
    { id: 'old', name: 'host-old', code: 'too-old', reason: 'it runs an older weft' },
    {
      id: 'stopped',
      name: 'host-stopped',
      code: 'unreachable',
      reason: 'the connection was refused',
    },
  ]);
});

t.test('both sides verify the other node', async (t) => {
  const nodes = new Nodes(t);
  const a = await nodes.add('a');
  const removed = await nodes.add('removed');
  nodes.assigned.delete('removed');
  await t.rejects(removed.ask('a', ROUTES.who, {}), {
    name: 'QueryError',
    detail: { status: 403 },
  });
  const expired = await nodes.add('expired', { hours: [-2, -1] });
  await t.rejects(expired.ask('a', ROUTES.who, {}), {
    detail: { status: 401 },
    message: /expired/,
  });
  await nodes.add('b', { nodeId: 'another' });
  await t.rejects(a.ask('b', ROUTES.who, {}), {
    name: 'QueryError',
    detail: { systemCode: 'ERR_TLS_CERT_ALTNAME_INVALID' },
  });
});

t.test('a stopped node runs no handler, even for its own query', async (t) => {
  const a = await new Nodes(t).add('a');
  let calls = 0;
  const count = { request: 'GET /count', output: z.number() } as const;
  a.serve({ count }, { count: () => ++calls });
  t.equal(await a.json('a', count, {}), 1);
  await a.close();
  await t.rejects(a.ask('a', count, {}), { message: 'this agent is stopping' });
  await new Promise(setImmediate);
  t.equal(calls, 1);
});

t.test('a stream fails when its node stops', async (t) => {
  const nodes = new Nodes(t);
  const a = await nodes.add('a');
  const b = await nodes.add('b');
  const response = await a.ask('b', ROUTES.endless, {});
  await b.close();
  await t.rejects(response.text(), { name: 'QueryError', detail: { code: 'unreachable' } });
});
