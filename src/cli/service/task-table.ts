import { compareNames } from '../../core/natural-order.ts';
import { capitalize, shortId } from '../../core/phrases.ts';
import type { AgentClient } from '../common/agent-client.ts';
import { refused } from '../common/cli-error.ts';
import type { Cli } from '../common/command.ts';
import type { Service, Task } from '../common/docker-types.ts';
import { type Filters, filterOption } from '../common/filters.ts';
import { flag, type Parsed } from '../common/flags.ts';
import { normalizeImage, withoutDigest } from '../common/image-reference.ts';
import { describeEjection } from '../output/ejection-text.ts';
import { isTable } from '../output/format-flag.ts';
import { age, type Column, listFormat, ONLY_IDS, printList, type Row } from '../output/output.ts';
import { formatPorts } from '../output/port-list.ts';
import { marked } from './canary-progress.ts';
import { closedPortsText } from './port-progress.ts';
import { pullProgressOf, slotOf } from './task-references.ts';

/** Columns of `service ps`, `node ps` and `stack ps`, as in Docker. */
const TASK_COLUMNS: readonly Column[] = [
  ['ID', 'ID'],
  ['NAME', 'Name'],
  ['IMAGE', 'Image'],
  ['NODE', 'Node'],
  ['DESIRED STATE', 'DesiredState'],
  ['CURRENT STATE', 'CurrentState'],
  ['ERROR', (row) => String(row.Error || row.Ejection || row.ClosedPorts || row.Progress || '')],
  ['PORTS', 'Ports'],
];
const RAW_FIELDS = {
  id: 'ID',
  name: 'Name',
  image: 'Image',
  node: 'Node',
  desired_state: 'DesiredState',
  current_state: 'CurrentState',
  error: 'Error',
  ports: 'Ports',
};

const TASK_FILTERS = ['desired-state', 'id', 'label', 'name', 'node', 'service'];

export const TASK_LIST_FLAGS = [
  ONLY_IDS,
  listFormat(RAW_FIELDS),
  filterOption(TASK_FILTERS),
  flag('--no-resolve', 'Do not map IDs to names'),
  flag('--no-trunc', 'Do not truncate IDs and image digests'),
];
export type TaskListOptions = Parsed<typeof TASK_LIST_FLAGS>;

/** Lists the tasks that match `filters`. The filter `node=self` selects the agent's node. */
export async function readTasks(client: AgentClient, filters: Filters): Promise<Task[]> {
  if (filters.node === undefined) return await client.tasks(filters);
  const node = await Promise.all(filters.node.map((reference) => resolveSelf(client, reference)));
  return await client.tasks({ ...filters, node });
}

/** Resolves `self` to the ID of the agent's node, as Docker does. Other references stay. */
export async function resolveSelf(client: AgentClient, reference: string): Promise<string> {
  if (reference !== 'self') return reference;
  const id = (await client.info()).Swarm?.NodeID;
  if (id === undefined || id === '') {
    throw refused('Cannot look up this node: it is in no cluster, use "weft init" or "weft join"');
  }
  return id;
}

/** Prints a list of tasks in the format that `options` select. */
export async function printTasks(
  { client, terminal }: Cli,
  tasks: readonly Task[],
  options: TaskListOptions & Pick<TaskRowOptions, 'closedPorts'>,
): Promise<void> {
  const names = await readNames(client(), options.resolve);
  const rows = taskRows(tasks, names, { ...options, nowMs: terminal.epochMs() });
  printList(terminal, TASK_COLUMNS, rows, options);
}

interface TaskRowOptions {
  readonly trunc: boolean;
  readonly format?: string;
  readonly nowMs: number;
  /** Published ports on which a task does not listen, by task ID. */
  readonly closedPorts?: ReadonlyMap<string, readonly string[]>;
}

