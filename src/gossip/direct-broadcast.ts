import type { GossipTuning } from './config.ts';
import { encodeEndpointMessage } from './endpoint-encoder.ts';
import type { EndpointTable } from './endpoint-table.ts';
import type { PeerAddress } from './peer-address.ts';
import { isNewer, type RecordVersion } from './record-version.ts';

/** Maximum number of members that get a change directly from its owner. */
const PEERS_MAX = 128;
/** Maximum number of direct broadcasts in a summary interval. An epidemic packs further changes into fewer packets. */
const BROADCASTS_MAX = 5;
/** Interval after a lost ping in which changes are sent twice. A link with 1 % of loss loses a ping about every minute. */
const LOSSY_MS = 300_000;

/** Dependencies of a {@link DirectBroadcast}. */
export interface DirectBroadcastParts {
  readonly tuning: GossipTuning;
  readonly table: Pick<EndpointTable, 'deltaFor'>;
  readonly messageBytesMax: number;
  /** Lists the other live members that keep endpoint tables. */
  readonly peers: () => Iterable<PeerAddress>;
  /** Returns the time at which a direct ping last went unanswered. */
  readonly lossAtMs: () => number;
  readonly send: (to: PeerAddress, messages: readonly Uint8Array[]) => void;
}

/** A change that has been sent once. */
interface Repeat {
  readonly since: RecordVersion;
  readonly until: RecordVersion;
  readonly message: Uint8Array;
  readonly atMs: number;
}

/**
 * The broadcast of small changes in a small cluster: the owner sends each change to all members.
 * A member handles one packet, where an epidemic costs it sixteen. An owner that loses pings sends each change twice.
 * Summaries repair the remaining loss.
 */
export class DirectBroadcast {
  readonly #parts: DirectBroadcastParts;
  #repeat: Repeat | undefined;
  #left = BROADCASTS_MAX;

  constructor(parts: DirectBroadcastParts) {
    this.#parts = parts;
  }

  /** Time at which {@link tick} is due. */
  get nextMs(): number {
    return this.#repeat?.atMs ?? Number.POSITIVE_INFINITY;
  }

  /** Sends the changes of this node's record after `since`. @returns false if they need an epidemic */
  offer(since: RecordVersion, nowMs: number): boolean {
    const { table, tuning, messageBytesMax, peers, lossAtMs, send } = this.#parts;
    if (this.#left === 0) return false;
    // The packet also repeats the previous change.
    const delta = table.deltaFor(since.node, this.#repeat?.since ?? since);
    // The first version of a record goes out before its owner knows all members.
    if (delta === undefined || delta.since === 0) return false;
    const members = [...peers()];
    if (members.length === 0 || members.length > PEERS_MAX) return false;
    const message = encodeEndpointMessage({ kind: 'delta', delta, isDirect: true });
    if (message.length > messageBytesMax) return false;
    for (const member of members) send(member, [message]);
    this.#left--;
    const repeat = { since, until: delta, message, atMs: nowMs + tuning.gossipIntervalMs };
    this.#repeat = nowMs - lossAtMs() < LOSSY_MS ? repeat : undefined;
    return true;
  }

  /** Repeats the last change when that is due. */
  tick(nowMs: number): void {
    const repeat = this.#repeat;
    if (repeat === undefined || nowMs < repeat.atMs) return;
    this.#repeat = undefined;
    for (const member of this.#parts.peers()) this.#parts.send(member, [repeat.message]);
  }

  /** Cancels the repeat of the changes up to `version`, which all members have confirmed. */
  confirmed(version: RecordVersion): void {
    if (this.#repeat !== undefined && !isNewer(this.#repeat.until, version))
      this.#repeat = undefined;
  }

  /** Starts a summary interval. */
  renew(): void {
    this.#left = BROADCASTS_MAX;
  }
}
