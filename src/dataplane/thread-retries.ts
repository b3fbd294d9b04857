import { GATEWAY_MAC_WORDS } from '../core/net/address.ts';
import { PROTO_TCP, writeMacWords } from '../core/net/packet.ts';
import { TokenBucket } from '../core/token-bucket.ts';
import { CLIENT_SEGMENT_BYTES_MAX } from '../routing-mesh/client-segment.ts';
import type { ConnectionRecords } from '../routing-mesh/connections/connection-records.ts';
import { type FlowKey, protocolOf, scopeOf } from '../routing-mesh/connections/flow-key.ts';
import { type Counters, dropIndex, trafficIndex } from './counters.ts';
import type { HoldEvent } from './held-syns.ts';
import type { Port } from './port.ts';
import type { Switch, SwitchRetries } from './switch.ts';

/** Maximum number of segments that wait for the end of a burst. Further clients retransmit. */
const QUEUED_MAX = 512;
const SLOT_BYTES: number = Math.ceil(CLIENT_SEGMENT_BYTES_MAX / 4) * 4;
/** Size of the queue's frames, and of one frame for a held SYN. */
export const RETRY_QUEUE_BYTES: number = (QUEUED_MAX + 1) * SLOT_BYTES;

/** Rate limit and burst size of the probes that search for the backend of a connection. */
const PROBES_PER_SECOND = 10_000;
const PROBES_BURST = 40_000;

/** Maximum number of SYNs per second that go to the control thread: of one service, and of all. */
const SERVICE_HOLDS_MAX = 1_024;
const HOLDS_MAX = 2_048;
/** Number of SYNs per second that a service may hold although other services are flooded. */
const SERVICE_HOLDS_MIN = 32;
const SECOND_MS = 1_000;

const RETRIED_SYNS = trafficIndex('retried-syns');
const PROBES = trafficIndex('connection-probes');
const HOLD_LIMITED = dropIndex('hold-limited');

export interface ThreadRetriesDeps {
  readonly view: DataView;
  /** Arena offset of {@link RETRY_QUEUE_BYTES}. */
  readonly queue: number;
  readonly vswitch: Switch;
  readonly counters: Counters;
  readonly post: (event: HoldEvent) => void;
}

/**
 * A packet thread's part of retries and holding. Keeps a backend's refusal from the client, and
 * queues the refused segment for the next backend. Passes SYNs without a backend to the control
 * thread. Only the rate-limited messages to that thread allocate.
 */
export class ThreadRetries implements SwitchRetries {
  readonly #deps: ThreadRetriesDeps;
  /** Switch port and frame size of each queued segment. The last segment leaves first. */
  readonly #portIds = new Int32Array(QUEUED_MAX);
  readonly #lengths = new Uint8Array(QUEUED_MAX);
  #queued = 0;
  readonly #probes = new TokenBucket(PROBES_PER_SECOND, PROBES_BURST);
  /** SYNs of the current second by service, and services with datagrams. BOUNDED by the services. */
  readonly #holds = new Map<string, number>();
  readonly #woken = new Set<string>();
  #allHolds = 0;
  #secondStartMs = 0;

  constructor(deps: ThreadRetriesDeps) {
    this.#deps = deps;
  }

  get isEmpty(): boolean {
    return this.#queued === 0;
  }

  /** ID of the switch port whose client sent the segment that {@link take} returns next. */
  get nextPortId(): number {
    return this.#portIds[this.#queued - 1] ?? 0;
  }

  /** Moves a queued segment to the arena offset `frame`, and returns the frame's size. */
  take(frame: number): number {
    const { view, queue } = this.#deps;
    this.#queued -= 1;
    const slot = queue + this.#queued * SLOT_BYTES;
    for (let at = 0; at < SLOT_BYTES; at += 4) view.setInt32(frame + at, view.getInt32(slot + at));
    return this.#lengths[this.#queued] ?? 0;
  }

