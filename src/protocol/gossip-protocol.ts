/** Gossip settings and keys, as part of the messages in session-protocol.ts. */

import * as z from 'zod';
import { flag, type Infer, lazyObject, text } from '../core/schemas.ts';

/** Timing profiles of memberlist and serf, which trade detection time against packet rate. */
export const GOSSIP_PROFILES = ['lan', 'wan', 'local'] as const;
export type GossipProfile = (typeof GOSSIP_PROFILES)[number];

/** Settings that are chosen at a cluster's creation, and are the same on every node. */
export type GossipSettings = Infer<typeof gossipSettingsSchema>;
export const gossipSettingsSchema = lazyObject(() => ({
  /** True if a node must not gossip until it has an encryption key. */
  encryption: flag,
  profile: z.enum(GOSSIP_PROFILES),
  compression: flag,
  /** memberlist label before every packet and stream: 1 to 255 bytes of UTF-8, or absent. */
  label: text.exactOptional(),
}));

/**
 * Stages of gossip encryption:
 * - `accept`: decrypts with any key, accepts plaintext and sends plaintext
 * - `seal`: like `accept`, but encrypts with the first key
 * - `strict`: like `seal`, but rejects plaintext
 */
export const GOSSIP_KEY_MODES = ['accept', 'seal', 'strict'] as const;
export type GossipKeyMode = (typeof GOSSIP_KEY_MODES)[number];

/** A gossip key as the leader sends it to nodes. Contains secret key material. */
export type GossipKeyAssignment = Infer<typeof keySchema>;
const keySchema = lazyObject(() => ({
  /** ID of the gossip key: the first 10 hexadecimal digits of its SHA-256. The ID is not secret. */
  id: text,
  /** Gossip encryption key of 16, 24 or 32 bytes (AES-128, AES-192, AES-256) in base64. */
  key: text,
}));

/** Exact set of gossip keys that a node must hold. */
export type GossipKeysAssignment = Infer<typeof gossipKeysSchema>;
export const gossipKeysSchema = lazyObject(() => ({
  mode: z.enum(GOSSIP_KEY_MODES),
  /** Gossip keys, starting with the primary key, which encrypts outgoing messages. */
  keys: z.array(keySchema),
}));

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
