import { humanDuration } from '../core/durations.ts';
import type { AgentClient } from './agent-client.ts';
import type { Service, Task } from './docker-types.ts';
import { type Column, capitalize, compareNames, type Row, shortId } from './output.ts';
import { closedPortsText } from './port-progress.ts';
import { formatPorts } from './publish-flags.ts';

/** Columns of `service ps` and `node ps`, as in Docker. */
export const TASK_COLUMNS: readonly Column[] = [
  ['ID', 'ID'],
  ['NAME', 'Name'],
  ['IMAGE', 'Image'],
  ['NODE', 'Node'],
  ['DESIRED STATE', 'DesiredState'],
  ['CURRENT STATE', 'CurrentState'],
  ['ERROR', (row) => String(row.Error || row.ClosedPorts || '')],
  ['PORTS', 'Ports'],
];

export interface TaskRowOptions {
  readonly trunc: boolean;
  /** True to show the names of nodes and services, false to show their IDs (`--no-resolve`). */
  readonly resolve: boolean;
  readonly nowMs: number;
  /** Published ports on which a task does not listen, by task ID. */
  readonly closedPorts?: ReadonlyMap<string, readonly string[]>;
}

/**
 * Lookup of node and service names by ID. Falls back to the ID for a removed object or with
 * `--no-resolve`.
 */
export interface Names {
  node(id: string): string;
  service(id: string): string;
}

/**
 * Reads the names of all nodes and services for a task listing, with one API request for each kind.
 */
export async function readNames(client: AgentClient, resolve: boolean): Promise<Names> {
  if (!resolve) return { node: (id) => id, service: (id) => id };
  const [nodes, services] = await Promise.all([client.nodes(), client.services()]);
  const nodeNames = new Map(nodes.map((node) => [node.ID, node.Description?.Hostname]));
  const serviceNames = new Map(services.map((service) => [service.ID, service.Spec?.Name]));
  return {
    node: (id) => nodeNames.get(id) ?? id,
    service: (id) => serviceNames.get(id) ?? id,
  };
}

/**
 * Returns a task's name, such as `web.3`. A task of a global service has the node ID instead of the
 * slot.
 */
export function taskName(task: Task, names: Names): string {
  const place = (task.Slot ?? 0) > 0 ? String(task.Slot) : (task.NodeID ?? '');
  return `${names.service(task.ServiceID ?? '')}.${place}`;
}

/**
 * Builds the table rows for tasks in Docker's order: by name, then newest first. Older tasks of a
 * slot are indented below the newest.
 */
export function taskRows(tasks: readonly Task[], names: Names, options: TaskRowOptions): Row[] {
  const named = tasks
    .map((task) => ({ task, name: taskName(task, names) }))
    .sort(
      (a, b) =>
        compareNames(a.name, b.name) ||
        (b.task.CreatedAt ?? '').localeCompare(a.task.CreatedAt ?? ''),
    );
  return named.map(({ task, name }, index) => {
    const isPredecessor = named[index - 1]?.name === name;
    const state = capitalize(task.Status?.State ?? 'unknown');
    return {
      ID: options.trunc ? shortId(task.ID ?? '') : (task.ID ?? ''),
      Name: isPredecessor ? ` \\_ ${name}` : name,
      Image: imageOf(task.Spec),
      Node: names.node(task.NodeID ?? ''),
      DesiredState: capitalize(task.DesiredState ?? ''),
      CurrentState: `${state} ${age(task.Status?.Timestamp, options.nowMs)}`.trim(),
      Error: task.Status?.Err ? `"${task.Status.Err}"` : '',
      Ports: formatPorts(task.Status?.PortStatus?.Ports ?? [], 'host'),
      ...closedPortsOf(task, options),
    };
  });
}

/**
 * Returns the `ClosedPorts` field of a task's table row. Omits the field if the task listens on all
 * its published ports.
 */
function closedPortsOf(task: Task, { closedPorts }: TaskRowOptions): { ClosedPorts?: string } {
  const text = closedPortsText(closedPorts?.get(task.ID ?? ''));
  return text === '' ? {} : { ClosedPorts: text };
}

/** Returns a task's image, or the program of a process task, which has no image. */
export function imageOf(spec: NonNullable<Service['Spec']>['TaskTemplate']): string {
  const container = spec?.ContainerSpec;
  return container?.Image || container?.Command?.[0] || container?.Args?.[0] || '';
}

function age(timestamp: string | undefined, nowMs: number): string {
  const sinceMs = Date.parse(timestamp ?? '');
  return Number.isNaN(sinceMs) ? '' : `${humanDuration(Math.max(0, nowMs - sinceMs))} ago`;
}
