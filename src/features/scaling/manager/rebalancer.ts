import type { Loop } from '../../../core/scope.ts';
import type { StoreEvent } from '../../../core/store.ts';
import { createTask, retireTask } from '../../../manager/objects/task-lifecycle.ts';
import { updatePolicyOf } from '../../../manager/objects/update-policy.ts';
import { completeMove, failMove, isArriving } from '../../../manager/orchestration/task-moves.ts';
import type { TermContext } from '../../../manager/orchestration/term.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import { subsetOf } from '../../../manager/state/record-indexes.ts';
import { CLUSTER_KEY, idOfKey, tableOfKey } from '../../../manager/state/record-keys.ts';
import type { ServiceRecord, TaskRecord } from '../../../manager/state/records.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import { isLive, occupiesNode } from '../../../manager/state/task-states.ts';
import { isRebalanced } from './movable-services.ts';
import { chooseMove } from './move-choice.ts';
import { MoveTargets } from './move-targets.ts';

/** Delay for batching changes of the cluster state, and interval between checks of a move. */
const STEP_MS = 1_000;
/** Factor between the duration of a step and the pause after it, for large clusters. */
const REST_FACTOR = 20;
/** Timeout for the new task of a move to serve, which includes the pull of its image. */
const START_TIMEOUT_MS = 5 * 60_000;

const ARRIVING_TASKS = subsetOf('tasks', isArriving);
const MOVED_TASKS = subsetOf('tasks', (task) => task.movedTo !== undefined && occupiesNode(task));

/** Moves tasks to emptier nodes, one at a time in the cluster. Rests while it is unused. */
export class Rebalancer {
  /** Numbers of the moves that have ended in this leadership term. */
  readonly moves: Record<'completed' | 'failed', number> = { completed: 0, failed: 0 };
  readonly #term: TermContext;
  readonly #loop: Loop;
  readonly #targets = new MoveTargets();
  /** Services whose tasks may move, by ID. BOUNDED by the number of services. */
  readonly #services = new Map<string, ServiceRecord>();
  #restUntilMs = Number.NEGATIVE_INFINITY;

  constructor(term: TermContext) {
    const { scope, state, clock } = term;
    this.#term = term;
    this.#loop = scope.loop('rebalance tasks', () => this.#run(), [STEP_MS, STEP_MS], 'warn');
    state.subscribe((changes) => this.#changed(changes), scope.signal);
    this.#targets.observe(state.all('nodes'), clock.nowMs());
    this.#selectServices(Array.from(state.all('services'), ({ id }) => id));
    this.#loop.wake(STEP_MS); // The previous leader may have left a move.
  }

  #changed(changes: readonly StoreEvent[]): void {
    const { state, clock } = this.#term;
    const wasUsed = this.#services.size > 0;
    const keys = changes.map((change) => (change.kind === 'put' ? change.entry.key : change.key));
    if (keys.some((key) => tableOfKey(key) === 'nodes')) {
      this.#targets.observe(state.all('nodes'), clock.nowMs());
    }
    this.#selectServices(
      keys.includes(CLUSTER_KEY)
        ? [...this.#services.keys(), ...Array.from(state.all('services'), ({ id }) => id)]
        : keys.filter((key) => tableOfKey(key) === 'services').map(idOfKey),
    );
    if (!wasUsed && this.#services.size === 0) return;
    for (const change of changes) {
      if (change.kind !== 'put' || tableOfKey(change.entry.key) !== 'tasks') continue;
      const [before, after] = [change.previous?.value, change.entry.value] as unknown[];
      if (before !== undefined) this.#taskChanged(before as TaskRecord, after as TaskRecord);
    }
    this.#loop.wake(Math.max(STEP_MS, this.#restUntilMs - clock.nowMs()));
  }

  #selectServices(ids: readonly string[]): void {
    const { state } = this.#term;
    const cluster = state.get(CLUSTER_KEY);
    for (const id of ids) {
      const service = state.find('services', id);
      if (service && isRebalanced(service, cluster)) this.#services.set(id, service);
      else this.#services.delete(id);
    }
  }

