import type { GossipKeysAssignment, GossipKeysReport } from '../../protocol/gossip-protocol.ts';
import type { GossipKey, GossipKeyRing } from '../state/records.ts';

/** Maximum number of keys between rotations: the primary, and older ones for late packets. */
export const GOSSIP_KEYS_MAX = 3;
/** Timeout for connected nodes to confirm one step of a gossip key change. */
export const STEP_MS_MAX = 60_000;
/**
 * Maximum number of encryptions with one gossip key and random 96-bit nonces. Up to this number,
 * the probability of a nonce collision stays below 2^-32 (NIST SP 800-38D, section 8.3). All nodes
 * share the key, so their encryptions add up.
 */
const SEALS_MAX = 2 ** 32;
/**
 * Estimated number of gossip messages that a busy node encrypts per second. A node sends up to 60
 * gossip packets per second, or 120 with the `local` timing profile. The remainder covers probes,
 * acks and anti-entropy.
 */
const SEALS_PER_SECOND = 128;

/** A node that should hold the cluster's gossip keys. */
export interface KeyHolder {
  readonly nodeId: string;
  /** Keys that the node has reported. Absent before that, and for agents without keys. */
  readonly report?: GossipKeysReport | undefined;
  /** True if the node's agent is away, while the leader keeps its tasks. */
  readonly isAway?: boolean;
}

export interface RingStep {
  /** The same object as before if the step changes nothing. */
  readonly ring: GossipKeyRing;
  /** Time of the next check even without a confirmation. Absent if no timeout is pending. */
  readonly wakeAtMs?: number;
  /** IDs of the nodes that did not confirm this step before the timeout. */
  readonly skipped: readonly string[];
}

/** Returns the ring as nodes receive it, with the primary key first. */
export function ringAssignment(ring: GossipKeyRing): GossipKeysAssignment {
  const keys = ring.keys.map(({ id, key }) => ({ id, key }));
  keys.sort((a, b) => Number(b.id === ring.primaryId) - Number(a.id === ring.primaryId));
  return { mode: ring.mode, keys };
}

/** Checks whether a node reports the ring's keys, in their order, and its mode. */
export function conforms(ring: GossipKeyRing, report: GossipKeysReport | undefined): boolean {
  if (report === undefined || report.mode !== ring.mode) return false;
  const assigned = ringAssignment(ring).keys;
  return (
    assigned.length === report.ids.length && assigned.every(({ id }, at) => id === report.ids[at])
  );
}

/**
 * Advances a gossip key change once all nodes have confirmed the current step. Thus no node
 * encrypts with a key that another node lacks, or rejects plaintext that another node still sends.
 * The steps are:
 *
 * 1. All nodes install the new key, but do not encrypt with it.
 * 2. All nodes encrypt with the new key. A cluster that was unencrypted still accepts plaintext.
 * 3. All nodes reject plaintext.
 * 4. All nodes drop the exposed keys, and the oldest beyond {@link GOSSIP_KEYS_MAX}.
 *
 * A node that does not confirm delays each step by at most {@link STEP_MS_MAX}. The replacement of
 * exposed keys leaves no old key, so it waits for a node that is away until that is back or down.
 *
 * @param holders - All nodes that are not down. The other nodes receive all keys when they return.
 */
export function stepRing(
  ring: GossipKeyRing,
  holders: readonly KeyHolder[],
  nowMs: number,
): RingStep {
  const { stepSinceMs } = ring;
  if (stepSinceMs === undefined) return { ring, skipped: [] };
  const missing = holders.filter(({ report }) => !conforms(ring, report));
  if (missing.some(({ isAway }) => isAway) && ring.keys.some(({ isExposed }) => isExposed))
    return { ring, skipped: [] };
  // Setting the clock back must not extend the wait for nodes to confirm the gossip keys.
  const waitedMs = Math.abs(nowMs - stepSinceMs);
  if (missing.length > 0 && waitedMs < STEP_MS_MAX) {
    return { ring, wakeAtMs: nowMs + STEP_MS_MAX - waitedMs, skipped: [] };
  }
  return { ring: nextStep(ring, nowMs), skipped: missing.map(({ nodeId }) => nodeId) };
}

