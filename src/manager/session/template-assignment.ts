import { TemplateError } from '../../core/go-template/syntax.ts';
import type { ContentAssignment, TaskAssignment } from '../../protocol/session-protocol.ts';
import { expanderOf, renderTask } from '../objects/task-templates.ts';
import { expandContainer } from '../spec/templates.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import { taskAssignment } from './task-assignment.ts';
import { withVolumes } from './volume-assignment.ts';

/**
 * Function that returns the data of a secret or config, or undefined if the data is gone. A session
 * calls the function only for data that the node lacks, so the leader renders no template in vain.
 */
export type LazyContent = () => ContentAssignment | undefined;

/**
 * Builds the description of `task` that the leader sends to `node`, with Go templates expanded. The
 * file of a templated secret or config refers to the task's own rendered copy.
 */
export function expandedAssignment(task: TaskRecord, node: NodeRecord): TaskAssignment {
  const { spec } = task;
  const ContainerSpec = unlessFailing(() =>
    expandContainer(spec.ContainerSpec, expanderOf(task, node)),
  );
  if (ContainerSpec === undefined) {
    // Only a leader of an older weft assigns such a task. The node must not start the task.
    const desiredState = task.desiredState === 'remove' ? 'remove' : 'shutdown';
    const empty = { ...spec.ContainerSpec, Env: [], Mounts: [], Hostname: '' };
    return taskAssignment({ ...task, desiredState, spec: { ...spec, ContainerSpec: empty } });
  }
  const assignment = withVolumes(
    taskAssignment({ ...task, spec: { ...spec, ContainerSpec } }),
    task,
  );
  const rendered = new Set(task.templates?.contentIds);
  const files = assignment.files?.map((file) =>
    rendered.has(file.contentId) ? { ...file, contentId: copyId(task, file.contentId) } : file,
  );
  return files === undefined ? assignment : { ...assignment, files };
}

/** Lists the rendered copies of a task's templated secrets and configs, each with its ID. */
export function renderedContents(
  view: StateView,
  task: TaskRecord,
  node: NodeRecord,
): [string, LazyContent][] {
  let results: ReadonlyMap<string, string> | undefined;
  return (task.templates?.contentIds ?? []).map((contentId) => {
    const id = copyId(task, contentId);
    const content: LazyContent = () => {
      // The scheduler has tried these templates. They fail only if a source has been deleted since.
      results ??= unlessFailing(() => renderTask(view, task, expanderOf(task, node))) ?? new Map();
      const data = results.get(contentId);
      return data === undefined ? undefined : { id, data };
    };
    return [id, content];
  });
}

function copyId(task: TaskRecord, contentId: string): string {
  return `${contentId}-${task.id}`;
}

function unlessFailing<T>(render: () => T): T | undefined {
  try {
    return render();
  } catch (error) {
    if (error instanceof TemplateError) return undefined;
    throw error;
  }
}
