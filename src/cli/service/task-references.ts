// Resolves the names by which commands select tasks: `web`, `web.2`, `agent.host1`, or a task's ID.

import { compareNames } from '../../core/natural-order.ts';
import { type AgentClient, unlessMissing } from '../common/agent-client.ts';
import { refused } from '../common/cli-error.ts';
import type { Task } from '../common/docker-types.ts';

/** Pattern of `SERVICE.REST`. A service's name has no dot, but a host name may. */
const DOTTED = /^([^.]+)\.(.+)$/s;

export interface TaskSelection {
  readonly serviceId: string;
  /** The one task, or the tasks of the slot, newest first. Absent for a whole service. */
  readonly tasks?: readonly Task[];
}

export function isSelected(selections: readonly TaskSelection[], task: Task): boolean {
  return selections.some(
    ({ serviceId, tasks }) =>
      tasks?.some(({ ID }) => ID === task.ID) ?? serviceId === task.ServiceID,
  );
}

export function isTaskName(reference: string): boolean {
  return DOTTED.test(reference);
}

/** Returns a task's slot number, or the node ID of a global task. */
export function slotOf({ ID, Name, Slot = 0, NodeID = '' }: Task): string {
  // The API omits slot 0, which a replicated job starts with. Only the name has it.
  return Slot > 0 || Name?.endsWith(`.0.${ID}`) ? String(Slot) : NodeID;
}

/**
 * Finds a service, a slot as `SERVICE.SLOT` or `SERVICE.NODE`, or a task by its ID or by
 * `SERVICE.SLOT.ID`. An ID may be shortened, and a node may have its host name.
 *
 * @param action - Refused action for the error, such as `show the logs of`.
 */
export async function findTasks(
  client: AgentClient,
  reference: string,
  action: string,
): Promise<TaskSelection> {
  const [, name = reference, rest] = DOTTED.exec(reference) ?? [];
  const service = await unlessMissing(client.service(name));
  if (service === undefined) {
    const task = await unlessMissing(client.task(reference));
    if (task !== undefined) return { serviceId: task.ServiceID ?? '', tasks: [task] };
    throw refused(`Cannot ${action} ${reference}: there is no such service or task`);
  }
  const serviceId = service.ID ?? name;
  if (rest === undefined) return { serviceId };
  const [all, nodes] = await Promise.all([tasksOf(client, serviceId), client.nodes()]);
  const hostnames = new Map(nodes.map(({ ID, Description }) => [ID, Description?.Hostname]));
  const placeOf = (task: Task): string => hostnames.get(slotOf(task)) ?? slotOf(task);
  const isNamed = (task: Task): boolean =>
    [slotOf(task), placeOf(task)].some(
      (slot) =>
        rest === slot || (rest.startsWith(`${slot}.`) && `${slot}.${task.ID}`.startsWith(rest)),
    );
  const tasks = all.filter(isNamed);
  if (tasks.length > 0) return { serviceId, tasks };
  const known = [...new Set(all.map((task) => `${name}.${placeOf(task)}`))].sort(compareNames);
  const listed = known.length > 5 ? [...known.slice(0, 4), '…', known.at(-1)] : known;
  const expected = known.length === 0 ? '' : `, expected one of ${listed.join(', ')}`;
  throw refused(`Cannot ${action} ${reference}: service ${name} has no such task${expected}`);
}

/**
 * Finds a task whose program runs, by any name of {@link findTasks}. Among several, prefers one
 * that is past `starting`, then one that is not being stopped, then the lowest slot, then the newest.
 */
export async function findRunningTask(
  client: AgentClient,
  reference: string,
  action: string,
): Promise<Task> {
  const { serviceId, tasks: selected } = await findTasks(client, reference, action);
  const tasks = selected ?? (await tasksOf(client, serviceId));
  const isStarting = ({ Status }: Task) =>
    Status?.State === 'starting' && Boolean(Status.ContainerStatus?.PID);
  const bySlot = tasks.toSorted((a, b) => compareNames(slotOf(a), slotOf(b)));
  const running = bySlot.filter(({ Status }) => Status?.State === 'running');
  const starting = bySlot.filter(isStarting);
  const isWanted = ({ DesiredState }: Task) =>
    DesiredState === 'running' || DesiredState === 'complete';
  const task = running.find(isWanted) ?? running[0] ?? starting.find(isWanted) ?? starting[0];
  if (task !== undefined) return task;
  const { State, Err } = tasks[0]?.Status ?? {};
  const newest = State === undefined ? '' : `, the newest is ${State}${Err ? ` (${Err})` : ''}`;
  throw refused(`Cannot ${action} ${reference}: no task is running${newest}`);
}

/**
 * Spells `SERVICE.HOSTNAME` as `SERVICE.NODE-ID`, the name that every node knows a global task by.
 * Returns any other text unchanged. Needs no manager.
 */
export async function withNodeId<Text extends string | undefined>(
  client: AgentClient,
  reference: Text,
): Promise<Text | string> {
  const [, service, hostname] = DOTTED.exec(reference ?? '') ?? [];
  if (hostname === undefined || /^[\d./]+$/.test(hostname)) return reference;
  const { members = [] } = (await unlessMissing(client.call('GET /weft/gossip/members'))) ?? {};
  const named = members.filter(({ name }) => name === hostname);
  const member = named.find(({ state }) => state === 'alive') ?? named[0];
  if (member === undefined) return reference;
  // A container or an alias may have such a name too.
  const known = await unlessMissing(client.call('GET /weft/endpoints', { query: { service } }));
  return known === undefined ? reference : `${service}.${member.id}`;
}

async function tasksOf(client: AgentClient, serviceId: string): Promise<Task[]> {
  return newestFirst(await client.tasks({ service: [serviceId] }));
}

export function newestFirst(tasks: readonly Task[]): Task[] {
  return tasks.toSorted((a, b) => (b.CreatedAt ?? '').localeCompare(a.CreatedAt ?? ''));
}

/** Returns the progress of a task's pull. Without one, the message only repeats the state. */
export function pullProgressOf(task: Task | undefined): string | undefined {
  const { State, Message } = task?.Status ?? {};
  return State === 'preparing' && Message && Message !== State ? Message : undefined;
}