function nextStep(ring: GossipKeyRing, nowMs: number): GossipKeyRing {
  const { nextId, stepSinceMs: _, ...rest } = ring;
  const primary = ring.keys.find(({ id }) => id === nextId);
  if (primary !== undefined) {
    const { nextId: __, ...others } = ring;
    const mode = ring.mode === 'accept' ? 'seal' : ring.mode;
    return {
      ...others,
      primaryId: primary.id,
      primarySinceMs: nowMs,
      mode,
      stepSinceMs: nowMs,
    };
  }
  if (ring.mode === 'seal') return { ...rest, mode: 'strict', stepSinceMs: nowMs };
  const kept = ring.keys.filter(({ id, isExposed }) => id === ring.primaryId || !isExposed);
  if (kept.length < ring.keys.length) return { ...rest, keys: kept, stepSinceMs: nowMs };
  const spare = ring.keys.find(({ id }) => id !== ring.primaryId);
  if (ring.keys.length > GOSSIP_KEYS_MAX && spare !== undefined) {
    return { ...rest, keys: ring.keys.filter((key) => key !== spare), stepSinceMs: nowMs };
  }
  return rest;
}

/** Returns the time of the next rotation, possibly past, if any. A `rotationMs` of 0 has none. */
export function rotationDueMs(
  ring: GossipKeyRing,
  rotationMs: number,
  nowMs: number,
): number | undefined {
  const { primarySinceMs, mode, stepSinceMs } = ring;
  if (rotationMs === 0 || primarySinceMs === undefined) return undefined;
  // Rotate only while encryption is enforced, and no other key change is in progress.
  if (mode !== 'strict' || stepSinceMs !== undefined) return undefined;
  // The clock was set back if the key is dated far ahead. Its age is unknown, so rotate now.
  return primarySinceMs - nowMs > rotationMs ? nowMs : primarySinceMs + rotationMs;
}

/**
 * Shortens the interval before the nodes exceed the safe number of random nonces: 12 h shrink above
 * 776 nodes, to 2.3 h at 4,096. 0 stays 0, and the operator rotates keys manually.
 */
export function scaledRotationMs(rotationMs: number, nodes: number): number {
  const lifeMs = (SEALS_MAX / SEALS_PER_SECOND / Math.max(1, nodes)) * 1000;
  return Math.min(rotationMs, Math.floor(lifeMs));
}

/** Creates a key ring with one key, for a cluster that encrypts gossip from the start. */
export function firstRing(key: GossipKey): GossipKeyRing {
  const { id, createdAtMs } = key;
  return { keys: [key], primaryId: id, primarySinceMs: createdAtMs, mode: 'strict' };
}

/** Adds a gossip key that nodes accept for decryption but do not encrypt with. */
export function withKey(
  ring: GossipKeyRing | undefined,
  key: GossipKey,
  nowMs: number,
): GossipKeyRing {
  const { keys, ...rest } = ring ?? { keys: [], mode: 'accept' as const };
  return { ...rest, keys: [...keys, key], stepSinceMs: nowMs };
}

/** Schedules an installed gossip key to become the primary key once every node holds it. */
export function withNext(ring: GossipKeyRing, id: string, nowMs: number): GossipKeyRing {
  return { ...ring, nextId: id, stepSinceMs: nowMs };
}

/** The key must be neither the primary key nor the next one. */
export function withoutKey(ring: GossipKeyRing, id: string, nowMs: number): GossipKeyRing {
  return { ...ring, keys: ring.keys.filter((key) => key.id !== id), stepSinceMs: nowMs };
}
