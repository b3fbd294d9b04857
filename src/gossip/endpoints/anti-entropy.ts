import type { Random } from '../../core/capabilities.ts';
import type { Outbox } from '../effects.ts';
import type { PeerAddress } from '../peer-address.ts';
import { type Delta, isNewer, type RecordVersion } from './endpoint-delta.ts';
import { encodeEndpointMessage } from './endpoint-encoder.ts';
import {
  ALL_LEAVES,
  type DigestWindow,
  type EndpointMessage,
  type LeafRange,
  type SeenVersion,
} from './endpoint-messages.ts';
import { encodeDeltas, packDigests, packWindows } from './endpoint-packing.ts';
import type { EndpointTable } from './endpoint-table.ts';
import { differingSums, leafOf, TREE_FANOUT } from './hash-tree.ts';

/** Maximum number of UDP packets in response to one digest. Larger repairs use TCP. */
const REPAIR_PACKETS_MAX = 8;
/** Maximum number of 'digest' messages, and of 'leaves' messages, in response to one message. */
const DIGESTS_MAX = 4;
/** Maximum number of records that are listed directly. With more, hash trees are compared first. */
const WHOLE_DIGEST_RECORDS_MAX = 64;
/**
 * Maximum work per anti-entropy round, counted as requests handled plus response packets sent.
 * Normal load is about ten peers at about ten packets each. The limit covers all senders together,
 * so forged source addresses cannot bypass it.
 */
const RESPONSES_MAX = 512;
/** Maximum number of member states sent per round to settle disagreements about liveness. */
const MEMBER_STATES_MAX = 64;

/** Minimum number of rounds without a difference before the table counts as in sync. */
const EQUAL_ROUNDS_MIN = 5;

export interface AntiEntropyParts {
  readonly random: Random;
  readonly table: EndpointTable;
  readonly outbox: Outbox;
  /** Maximum size of a memberlist user message that fits in one UDP packet. */
  readonly messageBytesMax: number;
  /** Sends encoded memberlist user messages to a peer, one per UDP packet. */
  readonly send: (to: PeerAddress, messages: readonly Uint8Array[]) => void;
  /** Sends this node's view of a member's SWIM state, such as alive or dead, to a peer. */
  readonly sendMemberState: (to: PeerAddress, node: string) => void;
  /** Checks whether a source address belongs to a live member. Any other may be forged. */
  readonly isPeer: (peer: PeerAddress) => boolean;
  /** Fetches a peer's endpoint records for a range of hash tree leaves over TCP. */
  readonly pull: (from: PeerAddress, range: LeafRange, nowMs: number) => void;
}

/** Messages that two nodes exchange to find the differences between their endpoint tables. */
export type AntiEntropyMessage = Extract<
  EndpointMessage,
  { readonly kind: 'summary' | 'branches' | 'leaves' | 'digest' }
>;

/**
 * Finds and repairs differences between the endpoint tables of two nodes. A table holds one
 * versioned record per node, which lists that node's endpoints.
 *
 * 1. Each node sends the root of its hash tree ('summary') to random members, about once a second.
 * 2. A member with a different root responds with its branch hashes. Both nodes descend to the
 *    differing leaves ('branches', 'leaves'). Small tables skip this step.
 * 3. The nodes list their record versions in those leaves ('digest').
 * 4. Each node sends the changes that the other lacks ('repair'). For a large repair, the node
 *    sends 'behind', and the peer pulls over TCP.
 *
 * Equal records with different hashes mean that the nodes disagree on which members are alive. The
 * nodes then exchange the states of those members.
 */
export class AntiEntropy {
  readonly #parts: AntiEntropyParts;
  /** Number of SWIM member states sent in the current anti-entropy round. */
  #memberStatesSent = 0;
  #responsesLeft = RESPONSES_MAX;
  #mismatches = 0;
  /** Number of anti-entropy rounds since this node's endpoint table last differed from a peer's. */
  #equalRounds = 0;
  /** True if the last two differences were fewer than {@link EQUAL_ROUNDS_MIN} rounds apart. */
  #isRecurring = true;

  constructor(parts: AntiEntropyParts) {
    this.#parts = parts;
  }

  get mismatches(): number {
    return this.#mismatches;
  }

  /** True unless the tables differed recently and repeatedly. A single difference is normal. */
  get isInSync(): boolean {
    return !this.#isRecurring || this.#equalRounds >= EQUAL_ROUNDS_MIN;
  }

