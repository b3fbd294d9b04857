import { BackendChoice, type BackendTraits, NO_BACKEND } from './backend-choice.ts';
import { hashString } from './flow-hash.ts';

/**
 * Service slot, to which the policy `client` hashes clients. The slot keeps its `id` and its state
 * while its task is suspect, ejected or being replaced. A draining slot gets no further clients.
 */
export interface MeshSlot extends Omit<BackendTraits, 'closedPorts' | 'ejected'> {
  /** ID of the task that the slot's clients belong to. The task need not be a backend yet. */
  readonly taskId: string;
}

/** Task of a slot, prepared for the packet path. */
export interface SlotTask {
  /** Non-zero hash of the task's ID, under which the client table remembers the task. */
  readonly mark: number;
  /** Index of the task among the service's backends, or {@link NO_BACKEND}. */
  readonly backend: number;
  /** Percentage of the slot's clients that a replacement task in slow start has taken back. */
  readonly ramp: number | undefined;
}

/** Slots of a service's canary tasks, or of its other tasks. Lookups allocate nothing. */
export class ClientSlots {
  readonly #choice: BackendChoice;
  readonly #tasks: readonly SlotTask[];
  readonly #byMark: ReadonlyMap<number, SlotTask>;

  /**
   * @param indexes - Indexes of the service's backends by task ID.
   * @param others - Slots whose Maglev tables are reused if they have the same IDs and weights.
   */
  constructor(
    slots: readonly MeshSlot[],
    indexes: ReadonlyMap<string, number>,
    others: readonly (ClientSlots | undefined)[],
  ) {
    const sorted = slots.filter(({ weight }) => weight > 0).sort((a, b) => (a.id < b.id ? -1 : 1));
    // In the hash, the slow start of a replacement would give the slot's clients away for good.
    const traits = sorted.map((slot) => {
      const { ramp: _, ...rest } = slot;
      return isFirstTask(slot) ? slot : rest;
    });
    const choices = others.flatMap((other) => (other === undefined ? [] : other.#choice));
    this.#choice = new BackendChoice(traits, [], 0, choices);
    this.#tasks = sorted.map((slot) => ({
      mark: hashString(slot.taskId, 0) | 1,
      backend: indexes.get(slot.taskId) ?? NO_BACKEND,
      ramp: isFirstTask(slot) ? undefined : slot.ramp,
    }));
    this.#byMark = new Map(this.#tasks.map((task) => [task.mark, task]));
  }

  /** Returns the task with `mark` if that task still has a slot, and else the task that `hash` picks. */
  taskOf(mark: number, hash: number): SlotTask | undefined {
    const known = this.#byMark.get(mark);
    if (known !== undefined) return known;
    const index = this.#choice.byHash(hash, 0, 0);
    return index === NO_BACKEND ? undefined : this.#tasks[index];
  }
}

function isFirstTask({ id, taskId }: MeshSlot): boolean {
  return id === taskId;
}
