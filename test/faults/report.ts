// Formats the result of a fault run.

import { GUARANTEES, type Violation } from './guarantees.ts';
import { type Event, eventsOf } from './history.ts';
import { measureStalls } from './judge.ts';
import { hasSites, OUTSIDE } from './plan.ts';
import { Timeline } from './timeline.ts';

/** Maximum number of events that are printed for one kind of violation, and for one guarantee. */
const EVENTS_MAX = 3;
const EXCERPT_EVENTS_MAX = 8;
/** Maximum length of a printed event. */
const LINE_LENGTH_MAX = 1_500;
/** Time before a violation whose operations and faults are printed. */
const CONTEXT_MS = 20_000;

/** Returns one line with the seed, the verdict and the size of a run. */
export function summarize(history: readonly Event[], violations: readonly Violation[]): string {
  const timeline = new Timeline(history);
  const { plan, operations } = timeline;
  const { longestMs, share } = measureStalls(timeline);
  const broken = [...new Set(violations.map(({ guarantee }) => guarantee))].sort();
  const exchanges = eventsOf(history, 'exchange').filter(({ style }) => style !== 'datagram');
  const failures = exchanges.filter(
    ({ outcome }) => !['answered', 'late', 'denied'].includes(outcome),
  );
  const denials = exchanges.filter(({ outcome }) => outcome === 'denied');
  const facts = [
    `${plan.nodes.length} nodes`,
    plan.nodes[1]?.isManager ? '3 managers' : '1 manager',
    ...(plan.nodes.some(({ hasEngine }) => hasEngine) ? ['containers'] : []),
    ...(hasSites(plan) ? [`3 sites, encryption ${plan.encryption}`] : []),
    ...(plan.startsOld ? ['upgrade'] : []),
    `${operations.length} operations`,
    `${eventsOf(history, 'fault').length} faults`,
    `${exchanges.length} connections (${failures.length} refused or ended)`,
    ...(denials.length > 0
      ? [`${eventsOf(history, 'visit').length} visits admitted and ${denials.length} denied`]
      : []),
    `stalls of up to ${longestMs} ms in ${Math.round(100 * share)}% of the time`,
    `${Math.round((history.at(-1)!.atMs - history[0]!.atMs) / 1_000)} s`,
  ];
  const failure = broken.includes('overloaded') ? 'OVERLOADED' : `FAILED (${broken.join(', ')})`;
  const verdict = broken.length === 0 ? 'ok' : failure;
  return `seed ${plan.seed}: ${verdict}; ${facts.join(', ')}`;
}

/** Returns each broken guarantee with its part of the history, and the command that repeats the run. */
export function explain(
  history: readonly Event[],
  violations: readonly Violation[],
  moreFlags = '',
): string {
  const timeline = new Timeline(history);
  const { seed, seconds } = timeline.plan;
  const steps = [...timeline.operations, ...eventsOf(history, 'fault')];
  const byGuarantee = Map.groupBy(violations, ({ guarantee }) => guarantee);
  const lines = [...byGuarantee].flatMap(([guarantee, own]) => {
    const kinds = [...Map.groupBy(own, ({ text }) => text)];
    const examples = kinds.flatMap(([, [first]]) => first!.events.slice(0, EVENTS_MAX));
    const shown = examples.slice(0, EXCERPT_EVENTS_MAX);
    const context = steps.filter(({ beganMs, atMs }) =>
      shown.some((event) => beganMs <= event.atMs && startOf(event) - CONTEXT_MS <= atMs),
    );
    const excerpt = [...context, ...shown].sort((a, b) => startOf(a) - startOf(b));
    return [
      `Broken (${guarantee}): ${GUARANTEES[guarantee]}`,
      ...kinds.map(([text, same]) => `  ${same.length} x ${text}`),
      ...excerpt.map((event) => `    ${formatEvent(timeline, event)}`),
    ];
  });
  const layout = hasSites(timeline.plan) ? 'faults --sites' : 'faults';
  const suite = timeline.plan.isSimulated ? 'simulation' : layout;
  const command = `npm test -- --suite ${suite} --seeds ${seed} --seconds ${seconds}${moreFlags}`;
  // A plan without a duration has steps that no seed draws.
  return [...lines, ...(seconds > 0 ? [`Repeat: ${command}`] : [])].join('\n');
}

function startOf(event: Event): number {
  if (event.kind === 'exchange') return event.askedMs;
  return 'beganMs' in event ? event.beganMs : event.atMs;
}

/** Prints times as UTC, like the agents' logs, and tasks with their service and node. */
function formatEvent(timeline: Timeline, event: Event): string {
  const { atMs, epochMs } = eventsOf(timeline.history, 'plan')[0]!;
  const clock = (ms: number) => new Date(epochMs + ms - atMs).toISOString().slice(11, 23);
  const format = (value: unknown, key: string): string => {
    const task = key === 'task' || key === 'client' ? timeline.task(String(value)) : undefined;
    if (task !== undefined && task.id !== OUTSIDE)
      return `${task.service}.${task.id.slice(0, 6)}@${task.node}`;
    if (/(?<!duration|age|idle)Ms$/.test(key) && Number.isFinite(value))
      return clock(Number(value));
    return typeof value === 'object' && value !== null ? `(${fields(value)})` : String(value);
  };
  const fields = (object: object) =>
    Object.entries(object)
      .map(([key, value]) => `${Array.isArray(object) ? '' : `${key}=`}${format(value, key)}`)
      .join(' ');
  const { kind, ...rest } = event;
  return `${clock(startOf(event))} ${kind} ${fields(rest)}`.slice(0, LINE_LENGTH_MAX);
}
