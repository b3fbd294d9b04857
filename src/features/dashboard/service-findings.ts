import { countOf } from '../../core/phrases.ts';
import { shellCommand } from '../../core/shell-words.ts';
import { stateOrder } from '../../manager/state/task-states.ts';
import type {
  NodeRow,
  ServiceFinding,
  ServiceRow,
  TaskRow,
} from '../../protocol/dashboard-types.ts';
import type { Finding } from '../../protocol/finding.ts';
import { errorReason, LOOP_END_MS } from './task-history.ts';

/** Pattern of the errors of tasks that have run, whose output tells more than their status. */
const HAS_OUTPUT = /^task: (non-zero exit|dockerexec)/;

/** Finds the problem of a service's tasks, with its cause and the command that shows more. */
export function serviceFinding(
  service: ServiceRow,
  tasks: readonly TaskRow[],
  nodes: ReadonlyMap<string, NodeRow>,
  nowMs: number,
): ServiceFinding | undefined {
  const errors = tasks
    .filter(({ error }) => error !== undefined)
    .sort((a, b) => (b.changedAtMs ?? 0) - (a.changedAtMs ?? 0));
  // A task that waits explains a missing replica better than the failure before it.
  const culprit = errors.find(({ state }) => state === 'pending') ?? errors[0];
  const cause = culprit && describeError(culprit, nodes.get(culprit.nodeId ?? '')?.name);
  const isLooping =
    culprit?.state === 'failed' &&
    errors.some(({ failures, changedAtMs = 0 }) => failures && nowMs - changedAtMs < LOOP_END_MS);
  const lost = tasks
    .map(({ nodeId = '' }) => nodes.get(nodeId))
    .find((one) => one?.state === 'down');
  const isStarting = tasks.some(({ state }) => stateOrder(state) < stateOrder('running'));
  const found = judge(service, { cause, isLooping, lost, isStarting });
  const words = HAS_OUTPUT.test(culprit?.error ?? '')
    ? ['logs', '--tail', '20']
    : ['ps', '--no-trunc'];
  const command = shellCommand(['weft', 'service', ...words, service.name]);
  const reason = culprit ? errorReason(culprit.error) : lost && `node ${lost.name} is down`;
  return found && { ...found, text: found.text.trim(), reason, command, service: service.name };
}

interface Symptoms {
  /** Sentence about the error of a task. */
  readonly cause: string | undefined;
  readonly isLooping: boolean;
  /** Node of a task that is down. */
  readonly lost: NodeRow | undefined;
  readonly isStarting: boolean;
}

function judge(
  { name, running, desired = running, update, canary, job }: ServiceRow,
  { cause, isLooping, lost, isStarting }: Symptoms,
): Finding | undefined {
  if (job?.state === 'completed') return undefined;
  if (job?.state === 'failed') {
    return { severity: 'fault', code: 'job-failed', text: `Job ${name} failed. ${cause ?? ''}` };
  }
  if (canary !== undefined && canary.failures > 0 && running >= desired) {
    const text = `The canary of service ${name} has failed. ${cause ?? ''}`;
    return { severity: 'warning', code: 'canary-failed', text };
  }
  // The count is no part of this finding, because it changes with every restart.
  if (isLooping) {
    const text = `Service ${name} keeps failing. ${cause}`;
    return { severity: 'fault', code: 'crash-loop', text };
  }
  if (running < desired) {
    const reason = cause ?? (lost && `Node ${lost.name} is down.`);
    const starting = isStarting ? 'Tasks are starting.' : '';
    const text = `Service ${name} runs ${running} of ${countOf(desired, 'task')}. ${reason ?? starting}`;
    return { severity: reason === undefined ? 'warning' : 'fault', code: 'replicas', text };
  }
  if (update === 'paused' || update === 'rollback_paused') {
    const text = `The update of service ${name} is paused. ${cause ?? ''}`;
    return { severity: 'warning', code: 'update-paused', text };
  }
  return cause === undefined
    ? undefined
    : { severity: 'warning', code: 'task-failed', text: cause };
}

function describeError({ name, state, error }: TaskRow, node: string | undefined): string {
  const verb = state === 'failed' ? 'failed' : 'cannot start';
  return `Task ${name} ${verb}${node === undefined ? '' : ` on ${node}`}: ${errorReason(error)}`;
}
