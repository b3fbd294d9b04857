import type { Outbox } from '../effects.ts';
import type { PeerAddress } from '../peer-address.ts';
import { isNewer, type RecordVersion } from './endpoint-delta.ts';
import { encodeEndpointMessage } from './endpoint-encoder.ts';
import type { ConfirmRequest } from './endpoint-messages.ts';
import type { EndpointTable } from './endpoint-table.ts';

/**
 * Timeout for members to confirm that they have applied an endpoint change. A healthy member
 * confirms within one or two gossip rounds.
 */
export const CONFIRM_MS_MAX = 5_000;
/**
 * Maximum number of endpoint record versions in one confirmation request, so that the request fits
 * one packet.
 */
export const CONFIRM_RECORDS_MAX = 8;
/**
 * Interval between retransmissions of a confirmation request to members that have not yet confirmed
 * an endpoint change.
 */
const RESEND_INTERVAL_MS = 100;
/**
 * Maximum numbers of pending requests to confirm endpoint changes: sent by this node (`WAITS_MAX`),
 * and received from peers (`HELD_MAX`).
 */
const WAITS_MAX = 256;
const HELD_MAX = 1_024;

export interface RecordConfirmationParts {
  readonly table: Pick<EndpointTable, 'ownVersion' | 'versionOf'>;
  readonly outbox: Outbox;
  /**
   * Lists the other live gossip members that run weft, and therefore replicate the endpoint table.
   */
  readonly peers: () => Iterable<PeerAddress & { readonly name: string }>;
  /** Sends encoded memberlist user messages to a peer, one per UDP packet. */
  readonly send: (to: PeerAddress, messages: readonly Uint8Array[]) => void;
  /** Fetches the missed changes of one node's endpoints from the peer `from`. */
  readonly fetch: (node: string, from: PeerAddress, nowMs: number) => void;
  /**
   * Called with a version of this node's endpoint record once all members have confirmed applying
   * it.
   */
  readonly onConfirmed: (version: RecordVersion) => void;
}

interface Wait extends ConfirmRequest {
  readonly ownVersion: RecordVersion;
  /** Names of the members that have not yet confirmed applying the endpoint changes. */
  readonly missing: Set<string>;
  readonly untilMs: number;
}

/**
 * Confirmation request from a peer, held until this node has received the endpoint changes that the
 * request names.
 */
interface Held extends ConfirmRequest {
  readonly to: PeerAddress;
}

/**
 * Lets a node find out when all peers have applied its endpoint changes. The node sends 'confirm'
 * to each live member. A member responds with 'confirmed' once its data plane has applied the
 * listed endpoint record versions or newer versions. Members that join later are not asked, because
 * they start from the current endpoints.
 */
export class RecordConfirmation {
  readonly #parts: RecordConfirmationParts;
  /**
   * Outstanding requests for peers to confirm endpoint changes, by request ID, oldest first. The
   * map is BOUNDED by {@link WAITS_MAX}.
   */
  readonly #waits = new Map<number, Wait>();
  /**
   * Peers' confirmation requests that wait for endpoint changes to arrive, by sender and request
   * ID. The map is BOUNDED by {@link HELD_MAX}. Peers resend evicted requests.
   */
  readonly #held = new Map<string, Held>();
  #nextId: number;
  #askMs = Number.POSITIVE_INFINITY;

  /**
   * @param firstId - ID of this node's first confirmation request. Must differ from the IDs that
   *   this node used before a restart.
   */
  constructor(parts: RecordConfirmationParts, firstId: number) {
    this.#parts = parts;
    this.#nextId = firstId;
  }

  /** Time at which {@link tick} must next retransmit the outstanding confirmation requests. */
  get nextMs(): number {
    return this.#askMs;
  }

