import { farthestMs, type RoundTripOf } from '../core/distance.ts';
import type { Awareness } from './awareness.ts';
import type { GossipTuning } from './config.ts';
import type { Member } from './member.ts';
import type { MemberTable } from './member-table.ts';
import type { Ack, IndirectPing, Message, Nack, Ping, PingSource } from './messages.ts';
import type { PeerAddress } from './peer-address.ts';

/** Maximum number of pending pings for other nodes. More are dropped. Specific to weft. */
export const RELAYS_MAX = 1_024;
/** First memberlist protocol versions that support nacks and TCP pings, respectively (net.go). */
const NACK_VERSION = 4;
const STREAM_PING_VERSION = 3;

/** Action for the caller. In a 'send', `node` is the receiver's name, or empty if unknown. */
export type ProbeAction =
  | {
      readonly kind: 'send';
      readonly to: PeerAddress;
      readonly node: string;
      readonly messages: readonly Message[];
    }
  | {
      readonly kind: 'streamPing';
      readonly to: PeerAddress;
      readonly ping: Ping;
      readonly timeoutMs: number;
    }
  | { readonly kind: 'suspect'; readonly node: string; readonly incarnation: number };

interface Probe {
  readonly sequence: number;
  readonly target: PeerAddress & { readonly name: string; readonly incarnation: number };
  readonly streamPing: boolean;
  /** Time at which indirect pings start. Without any ack by `untilMs`, the member is suspected. */
  readonly directUntilMs: number;
  untilMs: number;
  phase: 'direct' | 'indirect';
  /** Number of members asked for a nack. Missing nacks show poor local health (Lifeguard). */
  nacksExpected: number;
  nacks: number;
}

/** Ping sent on behalf of another node, in response to an indirect ping. */
interface Relay {
  readonly origin: PeerAddress & { readonly node: string };
  readonly sequence: number;
  readonly nackWanted: boolean;
  readonly untilMs: number;
}

export interface ProberParts {
  readonly tuning: GossipTuning;
  readonly table: MemberTable;
  readonly awareness: Awareness;
  readonly roundTripOf: RoundTripOf;
  readonly self: PeerAddress & { readonly name: string };
  /** Must be hard to guess, because only the sequence number matches an ack to its ping. */
  readonly firstSequence: number;
}

/**
 * SWIM's failure detector (section 3.1). In each protocol period, the prober pings one member
 * directly, then indirectly, and finally suspects it. The prober also relays indirect pings for
 * other members. Follows memberlist's `probeNode` and `handleIndirectPing`, with deadlines instead
 * of blocking waits. Unlike there, each deadline grows by the round trips that it covers.
 */
export class Prober {
  readonly #parts: ProberParts;
  readonly #source: PingSource;
  #sequence: number;
  #probe: Probe | undefined;
  #lossAtMs = Number.NEGATIVE_INFINITY;
  /** Unanswered pings for other nodes, by local sequence number. BOUNDED by {@link RELAYS_MAX}. */
  readonly #relays = new Map<number, Relay>();

  constructor(parts: ProberParts) {
    this.#parts = parts;
    const { address, port, name: node } = parts.self;
    this.#source = { address, port, node };
    this.#sequence = parts.firstSequence;
  }

  /** True while a SWIM probe is in progress. Only one probe runs at a time. */
  get busy(): boolean {
    return this.#probe !== undefined;
  }

  get lossAtMs(): number {
    return this.#lossAtMs;
  }

