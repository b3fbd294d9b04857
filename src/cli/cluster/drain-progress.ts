import { mapConcurrently } from '../../core/promises.ts';
import type { NodeVolume } from '../../protocol/messages/volume-messages.ts';
import { type AgentClient, REQUESTS_AT_ONCE } from '../common/agent-client.ts';
import { refused } from '../common/cli-error.ts';
import type { Node, Service, Task } from '../common/docker-types.ts';
import { waitForChange } from '../service/change-progress.ts';
import { confirmEndpoints, readEndpoints } from '../service/port-progress.ts';
import { STALL_TIMEOUT_MS } from '../service/stall-detector.ts';
import { newestFirst } from '../service/task-references.ts';
import type { WaitDeps } from '../service/wait-clock.ts';

/** States of a task that has ended. */
const ENDED = /^(complete|shutdown|failed|rejected|remove|orphaned)$/;
/** Time for which a replacement may find no node, as while another task frees its resources. */
const UNPLACED_MS = 15_000;

export interface Drain {
  readonly node: Node;
  /** Result of {@link readMovingTasks}. */
  readonly moving: readonly Task[];
  /** Volumes on the node. Tasks that wait for one get no replacement elsewhere. */
  readonly volumes: readonly NodeVolume[];
}

/** Reason why a drain is not complete. */
interface Obstacle {
  readonly text: string;
  /** True if a longer wait is unlikely to help. */
  readonly isStuck: boolean;
}

/**
 * Reads the tasks that a drain replaces. Call it before the change, because the history may not keep
 * them. For a node that is drained already, includes those that have stopped.
 */
export async function readMovingTasks(client: AgentClient, node: Node): Promise<Task[]> {
  const isRepeated = node.Spec?.Availability === 'drain';
  const tasks = await client.tasks({ node: [node.ID ?? ''] });
  return tasks
    .filter(({ Slot, JobIteration }) => Slot !== undefined && JobIteration === undefined)
    .filter((task) => !hasEnded(task) || (isRepeated && task.Status?.State === 'shutdown'));
}

/**
 * Waits until a drained node's tasks have stopped, and all nodes send flows to their replacements.
 *
 * @throws {CliError} if that does not happen in time, or the user interrupts the wait
 */
export async function waitForDrain(deps: WaitDeps, drain: Drain): Promise<void> {
  const { client, terminal, clock } = deps;
  await waitForChange(deps, { ends: [drain.node.ID ?? ''] });
  let fewest = Number.POSITIVE_INFINITY;
  let progressAtMs = 0;
  for (;;) {
    const obstacles = await clock.patiently(() => readObstacles(client, drain));
    if (obstacles.length === 0) break;
    if (obstacles.length < fewest) [fewest, progressAtMs] = [obstacles.length, clock.elapsedMs];
    const patienceMs = obstacles.every(({ isStuck }) => isStuck) ? UNPLACED_MS : STALL_TIMEOUT_MS;
    const hasTime = clock.elapsedMs < (clock.limitMs ?? progressAtMs + patienceMs);
    if (hasTime && (await clock.pause())) continue;
    const state = `The drain of node ${drain.node.Description?.Hostname} is not complete`;
    const advice = 'The node stays drained. Repeat the command to wait again';
    throw refused([state, ...obstacles.map(({ text }) => text), advice].join('\n'));
  }
  const serviceIds = new Set(drain.moving.map(({ ServiceID = '' }) => ServiceID));
  const missing = await mapConcurrently([...serviceIds], REQUESTS_AT_ONCE, (id) =>
    confirmEndpoints(client, id),
  );
  for (const name of new Set(missing.flat()))
    terminal.writeError(`Warning: node ${name} has not confirmed the new tasks\n`);
}

async function readObstacles(client: AgentClient, drain: Drain): Promise<Obstacle[]> {
  const nodeId = drain.node.ID ?? '';
  const [node, onNode, services] = await Promise.all([
    client.node(nodeId),
    client.tasks({ node: [nodeId] }),
    client.services({}),
  ]);
  if (node.Spec?.Availability !== 'drain') {
    throw refused(`Cannot wait for the drain: the node is ${node.Spec?.Availability} again`);
  }
  // Tasks remain only beside a silent agent or an older leader. A down node has had its warning.
  const left = node.Status?.State === 'down' ? [] : onNode.filter((task) => !hasEnded(task));
  const moved = services.filter(({ ID }) => drain.moving.some(({ ServiceID }) => ServiceID === ID));
  return [
    ...left.map(({ ID }) => ({ text: `task ${ID} has not stopped`, isStuck: false })),
    ...(
      await mapConcurrently(moved, REQUESTS_AT_ONCE, (service) =>
        lateReplacements(client, service, drain),
      )
    ).flat(),
  ];
}

async function lateReplacements(
  client: AgentClient,
  { ID: id = '', Spec: { Name: name } = {} }: Service,
  { moving, volumes }: Drain,
): Promise<Obstacle[]> {
  const slots = new Set(moving.filter(({ ServiceID }) => ServiceID === id).map(({ Slot }) => Slot));
  for (const user of volumes.flatMap(({ Binding, Users }) => (Binding === 'wait' ? Users : []))) {
    if (user.Service === name) slots.delete(user.Slot);
  }
  const [tasks, endpoints] = await Promise.all([
    client.tasks({ service: [id] }),
    readEndpoints(client, id),
  ]);
  const getsFlows = ({ ID, NetworksAttachments }: Task): boolean =>
    endpoints === undefined ||
    !NetworksAttachments?.length ||
    endpoints.some(({ taskId, state }) => taskId === ID && state === 'active');
  const history = newestFirst(tasks).filter(({ DesiredState }) => DesiredState !== 'remove');
  return [...slots].flatMap((slot) => {
    const ofSlot = history.filter(({ Slot }) => Slot === slot);
    const task = ofSlot.find(({ DesiredState }) => DesiredState !== 'shutdown') ?? ofSlot[0];
    if (task === undefined) return []; // The service was scaled down.
    const { State, Err } = task.Status ?? {};
    if (State === 'complete' || (State === 'running' && getsFlows(task))) return [];
    if (task.DesiredState === 'shutdown') {
      return {
        text: `task ${name}.${slot} has no replacement: see its restart policy`,
        isStuck: true,
      };
    }
    const state = State === 'running' ? 'does not listen on its ports' : `is ${State}`;
    const text = `task ${name}.${task.Slot} ${state}${Err ? `: ${Err}` : ''}`;
    return { text, isStuck: State === 'pending' && Boolean(Err) };
  });
}

export function hasEnded({ Status }: Task): boolean {
  return ENDED.test(Status?.State ?? '');
}
