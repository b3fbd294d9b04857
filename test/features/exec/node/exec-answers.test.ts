import { type Duplex, PassThrough } from 'node:stream';
import { text } from 'node:stream/consumers';
import { setImmediate as turn } from 'node:timers/promises';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import { Scope } from '../../../../src/core/scope.ts';
import { ExecAnswers } from '../../../../src/features/exec/node/exec-answers.ts';
import { serveTls } from '../../../../src/io/http/http-server.ts';
import { agreeToUpgrade } from '../../../../src/io/http/upgrade.ts';
import {
  encodeFrame,
  readFrames,
  STDIN,
  SYSTEM,
} from '../../../../src/protocol/docker/docker-frames.ts';
import { PEER_ROUTES } from '../../../../src/protocol/peer-routes.ts';
import type { RunningCommand } from '../../../../src/runtime/exec/running-command.ts';
import { identityFrom, MAKER } from '../../../support/manager/certificates.ts';
import { FakeTime } from '../../../support/manager/manager-lab.ts';

const root = await MAKER.newRoot(Date.now());
const manager = await identityFrom(root, { role: 'manager', nodeId: 'manager1' });
const worker = await identityFrom(root);

/** Announces one command to a node. `connected` rejects if the node warns about its connection. */
async function announce(t: Test, start: () => Promise<RunningCommand>) {
  const { promise: connected, resolve, reject } = Promise.withResolvers<Duplex>();
  const address = { host: '127.0.0.1', port: 0 };
  const server = await serveTls(Response.error, address, manager, (_, socket) => {
    agreeToUpgrade(socket, PEER_ROUTES.ExecConnect.upgrade);
    resolve(socket);
  });
  const time = new FakeTime();
  const log = {
    ...SILENT_LOG,
    warn: (fields: object) => reject(new Error(JSON.stringify(fields))),
  };
  const scope = new Scope({ clock: time, schedule: time.schedule, log });
  t.teardown(() => scope.close().finally(server.close));
  const request = { requestId: 'request', taskId: 'task', manager: `127.0.0.1:${server.port}` };
  new ExecAnswers({ scope, trust: () => worker, start }).receive({ kind: 'exec', ...request });
  return { connected, time };
}

test('a node that stalls while it connects keeps the connection', async (t) => {
  const { connected } = await announce(t, () => Promise.reject(new Error('unused')));
  await new Promise(process.nextTick);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_100);
  await t.resolves(connected);
});

test('a command that is slow to start keeps its connection, and gets its input', async (t) => {
  const [asked, started] = [Promise.withResolvers<void>(), Promise.withResolvers<RunningCommand>()];
  const { connected, time } = await announce(t, () => {
    asked.resolve();
    return started.promise;
  });
  const socket = await connected;
  const send = (message: object) => socket.write(encodeFrame(SYSTEM, JSON.stringify(message)));
  const flags = { hasInput: true, hasTerminal: false, isDetached: false };
  send({ kind: 'run', argv: ['cat'], env: [], ...flags });
  socket.write(encodeFrame(STDIN, 'early'));
  send({ kind: 'endInput' });
  await asked.promise;
  const input = new PassThrough();
  const frames = readFrames(socket);
  try {
    for (let beats = 0; beats < 10; beats += 1) {
      await time.advance(3_000);
      t.notOk((await frames.next()).done, 'a heartbeat');
      await new Promise((resolve) => socket.write(encodeFrame(STDIN, ''), resolve));
      await turn();
    }
  } finally {
    const finish = () => new Promise<number>(() => {});
    started.resolve({ input, finish, resize: () => {}, hangUp: async () => {} });
  }
  t.equal(await text(input), 'early');
});
