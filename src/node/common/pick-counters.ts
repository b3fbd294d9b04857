import type { Sample } from '../../io/metrics.ts';

/** Returns a metric's samples, given the name of the counter for each value of its one label. */
export function pickCounters<Name extends string>(
  counters: Readonly<Record<Name, number>> | undefined,
  names: Readonly<Record<string, NoInfer<Name>>>,
): Sample[] {
  return Object.entries(names).map(([label, name]) => [label, counters?.[name]]);
}
