// Finds the interfaces that restricted ports name, but that no node has.

import {
  isGuestInterface,
  isInterfaceName,
  storedRestrictions,
} from '../../core/options/port-restrictions.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { ServiceRecord } from '../state/records.ts';

/**
 * Describes the values of `on` that match no interface. Returns nothing while a node's interfaces
 * are unknown.
 */
export function unknownInterfaces(
  view: StateView,
  services: Iterable<ServiceRecord> = view.all('services'),
): string[] {
  const reports = [...view.all('nodes')]
    .filter(({ hasLeft }) => hasLeft !== true)
    .map(({ description }) => description.interfaces);
  if (reports.includes(undefined)) return [];
  const known = new Set(reports.flat());
  return [...services].flatMap(({ spec, hasAccessLabels }) => {
    if (hasAccessLabels !== true) return [];
    const places = new Set([...storedRestrictions(spec).values()].flatMap(({ on }) => on));
    return [...places]
      .filter((name) => isInterfaceName(name) && !isGuestInterface(name) && !known.has(name))
      .map((name) => {
        const hint = name === 'localhost' ? '; for loopback, use on=lo' : '';
        return `on=${name} of service ${spec.Name} admits no client, because no node has that interface${hint}`;
      });
  });
}
