/**
 * IP addresses of interfaces through rtnetlink(7), by default in the namespace of the calling thread.
 * No function blocks the thread. Each throws a `SyscallError` if the kernel refuses.
 */
import { viewOf } from '../../core/byte-arrays.ts';
import { formatIp, type Ip, isIpv6 } from '../../core/net/ip.ts';
import { RT_SCOPE_LINK } from '../linux/kernel-constants.ts';
import {
  addressFamilyOf,
  askRoute,
  attribute,
  attributeIp,
  attributesOf,
  dumpFamilies,
  ipIn,
  NLM_F_CREATE,
  NLM_F_REPLACE,
} from './netlink.ts';

// Constants from linux/rtnetlink.h and if_addr.h.
const RTM_NEWADDR = 20;
const RTM_DELADDR = 21;
const RTM_GETADDR = 22;
const ADDRESS_HEADER_BYTES = 8;
const IFA_ADDRESS = 1;
const IFA_LOCAL = 2;
const IFA_CACHEINFO = 6;
const IFA_F_TEMPORARY = 0x01;
const IFA_F_NODAD = 0x02;
const IFA_F_DEPRECATED = 0x20;
/** `ifa_cacheinfo` of an address that is never preferred, and valid for ever. */
const NEVER_PREFERRED = new Uint8Array(16).fill(0xff, 4, 8);

export interface LinkAddress {
  /** Index of the interface. */
  readonly index: number;
  readonly address: Ip;
  readonly prefix: number;
}

export interface FoundAddress extends LinkAddress {
  /** False for a deprecated address, and a temporary one (RFC 8981), which changes daily. */
  readonly isStable: boolean;
}

/** Reads the addresses of one interface or of all, IPv4 first. Omits IPv6 link-local addresses. */
export async function readAddresses(
  only?: number,
  netnsPath?: string,
): Promise<readonly FoundAddress[]> {
  const body = (family: number) => [header(family, only ?? 0)];
  const request = { what: 'list addresses', type: RTM_GETADDR, mayBlock: true, body };
  return (await dumpFamilies(request, netnsPath)).flatMap(({ body }) => {
    const [, prefix = 0, flags = 0, scope] = body;
    const index = viewOf(body).getUint32(4, true);
    const attributes = attributesOf(body, ADDRESS_HEADER_BYTES);
    const address = ipIn(attributes.get(IFA_LOCAL) ?? attributes.get(IFA_ADDRESS));
    if (address === undefined || (isIpv6(address) && scope === RT_SCOPE_LINK)) return [];
    const unstable = IFA_F_DEPRECATED | (isIpv6(address) ? IFA_F_TEMPORARY : 0);
    return [{ index, address, prefix, isStable: (flags & unstable) === 0 }];
  });
}

/**
 * Adds or replaces an address, without duplicate address detection. The kernel never picks a passive
 * one as a source, because it is deprecated and, for IPv4, link-scoped. Sockets can still bind it.
 */
export async function replaceAddress(
  wanted: LinkAddress & { readonly isPassive?: boolean },
  netnsPath?: string,
): Promise<void> {
  const { address, prefix, isPassive = false } = wanted;
  const flags = isIpv6(address) ? IFA_F_NODAD : 0;
  const body = encode(wanted, flags, isPassive && !isIpv6(address) ? RT_SCOPE_LINK : 0);
  if (isPassive) body.push(attribute(IFA_CACHEINFO, NEVER_PREFERRED));
  const what = `add the address ${formatIp(address)}/${prefix}`;
  await askRoute({ what, type: RTM_NEWADDR, flags: NLM_F_CREATE | NLM_F_REPLACE, body }, netnsPath);
}

export async function deleteAddress(known: LinkAddress, netnsPath?: string): Promise<void> {
  const what = `delete the address ${formatIp(known.address)}/${known.prefix}`;
  await askRoute({ what, type: RTM_DELADDR, body: encode(known) }, netnsPath);
}

function encode({ index, address, prefix }: LinkAddress, flags = 0, scope = 0): Uint8Array[] {
  const head = header(addressFamilyOf(address), index);
  head.set([prefix, flags, scope], 1);
  return [head, attributeIp(IFA_LOCAL, address), attributeIp(IFA_ADDRESS, address)];
}

/** Encodes an `ifaddrmsg`. */
function header(family: number, index: number): Uint8Array {
  const bytes = Buffer.alloc(ADDRESS_HEADER_BYTES);
  bytes[0] = family;
  bytes.writeUInt32LE(index, 4);
  return bytes;
}