  /**
   * Asks all peers to confirm that they have applied the current endpoints of this node and of
   * `nodes`. A 'settled' event reports the result.
   *
   * @param nodes - Further nodes whose endpoints need confirmation. One request covers at most
   *   {@link CONFIRM_RECORDS_MAX} nodes and ignores the rest.
   * @returns the ID that the 'settled' event will carry
   */
  start(nodes: readonly string[], nowMs: number): number {
    const { table, peers } = this.#parts;
    const id = this.#nextId++;
    const others = nodes.flatMap((node) => table.versionOf(node) ?? []);
    const { ownVersion } = table;
    const versions = [ownVersion, ...others].slice(0, CONFIRM_RECORDS_MAX);
    const missing = new Set(Array.from(peers(), ({ name }) => name));
    const wait = { id, versions, ownVersion, missing, untilMs: nowMs + CONFIRM_MS_MAX };
    for (const oldest of this.#waits.values()) {
      if (this.#waits.size >= WAITS_MAX) this.#finish(oldest);
    }
    this.#waits.set(id, wait);
    if (missing.size === 0) this.#finish(wait);
    else this.#ask([wait], nowMs);
    return id;
  }

  /**
   * Resends confirmation requests to members that have not responded. Reports the result of each
   * request that is complete or has timed out.
   */
  tick(nowMs: number): void {
    if (nowMs < this.#askMs) return;
    this.#askMs = Number.POSITIVE_INFINITY;
    const live = new Set(Array.from(this.#parts.peers(), ({ name }) => name));
    for (const wait of [...this.#waits.values()]) {
      for (const name of wait.missing) if (!live.has(name)) wait.missing.delete(name);
      if (wait.missing.size === 0 || nowMs >= wait.untilMs) this.#finish(wait);
    }
    this.#ask([...this.#waits.values()], nowMs);
  }

  /**
   * Handles a peer's request to confirm endpoint changes. Fetches any changes that this node lacks
   * from that peer.
   */
  requested(request: ConfirmRequest, from: PeerAddress, nowMs: number): void {
    const held = { to: from, id: request.id, versions: request.versions };
    const missing = this.#missing(request);
    if (missing.length === 0) {
      this.#report(held);
      return;
    }
    const key = `${from.address} ${from.port} ${request.id}`;
    if (this.#held.size >= HELD_MAX) this.#held.clear(); // Peers resend the dropped requests.
    this.#held.set(key, held);
    for (const node of missing) this.#parts.fetch(node, from, nowMs);
  }

  /**
   * Rechecks the peers' pending confirmation requests after new endpoint changes of `node` have
   * arrived.
   */
  applied(node: string): void {
    for (const [key, held] of this.#held) {
      if (held.versions.every((version) => version.node !== node)) continue;
      if (this.#missing(held).length > 0) continue;
      this.#held.delete(key);
      this.#report(held);
    }
  }

  /**
   * Confirms to a peer that this node has applied the endpoint changes in the peer's request `id`.
   *
   * @param by - This node's name.
   */
  answer(to: PeerAddress, id: number, by: string): void {
    this.#parts.send(to, [encodeEndpointMessage({ kind: 'confirmed', id, by })]);
  }

  /**
   * Records that a member has confirmed applying the endpoint changes in this node's request `id`.
   */
  confirmed(id: number, by: string): void {
    const wait = this.#waits.get(id);
    if (wait?.missing.delete(by) === true && wait.missing.size === 0) this.#finish(wait);
  }

  /**
   * Returns the nodes whose endpoint records are missing here, or older than a confirmation request
   * demands.
   */
  #missing({ versions }: ConfirmRequest): string[] {
    return versions.flatMap((version) => {
      const known = this.#parts.table.versionOf(version.node);
      return known === undefined || isNewer(version, known) ? [version.node] : [];
    });
  }

  #report({ to, id }: Held): void {
    this.#parts.outbox.event({ kind: 'confirm', to, id });
  }

  #finish({ id, ownVersion, missing }: Wait): void {
    this.#waits.delete(id);
    if (missing.size === 0) this.#parts.onConfirmed(ownVersion);
    this.#parts.outbox.event({ kind: 'settled', id, missing: [...missing] });
  }

  #ask(waits: readonly Wait[], nowMs: number): void {
    if (waits.length === 0) return;
    this.#askMs = Math.min(this.#askMs, nowMs + RESEND_INTERVAL_MS);
    const requests = waits.map(({ id, versions, missing }) => ({
      missing,
      message: encodeEndpointMessage({ kind: 'confirm', id, versions }),
    }));
    for (const peer of this.#parts.peers()) {
      const open = requests.filter(({ missing }) => missing.has(peer.name));
      if (open.length > 0)
        this.#parts.send(
          peer,
          open.map(({ message }) => message),
        );
    }
  }
}
