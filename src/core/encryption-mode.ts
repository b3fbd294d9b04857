/**
 * Traffic between nodes that a cluster encrypts, from the least to the most. `per-network` leaves
 * the choice to each network, and `between-sites` does so only on direct paths between private
 * addresses.
 */
export const ENCRYPTION_MODES = ['per-network', 'between-sites', 'all'] as const;

export type EncryptionMode = (typeof ENCRYPTION_MODES)[number];
