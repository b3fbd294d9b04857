import { errorText, operationFailed } from '../../core/coded-error.ts';
import { ipCidrContains, isSameFamily, isUnspecified, parseIpCidr } from '../../core/net/cidr.ts';
import { formatIp, isIpAddress, isLoopback, parseIp } from '../../core/net/ip.ts';
import {
  findUnderlay,
  hostAddresses,
  outwardAddresses,
  type Underlay,
} from '../../io/host-facts.ts';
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
  /**
   * True if the host's only address stands in for `listen`. That suits a command, but no setting,
   * whose address may be one that the booting host does not have yet.
   */
  readonly takesOnlyAddress?: boolean;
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
  { advertise, listen, takesOnlyAddress = false }: AddressFlags,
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
    const locals = (await outwardAddresses(tables)).filter(({ address }) => fits(address, outer));
    const only = takesOnlyAddress && locals.length === 1 ? locals[0]?.device : undefined;
    const wanted = listen ?? only;
    if (wanted !== undefined) {
      return { underlay: await findTranslated(tables, outer, wanted), wanted };
    }
    const usual = await findUnderlay(tables, undefined).catch(() => undefined);
    const choices = locals.map(({ address }) => address).join(', ');
    const which = locals.length > 1 ? `, one of ${choices},` : '';
    throw operationFailed(
      `${errorText(cause)}. If a router translates that address to this host, name the local address${which} with --listen-addr: ${command} --advertise-addr ${outer} --listen-addr ${usual?.device ?? 'LOCAL-ADDRESS'}`,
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
  const link = (await tables.interfaces()).find(({ name }) => name === listen);
  const preferred = link?.addresses.find(({ address }) => fits(address, outer))?.address;
  const underlay = await findUnderlay(tables, preferred ?? listen, refusal);
  if (fits(underlay.address, outer)) return { ...underlay, outerAddress: outer };
  const family = outer.includes(':') ? 'IPv6' : 'IPv4';
  throw operationFailed(`${refusal}: expected an ${family} address that a router can reach`);
}

/** Checks whether a router can translate `outer` to `local`. */
function fits(local: string, outer: string): boolean {
  return isRoutable(local) && isSameFamily(parseIp(local), parseIp(outer));
}

function isRoutable(text: string): boolean {
  const address = parseIp(text);
  if (isUnspecified(address) || isLoopback(address)) return false;
  return !UNROUTED.some((range) => ipCidrContains(range, address));
}
