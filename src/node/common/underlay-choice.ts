import { errorText, operationFailed } from '../../core/coded-error.ts';
import { ipCidrContains, isSameFamily, isUnspecified, parseIpCidr } from '../../core/net/cidr.ts';
import { formatIp, isIpAddress, isLoopback, parseIp } from '../../core/net/ip.ts';
import { findUnderlay, hostAddresses, type Underlay } from '../../io/host-facts.ts';
import type { KernelTables } from '../../io/routing/kernel-tables.ts';

/** Multicast, broadcast and link-local addresses, which no router translates. */
const UNROUTED = [
  '224.0.0.0/4',
  '255.255.255.255/32',
  '169.254.0.0/16',
  'ff00::/8',
  'fe80::/10',
].map(parseIpCidr);

/** Hosts of `--advertise-addr` and `--listen-addr`. Each is an address or an interface. */
export interface AddressFlags {
  readonly advertise: string | undefined;
  /** Undefined for a wildcard. See {@link specificHost}. */
  readonly listen: string | undefined;
}

export interface UnderlayChoice {
  readonly underlay: Underlay;
  /** Address or interface of this host that the operator chose, if any. */
  readonly wanted?: string;
}

/** Returns undefined for `0.0.0.0` and `::`. */
export function specificHost(host: string): string | undefined {
  return isIpAddress(host) && isUnspecified(parseIp(host)) ? undefined : host;
}

/**
 * Finds the underlay that has the address to advertise. If the host lacks that address, it is
 * behind NAT, and the listen address selects the underlay.
 *
 * @param command - Command that took the flags, such as `weft join`, for the advice in an error.
 * @throws {Error} if the flags fit no interface
 */
export async function chooseUnderlay(
  tables: KernelTables,
  { advertise, listen }: AddressFlags,
  command: string,
): Promise<UnderlayChoice> {
  try {
    const underlay = await findUnderlay(tables, advertise);
    return { underlay, ...(advertise !== undefined && { wanted: advertise }) };
  } catch (cause) {
    if (advertise === undefined || !isIpAddress(advertise)) throw cause;
    const outer = formatIp(parseIp(advertise));
    // An address that the host has, but that is no underlay, belongs to an overlay.
    if (!isRoutable(outer) || (await hostAddresses(tables)).has(outer)) throw cause;
    if (listen !== undefined) {
      return { underlay: await findTranslated(tables, outer, listen), wanted: listen };
    }
    const usual = await findUnderlay(tables, undefined).catch(() => undefined);
    throw operationFailed(
      `${errorText(cause)}. If a router translates that address to this host, name the local address with --listen-addr: ${command} --advertise-addr ${outer} --listen-addr ${usual?.device ?? 'LOCAL-ADDRESS'}`,
      { cause },
    );
  }
}

/** Finds the underlay to which a router translates `outer`. */
async function findTranslated(
  tables: KernelTables,
  outer: string,
  listen: string,
): Promise<Underlay> {
  const refusal = `Cannot advertise ${outer} with --listen-addr ${listen}`;
  const isUsable = (address: string): boolean =>
    isRoutable(address) && isSameFamily(parseIp(address), parseIp(outer));
  const link = (await tables.interfaces()).find(({ name }) => name === listen);
  const preferred = link?.addresses.find(({ address }) => isUsable(address))?.address;
  const underlay = await findUnderlay(tables, preferred ?? listen, refusal);
  if (isUsable(underlay.address)) return { ...underlay, outerAddress: outer };
  const family = outer.includes(':') ? 'IPv6' : 'IPv4';
  throw operationFailed(`${refusal}: expected an ${family} address that a router can reach`);
}

function isRoutable(text: string): boolean {
  const address = parseIp(text);
  if (isUnspecified(address) || isLoopback(address)) return false;
  return !UNROUTED.some((range) => ipCidrContains(range, address));
}
