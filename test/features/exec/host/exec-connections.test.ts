import { duplexPair } from 'node:stream';
import { test } from 'tap';
import { ExecConnections } from '../../../../src/features/exec/host/exec-connections.ts';
import type { ExecPlan } from '../../../../src/features/exec/host/remote-exec.ts';
import type { LeaderProxy } from '../../../../src/host/manager/leader-proxy.ts';
import { systemLog, systemScope } from '../../../../src/io/system.ts';

test("a manager takes a command's connection once, and only from the task's node", async (t) => {
  const scope = systemScope(systemLog('silent'));
  t.teardown(() => scope.close());
  const asked = Promise.withResolvers<{ readonly requestId: string }>();
  const session = async (request: Request): Promise<Response> => {
    asked.resolve((await request.json()) as { requestId: string });
    return new Response(null, { status: 204 });
  };
  const leader: Pick<LeaderProxy, 'session'> = { session };
  const plan = { task: { id: 'task', nodeId: 'home' }, command: { argv: ['sh', '-c', 'secret'] } };
  const own = { nodeId: 'manager', role: 'manager', clusterId: 'cluster' } as const;
  const connections = new ExecConnections();
  const opened = connections.open(leader, own, plan as unknown as ExecPlan, scope);
  const { requestId, ...rest } = await asked.promise;
  t.same(rest, { taskId: 'task', program: 'sh' }, 'the leader learns no argument');
  const answer = async (id: string, nodeId: string): Promise<string> => {
    const [near, far] = duplexPair();
    const identity = { ...own, nodeId, role: 'worker' } as const;
    connections.accept(`/weft/v1/exec/${id}`, far, { kind: 'node', identity });
    return await new Promise((resolve) => near.once('data', (head) => resolve(String(head))));
  };
  t.match(await answer(requestId, 'other'), /^HTTP\/1.1 403/);
  t.match(await answer('guessed', 'home'), /^HTTP\/1.1 403/);
  t.match(await answer(requestId, 'home'), /^HTTP\/1.1 101/);
  await opened;
  t.match(await answer(requestId, 'home'), /^HTTP\/1.1 403/);
});
