// A node with a condition is sick: it keeps its tasks, and gets no new ones.

import type { Infer } from '../core/schemas.ts';
import type { conditionSchema } from './messages/session-schemas.ts';
import type { RuntimeKind } from './options/runtimes.ts';

export type NodeCondition = Infer<typeof conditionSchema>;

/** Condition that this agent finds on its own node. */
export type OwnCondition = NodeCondition & { readonly kind: 'engine' | 'engine-disk' | 'disk' };

interface Kind {
  /** Runtimes whose tasks cannot start. */
  readonly bars: readonly RuntimeKind[];
  readonly remedy: string;
}

export const CONDITION_KINDS: ReadonlyMap<string, Kind> = new Map([
  ['engine', { bars: ['docker'], remedy: 'Start or restart the engine and its containerd' }],
  ['engine-disk', { bars: ['docker'], remedy: 'Free some space' }],
  ['disk', { bars: ['docker', 'process'], remedy: 'Free some space, or repair the disk' }],
  ['clock', { bars: [], remedy: 'Run NTP' }],
]);

/** A kind that only a newer agent knows bars all tasks. */
export function barsRuntime({ kind }: NodeCondition, runtime: RuntimeKind): boolean {
  return CONDITION_KINDS.get(kind)?.bars.includes(runtime) ?? true;
}

/** Returns a text such as "gets no new tasks", for a condition that bars some. */
export function conditionEffect(condition: NodeCondition): string {
  return `gets no new ${barsRuntime(condition, 'process') ? 'tasks' : 'containers'}`;
}

/** Describes a condition in the same words on the node and on the managers. */
export function conditionWarning(hostname: string, condition: NodeCondition): string {
  const { remedy = 'See "weft status" there' } = CONDITION_KINDS.get(condition.kind) ?? {};
  return `Node ${hostname} ${conditionEffect(condition)}, because ${condition.reason}. ${remedy}`;
}
