import { parseBase64 } from '../../core/base64.ts';
import type { Random } from '../../core/capabilities.ts';
import type { GossipKeysAssignment, GossipSettings } from '../../protocol/gossip-protocol.ts';
import { invalid, notFound, preconditionFailed } from '../../protocol/http/manager-error.ts';
import { LEGACY_GOSSIP_SETTINGS } from '../../protocol/release-0.1.0-gossip.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { Notice } from '../state/manager-context.ts';
import { CLUSTER_KEY, GOSSIP_KEYS_KEY } from '../state/record-keys.ts';
import type { ClusterRecord, GossipKey, GossipKeyRing, NodeRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import {
  conforms,
  GOSSIP_KEYS_MAX,
  type KeyHolder,
  ringAssignment,
  rotationDueMs,
  scaledRotationMs,
  stepRing,
  withKey,
  withNext,
  withoutKey,
} from './gossip-key-ring.ts';
import type { Sha256 } from './join-tokens.ts';

/** Default interval between rotations (swarmkit `manager/keymanager/keymanager.go`). */
export const KEY_ROTATION_MS_DEFAULT: number = 12 * 3_600_000;
/** Minimum interval, since a slow rotation of three steps could outlast a shorter one. */
export const KEY_ROTATION_MS_MIN = 60_000;
/** Key sizes of AES-128, AES-192 and AES-256. */
const KEY_BYTES: readonly number[] = [16, 24, 32];
const NEW_KEY_BYTES = 32;
const ID_DIGITS = 10;

export interface KeyContext {
  readonly random: Random;
  readonly sha256: Sha256;
  /** Current time, in milliseconds since the Unix epoch. */
  readonly nowMs: number;
}

export function gossipSettingsOf(view: StateView, cluster: ClusterRecord): GossipSettings {
  const { keyRotationMs: _, ...settings } = cluster.gossip ?? {
    ...LEGACY_GOSSIP_SETTINGS,
    keyRotationMs: KEY_ROTATION_MS_DEFAULT,
  };
  return { ...settings, encryption: view.get(GOSSIP_KEYS_KEY)?.mode === 'strict' };
}

/** Returns the gossip keys that nodes receive, or undefined if the cluster never had keys. */
export function gossipKeysOf(view: StateView): GossipKeysAssignment | undefined {
  const ring = view.get(GOSSIP_KEYS_KEY);
  return ring && ringAssignment(ring);
}

export function newGossipKey({ random, sha256, nowMs }: KeyContext): GossipKey {
  return keyOf(random.bytes(NEW_KEY_BYTES), sha256, nowMs);
}

/** Parses a user's key in base64. An INVALID error names `field`, but never the key. */
export function readGossipKey(text: string, field: string, context: KeyContext): GossipKey {
  const bytes = parseBase64(text);
  if (bytes !== undefined && KEY_BYTES.includes(bytes.length)) {
    return keyOf(bytes, context.sha256, context.nowMs);
  }
  const given =
    bytes === undefined ? 'a text that is not base64' : `a key of ${bytes.length} bytes`;
  throw invalid(
    `Invalid ${field}: expected 16, 24 or 32 bytes in base64; ${given} was given`,
    field,
  );
}

function keyOf(bytes: Uint8Array, sha256: Sha256, nowMs: number): GossipKey {
  const id = sha256(bytes).toHex().slice(0, ID_DIGITS);
  return { id, key: bytes.toBase64(), createdAtMs: nowMs };
}

/** Checks whether a node's agent sends heartbeats. */
type IsPresent = (node: NodeRecord) => boolean;

/** Lists the nodes that must confirm a change. Down nodes get all keys when they return. */
function keyHolders(nodes: Iterable<NodeRecord>, isPresent: IsPresent): KeyHolder[] {
  return [...nodes]
    .filter(({ state }) => state !== 'down')
    .map((node) => ({ nodeId: node.id, report: node.gossipKeys, isAway: !isPresent(node) }));
}

/** Advances the current key change by one step, or starts a rotation that is due. */
export function driveGossipKeys(
  draft: Draft,
  context: KeyContext,
  isPresent: IsPresent,
): { readonly progress: readonly Notice[]; readonly wakeAtMs?: number } {
  const ring = draft.get(GOSSIP_KEYS_KEY);
  const cluster = draft.get(CLUSTER_KEY);
  if (ring === undefined || cluster === undefined) return { progress: [] };
  const { nowMs } = context;
  const step = stepRing(ring, keyHolders(draft.all('nodes'), isPresent), nowMs);
  // The rotation follows the last step in one write, so that the change never looks complete.
  if (step.ring.stepSinceMs === undefined && step.ring.keys.some(({ isExposed }) => isExposed))
    return { progress: [beginRotation(draft, step.ring, context)], wakeAtMs: nowMs };
  if (step.ring !== ring) {
    draft.put(GOSSIP_KEYS_KEY, step.ring);
    return { progress: describeStep(ring, step.ring, step.skipped), wakeAtMs: nowMs };
  }
  if (step.wakeAtMs !== undefined) return { progress: [], wakeAtMs: step.wakeAtMs };
  const wantedMs = cluster.gossip?.keyRotationMs ?? KEY_ROTATION_MS_DEFAULT;
  const rotationMs = scaledRotationMs(wantedMs, [...draft.all('nodes')].length);
  const dueMs = rotationDueMs(ring, rotationMs, nowMs);
  if (dueMs === undefined) return { progress: [] };
  if (dueMs > nowMs) return { progress: [], wakeAtMs: dueMs };
  return { progress: [beginRotation(draft, ring, context)] };
}

function beginRotation(draft: Draft, ring: GossipKeyRing, context: KeyContext): Notice {
  const { nowMs } = context;
  const key = newGossipKey(context);
  draft.put(GOSSIP_KEYS_KEY, withNext(withKey(ring, key, nowMs), key.id, nowMs));
  return { message: 'gossip key rotation begins', fields: { keyId: key.id }, isWarning: false };
}

/**
 * Has the leader replace all keys, after any change in progress. Leaves plaintext gossip alone, and
 * keys that the operator rotates, because serf agents may share those.
 */
export function exposeGossipKeys(draft: Draft, nowMs: number): void {
  const ring = draft.get(GOSSIP_KEYS_KEY);
  if (ring === undefined || (ring.primaryId ?? ring.nextId) === undefined) return;
  if (draft.get(CLUSTER_KEY)?.gossip?.keyRotationMs === 0) return;
  const keys = ring.keys.map((key): GossipKey => ({ ...key, isExposed: true }));
  draft.put(GOSSIP_KEYS_KEY, { stepSinceMs: nowMs, ...ring, keys });
}

function describeStep(
  before: GossipKeyRing,
  after: GossipKeyRing,
  skipped: readonly string[],
): Notice[] {
  const { primaryId, mode } = after;
  const fields = { keyId: primaryId, mode, keys: after.keys.map(({ id }) => id) };
  const isDone = after.stepSinceMs === undefined;
  const message = isDone ? 'gossip key change completed' : 'gossip keys: next step';
  const unconfirmed: Notice = {
    message: 'nodes did not confirm the gossip keys in time, continuing without them',
    fields: { nodeIds: skipped, keys: before.keys.map(({ id }) => id) },
    isWarning: true,
  };
  const step: Notice = { message, fields, isWarning: false };
  return skipped.length > 0 ? [unconfirmed, step] : [step];
}

/**
 * Installs a given gossip key, for example a key shared with serf agents.
 *
 * @throws {ManagerError} PRECONDITION if the ring is full or already has the key, or an agent lacks
 *   key support
 */
export function installGossipKey(draft: Draft, key: GossipKey, nowMs: number): void {
  const ring = draft.get(GOSSIP_KEYS_KEY);
  const { keys = [] } = ring ?? {};
  if (keys.some(({ id }) => id === key.id)) {
    throw preconditionFailed(`Cannot install gossip key ${key.id}: it is installed already`);
  }
  if (keys.length >= GOSSIP_KEYS_MAX) {
    throw preconditionFailed(
      `Cannot install gossip key ${key.id}: there are ${keys.length} keys, expected at most ${GOSSIP_KEYS_MAX}: remove one first ("weft gossip key remove")`,
    );
  }
  requireKeyAgents(draft, ring);
  draft.put(GOSSIP_KEYS_KEY, withKey(ring, key, nowMs));
}

/**
 * Starts a change to a new random key, and returns its ID. Turns encryption on if it was off.
 *
 * @throws {ManagerError} PRECONDITION while another key change is in progress
 */
export function rotateGossipKey(draft: Draft, context: KeyContext): string {
  const ring = draft.get(GOSSIP_KEYS_KEY);
  requireNoKeyChange(ring, 'rotate the gossip key');
  requireKeyAgents(draft, ring);
  const key = newGossipKey(context);
  const { nowMs } = context;
  draft.put(GOSSIP_KEYS_KEY, withNext(withKey(ring, key, nowMs), key.id, nowMs));
  return key.id;
}

/**
 * Starts making an installed key the primary key, unless it already is.
 *
 * @throws {ManagerError} NOT_FOUND, or PRECONDITION if another key is about to become primary
 */
export function useGossipKey(draft: Draft, reference: string, nowMs: number): string {
  const { ring, key } = findKey(draft, reference);
  const { nextId, primaryId } = ring;
  if (nextId !== undefined && nextId !== key.id) {
    throw preconditionFailed(
      `Cannot use gossip key ${key.id}: key ${nextId} is about to be the primary one, try again when it is`,
    );
  }
  if (nextId === undefined && primaryId !== key.id) {
    draft.put(GOSSIP_KEYS_KEY, withNext(ring, key.id, nowMs));
  }
  return key.id;
}

/** @throws {ManagerError} NOT_FOUND, or PRECONDITION for the primary key or during a change */
export function removeGossipKey(draft: Draft, reference: string, nowMs: number): string {
  const { ring, key } = findKey(draft, reference);
  if (key.id === ring.primaryId) {
    throw preconditionFailed(
      `Cannot remove gossip key ${key.id}: it is the primary one, use another one first ("weft gossip key use")`,
    );
  }
  requireNoKeyChange(ring, `remove gossip key ${key.id}`);
  draft.put(GOSSIP_KEYS_KEY, withoutKey(ring, key.id, nowMs));
  return key.id;
}

/** Finds a gossip key by ID or unique ID prefix. */
function findKey(
  draft: Draft,
  reference: string,
): { readonly ring: GossipKeyRing; readonly key: GossipKey } {
  const ring = draft.get(GOSSIP_KEYS_KEY);
  const found = ring?.keys.filter(({ id }) => id.startsWith(reference)) ?? [];
  const [key] = found;
  if (ring === undefined || key === undefined || reference === '') {
    throw notFound('gossip key', reference);
  }
  if (found.length === 1) return { ring, key };
  throw invalid(
    `gossip key ${reference} is ambiguous: ${found.length} keys have this prefix`,
    'id',
  );
}

function requireNoKeyChange(ring: GossipKeyRing | undefined, what: string): void {
  if (ring?.stepSinceMs === undefined) return;
  throw preconditionFailed(
    `Cannot ${what}: another change of the keys is in progress, try again when it is done ("weft gossip key list" shows it)`,
  );
}

/** Refuses encryption while it would cut off an agent that does not support gossip keys. */
function requireKeyAgents(draft: Draft, ring: GossipKeyRing | undefined): void {
  if (ring !== undefined && ring.mode !== 'accept') return;
  for (const { state, gossipKeys, description } of draft.all('nodes')) {
    if (state === 'down' || gossipKeys !== undefined) continue;
    throw preconditionFailed(
      `Cannot encrypt gossip: the agent of node ${description.hostname} has not reported support for gossip keys, upgrade it first`,
    );
  }
}

export function holdsKey(node: NodeRecord, key: GossipKey): boolean {
  return node.gossipKeys?.ids.includes(key.id) === true;
}

/** Checks whether a node has confirmed the current state of the gossip key ring. */
export function hasConfirmed(node: NodeRecord, ring: GossipKeyRing): boolean {
  return conforms(ring, node.gossipKeys);
}