  /** Starts to probe the next live member in probe order, if any. */
  begin(nowMs: number): ProbeAction[] {
    const { tuning, table, awareness, self } = this.#parts;
    const member = table.nextOnRing(
      ({ name, state }) => name !== self.name && (state === 'alive' || state === 'suspect'),
    );
    if (member === undefined) return [];
    const { name, address, port, incarnation, versions } = member;
    const sequence = this.#nextSequence();
    const fromMs = nowMs + this.#parts.roundTripOf(name);
    this.#probe = {
      sequence,
      target: { name, address, port, incarnation },
      streamPing: tuning.streamPings && (versions[1] ?? 0) >= STREAM_PING_VERSION,
      directUntilMs: fromMs + tuning.probeTimeoutMs,
      untilMs: fromMs + awareness.scale(tuning.probeIntervalMs),
      phase: 'direct',
      nacksExpected: 0,
      nacks: 0,
    };
    const messages: Message[] = [{ kind: 'ping', sequence, node: name, source: this.#source }];
    if (member.state === 'suspect' && tuning.buddySystem) {
      // Notify the suspect so that it can refute in time (Lifeguard's buddy system).
      messages.push({ kind: 'suspect', incarnation, node: name, from: self.name });
    }
    return [{ kind: 'send', to: { address, port }, node: name, messages }];
  }

  /** Handles the timeouts of the current SWIM probe and of pings sent on behalf of other nodes. */
  expire(nowMs: number): ProbeAction[] {
    const actions: ProbeAction[] = [];
    for (const [sequence, relay] of this.#relays) {
      if (relay.untilMs > nowMs) continue;
      this.#relays.delete(sequence);
      if (relay.nackWanted) actions.push(answer(relay, 'nack'));
    }
    const probe = this.#probe;
    if (probe?.phase === 'direct' && probe.directUntilMs <= nowMs) {
      actions.push(...this.#goIndirect(probe, nowMs));
    }
    if (probe !== undefined && probe.untilMs <= nowMs) actions.push(this.#fail(probe));
    return actions;
  }

  /** Completes this node's probe, or forwards the ack to the node that asked for the ping. */
  ack({ sequence }: Ack): ProbeAction[] {
    if (this.#probe?.sequence === sequence) {
      this.#probe = undefined;
      this.#parts.awareness.apply(-1);
      return [];
    }
    const relay = this.#relays.get(sequence);
    this.#relays.delete(sequence);
    return relay === undefined ? [] : [answer(relay, 'ack')];
  }

  nack({ sequence }: Nack): void {
    const probe = this.#probe;
    if (probe?.sequence === sequence && probe.nacks < probe.nacksExpected) probe.nacks++;
  }

  /** Pings a member for another node. Returns undefined if too many such pings are pending. */
  relay(request: IndirectPing, from: PeerAddress, nowMs: number): ProbeAction[] | undefined {
    if (this.#relays.size >= RELAYS_MAX) return undefined;
    const { tuning, roundTripOf } = this.#parts;
    const { node } = request;
    const sequence = this.#nextSequence();
    this.#relays.set(sequence, {
      origin: request.source ?? { ...from, node: '' },
      sequence: request.sequence,
      nackWanted: request.nackWanted,
      untilMs: nowMs + tuning.probeTimeoutMs + roundTripOf(node),
    });
    const ping: Ping = { kind: 'ping', sequence, node, source: this.#source };
    return [{ kind: 'send', to: request.target, node, messages: [ping] }];
  }

  nextDeadlineMs(): number {
    let relayMs = Number.POSITIVE_INFINITY;
    for (const { untilMs } of this.#relays.values()) relayMs = Math.min(relayMs, untilMs);
    if (this.#probe === undefined) return relayMs;
    const { phase, directUntilMs, untilMs } = this.#probe;
    return Math.min(relayMs, phase === 'direct' ? directUntilMs : untilMs);
  }

  #goIndirect(probe: Probe, nowMs: number): ProbeAction[] {
    probe.phase = 'indirect';
    this.#lossAtMs = nowMs;
    const { tuning, table, self, roundTripOf } = this.#parts;
    const { target, sequence } = probe;
    const helpers = table.pick(
      tuning.indirectChecks,
      ({ name, state }) => name !== self.name && name !== target.name && state === 'alive',
    );
    // A helper's way to the target is at most as long as the way through this node.
    const names = [target, ...helpers].map(({ name }) => name);
    probe.untilMs += roundTripOf(target.name) + 2 * farthestMs(names, roundTripOf);
    const actions = helpers.map((helper): ProbeAction => {
      const nackWanted = understands(helper, NACK_VERSION);
      if (nackWanted) probe.nacksExpected++;
      const request: IndirectPing = {
        kind: 'indirectPing',
        sequence,
        nackWanted,
        source: this.#source,
        node: target.name,
        target: { address: target.address, port: target.port },
      };
      const to = { address: helper.address, port: helper.port };
      return { kind: 'send', to, node: helper.name, messages: [request] };
    });
    const timeoutMs = probe.untilMs - nowMs;
    if (probe.streamPing && timeoutMs > 0) {
      const ping: Ping = { kind: 'ping', sequence, node: target.name, source: this.#source };
      actions.push({ kind: 'streamPing', to: target, ping, timeoutMs });
    }
    return actions;
  }

  #fail(probe: Probe): ProbeAction {
    this.#probe = undefined;
    const missing = probe.nacksExpected - probe.nacks;
    // Each missing nack costs a point of health. If none was requested, the probe costs one.
    this.#parts.awareness.apply(probe.nacksExpected > 0 ? missing : 1);
    return { kind: 'suspect', node: probe.target.name, incarnation: probe.target.incarnation };
  }

  #nextSequence(): number {
    this.#sequence = (this.#sequence + 1) >>> 0;
    return this.#sequence;
  }
}

function answer({ origin, sequence }: Relay, kind: 'ack' | 'nack'): ProbeAction {
  const { address, port, node } = origin;
  return { kind: 'send', to: { address, port }, node, messages: [{ kind, sequence }] };
}

function understands(member: Member, version: number): boolean {
  return (member.versions[1] ?? 0) >= version;
}
