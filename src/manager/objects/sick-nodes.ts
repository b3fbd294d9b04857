import { describeOffset } from '../../core/durations.ts';
import { barsRuntime, type NodeCondition } from '../../protocol/node-conditions.ts';
import { runtimeOf } from '../../protocol/options/runtimes.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import { occupiesNode } from '../state/task-states.ts';

/** Difference from the cluster's time at which a node is sick. A smaller one only causes a warning. */
const CLOCK_OFFSET_MS_MAX = 60_000;
/** Maximum difference of two offsets that count as equal. Nodes report no smaller change. */
const CLOCK_JITTER_MS = 5_000;

/** Lists the conditions that a node has reported. Those of a down node are unknown. */
export function reportedConditions({ state, description }: NodeRecord): readonly NodeCondition[] {
  return state === 'down' ? [] : (description.conditions ?? []);
}

export function hasSickEngine({ conditions = [] }: NodeRecord['description']): boolean {
  return conditions.some(({ kind }) => kind === 'engine');
}

/** Returns the offset from the leader's clock on which most ready nodes agree, or else 0. */
export function commonOffsetMs(nodes: Iterable<NodeRecord>): number {
  const ready = [...nodes].filter(({ state }) => state === 'ready');
  const offsets = ready.flatMap(({ clockOffsetMs }) => clockOffsetMs ?? []).sort((a, b) => a - b);
  const medianMs = offsets[offsets.length >> 1] ?? 0;
  const agreeing = offsets.filter((ms) => Math.abs(ms - medianMs) <= CLOCK_JITTER_MS);
  return 2 * agreeing.length > ready.length ? medianMs : 0;
}

/** Returns the error of a ready node's clock, given the result of {@link commonOffsetMs}. */
export function clockErrorMs({ state, clockOffsetMs = 0 }: NodeRecord, commonMs: number): number {
  const errorMs = state === 'ready' ? clockOffsetMs - commonMs : 0;
  return Math.abs(errorMs) > CLOCK_JITTER_MS ? errorMs : 0;
}

export function hasWrongClock(node: NodeRecord, commonMs: number): boolean {
  return Math.abs(clockErrorMs(node, commonMs)) >= CLOCK_OFFSET_MS_MAX;
}

export function conditionsOf(node: NodeRecord, commonMs: number): readonly NodeCondition[] {
  if (!hasWrongClock(node, commonMs)) return reportedConditions(node);
  const reference = commonMs === 0 ? "the leader's" : 'that of most nodes';
  const reason = `the clock is ${describeOffset(clockErrorMs(node, commonMs))} ${reference}`;
  return [...reportedConditions(node), { kind: 'clock', reason }];
}

/** Lists the conditions that keep a node from starting a task. */
export function conditionsAgainst(
  node: NodeRecord,
  { serviceLabels }: TaskRecord,
): NodeCondition[] {
  return reportedConditions(node).filter((one) => barsRuntime(one, runtimeOf(serviceLabels)));
}

/** Returns a text such as "host2, where the Docker engine does not answer". */
export function describeSick({ description }: NodeRecord, { reason }: NodeCondition): string {
  return `${description.hostname}, where ${reason}`;
}

/** Describes the node of an unfinished task, if it can neither start nor stop that task. */
export function hungNodeOf(
  view: Pick<StateView, 'find'>,
  task: TaskRecord | undefined,
): string | undefined {
  if (task === undefined || !occupiesNode(task)) return undefined;
  const node = view.find('nodes', task.nodeId ?? '');
  const hang = node && conditionsAgainst(node, task).find(({ isHung }) => isHung);
  return hang && describeSick(node, hang);
}
