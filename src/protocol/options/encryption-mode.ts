import { ipCidrContains, isPrivate, parseIpCidr } from '../../core/net/cidr.ts';
import { isLoopback, parseIp } from '../../core/net/ip.ts';

/**
 * Traffic between nodes that a cluster encrypts, from the least to the most. `per-network` leaves
 * the choice to each network, and `between-sites` does so only on direct paths between private
 * addresses.
 */
export const ENCRYPTION_MODES = ['per-network', 'between-sites', 'all'] as const;

export type EncryptionMode = (typeof ENCRYPTION_MODES)[number];

/** Returns the mode of a cluster's record or of assignments. Older versions name none. */
export function encryptionOf(
  holder: { readonly encryption?: EncryptionMode } = {},
): EncryptionMode {
  return holder.encryption ?? 'per-network';
}

/** Checks whether a cluster encrypts networks that do not ask for it. */
export function encryptsEveryNetwork(holder?: { readonly encryption?: EncryptionMode }): boolean {
  return encryptionOf(holder) !== 'per-network';
}

const LINK_LOCAL_RANGES = ['169.254.0.0/16', 'fe80::/10'].map(parseIpCidr);

/** Checks whether a node's traffic may leave its site: its address is public, or not its own. */
export function isExposed(advertiseAddress: string, localAddress: string | undefined): boolean {
  if (localAddress !== undefined) return true;
  const address = parseIp(advertiseAddress);
  const isLinkLocal = LINK_LOCAL_RANGES.some((range) => ipCidrContains(range, address));
  return !(isPrivate(address) || isLoopback(address) || isLinkLocal);
}
