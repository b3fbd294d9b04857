import { countOf } from '../../../core/phrases.ts';
import { shellCommand } from '../../../core/shell-words.ts';
import { isFinished } from '../../../manager/state/task-states.ts';
import type {
  NodeRow,
  ServiceFinding,
  ServiceRow,
  TaskRow,
} from '../../../protocol/dashboard-types.ts';
import { isExitError } from '../../../protocol/docker/task-errors.ts';
import type { Finding } from '../../../protocol/finding.ts';
import { errorReason, LOOP_END_MS } from './task-history.ts';

/** Time in one state after which a task's start deserves a warning. A large image pulls that long. */
const SLOW_START_MS = 300_000;

/** Finds the problem of a service's tasks, with its cause and the command that shows more. */
export function serviceFinding(
  { name, running, desired = running, update, canary, job }: ServiceRow,
  tasks: readonly TaskRow[],
  nodes: ReadonlyMap<string, NodeRow>,
  nowMs: number,
): ServiceFinding | undefined {
  const ageMsOf = ({ changedAtMs = 0 }: TaskRow): number => nowMs - changedAtMs;
  const nodeOf = ({ nodeId = '' }: TaskRow) => nodes.get(nodeId);
  const errors = tasks
    .filter(({ error }) => error !== undefined)
    .sort((a, b) => ageMsOf(a) - ageMsOf(b));
  // A task that waits explains a missing replica better than the failure before it.
  const culprit = errors.find(({ state }) => state === 'pending') ?? errors[0];
  const cause = culprit ? describeError(culprit, nodeOf(culprit)?.name) : '';
  const lost = tasks.map(nodeOf).find((one) => one?.state === 'down');
  const found = (severity: Finding['severity'], code: string, text: string): ServiceFinding => {
    // The output of a task that has run tells more than its status.
    const words = isExitError(culprit?.error ?? '')
      ? ['logs', '--tail', '20']
      : ['ps', '--no-trunc'];
    const command = shellCommand(['weft', 'service', ...words, name]);
    const reason = culprit ? errorReason(culprit.error) : lost && `node ${lost.name} is down`;
    return { severity, code, text: text.trim(), reason, command, service: name };
  };
  if (job?.state === 'completed') return undefined;
  if (job?.state === 'failed') return found('fault', 'job-failed', `Job ${name} failed. ${cause}`);
  if (canary !== undefined && canary.failures > 0 && running >= desired) {
    return found('warning', 'canary-failed', `The canary of service ${name} has failed. ${cause}`);
  }
  // The count is no part of this finding, because it changes with every restart.
  if (
    culprit?.state === 'failed' &&
    errors.some((one) => one.failures && ageMsOf(one) < LOOP_END_MS)
  ) {
    return found('fault', 'crash-loop', `Service ${name} keeps failing. ${cause}`);
  }
  if (running < desired) {
    const short = `Service ${name} runs ${running} of ${countOf(desired, 'task')}.`;
    if (culprit) return found('fault', 'replicas', `${short} ${cause}`);
    if (lost) return found('fault', 'replicas', `${short} Node ${lost.name} is down.`);
    const live = tasks.filter(({ state }) => !isFinished(state));
    const starting = live.filter(({ state }) => state !== 'running');
    if (live.length < desired || starting.some((task) => ageMsOf(task) >= SLOW_START_MS)) {
      return found(
        'warning',
        'replicas',
        `${short} ${starting.length > 0 ? 'Tasks are starting.' : ''}`,
      );
    }
  }
  if (update === 'paused' || update === 'rollback_paused') {
    return found('warning', 'update-paused', `The update of service ${name} is paused. ${cause}`);
  }
  return culprit && found('warning', 'task-failed', cause);
}

function describeError({ name, state, error }: TaskRow, node: string | undefined): string {
  const verb = state === 'failed' ? 'failed' : 'cannot start';
  return `Task ${name} ${verb}${node === undefined ? '' : ` on ${node}`}: ${errorReason(error)}`;
}
