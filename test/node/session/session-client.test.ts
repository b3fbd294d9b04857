import { once } from 'node:events';
import type { ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { json } from 'node:stream/consumers';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { Scope } from '../../../src/core/scope.ts';
import { SessionClient } from '../../../src/node/session/session-client.ts';
import type { NodeDescription, StatusReport } from '../../../src/protocol/session-protocol.ts';
import { FakeTime } from '../../support/manager/manager-lab.ts';
import { TestAuthority } from '../../support/manager/tls-manager.ts';

/** Longer than the default, with which a node starts. */
const HEARTBEAT_MS = 60_000;

/** Connects a node to a manager that answers a status report only when the test says so. */
async function connect(t: Test) {
  const authority = await TestAuthority.make();
  const time = new FakeTime();
  const sessions: ServerResponse[] = [];
  const server = await authority.serve(
    async (request, response) => {
      if (request.url === '/weft/v1/session') {
        sessions.push(response);
        response.write('{"kind":"ping","sequence":1}\n');
        return;
      }
      if (request.method === 'GET') return void server.emit('question', response);
      const { gossipKeys } = (await json(request)) as StatusReport;
      server.emit('report', gossipKeys?.ids, (status = 200) =>
        response.writeHead(status).end(JSON.stringify({ heartbeatMs: HEARTBEAT_MS })),
      );
    },
    '127.0.0.1',
    0,
  );
  const node = { keyIds: ['first'], composed: 0 };
  const log = { ...SILENT_LOG, warn: () => server.emit('outcome', 'warned') };
  const session = new SessionClient(
    {
      trust: () => ({ trust: authority.root.certificate }),
      description: () => ({}) as NodeDescription,
      scope: new Scope({ clock: time, schedule: time.schedule, log }),
      events: {
        assigned: () => {},
        connected: (manager) => server.emit(manager === undefined ? 'ended' : 'session'),
        removed: () => server.emit('outcome', 'removed'),
      },
      allStatuses: () => [],
      portConflicts: () => [],
      gossipKeys: () => {
        node.composed += 1;
        return { mode: 'strict', ids: node.keyIds };
      },
      taskLog: () => undefined,
    },
    [`127.0.0.1:${(server.address() as AddressInfo).port}`],
  );
  t.teardown(async () => {
    await session.close();
    server.closeAllConnections();
    server.close();
  });
  /** Lets time pass until the node sends a report. */
  const nextReport = async () => {
    const arrived = once(server, 'report');
    const before = node.composed;
    while (node.composed === before) await time.advance(1);
    const [keyIds, answer] = await arrived;
    return { keyIds, answer };
  };
  session.start();
  await once(server, 'session');
  return { time, node, session, sessions, server, nextReport };
}

test('a status report waits for the one before it, which could otherwise undo it', async (t) => {
  const { time, node, session, nextReport } = await connect(t);
  const first = await nextReport();
  t.same(first.keyIds, ['first']);

  for (const keyIds of [['second'], ['third']]) {
    node.keyIds = keyIds;
    session.stateChanged();
    await time.advance(1_000);
  }
  t.equal(node.composed, 1, 'no report leaves while the first has no answer');

  first.answer();
  t.same((await nextReport()).keyIds, ['third'], 'the next one has the latest state');
});

test('an unanswered report does not delay the reports of the next session', async (t) => {
  const { time, node, sessions, server, nextReport } = await connect(t);
  await nextReport();
  sessions[0]?.end();
  await once(server, 'session');
  await time.advance(0);
  t.equal(node.composed, 2);
});

test('a removed node does not report the failure of an earlier session', async (t) => {
  const { time, session, sessions, server } = await connect(t);
  sessions[0]?.destroy();
  await once(server, 'ended');
  t.ok(session.failure);
  await once(server, 'session');
  await time.advance(0);
  const ended = once(server, 'ended');
  sessions[1]?.write('{"kind":"removed","sequence":2}\n');
  await ended;
  t.equal(session.failure, undefined);
});

test('a session ends after three of the leader’s intervals without a ping', async (t) => {
  const { time, session, server, nextReport } = await connect(t);
  (await nextReport()).answer();
  while (!session.hasReported) await time.advance(0);
  const ended = once(server, 'ended');
  await time.advance(3 * HEARTBEAT_MS - 1_000);
  t.ok(session.hasReported, 'the default interval no longer counts');
  await time.advance(1_000);
  await ended;
  t.notOk(session.hasReported);
});

test('a removal that is confirmed after the close cannot undo a later join', async (t) => {
  for (const isClosed of [false, true]) {
    const { session, server, nextReport } = await connect(t);
    (await nextReport()).answer(401);
    const [question] = await once(server, 'question');
    if (isClosed) await session.close();
    question.end('{"managers":[],"isRemoved":true}');
    t.same(await once(server, 'outcome'), [isClosed ? 'warned' : 'removed']);
  }
});
