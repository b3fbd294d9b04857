import type { ContainerSpec } from './api-types.ts';

const ALL = 'ALL';
/** A value of `--cap-add` or `--cap-drop` that empties the list of the service first. */
const RESET = 'RESET';

/**
 * Adds and drops capabilities of a service as Docker does: one that the service dropped before is first
 * taken off that list, and is added by a second `--cap-add`. The same holds the other way round. What is both
 * added and dropped is added.
 */
export function changeCapabilities(
  { CapabilityAdd, CapabilityDrop }: ContainerSpec,
  added: readonly string[],
  dropped: readonly string[],
): Pick<ContainerSpec, 'CapabilityAdd' | 'CapabilityDrop'> {
  const toAdd = new Set(added.map(normalise));
  const toDrop = new Set(dropped.map(normalise));
  const adds = new Set(toAdd.delete(RESET) ? [] : (CapabilityAdd ?? []).map(normalise));
  const drops = new Set(toDrop.delete(RESET) ? [] : (CapabilityDrop ?? []).map(normalise));
  for (const name of toDrop) {
    if (!toAdd.has(name) && !adds.delete(name)) drops.add(name);
  }
  for (const name of toAdd) {
    if (!drops.delete(name)) adds.add(name);
  }
  return { CapabilityAdd: toList(adds), CapabilityDrop: toList(drops) };
}

function normalise(name: string): string {
  const upper = name.trim().toUpperCase();
  return upper === ALL || upper === RESET || upper.startsWith('CAP_') ? upper : `CAP_${upper}`;
}

function toList(names: ReadonlySet<string>): string[] {
  return names.has(ALL) ? [ALL] : [...names].sort();
}
