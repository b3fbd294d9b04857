import { TemplateError } from '../../core/go-template/syntax.ts';
import { boundedMessage } from '../../protocol/http/http-errors.ts';
import { finishTask } from '../objects/task-lifecycle.ts';
import {
  expanderOf,
  renderTask,
  templatedContents,
  templateNodeOf,
} from '../objects/task-templates.ts';
import { templatesOf } from '../spec/templates.ts';
import { subsetOf } from '../state/record-indexes.ts';
import type { NodeRecord, TaskRecord, TaskTemplates } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isFinished, occupiesNode, withStatus } from '../state/task-states.ts';
import type { ReconcilePass } from './reconcile-pass.ts';

/**
 * Maximum size of the rendered secrets and configs of one node's tasks, in base64. One message of a
 * session carries all of them, and a node refuses a message above 64 MiB.
 */
const NODE_BYTES_MAX = 32 * 1024 * 1024;
/**
 * Maximum number of template steps of one node's tasks. The leader renders all of them without a
 * pause when the node opens a session.
 */
const NODE_STEPS_MAX = 2_500_000;

const TASKS_TO_REJECT = subsetOf(
  'tasks',
  ({ templates, desiredState, status }) =>
    templates?.error !== undefined && desiredState !== 'ready' && !isFinished(status.state),
);

/** Tries a task's templates on `node`. Returns undefined if it must wait for the next pass. */
export function withCheckedTemplates(
  draft: Draft,
  task: TaskRecord,
  node: NodeRecord,
  pass: ReconcilePass,
): TaskRecord | undefined {
  const contentIds = Array.from(templatedContents(draft, task).keys(), ({ id }) => id);
  if (contentIds.length === 0 && templatesOf(task.spec.ContainerSpec).length === 0) return task;
  if (!pass.mayRender()) return undefined;
  const templates = { node: templateNodeOf(node), contentIds, sizeBytes: 0, steps: 0 };
  const expander = expanderOf(task, node);
  try {
    const results = [...renderTask(draft, task, expander).values()];
    const sizeBytes = results.reduce((sum, data) => sum + data.length, 0);
    const rendered = { ...templates, sizeBytes, steps: Math.ceil(expander.budget.steps) };
    requireRoom(draft, node, rendered);
    return { ...task, templates: rendered };
  } catch (error) {
    if (!(error instanceof TemplateError)) throw error;
    return { ...task, templates: { ...templates, error: boundedMessage(error.message) } };
  } finally {
    pass.countRendering(expander.budget.steps);
  }
}

/** Checks that the leader can render and send the templates of a node with one more task. */
function requireRoom(draft: Draft, node: NodeRecord, added: TaskTemplates): void {
  let { sizeBytes, steps } = added;
  for (const task of draft.tasksOfNode(node.id)) {
    if (task.templates === undefined || !occupiesNode(task)) continue;
    sizeBytes += task.templates.sizeBytes;
    steps += task.templates.steps;
  }
  const { hostname } = node.description;
  if (sizeBytes > NODE_BYTES_MAX) {
    throw new TemplateError(
      `Cannot send the templated secrets and configs to node ${hostname}: its tasks would have ${sizeBytes} bytes in base64, expected ${NODE_BYTES_MAX} at most`,
    );
  }
  if (steps > NODE_STEPS_MAX) {
    throw new TemplateError(
      `Cannot render the templates for node ${hostname}: its tasks would need ${steps} steps, expected ${NODE_STEPS_MAX} at most`,
    );
  }
}

/**
 * Rejects the tasks whose templates have failed. A task first waits for its start time, so that the
 * restart delay also slows a loop of rejections.
 */
export function rejectFailedTemplates(draft: Draft, pass: ReconcilePass): void {
  for (const task of [...draft.select(TASKS_TO_REJECT)]) {
    const err = task.templates?.error ?? '';
    finishTask(
      draft,
      withStatus(task, { state: 'rejected', message: 'preparing', err }, pass.nowMs),
    );
  }
}
