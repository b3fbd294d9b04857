import type { Context } from 'hono';
import { COMPAT_HEADER, compatProblem } from '../../protocol/compat-setting.ts';
import { invalid } from '../../protocol/http/manager-error.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { TaskRecord } from '../state/records.ts';
import { isFinished } from '../state/task-states.ts';

/**
 * Returns the test for the tasks that a client sees. One that expects the release 0.2.0 sees no
 * finished task of a job's earlier runs, because that release deleted them.
 *
 * @throws {ManagerError} INVALID if the header is invalid
 */
export function taskFilterOf(c: Context, view: StateView): (task: TaskRecord) => boolean {
  const value = c.req.header(COMPAT_HEADER);
  const problem = compatProblem(COMPAT_HEADER, value);
  if (problem !== undefined) throw invalid(problem, COMPAT_HEADER);
  if (!value) return () => true;
  return ({ jobIteration, serviceId, status }) =>
    jobIteration === undefined ||
    jobIteration === view.find('services', serviceId)?.job?.iteration ||
    !isFinished(status.state);
}
