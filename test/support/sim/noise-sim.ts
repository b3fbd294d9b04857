import type { Clock } from '../../../src/core/capabilities.ts';
import { formatIpPort, type Ip } from '../../../src/core/net/ip.ts';
import { KEY_BYTES, type KeyPair } from '../../../src/dataplane/noise/crypto.ts';
import type { Keypair } from '../../../src/dataplane/noise/keypairs.ts';
import { SecureChannels } from '../../../src/dataplane/noise/secure-channels.ts';
import type {
  Endpoint,
  HandshakeDrop,
  SecureEffect,
} from '../../../src/dataplane/noise/secure-effects.ts';
import type { PeerSpec, SessionActivity } from '../../../src/dataplane/noise/secure-peer.ts';
import { NODE_NOISE_CRYPTO as crypto } from '../../../src/dataplane/secure/noise-crypto.ts';
import { seededRandom } from '../seed.ts';

const PORT = 4789;
const START_EPOCH_MS = 1_790_000_000_000;
const SECOND_MS = 1_000;

interface Session {
  readonly peerId: string;
  readonly keypair: Keypair;
  isConfirmed: boolean;
  sent: number;
  received: number;
  keepalivesSent: number;
  keepalivesReceived: number;
}

/**
 * Simulated node: the secure channels under test and a fake data plane. The fake follows the
 * session rules but carries no payload.
 */
export class SimNode {
  readonly id: string;
  readonly keys: KeyPair;
  channels: SecureChannels;
  /** Reasons for the handshake messages that this node dropped, in order. */
  readonly drops: HandshakeDrop[] = [];
  /** All effects of this node's secure channels, in order. */
  readonly log: SecureEffect[] = [];
  readonly sessions: Map<number, Session> = new Map();
  /** Current session for sending data, by peer ID. */
  readonly sending: Map<string, Session> = new Map();
  endpoint: Endpoint;

  constructor(id: string, address: Ip, sim: NoiseSim, seed: number) {
    this.id = id;
    const random = seededRandom(seed);
    this.keys = crypto.keyPair(random.bytes(KEY_BYTES));
    this.endpoint = { address, port: PORT };
    this.channels = new SecureChannels({
      identity: { crypto, staticKeys: this.keys, prologue: new Uint8Array() },
      clock: sim.clock,
      random,
      timestampFloorMs: 0,
    });
  }

  get spec(): PeerSpec {
    return { id: this.id, publicKey: this.keys.publicKey, endpoint: this.endpoint };
  }
}

/** Simulated network without delay, on a clock that the test advances. */
export class NoiseSim {
  #nowMs = 0;
  readonly clock: Clock = {
    nowMs: () => this.#nowMs,
    epochMs: () => START_EPOCH_MS + this.#nowMs,
  };
  readonly nodes: SimNode[] = [];
  /** Hook that returns true for each datagram that the network must drop. */
  loses: (from: SimNode, to: SimNode | undefined, bytes: Uint8Array) => boolean = () => false;
  readonly #wire: { from: SimNode; at: Endpoint; to: Endpoint; bytes: Uint8Array }[] = [];

  /** @param count - Number of nodes. Every node has all other nodes as peers. */
  constructor(count: number, seed = 1) {
    for (let index = 0; index < count; index += 1) {
      this.nodes.push(new SimNode(`n${index}`, 0x0a00_0001 + index, this, seed + index));
    }
    for (const node of this.nodes) this.introduce(node, this.nodes);
  }

  /** Sets the peers of `node`. */
  introduce(node: SimNode, others: readonly SimNode[]): void {
    const peers = others.filter((other) => other !== node).map((other) => other.spec);
    this.perform(node, node.channels.setPeers(peers));
  }

  /**
   * Executes the effects of a node's secure channels. Handshake datagrams wait in a queue until
   * {@link deliver}.
   */
  perform(node: SimNode, effects: readonly SecureEffect[]): void {
    node.log.push(...effects);
    for (const effect of effects) {
      switch (effect.kind) {
        case 'send':
          this.#wire.push({ from: node, at: node.endpoint, to: effect.to, bytes: effect.bytes });
          break;
        case 'install':
          install(node, effect.peerId, effect.keypair, effect.isConfirmed);
          break;
        case 'remove':
          remove(node, effect.peerId, effect.localIndex);
          break;
        case 'keepalive':
          this.send(node, this.node(effect.peerId), true);
          break;
        case 'drop':
          node.drops.push(effect.reason);
          break;
        default:
          break;
      }
    }
  }

