import type { Outbox } from './effects.ts';
import { isNewer, type RecordVersion } from './endpoint-delta.ts';
import { encodeEndpointMessage } from './endpoint-encoder.ts';
import type { ConfirmQuestion } from './endpoint-messages.ts';
import type { EndpointTable } from './endpoint-table.ts';
import type { PeerAddress } from './peer-address.ts';

/** How long members may take to confirm. Who is alive and well does within a round of gossip or two. */
export const CONFIRM_MS_MAX = 5_000;
/** Records that one question may be about; they fit one packet. */
export const CONFIRM_RECORDS_MAX = 8;
/** Members that have not confirmed are asked again after so long: questions and answers get lost. */
const ASK_INTERVAL_MS = 100;
/** Questions under way, and questions of others that wait for a record. Our own bounds. */
const WAITS_MAX = 256;
const QUESTIONS_MAX = 1_024;

/** What {@link RecordConfirmation} needs of its surroundings. */
export interface RecordConfirmationParts {
  readonly table: Pick<EndpointTable, 'ownVersion' | 'versionOf'>;
  readonly outbox: Outbox;
  /** Live members that keep endpoint tables, this node not among them. */
  readonly peers: () => Iterable<PeerAddress & { readonly name: string }>;
  /** Sends encoded user messages, a packet each. */
  readonly send: (to: PeerAddress, messages: readonly Uint8Array[]) => void;
  /** Fetches what is missing here of `node`'s record from `from`. */
  readonly fetch: (node: string, from: PeerAddress, nowMs: number) => void;
  /** Reports a version of this node's record that all members have confirmed. */
  readonly onConfirmed: (version: RecordVersion) => void;
}

interface Wait extends ConfirmQuestion {
  readonly ownVersion: RecordVersion;
  /** Names of the members that have not confirmed. */
  readonly missing: Set<string>;
  readonly untilMs: number;
}

/** A question that cannot be answered yet. */
interface Held extends ConfirmQuestion {
  readonly to: PeerAddress;
}

/**
 * How a node gets to know that all others act by what is announced. It asks each live member
 * ('confirm'), and each answers itself ('confirmed') when its agent says so: when its data plane does
 * what these versions of the records say, or newer ones. Nothing is promised for members that come
 * later: they begin with what the records say then.
 */
export class RecordConfirmation {
  readonly #parts: RecordConfirmationParts;
  /** By id, oldest first. BOUNDED by {@link WAITS_MAX}. */
  readonly #waits = new Map<number, Wait>();
  /** By who asked, and id. BOUNDED by {@link QUESTIONS_MAX}; what has no room is asked again. */
  readonly #held = new Map<string, Held>();
  #nextId: number;
  #askMs = Number.POSITIVE_INFINITY;

  /** @param firstId - Not one that an earlier life of this node has used lately. */
  constructor(parts: RecordConfirmationParts, firstId: number) {
    this.#parts = parts;
    this.#nextId = firstId;
  }

  /** When {@link tick} is due. */
  get nextMs(): number {
    return this.#askMs;
  }

  /**
   * Asks all to confirm this node's record and those of `nodes`, as they are now. A 'settled' event tells
   * how that ended.
   *
   * @param nodes - Further ones than {@link CONFIRM_RECORDS_MAX} allows are left out.
   * @returns the id that the event has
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

  /** Asks again whom it has to, and gives up what has taken too long. */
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

  /** Another node asks. What is not here is fetched from it. */
  asked(question: ConfirmQuestion, from: PeerAddress, nowMs: number): void {
    const held = { to: from, id: question.id, versions: question.versions };
    const missing = this.#missing(question);
    if (missing.length === 0) {
      this.#tell(held);
      return;
    }
    const key = `${from.address} ${from.port} ${question.id}`;
    if (this.#held.size >= QUESTIONS_MAX) this.#held.clear(); // all are asked again, soon
    this.#held.set(key, held);
    for (const node of missing) this.#parts.fetch(node, from, nowMs);
  }

  /** A newer version of `node`'s record is here: it may be what was asked for. */
  applied(node: string): void {
    for (const [key, held] of this.#held) {
      if (held.versions.every((version) => version.node !== node)) continue;
      if (this.#missing(held).length > 0) continue;
      this.#held.delete(key);
      this.#tell(held);
    }
  }

  /** Answers a question. @param by - This node's name. */
  answer(to: PeerAddress, id: number, by: string): void {
    this.#parts.send(to, [encodeEndpointMessage({ kind: 'confirmed', id, by })]);
  }

  /** The member `by` has answered. */
  confirmed(id: number, by: string): void {
    const wait = this.#waits.get(id);
    if (wait?.missing.delete(by) === true && wait.missing.size === 0) this.#finish(wait);
  }

  /** Names of the nodes of whose records something is missing here. */
  #missing({ versions }: ConfirmQuestion): string[] {
    return versions.flatMap((version) => {
      const known = this.#parts.table.versionOf(version.node);
      return known === undefined || isNewer(version, known) ? [version.node] : [];
    });
  }

  #tell({ to, id }: Held): void {
    this.#parts.outbox.event({ kind: 'confirm', to, id });
  }

  #finish({ id, ownVersion, missing }: Wait): void {
    this.#waits.delete(id);
    if (missing.size === 0) this.#parts.onConfirmed(ownVersion);
    this.#parts.outbox.event({ kind: 'settled', id, missing: [...missing] });
  }

  #ask(waits: readonly Wait[], nowMs: number): void {
    if (waits.length === 0) return;
    this.#askMs = Math.min(this.#askMs, nowMs + ASK_INTERVAL_MS);
    const questions = waits.map(({ id, versions, missing }) => ({
      missing,
      message: encodeEndpointMessage({ kind: 'confirm', id, versions }),
    }));
    for (const peer of this.#parts.peers()) {
      const open = questions.filter(({ missing }) => missing.has(peer.name));
      if (open.length > 0)
        this.#parts.send(
          peer,
          open.map(({ message }) => message),
        );
    }
  }
}