  /** Carries out the follow-up of the switch's current verdict. */
  follow(sender: Port | undefined, nowMs: number): void {
    const { vswitch, post } = this.#deps;
    const { decision, verdict } = vswitch;
    const client = decision.action === 'port' ? decision.port : undefined;
    switch (verdict.followUp) {
      case 'hold':
      case 'hold-again':
        if (sender !== undefined) this.#hold(sender, nowMs);
        return;
      case 'accepted':
        post({ kind: 'accepted', client: clientOf(verdict.client.key) });
        if (verdict.kind === 'forward') return;
        break;
      case 'retry':
        this.#repeat(client, RETRIED_SYNS);
        break;
      case 'search':
        // Without a probe, the client's next segment continues the search.
        if (this.#probes.take(nowMs)) this.#repeat(client, PROBES);
        break;
      case 'confirm':
        if (this.#probes.take(nowMs)) this.#repeat(sender, PROBES, true);
        return;
    }
    decision.keep();
  }

  /**
   * Queues the unanswered SYN of a record that needs another backend. After a pause, the client's
   * own retransmission can be many seconds away. Call between packets, with the table's lock.
   */
  repeatSyn(records: ConnectionRecords, slot: number): void {
    const client = this.#recall(records, slot);
    if (this.#deps.vswitch.verdict.client.segment.isSyn) this.#repeat(client, RETRIED_SYNS);
  }

  /**
   * Queues a keepalive for a search without an answer. A connection with the same ports at another
   * node can have taken that answer. Call like {@link repeatSyn}.
   */
  repeatSearch(records: ConnectionRecords, slot: number): void {
    this.#repeat(this.#recall(records, slot), PROBES, true);
  }

  /** Makes a record's client the current one, and returns its switch port. */
  #recall(records: ConnectionRecords, slot: number): Port | undefined {
    const { vswitch } = this.#deps;
    const { key, segment } = vswitch.verdict.client;
    records.readOriginal(slot, key);
    segment.load(records, slot);
    return vswitch.localPortOf(scopeOf(key.owner), key.source);
  }

  #repeat(client: Port | undefined, counter: number, isKeepalive = false): void {
    if (client === undefined || this.#queued === QUEUED_MAX) return;
    this.#portIds[this.#queued] = client.id;
    const start = this.#deps.queue + this.#queued * SLOT_BYTES;
    this.#lengths[this.#queued] = this.#write(client, start, isKeepalive);
    this.#queued += 1;
    this.#deps.counters.add(counter, 1);
  }

  #hold(sender: Port, nowMs: number): void {
    const { view, queue, vswitch, post } = this.#deps;
    const { key, segment, serviceId, holdMs, isRefused } = vswitch.verdict.client;
    this.#advance(nowMs);
    if (protocolOf(key.owner) !== PROTO_TCP) {
      if (!this.#woken.has(serviceId)) post({ kind: 'datagram', serviceId, holdMs });
      this.#woken.add(serviceId);
      return;
    }
    // The control thread sets the pace of its own releases.
    if (vswitch.verdict.followUp === 'hold' && !this.#admits(serviceId)) {
      vswitch.decision.toNowhere(HOLD_LIMITED);
      return;
    }
    const start = queue + QUEUED_MAX * SLOT_BYTES;
    const frame = new Uint8Array(view.buffer, view.byteOffset + start, this.#write(sender, start));
    post({
      kind: 'syn',
      client: clientOf(key),
      server: serverOf(key),
      sequence: segment.sequence,
      serviceId,
      holdMs,
      isRefused,
      portId: sender.id,
      frame: frame.slice(),
    });
    vswitch.decision.keep();
  }

  /** Starts a new second for the limits, also after a step of the clock. */
  #advance(nowMs: number): void {
    if (Math.abs(nowMs - this.#secondStartMs) < SECOND_MS) return;
    this.#secondStartMs = nowMs;
    this.#holds.clear();
    this.#woken.clear();
    this.#allHolds = 0;
  }

  #admits(serviceId: string): boolean {
    const holds = this.#holds.get(serviceId) ?? 0;
    if (holds >= (this.#allHolds < HOLDS_MAX ? SERVICE_HOLDS_MAX : SERVICE_HOLDS_MIN)) return false;
    this.#holds.set(serviceId, holds + 1);
    this.#allHolds += 1;
    return true;
  }

  /** Writes the current client's first segment as a frame from its switch port. */
  #write(client: Port, start: number, isKeepalive = false): number {
    const { view, vswitch } = this.#deps;
    const { key, segment } = vswitch.verdict.client;
    writeMacWords(view, start, GATEWAY_MAC_WORDS);
    writeMacWords(view, start + 6, client);
    return segment.write(view, start, key, isKeepalive);
  }
}

function serverOf({ owner, destination, ports }: FlowKey): string {
  return `${owner} ${destination.toIp()} ${ports & 0xffff}`;
}

function clientOf(key: FlowKey): string {
  return `${serverOf(key)} ${key.source.toIp()} ${key.ports >>> 16}`;
}
