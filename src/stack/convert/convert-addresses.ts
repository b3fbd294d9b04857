import type { Labels } from '../../core/docker-api.ts';
import { ADDRESS_LABEL, parseAddressSources } from '../../core/options/floating-addresses.ts';
import type { Section } from '../section.ts';

/** Extension field of a Compose service with floating addresses and names of pools. */
export const ADDRESS_KEY = 'x-weft-address';

/**
 * Returns the label with the floating addresses of a Compose service, from either of its sources.
 *
 * @param labels - Labels under `deploy.labels`.
 */
export function convertAddresses(service: Section, labels: Labels): Labels {
  const sources = service.parsedItems(ADDRESS_KEY, parseAddressSources).flat();
  const label = labels[ADDRESS_LABEL];
  // An unset variable leaves the field empty.
  if (sources.length === 0) return label === undefined ? {} : { [ADDRESS_LABEL]: label };
  if (label !== undefined) {
    const reason = `contradicts the label ${ADDRESS_LABEL} in deploy.labels: expected one of them`;
    service.fail(ADDRESS_KEY, reason);
  }
  return { [ADDRESS_LABEL]: sources.join(',') };
}
