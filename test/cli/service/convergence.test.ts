import { test } from 'tap';
import type { Task } from '../../../src/cli/common/docker-types.ts';
import { assessConvergence } from '../../../src/cli/service/convergence.ts';

const KILLED = 'task: non-zero exit (137)';
const failed: Task = { DesiredState: 'shutdown', Status: { State: 'failed', Err: KILLED } };
const onLostNode: Task = { DesiredState: 'shutdown', Status: { State: 'running' } };
const starting: Task = { DesiredState: 'running', Status: { State: 'starting' } };

/** Returns the error of a slot with these tasks, from the oldest on. */
function errorOf(...history: Task[]) {
  const tasks = history.map((task, index) => ({
    ...task,
    ID: `task${index}`,
    Slot: 1,
    CreatedAt: new Date(index * 1_000).toISOString(),
  }));
  const service = { Spec: { Mode: { Replicated: { Replicas: 1 } } } };
  return assessConvergence(service, tasks).slots[0]!.error;
}

test('a slot shows the error of its task, or of the attempt before it', async (t) => {
  const blocked: Task = { ...starting, Status: { State: 'pending', Err: 'no suitable node' } };
  t.equal(errorOf(failed), KILLED);
  t.equal(errorOf(failed, starting), KILLED);
  t.equal(errorOf(onLostNode, failed, starting), KILLED);
  t.equal(errorOf(failed, blocked), 'no suitable node');
});

test('an old failure does not explain the replacement of a later task', async (t) => {
  t.equal(errorOf(failed, onLostNode, starting), '');
});
