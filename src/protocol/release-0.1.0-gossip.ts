import type { GossipSettings } from './gossip-protocol.ts';

/** Gossip settings of the release 0.1.0, which neither stores nor sends any. */
export const LEGACY_GOSSIP_SETTINGS: GossipSettings = {
  encryption: false,
  profile: 'lan',
  compression: true,
};