  /** Starts a round: sends the root hash to `peers` and resets the rate limits. */
  start(peers: readonly PeerAddress[]): void {
    this.#memberStatesSent = 0;
    this.#equalRounds++;
    const summary = this.#parts.table.summary();
    for (const peer of peers) this.#send(peer, { kind: 'summary', summary });
    this.#responsesLeft = RESPONSES_MAX;
  }

  receive(message: AntiEntropyMessage, from: PeerAddress, nowMs: number): void {
    if (message.kind === 'summary' && message.summary === this.#parts.table.summary()) return;
    if (this.#equalRounds > 0) this.#isRecurring = this.#equalRounds < EQUAL_ROUNDS_MIN;
    this.#equalRounds = 0;
    if (!this.#mayRespond()) return;
    switch (message.kind) {
      case 'summary':
        this.#compare(from);
        return;
      case 'branches':
        this.#compareBranches(message.sums, from);
        return;
      case 'leaves':
        this.#compareLeaves(message.branch, message.sums, from, nowMs);
        return;
      case 'digest':
        this.#answerDigest(message.windows, message.answer, from, nowMs);
    }
  }

  /** Asks for missing changes by listing the local versions, or over TCP if they are too many. */
  askFor(from: PeerAddress, leaves: readonly number[], nowMs: number): void {
    const wanted = new Set(leaves);
    const whole = { first: Math.min(...wanted), last: Math.max(...wanted) + 1 };
    const versions = this.#seenIn(whole).filter(({ leaf }) => wanted.has(leaf));
    const byLeaf = Map.groupBy(versions, ({ leaf }) => leaf);
    const windows: DigestWindow[] = [];
    for (const first of wanted) {
      const range = { first, last: first + 1 };
      const inside = byLeaf.get(first) ?? [];
      const { windows: packed, rest } = packWindows(range, inside, this.#parts.messageBytesMax, 1);
      if (rest === undefined) windows.push(...packed);
      else this.#parts.pull(from, range, nowMs);
    }
    const all = this.#sendDigests(from, windows, true);
    if (!all) this.#parts.pull(from, whole, nowMs);
  }

  #mayRespond(): boolean {
    if (this.#responsesLeft <= 0) {
      this.#parts.outbox.count('endpoint_answers_full');
      return false;
    }
    this.#responsesLeft--;
    return true;
  }

  #compare(from: PeerAddress): void {
    const { table } = this.#parts;
    this.#mismatches++;
    if (table.recordCount <= WHOLE_DIGEST_RECORDS_MAX) {
      const versions = this.#seenIn(ALL_LEAVES);
      const { windows, rest } = packWindows(ALL_LEAVES, versions, this.#parts.messageBytesMax, 1);
      if (rest === undefined) {
        this.#sendDigests(from, windows, false);
        return;
      }
    }
    this.#send(from, { kind: 'branches', sums: table.tree.branches() });
  }

  /** Sends the versions in each differing branch, or its leaf hashes if they are too many. */
  #compareBranches(sums: Uint8Array, from: PeerAddress): void {
    const { table } = this.#parts;
    const branches = this.#rotated(differingSums(table.tree.branches(), sums));
    const windows: DigestWindow[] = [];
    const large: number[] = [];
    const mean = table.recordCount / TREE_FANOUT;
    const few = branches.length * mean <= WHOLE_DIGEST_RECORDS_MAX;
    for (const branch of few ? branches : []) {
      const range = { first: branch * TREE_FANOUT, last: (branch + 1) * TREE_FANOUT };
      const versions = this.#seenIn(range);
      const packed = packWindows(range, versions, this.#parts.messageBytesMax, DIGESTS_MAX);
      if (packed.rest === undefined) windows.push(...packed.windows);
      else large.push(branch);
    }
    this.#sendDigests(from, windows, false);
    for (const branch of (few ? large : branches).slice(0, DIGESTS_MAX)) {
      this.#send(from, { kind: 'leaves', branch, sums: table.tree.leaves(branch) });
    }
  }

  #compareLeaves(branch: number, sums: Uint8Array, from: PeerAddress, nowMs: number): void {
    const { table } = this.#parts;
    const base = branch * TREE_FANOUT;
    const differing = this.#rotated(differingSums(table.tree.leaves(branch), sums));
    const versions = this.#seenIn({ first: base, last: base + TREE_FANOUT });
    const windows: DigestWindow[] = [];
    for (const index of differing) {
      const range = { first: base + index, last: base + index + 1 };
      const inside = versions.filter(({ leaf }) => leaf === range.first);
      const packed = packWindows(range, inside, this.#parts.messageBytesMax, 1);
      windows.push(...packed.windows);
      if (packed.rest === undefined) continue;
      // This leaf has more versions than fit in one packet, so both nodes pull over TCP.
      this.#send(from, { kind: 'behind', ...range });
      this.#parts.pull(from, range, nowMs);
    }
    this.#sendDigests(from, windows, false);
  }

  #answerDigest(
    windows: readonly DigestWindow[],
    isAnswer: boolean,
    from: PeerAddress,
    nowMs: number,
  ): void {
    const { table } = this.#parts;
    for (const { versions } of windows) for (const version of versions) table.outbid(version);
    const listed = windows.flatMap(({ versions }) => versions);
    const behind = listed.filter((version) => this.#isBehind(version));
    for (const version of listed) this.#reconcileLiveness(version, from);
    if (!this.#sendRepairs(from, windows)) {
      const first = Math.min(...windows.map((window) => window.first));
      const last = Math.max(...windows.map((window) => window.last));
      this.#send(from, { kind: 'behind', first, last });
    }
    const leaves = behind.map(({ node }) => leafOf(node));
    if (!isAnswer && leaves.length > 0) this.askFor(from, leaves, nowMs);
  }

  /** Yields the changes to each record that is missing or outdated in a peer's digest. */
  *#lackedBy(windows: readonly DigestWindow[]): Generator<Delta, void, undefined> {
    const { table } = this.#parts;
    for (const window of windows) {
      const theirs = new Map(window.versions.map((version) => [version.node, version]));
      for (const { node } of table.versionsIn(window.first, window.last)) {
        const delta = table.deltaFor(node, theirs.get(node));
        if (delta !== undefined) yield delta;
      }
    }
  }

  /** Sends what a peer lacks. Returns false instead above {@link REPAIR_PACKETS_MAX} packets. */
  #sendRepairs(to: PeerAddress, windows: readonly DigestWindow[]): boolean {
    const messages: Uint8Array[] = [];
    for (const delta of this.#lackedBy(windows)) {
      const room = REPAIR_PACKETS_MAX - messages.length;
      if (room <= 0) return false;
      const part = encodeDeltas(delta, 'repair', this.#parts.messageBytesMax, room);
      if (!part.whole) return false; // The peer pulls the records over TCP instead.
      messages.push(...part.messages);
    }
    if (messages.length > 1 && !this.#parts.isPeer(to)) {
      this.#parts.outbox.count('endpoint_stranger');
      return true;
    }
    this.#responsesLeft -= messages.length;
    this.#parts.send(to, messages);
    return true;
  }

  #isBehind(theirs: RecordVersion): boolean {
    const mine = this.#parts.table.versionOf(theirs.node);
    return mine === undefined || isNewer(theirs, mine);
  }

  /** Sends a member's state to the peer if the two disagree on whether it is live. */
  #reconcileLiveness({ node, isLive }: SeenVersion, from: PeerAddress): void {
    const { table, sendMemberState } = this.#parts;
    if (isLive === table.isLive(node) || this.#memberStatesSent >= MEMBER_STATES_MAX) return;
    this.#memberStatesSent++;
    sendMemberState(from, node);
  }

  #seenIn(range: LeafRange): (SeenVersion & { readonly leaf: number })[] {
    const { table } = this.#parts;
    const versions = table.versionsIn(range.first, range.last);
    return versions.map((version) => ({ ...version, isLive: table.isLive(version.node) }));
  }

  /** Rotates a list to a random start, so that truncation does not always drop the same indexes. */
  #rotated(indexes: readonly number[]): number[] {
    const start = Math.floor(this.#parts.random.next() * indexes.length);
    return [...indexes.slice(start), ...indexes.slice(0, start)];
  }

  /** Sends at most {@link DIGESTS_MAX} digests. Returns false if some versions did not fit. */
  #sendDigests(to: PeerAddress, windows: readonly DigestWindow[], answer: boolean): boolean {
    const digests = packDigests(windows, this.#parts.messageBytesMax);
    for (const some of digests.slice(0, DIGESTS_MAX)) {
      this.#send(to, { kind: 'digest', windows: some, answer });
    }
    return digests.length <= DIGESTS_MAX;
  }

  #send(to: PeerAddress, message: EndpointMessage): void {
    this.#responsesLeft--;
    this.#parts.send(to, [encodeEndpointMessage(message)]);
  }
}
