import { describeOffset } from '../../core/durations.ts';
import { runtimeOf } from '../../core/options/runtimes.ts';
import { barsRuntime, type NodeCondition } from '../../protocol/node-conditions.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';

/** Difference from the leader's clock at which a node is sick. A smaller one only causes a warning. */
const CLOCK_OFFSET_MS_MAX = 60_000;

/** Lists the conditions that a node has reported. Those of a down node are unknown. */
export function reportedConditions({ state, description }: NodeRecord): readonly NodeCondition[] {
  return state === 'down' ? [] : (description.conditions ?? []);
}

export function hasWrongClock({ state, clockOffsetMs = 0 }: NodeRecord): boolean {
  return state !== 'down' && Math.abs(clockOffsetMs) >= CLOCK_OFFSET_MS_MAX;
}

export function conditionsOf(node: NodeRecord): readonly NodeCondition[] {
  if (!hasWrongClock(node)) return reportedConditions(node);
  const reason = `the clock is ${describeOffset(node.clockOffsetMs ?? 0)} the leader's`;
  return [...reportedConditions(node), { kind: 'clock', reason }];
}

/** Lists the conditions that keep a node from starting a task. */
export function conditionsAgainst(
  node: NodeRecord,
  { serviceLabels }: TaskRecord,
): NodeCondition[] {
  return reportedConditions(node).filter((one) => barsRuntime(one, runtimeOf(serviceLabels)));
}
