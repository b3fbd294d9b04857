import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import type { DataPlaneStatus } from '../../../src/dataplane/commands.ts';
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