  /** Delivers queued datagrams until the queue is empty. */
  deliver(): void {
    for (let next = this.#wire.shift(); next !== undefined; next = this.#wire.shift()) {
      const { from, at, to, bytes } = next;
      const key = formatIpPort(to.address, to.port);
      const target = this.nodes.find(
        ({ endpoint }) => formatIpPort(endpoint.address, endpoint.port) === key,
      );
      if (this.loses(from, target, bytes) || target === undefined) continue;
      this.perform(target, target.channels.receive(at, bytes));
    }
  }

  /**
   * Sends data or a keepalive, as the data plane would. Requests a session instead if none exists.
   *
   * @returns true if the message arrived and passed authentication
   */
  send(from: SimNode, to: SimNode, isEmpty = false): boolean {
    const session = from.sending.get(to.id);
    if (session === undefined) {
      this.perform(from, from.channels.wantSession(to.id));
      return false;
    }
    if (isEmpty) session.keepalivesSent += 1;
    else session.sent += 1;
    if (this.loses(from, to, Uint8Array.of(4))) return false;
    return this.#receive(to, from, session.keypair, isEmpty);
  }

  #receive(node: SimNode, from: SimNode, keypair: Keypair, isEmpty: boolean): boolean {
    const session = node.sessions.get(keypair.remoteIndex);
    if (session === undefined) return false;
    if (Buffer.compare(session.keypair.receiveKey, keypair.sendKey) !== 0) return false;
    if (isEmpty) session.keepalivesReceived += 1;
    else session.received += 1;
    const { localIndex } = session.keypair;
    if (!session.isConfirmed) {
      session.isConfirmed = true;
      node.sending.set(session.peerId, session);
      this.perform(node, node.channels.confirmed(localIndex));
    }
    this.perform(node, node.channels.moved(localIndex, from.endpoint.address));
    return true;
  }

  /** Advances time in steps of one second and calls `each` after every step. */
  run(seconds: number, each: () => void = () => {}): void {
    for (let second = 0; second < seconds; second += 1) {
      this.advance(SECOND_MS);
      each();
      this.deliver();
    }
  }

  /**
   * Advances the clock, reports each node's session activity, runs the due timers, and delivers the
   * resulting datagrams.
   */
  advance(ms: number): void {
    this.#nowMs += ms;
    for (const node of this.nodes) {
      this.perform(node, node.channels.active(takeActivities(node)));
      this.perform(node, node.channels.tick());
    }
    this.deliver();
  }

  node(id: string): SimNode {
    const found = this.nodes.find((node) => node.id === id);
    if (found === undefined) throw new Error(`no node ${id}`);
    return found;
  }
}

function install(node: SimNode, peerId: string, keypair: Keypair, isConfirmed: boolean): void {
  const counts = { sent: 0, received: 0, keepalivesSent: 0, keepalivesReceived: 0 };
  const session: Session = { peerId, keypair, isConfirmed, ...counts };
  node.sessions.set(keypair.localIndex, session);
  if (isConfirmed) node.sending.set(peerId, session);
}

function remove(node: SimNode, peerId: string, localIndex: number): void {
  if (node.sending.get(peerId)?.keypair.localIndex === localIndex) node.sending.delete(peerId);
  node.sessions.delete(localIndex);
}

function takeActivities(node: SimNode): SessionActivity[] {
  const activities = Array.from(node.sessions, ([localIndex, session]) => {
    const { sent, received, keepalivesSent, keepalivesReceived } = session;
    Object.assign(session, { sent: 0, received: 0, keepalivesSent: 0, keepalivesReceived: 0 });
    return { localIndex, sent, received, keepalivesSent, keepalivesReceived };
  });
  return activities.filter(
    (a) => a.sent + a.received + a.keepalivesSent + a.keepalivesReceived > 0,
  );
}
