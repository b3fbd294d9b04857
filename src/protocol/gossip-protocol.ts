/** Gossip settings and keys, as part of the messages in session-protocol.ts. */

/** Timing profiles of memberlist and serf, which trade detection time against packet rate. */
export const GOSSIP_PROFILES = ['lan', 'wan', 'local'] as const;
export type GossipProfile = (typeof GOSSIP_PROFILES)[number];

/** Settings that are chosen at a cluster's creation, and are the same on every node. */
export interface GossipSettings {
  /** True if a node must not gossip until it has an encryption key. */
  readonly encryption: boolean;
  readonly profile: GossipProfile;
  readonly compression: boolean;
  /** memberlist label before every packet and stream: 1 to 255 bytes of UTF-8, or absent. */
  readonly label?: string;
}

/**
 * Stages of gossip encryption:
 * - `accept`: decrypts with any key, accepts plaintext and sends plaintext
 * - `seal`: like `accept`, but encrypts with the first key
 * - `strict`: like `seal`, but rejects plaintext
 */
export const GOSSIP_KEY_MODES = ['accept', 'seal', 'strict'] as const;
export type GossipKeyMode = (typeof GOSSIP_KEY_MODES)[number];

/** A gossip key as the leader sends it to nodes. Contains secret key material. */
export interface GossipKeyAssignment {
  /** ID of the gossip key: the first 10 hexadecimal digits of its SHA-256. The ID is not secret. */
  readonly id: string;
  /** Gossip encryption key of 16, 24 or 32 bytes (AES-128, AES-192, AES-256) in base64. */
  readonly key: string;
}

/** Exact set of gossip keys that a node must hold. */
export interface GossipKeysAssignment {
  readonly mode: GossipKeyMode;
  /** Gossip keys, starting with the primary key, which encrypts outgoing messages. */
  readonly keys: readonly GossipKeyAssignment[];
}

/** Encryption mode and gossip keys that a node currently uses. */
export interface GossipKeysReport {
  readonly mode: GossipKeyMode;
  /** IDs of the node's gossip keys, in the order in which the leader sent the keys. */
  readonly ids: readonly string[];
}

/** Maximum number of removed nodes that the leader and each node remember. */
export const REMOVALS_MAX = 1_000;

/** Maximum number of DNS names per endpoint. Further names are not announced. */
export const ENDPOINT_NAMES_MAX = 16;

/** Host name (RFC 1123). Other characters are rejected, because terminals print the names. */
export const HOSTNAME: RegExp = /^[A-Za-z0-9._-]{1,253}$/;
