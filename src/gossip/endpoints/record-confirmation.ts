import type { Outbox } from '../effects.ts';
import type { PeerAddress } from '../peer-address.ts';
import { isNewer, type RecordVersion } from './endpoint-delta.ts';
import { encodeEndpointMessage } from './endpoint-encoder.ts';
import type { ConfirmRequest } from './endpoint-messages.ts';
import type { EndpointTable } from './endpoint-table.ts';

/** Timeout for confirmations. A healthy member confirms within one or two gossip rounds. */
export const CONFIRM_MS_MAX = 5_000;
/** Maximum number of record versions in one request, so that it fits one packet. */
export const CONFIRM_RECORDS_MAX = 8;
const RESEND_INTERVAL_MS = 100;
/** Maximum numbers of pending requests: sent (`WAITS_MAX`) and received (`HELD_MAX`). */
const WAITS_MAX = 256;
const HELD_MAX = 1_024;

export interface RecordConfirmationParts {
  readonly table: Pick<EndpointTable, 'ownVersion' | 'versionOf'>;
  readonly outbox: Outbox;
  /** Lists the other live members that run weft. */
  readonly peers: () => Iterable<PeerAddress & { readonly name: string }>;
  /** Sends encoded memberlist user messages to a peer, one per UDP packet. */
  readonly send: (to: PeerAddress, messages: readonly Uint8Array[]) => void;
  /** Fetches the missed changes of one node's endpoints from the peer `from`. */
  readonly fetch: (node: string, from: PeerAddress, nowMs: number) => void;
  /** Called with a version of the own record once all members have confirmed it. */
  readonly onConfirmed: (version: RecordVersion) => void;
}

interface Wait extends ConfirmRequest {
  readonly ownVersion: RecordVersion;
  readonly missing: Set<string>;
  readonly untilMs: number;
}

/** Request from a peer, held until the changes that it names have arrived. */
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
  /** Outstanding requests by ID, oldest first. BOUNDED by {@link WAITS_MAX}. */
  readonly #waits = new Map<number, Wait>();
  /** Requests by sender and ID. BOUNDED by {@link HELD_MAX}. Peers resend evicted ones. */
  readonly #held = new Map<string, Held>();
  #nextId: number;
  #askMs = Number.POSITIVE_INFINITY;

  /** @param firstId - ID of the first request. Must differ from the IDs before a restart. */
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

  /** Resends requests to silent members, and reports those that are complete or timed out. */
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

  /** Handles a peer's request. Fetches any missing changes from that peer. */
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

  /** Rechecks the held requests after new changes of `node` have arrived. */
  applied(node: string): void {
    for (const [key, held] of this.#held) {
      if (held.versions.every((version) => version.node !== node)) continue;
      if (this.#missing(held).length > 0) continue;
      this.#held.delete(key);
      this.#report(held);
    }
  }

  /** Confirms a peer's request `id`. `by` is this node's name. */
  answer(to: PeerAddress, id: number, by: string): void {
    this.#parts.send(to, [encodeEndpointMessage({ kind: 'confirmed', id, by })]);
  }

  /** Records that the member `by` has confirmed the request `id`. */
  confirmed(id: number, by: string): void {
    const wait = this.#waits.get(id);
    if (wait?.missing.delete(by) === true && wait.missing.size === 0) this.#finish(wait);
  }

  /** Returns the nodes whose records are missing here, or older than the request demands. */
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
