import { PassThrough } from 'node:stream';
import { test } from 'tap';
import { ExecConnections } from '../../../../src/features/exec/host/exec-connections.ts';
import type { ExecPlan } from '../../../../src/features/exec/host/remote-exec.ts';
import { systemLog, systemScope } from '../../../../src/io/system.ts';
import type { ExecRequest } from '../../../../src/protocol/session-protocol.ts';

test("a manager takes a command's connection once, and only from the task's node", async (t) => {
  const scope = systemScope(systemLog('silent'));
  t.teardown(() => scope.close());
  const asked = Promise.withResolvers<ExecRequest>();
  const ask = async (request: ExecRequest) => asked.resolve(request);
  const plan = { task: { id: 'task', nodeId: 'home' }, command: { argv: ['sh', '-c', 'secret'] } };
  const connections = new ExecConnections();
  const opened = connections.open(ask, plan as unknown as ExecPlan, scope);
  const { requestId, ...rest } = await asked.promise;
  t.same(rest, { taskId: 'task', program: 'sh' }, 'the leader learns no argument');
  t.equal(connections.receiver('guessed'), undefined);
  const receiver = connections.receiver(requestId);
  t.equal(receiver?.nodeId, 'home');
  const socket = new PassThrough();
  receiver?.take(socket);
  t.equal(await opened, socket);
  t.equal(connections.receiver(requestId), undefined);
});
