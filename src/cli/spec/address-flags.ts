/** Flags for the floating addresses of a service, which the service's label stores. */

import {
  ADDRESS_LABEL,
  ADDRESS_OPTION,
  parseAddressSource,
  parseAddressSources,
} from '../../protocol/options/floating-addresses.ts';
import { refused } from '../common/cli-error.ts';
import type { ServiceSpec } from '../common/docker-types.ts';
import { commaList, type Parsed } from '../common/flags.ts';
import { rangeChecked } from '../common/values.ts';

export const ADDRESS_FLAG = commaList(ADDRESS_OPTION.flag, ADDRESS_OPTION.help, addressSource);

export const ADDRESS_CHANGE_FLAGS = [
  ADDRESS_FLAG,
  commaList(
    '--address-add <pool|address>',
    'Add a floating address, or one from a pool',
    addressSource,
  ),
  commaList(
    '--address-rm <pool|address>',
    'Remove a floating address, or the one from a pool',
    addressSource,
  ),
];
type AddressFlags = Partial<Parsed<typeof ADDRESS_CHANGE_FLAGS>>;

/** Parses an address or the name of a pool. */
export function addressSource(text: string): string {
  return rangeChecked(() => parseAddressSource(text), 'whole');
}

/** @throws {CliError} if the label lacks a value of `--address-rm` */
export function withAddresses(spec: ServiceSpec, flags: AddressFlags): ServiceSpec {
  const { address = [], addressAdd = [], addressRm = [] } = flags;
  if (address.length + addressAdd.length + addressRm.length === 0) return spec;
  const { [ADDRESS_LABEL]: stored, ...others } = spec.Labels ?? {};
  const before = address.length > 0 ? address : storedSources(stored);
  const missing = addressRm.find((source) => !before.includes(source));
  if (missing !== undefined) {
    const requested = before.length === 0 ? 'no address' : before.join(', ');
    throw refused(
      `Cannot use --address-rm ${missing}: the service's spec requests ${requested}; use weft address rm for an address from weft address add`,
    );
  }
  const sources = new Set([...before.filter((one) => !addressRm.includes(one)), ...addressAdd]);
  const label = sources.size === 0 ? {} : { [ADDRESS_LABEL]: [...sources].join(',') };
  return { ...spec, Labels: { ...others, ...label } };
}

function storedSources(label: string | undefined): readonly string[] {
  try {
    return parseAddressSources(label);
  } catch (cause) {
    const reason = 'it is invalid, expected --address to replace it';
    throw refused(`Cannot change the label ${ADDRESS_LABEL}: ${reason}`, { cause });
  }
}
