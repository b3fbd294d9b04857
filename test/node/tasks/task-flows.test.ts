import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import type { DataPlaneStatus } from '../../../src/dataplane/commands.ts';
import { SYSTEM_SOCKETS } from '../../../src/node/common/socket-tables.ts';
import { EndpointIndex } from '../../../src/node/gossip/endpoint-index.ts';
import { TaskFlows } from '../../../src/node/tasks/task-flows.ts';
import type { TaskAssignment } from '../../../src/protocol/session-protocol.ts';
import { shellTask } from '../../runtime/fixtures.ts';

const HOST_PORT = { protocol: 'tcp', publishedPort: 80, targetPort: 80 } as const;

/**
 * Runs `TaskFlows.end` for a task.
 *
 * @returns the announced states and the confirmation requests, in order
 */
async function stepsOfEnd(task: TaskAssignment, hasService: boolean): Promise<readonly string[]> {
  const steps: string[] = [];
  const service = { id: task.serviceId, name: task.serviceName, vips: [], ports: [] };
  const flows = new TaskFlows({
    sockets: SYSTEM_SOCKETS,
    log: SILENT_LOG,
    view: new EndpointIndex('self'),
    known: { task: () => task, service: () => (hasService ? service : undefined) },
    dataPlane: { status: async () => ({}) as DataPlaneStatus },
    announceState: (_, state) => void steps.push(state),
    settled: async () => {
      steps.push('confirmed');
      return [];
    },
    closePorts: () => {},
    setListens: () => {},
    isLookedUp: () => false,
    delayStart: () => undefined,
    delayStop: async () => false,
    processDirectory: () => undefined,
    isRunning: () => true,
    signal: new AbortController().signal,
  });
  await flows.end(task);
  return steps;
}

test("a task's connections are drained only if its service exists or the task has a host-mode port", async (t) => {
  const drained = ['draining', 'confirmed'];
  t.same(await stepsOfEnd(shellTask('true'), true), drained);
  t.same(await stepsOfEnd(shellTask('true', { hostPorts: [HOST_PORT] }), false), drained);
  t.same(await stepsOfEnd(shellTask('true'), false), [], 'the task of a removed service');
});

for (const isStopped of [false, true]) {
  const outcome = isStopped ? 'no flow if it stops before' : 'flows only after';
  test(`a listening task gets ${outcome} a feature has prepared it`, async (t) => {
    const server = createServer().listen(0, '127.0.0.1');
    await once(server, 'listening');
    const ended = new AbortController();
    t.teardown(() => {
      ended.abort();
      server.close();
    });
    const targetPort = (server.address() as AddressInfo).port;
    const task = shellTask('true', { hostPorts: [{ ...HOST_PORT, targetPort }] });
    const [listens, prepared] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const states: string[] = [];
    const flows = new TaskFlows({
      sockets: SYSTEM_SOCKETS,
      log: SILENT_LOG,
      view: new EndpointIndex('self'),
      known: { task: () => task, service: () => undefined },
      dataPlane: { status: async () => ({}) as DataPlaneStatus },
      announceState: (_, state) => void states.push(state),
      settled: async () => [],
      closePorts: () => listens.resolve(),
      setListens: () => {},
      isLookedUp: () => false,
      delayStart: () => prepared.promise,
      delayStop: async () => false,
      processDirectory: () => '/proc/self',
      isRunning: () => true,
      signal: ended.signal,
    });
    t.equal(flows.untilListening(task, '/proc/self'), prepared.promise, 'delays the state running');
    flows.begin(task.id);
    await listens.promise;
    t.same(states, []);
    if (isStopped) flows.forget(task.id);
    prepared.resolve();
    await prepared.promise;
    t.same(states, isStopped ? [] : ['active']);
  });
}