/** Names by ID. Falls back to the ID for a removed object or with `--no-resolve`. */
export interface Names {
  node(id: string): string;
  service(id: string): string;
  /** Returns the current spec of a service. Absent with `--no-resolve`. */
  spec?(id: string): Service['Spec'];
  /** IDs of the canary tasks of all services. Absent with `--no-resolve`. */
  readonly canaries?: ReadonlySet<string>;
}

/** Reads the names of all nodes and services, with one request for each kind. */
export async function readNames(client: AgentClient, resolve: boolean): Promise<Names> {
  if (!resolve) return { node: (id) => id, service: (id) => id };
  const [nodes, services] = await Promise.all([client.nodes(), client.services()]);
  const nodeNames = new Map(nodes.map((node) => [node.ID, node.Description?.Hostname]));
  const specs = new Map(services.map((service) => [service.ID, service.Spec]));
  return {
    node: (id) => nodeNames.get(id) ?? id,
    service: (id) => specs.get(id)?.Name ?? id,
    spec: (id) => specs.get(id),
    canaries: new Set(services.flatMap(({ UpdateStatus }) => UpdateStatus?.Canary?.TaskIDs ?? [])),
  };
}

/** Returns a name such as `web.3`. A global service has the node ID instead of the slot. */
export function taskName(task: Task, names: Names): string {
  return `${names.service(task.ServiceID ?? '')}.${slotOf(task)}`;
}

/** Orders as Docker does: by name, then newest first. A table indents a slot's older tasks. */
function taskRows(tasks: readonly Task[], names: Names, options: TaskRowOptions): Row[] {
  const named = tasks
    .map((task) => ({ task, name: taskName(task, names) }))
    .sort(
      (a, b) =>
        compareNames(a.name, b.name) ||
        (b.task.CreatedAt ?? '').localeCompare(a.task.CreatedAt ?? ''),
    );
  const shown = named.map(({ task, name }) =>
    isTable(options.format) && names.canaries?.has(task.ID ?? '') ? marked(name) : name,
  );
  return named.map(({ task }, index) => {
    const name = shown[index] ?? '';
    const isPredecessor = shown[index - 1] === name;
    const ejection = task.Status?.Ejection;
    const progress = pullProgressOf(task);
    const state = capitalize(task.Status?.State ?? 'unknown');
    return {
      ID: options.trunc ? shortId(task.ID ?? '') : (task.ID ?? ''),
      Name: isPredecessor && isTable(options.format) ? ` \\_ ${name}` : name,
      Image: imageOf(task.Spec, options.trunc),
      Node: names.node(task.NodeID ?? ''),
      DesiredState: capitalize(task.DesiredState ?? ''),
      CurrentState: `${state} ${age(task.Status?.Timestamp, options.nowMs)}`.trim(),
      Error: task.Status?.Err ? `"${task.Status.Err}"` : '',
      Ports: formatPorts(
        task.Status?.PortStatus?.Ports ?? [],
        'host',
        names.spec?.(task.ServiceID ?? ''),
      ),
      ...closedPortsOf(task, options),
      ...(progress && { Progress: progress }),
      ...(ejection && { Ejection: describeEjection(ejection, options.nowMs) }),
    };
  });
}

/** Omits the field if the task listens on all its published ports. */
function closedPortsOf(task: Task, { closedPorts }: TaskRowOptions): { ClosedPorts?: string } {
  const text = closedPortsText(closedPorts?.get(task.ID ?? ''));
  return text === '' ? {} : { ClosedPorts: text };
}

/**
 * Returns the image, or the program of a process task. `trunc` omits the default registry, and the
 * digest of an image that has a tag.
 */
export function imageOf(
  spec: NonNullable<Service['Spec']>['TaskTemplate'],
  trunc: boolean,
): string {
  const { Image, Command, Args } = spec?.ContainerSpec ?? {};
  if (!Image) return Command?.[0] || Args?.[0] || '';
  const hasTag = /:[^/]*$/.test(withoutDigest(Image));
  return trunc && hasTag ? normalizeImage(withoutDigest(Image)) : Image;
}