  /** Counts ended moves. Any failed task keeps its service away from the node for a while. */
  #taskChanged(before: TaskRecord, task: TaskRecord): void {
    if (!isLive(before) || task.desiredState !== 'shutdown') return;
    const { log, clock } = this.#term;
    const { serviceName: service, slot, nodeId = '', status, movedTo } = task;
    if (movedTo !== undefined) {
      this.moves.completed += 1;
      log.info({ service, slot, from: nodeId, to: movedTo }, 'moved a task');
    } else if (task.movesFrom !== undefined) {
      this.moves.failed += 1;
      log.warn({ service, slot, to: nodeId, error: status.err }, 'cannot move a task');
    }
    const hasEnded = ['failed', 'rejected', 'complete'].includes(status.state);
    if (hasEnded || task.movesFrom !== undefined) {
      this.#targets.taskFailed(task.serviceId, nodeId, clock.nowMs());
    }
  }

  async #run(): Promise<number> {
    const { writer, clock } = this.#term;
    const nextAtMs = await writer.write((draft) => {
      const startMs = clock.nowMs();
      const wantedAtMs = this.#step(draft);
      this.#restUntilMs = startMs + REST_FACTOR * (clock.nowMs() - startMs);
      return Math.max(wantedAtMs, this.#restUntilMs);
    });
    return nextAtMs - clock.nowMs();
  }

  /** Advances the current move, or begins the next move. Returns the time of the next step. */
  #step(draft: Draft): number {
    const { clock, random } = this.#term;
    const arriving = [...draft.select(ARRIVING_TASKS)];
    for (const task of arriving) this.#advance(draft, task);
    if (arriving.length > 0) return clock.nowMs() + STEP_MS;
    let nextAtMs = Number.POSITIVE_INFINITY;
    const moved = [...draft.select(MOVED_TASKS)];
    if (this.#services.size === 0 || moved.some((task) => isLeaving(draft, task))) return nextAtMs;
    const nowMs = clock.epochMs();
    const services = [...draft.all('services')].filter((one) => one === this.#services.get(one.id));
    const move = chooseMove(draft, services, {
      mayReceive: (serviceId, nodeId) => {
        const opensAtMs = this.#targets.opensAtMs(serviceId, nodeId);
        if (opensAtMs <= clock.nowMs()) return true;
        nextAtMs = Math.min(nextAtMs, opensAtMs);
        return false;
      },
    });
    if (move === undefined) return nextAtMs;
    const { service, task: old, nodeId } = move;
    const place = { slot: old.slot, nodeId, restartsAtMs: old.restartsAtMs };
    const task = createTask(draft, service, place, { nowMs, random });
    draft.save('tasks', { ...task, movesFrom: old.id });
    return nextAtMs;
  }

  /** Completes a move whose new task serves and has run for the monitor period of updates. */
  #advance(draft: Draft, task: TaskRecord): void {
    const { clock, load } = this.#term;
    const nowMs = clock.epochMs();
    const service = this.#services.get(task.serviceId);
    if (service === undefined) {
      retireTask(draft, task, 'remove', nowMs);
      return;
    }
    const { id, nodeId = '', status, createdAtMs, upAtMs = nowMs } = task;
    // The absolute values end both periods if the clock was set back.
    if (status.state === 'running' && load.isServing(nodeId, id)) {
      const { monitorMs } = updatePolicyOf(service);
      if (Math.abs(nowMs - upAtMs) >= monitorMs) completeMove(draft, task, nowMs);
    } else if (isRefused(task) || Math.abs(nowMs - createdAtMs) >= START_TIMEOUT_MS) {
      failMove(draft, task, nowMs);
    }
  }
}

/** Checks whether a task has found no address or no room on its node. */
function isRefused({ status }: TaskRecord): boolean {
  return (status.state === 'new' || status.state === 'pending') && status.err !== undefined;
}

/** Checks whether the old task of a move still drains. */
function isLeaving(view: StateView, task: TaskRecord): boolean {
  return view.find('nodes', task.nodeId ?? '')?.state === 'ready';
}
