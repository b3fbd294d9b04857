// Floating addresses as the manager and its clients name them: the service label, and the objects of the API.

import { formatIp, parseIp } from '../../core/net/ip.ts';
import { named, type OptionRow } from './option.ts';

export const SERVICE_ADDRESSES_MAX = 8;

export const ADDRESS_OPTION = {
  ...named('address'),
  flag: '--address <pool|address>',
  expected: `up to ${SERVICE_ADDRESSES_MAX} addresses and names of pools`,
  help: 'Publish the ports only at this floating address, or at one from this pool',
  gate: { feature: 'floating-addresses', checkedBy: 'record' },
} as const satisfies OptionRow;

export const ADDRESS_LABEL = ADDRESS_OPTION.label;

/** Pattern of a pool's name. No address matches, because the name has no dot or colon. */
export const POOL_NAME: RegExp = /^[A-Za-z][\w-]{0,62}$/;

/** Checks whether the result of {@link parseAddressSource} is the name of a pool. */
export function isPoolName(source: string): boolean {
  return POOL_NAME.test(source);
}

/** Returns the canonical spelling of an address or a pool's name, or throws a RangeError. */
export function parseAddressSource(text: string): string {
  if (isPoolName(text)) return text;
  try {
    return formatIp(parseIp(text));
  } catch (cause) {
    throw new RangeError(
      `Cannot use ${JSON.stringify(text)} as a floating address: expected an address without a prefix length, such as 192.0.2.100, or the name of a pool`,
      { cause },
    );
  }
}

/** Parses {@link ADDRESS_LABEL} and drops repeated entries. Throws a RangeError if invalid. */
export function parseAddressSources(text = ''): string[] {
  const entries = text.split(/[\s,]+/).filter(Boolean);
  if (entries.length > SERVICE_ADDRESSES_MAX) {
    throw new RangeError(
      `Cannot use ${entries.length} floating addresses: expected ${SERVICE_ADDRESSES_MAX} at most`,
    );
  }
  return [...new Set(entries.map(parseAddressSource))];
}
