import type { RemoteInfo, Socket as UdpSocket } from 'node:dgram';
import { once } from 'node:events';
import { isIPv6, type Server, type Socket } from 'node:net';
import type { Clock, Log } from '../../core/capabilities.ts';
import { errorText, operationFailed } from '../../core/coded-error.ts';
import type {
  AskEffect,
  Effect,
  GossipEvent,
  PushPullEffect,
  StreamPingEffect,
} from '../../gossip/effects.ts';
import type { Gossip } from '../../gossip/gossip.ts';
import { formatPeer, type PeerAddress } from '../../gossip/peer-address.ts';
import type { StreamDrop, StreamMessage, StreamReader } from '../../gossip/push-pull.ts';
import { REFUSALS } from '../../gossip/stream-envelope.ts';
import { ConnectionLimit } from '../../io/http/connection-limit.ts';
import { type Network, SYSTEM_NETWORK } from '../../io/linux/network.ts';
import { swarmPortAdvice } from '../../protocol/options/swarm-migration.ts';

/** Maximum number of inbound TCP connections (memberlist `maxPushPullRequests`). */
const STREAMS_IN_MAX = 128;
/** Maximum number of outbound TCP connections. memberlist has no such limit. */
const STREAMS_OUT_MAX = 64;
/** Node.js fires a timer up to this much early, which would cost a second wake-up. */
const TIMER_SLACK_MS = 1;

/** Maximum total size of the partly received messages on all gossip TCP connections. */
const STREAMS_BYTES_MAX = 128 * 1_024 * 1_024;

/** First byte of a TLS handshake (RFC 8446 section 5.1). No memberlist message has this type. */
const TLS_HANDSHAKE = 22;

/** Translation between the members' advertised addresses and those of their direct paths. */
export interface GossipRoutes {
  reach(advertised: string): string;
  advertisedOf(source: string): string;
}

const NO_ROUTES: GossipRoutes = { reach: (to) => to, advertisedOf: (from) => from };

export interface GossipTransportDeps {
  readonly network?: Network | undefined;
  readonly routes?: GossipRoutes | undefined;
  readonly gossip: Gossip;
  readonly clock: Clock;
  readonly log: Log;
}

export interface GossipTransportOptions {
  /** The default is the advertised address. */
  readonly bindAddress?: string;
  /** Called for each event, in order, after the protocol state is updated. Must not throw. */
  readonly onEvent: (event: GossipEvent) => void;
  /** Takes over an inbound connection that begins with a TLS handshake, which is still unread. */
  readonly onTls?: (socket: Socket) => void;
}

/** Reason why no message could be read from a TCP connection. Each has its own counter. */
type StreamFault = StreamDrop | 'closed' | 'timeout' | 'no-memory' | 'tls';

interface StreamReading {
  /** New message parser for this gossip TCP connection. Each parser reads exactly one message. */
  readonly reader: StreamReader;
  /** Timeout for the complete message. Bytes that trickle in do not extend it. */
  readonly timeoutMs: number;
  readonly budget: StreamBudget;
  /** Selects the failures that leave the connection open for an error response. */
  readonly keepRefused?: (reason: StreamFault) => boolean;
  /** True if a connection that begins with a TLS handshake stays open and unread. */
  readonly allowsTls?: boolean;
}

/**
 * UDP socket, TCP server and timer of one {@link Gossip} state machine. The transport makes no
 * protocol decisions. Invalid input never throws: the transport counts and drops it.
 */
export class GossipTransport {
  readonly #gossip: Gossip;
  readonly #network: Network;
  readonly #routes: GossipRoutes;
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #options: GossipTransportOptions;
  readonly #budget = new StreamBudget();
  /** Errors by reason. The map is BOUNDED by the fixed set of reasons. */
  readonly #counters = new Map<string, number>();
  /** Open inbound gossip TCP connections. Each counts as idle, because a peer needs only moments. */
  readonly #streamsIn = new ConnectionLimit({ connectionsMax: STREAMS_IN_MAX }, () =>
    this.#count('streams_in_full'),
  );
  /**
   * Open outbound gossip TCP connections, keyed by request type and peer. The key prevents
   * duplicate requests to a hung peer. The map is BOUNDED by {@link STREAMS_OUT_MAX}.
   */
  readonly #streamsOut = new Map<string, Socket>();
  #udp: UdpSocket | undefined;
  #server: Server | undefined;
  #timer: NodeJS.Timeout | undefined;
  #timerAtMs = Number.POSITIVE_INFINITY;
  /** Callbacks by request ID. The map is BOUNDED by the pending confirmation requests. */
  readonly #settling = new Map<number, (missing: readonly string[]) => void>();
  #left: Promise<void> | undefined;
  #onLeft: (() => void) | undefined;

  constructor(deps: GossipTransportDeps, options: GossipTransportOptions) {
    this.#gossip = deps.gossip;
    this.#network = deps.network ?? SYSTEM_NETWORK;
    this.#routes = deps.routes ?? NO_ROUTES;
    this.#clock = deps.clock;
    this.#log = deps.log;
    this.#options = options;
  }

  /** Binds the UDP and TCP sockets and starts the protocol. A failure leaves no socket open. */
  async start(): Promise<void> {
    const { address, port } = this.#gossip.config;
    const host = this.#options.bindAddress ?? address;
    const udp = this.#network.udpSocket(isIPv6(host) ? 'udp6' : 'udp4');
    const server = this.#network.tcpServer((socket) => this.#accept(socket));
    this.#udp = udp;
    this.#server = server;
    try {
      udp.bind(port, host);
      await once(udp, 'listening');
      server.listen(port, host);
      await once(server, 'listening');
    } catch (error) {
      await this.close();
      const cause = errorText(error);
      const isTaken = (error as NodeJS.ErrnoException).code === 'EADDRINUSE';
      const advice = isTaken ? swarmPortAdvice(port) : '';
      throw operationFailed(`Cannot listen for gossip on ${host} port ${port}: ${cause}${advice}`, {
        cause: error,
      });
    }
    udp.on('message', (bytes, from) => this.#receive(bytes, from));
    udp.on('error', (error) => this.#fault('udp_socket', error));
    server.on('error', (error) => this.#fault('tcp_socket', error));
    this.#arm();
  }

  /** Joins through the seeds, and retries while no other member is known. Follows `start`. */
  join(seeds: readonly PeerAddress[]): void {
    this.#perform(this.#gossip.join(seeds, this.#clock.nowMs()));
  }

  /** Tries the seeds at once, including those that did not respond before. */
  seek(seeds: readonly PeerAddress[]): void {
    this.#perform(this.#gossip.seek(seeds, this.#clock.nowMs()));
  }

  /** See {@link Gossip.ban}. */
  ban(names: readonly string[]): void {
    this.#perform(this.#gossip.ban(names, this.#clock.nowMs()));
  }

  /** Gossips changes of this node's endpoints to the other members, now or after a short delay. */
  announce(): void {
    this.#perform(this.#gossip.announce(this.#clock.nowMs()));
  }

  /**
   * Waits until all live nodes confirm the endpoint changes of this node and of `nodes`, or until a
   * timeout. Returns the names of the nodes that have not confirmed.
   */
  requestConfirmation(nodes: readonly string[]): Promise<readonly string[]> {
    const { effects, id } = this.#gossip.requestConfirmation(nodes, this.#clock.nowMs());
    return new Promise((resolve) => {
      this.#settling.set(id, resolve);
      this.#perform(effects);
    });
  }

  /** Tells a peer that this node has applied the endpoint changes that it asked about. */
  confirm(asked: Parameters<Gossip['confirm']>[0]): void {
    this.#perform(this.#gossip.confirm(asked));
  }

  /** Broadcasts this node's departure. Resolves when it has been retransmitted often enough. */
  leave(): Promise<void> {
    if (this.#left === undefined) {
      this.#left = new Promise((resolve) => {
        this.#onLeft = resolve;
      });
      this.#perform(this.#gossip.leave(this.#clock.nowMs()));
    }
    return this.#left;
  }

  /** Closes all connections and releases the port. Safe at any time, and more than once. */
  async close(): Promise<void> {
    clearTimeout(this.#timer);
    const { udp, server } = { udp: this.#udp, server: this.#server };
    this.#udp = undefined;
    this.#server = undefined;
    this.#streamsIn.closeAll();
    for (const socket of this.#streamsOut.values()) socket.destroy();
    this.#onLeft?.();
    for (const resolve of this.#settling.values()) resolve([]);
    this.#settling.clear();
    await Promise.all([
      new Promise<void>((resolve) => (udp === undefined ? resolve() : udp.close(resolve))),
      new Promise<void>((resolve) =>
        server?.listening ? server.close(() => resolve()) : resolve(),
      ),
    ]);
  }

  /** See {@link Gossip.sendDirect}. */
  sendDirect(to: PeerAddress, payload: Uint8Array): void {
    this.#perform(this.#gossip.sendDirect(to, payload));
  }

  /** See {@link Gossip.ping}. */
  ping(name: string, sequence: number): void {
    this.#perform(this.#gossip.ping(name, sequence));
  }

  counters(): Record<string, number> {
    return { ...this.#gossip.counters(), ...Object.fromEntries(this.#counters) };
  }

  /** Also passes each received UDP packet to `listener`, until the result is called. */
  watchPackets(listener: (bytes: Uint8Array) => void): () => void {
    const udp = this.#udp?.on('message', listener);
    return () => void udp?.off('message', listener);
  }

  #receive(bytes: Uint8Array, { address, port }: RemoteInfo): void {
    const from = { address: this.#routes.advertisedOf(address), port };
    this.#perform(this.#gossip.packet(bytes, from, this.#clock.nowMs()));
  }

  #perform(effects: readonly Effect[]): void {
    for (const effect of effects) {
      if (effect.kind === 'send') this.#send(effect.to, effect.bytes);
      else if (effect.kind === 'event') this.#report(effect.event);
      else if (effect.kind === 'pushPull') void this.#pushPull(effect);
      else if (effect.kind === 'ask') void this.#ask(effect);
      else void this.#streamPing(effect);
    }
    this.#arm();
  }

  #report(event: GossipEvent): void {
    if (event.kind === 'leaveFinished') this.#onLeft?.();
    if (event.kind === 'settled') {
      this.#settling.get(event.id)?.(event.missing);
      this.#settling.delete(event.id);
    }
    this.#options.onEvent(event);
  }

  #send(to: PeerAddress, bytes: Uint8Array): void {
    // Gossip treats a failed UDP send like any other lost packet.
    this.#udp?.send(bytes, to.port, this.#routes.reach(to.address), (error) => {
      if (error !== null) this.#count('udp_send');
    });
  }

  /** Sets the timer to the gossip protocol's next deadline. */
  #arm(): void {
    if (this.#udp === undefined) return;
    const atMs = this.#gossip.nextDeadlineMs();
    if (Math.abs(atMs - this.#timerAtMs) < TIMER_SLACK_MS) return;
    // Leave an overdue timer alone, or a steady stream of packets could postpone it forever.
    if (this.#timerAtMs <= this.#clock.nowMs()) return;
    clearTimeout(this.#timer);
    this.#timerAtMs = atMs;
    const delayMs = Math.ceil(Math.max(0, atMs - this.#clock.nowMs()));
    this.#timer = setTimeout(() => this.#tick(), delayMs + TIMER_SLACK_MS);
  }

  #tick(): void {
    this.#timerAtMs = Number.POSITIVE_INFINITY;
    this.#perform(this.#gossip.tick(this.#clock.nowMs()));
  }

  async #pushPull(effect: PushPullEffect): Promise<void> {
    const { streamTimeoutMs } = this.#gossip.tuning;
    const answer = await this.#exchange(effect.purpose, effect, streamTimeoutMs);
    if (answer?.kind === 'pushPull') {
      this.#perform(this.#gossip.pushPullReply(effect, answer, this.#clock.nowMs()));
    } else if (answer !== undefined) this.#count('stream_unexpected');
  }

  async #ask(effect: AskEffect): Promise<void> {
    const answer = await this.#exchange('ask', effect, this.#gossip.tuning.streamTimeoutMs);
    if (answer?.kind === 'user') {
      this.#perform(this.#gossip.answered(effect, answer.payload, this.#clock.nowMs()));
      return;
    }
    this.#gossip.unanswered(effect);
    if (answer !== undefined) this.#count('stream_unexpected');
  }

  async #streamPing(effect: StreamPingEffect): Promise<void> {
    const answer = await this.#exchange('ping', effect, effect.timeoutMs);
    if (answer?.kind === 'ack' && answer.sequence === effect.sequence) {
      this.#count('udp_probe_failed_tcp_worked');
      this.#perform(this.#gossip.streamAck(effect.sequence, this.#clock.nowMs()));
    } else if (answer !== undefined) this.#count('stream_unexpected');
  }

  /**
   * Sends a message over TCP and reads the response. Only one request per `kind` and peer runs at a
   * time. Without a usable response, counts the failure and returns undefined.
   */
  async #exchange(
    kind: string,
    { to, bytes }: { readonly to: PeerAddress; readonly bytes: Uint8Array },
    timeoutMs: number,
  ): Promise<StreamMessage | undefined> {
    const key = `${kind} ${formatPeer(to)}`;
    const socket = this.#open(key, to);
    if (socket === undefined) return undefined;
    const { wire } = this.#gossip;
    socket.write(wire.sealStream(bytes, 'request'));
    const reader = wire.streamReader('reply');
    const answer = await readStream(socket, { reader, timeoutMs, budget: this.#budget });
    this.#end(socket, key);
    if (this.#udp === undefined) return undefined;
    if (typeof answer === 'string') this.#streamFault(answer, to);
    else if (answer.kind === 'error') {
      this.#count('stream_refused');
      this.#log.warn({ peer: formatPeer(to), reason: answer.text }, 'peer refused an exchange');
    } else return answer;
    return undefined;
  }

  #open(key: string, to: PeerAddress): Socket | undefined {
    if (this.#udp === undefined) return undefined;
    if (this.#streamsOut.has(key) || this.#streamsOut.size >= STREAMS_OUT_MAX) {
      this.#count('streams_out_full');
      return undefined;
    }
    const socket = this.#network.connect({ host: this.#routes.reach(to.address), port: to.port });
    this.#streamsOut.set(key, socket);
    socket.on('close', () => this.#end(socket, key));
    socket.on('error', () => {}); // After a socket error, the 'close' handler cleans up.
    return socket;
  }

  /** Closes an outbound connection, so that a request with the same key can start at once. */
  #end(socket: Socket, key: string): void {
    if (this.#streamsOut.get(key) === socket) this.#streamsOut.delete(key);
    socket.destroy();
  }

  #accept(socket: Socket): void {
    socket.on('error', () => {}); // The 'close' handler cleans up after a socket error.
    if (this.#streamsIn.admit(socket)) void this.#serve(socket);
  }

  async #serve(socket: Socket): Promise<void> {
    const { wire, tuning } = this.#gossip;
    const timeoutMs = tuning.streamTimeoutMs;
    const address = this.#routes.advertisedOf(socket.remoteAddress ?? '');
    const peer = { address, port: socket.remotePort ?? 0 };
    const reader = wire.streamReader('request');
    const keepRefused = (reason: StreamFault): boolean => REFUSALS.has(reason);
    const budget = this.#budget;
    const { onTls } = this.#options;
    const allowsTls = onTls !== undefined;
    const request = await readStream(socket, { reader, timeoutMs, budget, keepRefused, allowsTls });
    if (this.#udp === undefined) return;
    if (request === 'tls') {
      this.#streamsIn.forget(socket);
      onTls?.(socket);
      return;
    }
    if (typeof request === 'string') this.#streamFault(request, peer);
    const reply =
      typeof request === 'string' ? wire.refusal(request) : this.#replyTo(request, peer);
    if (reply === undefined) {
      socket.destroy();
      return;
    }
    // Close the gossip connection if the peer does not read the response in time.
    const timer = setTimeout(() => socket.destroy(), timeoutMs);
    socket.on('close', () => clearTimeout(timer));
    socket.resume();
    socket.end(reply);
  }

  /** Returns the response to a TCP request in wire format, if there is one. */
  #replyTo(request: StreamMessage, { address }: PeerAddress): Uint8Array | undefined {
    const gossip = this.#gossip;
    const nowMs = this.#clock.nowMs();
    let reply: Uint8Array | undefined;
    if (request.kind === 'ping') reply = gossip.streamPong(request);
    else if (request.kind === 'user') {
      // The request lacks the sender's port. Most clusters use the same port everywhere.
      const from = { address, port: gossip.config.port };
      const taken = gossip.streamUser(request.payload, from, nowMs);
      this.#perform(taken.effects);
      if (taken.reply === undefined) return undefined;
      reply = taken.reply;
    } else if (request.kind === 'pushPull') {
      const answer = gossip.pushPullRequest(request, nowMs);
      this.#perform(answer.effects);
      reply = answer.reply;
    }
    if (reply === undefined) this.#count('stream_unexpected');
    return reply === undefined ? undefined : gossip.wire.sealStream(reply, 'reply');
  }

  #streamFault(reason: string, to: PeerAddress): void {
    this.#count(`stream_${reason.replaceAll('-', '_')}`);
    this.#log.debug({ peer: formatPeer(to), reason }, 'cannot read a message from a gossip stream');
  }

  #fault(name: string, error: Error): void {
    this.#count(name);
    this.#log.warn({ error: error.message }, 'gossip socket failed');
  }

  #count(name: string): void {
    this.#counters.set(name, (this.#counters.get(name) ?? 0) + 1);
  }
}

/** Memory budget for partly received messages, shared by all gossip TCP connections. */
class StreamBudget {
  #bytes = 0;

  /** Reserves memory, unless that would exceed the budget. */
  take(bytes: number): boolean {
    if (this.#bytes + bytes > STREAMS_BYTES_MAX) return false;
    this.#bytes += bytes;
    return true;
  }

  release(bytes: number): void {
    this.#bytes -= bytes;
  }
}

/**
 * Reads one message, or returns the reason for the failure. Never rejects. A failure destroys the
 * socket, unless `keepRefused` returns true.
 */
function readStream(
  socket: Socket,
  { reader, timeoutMs, budget, keepRefused, allowsTls = false }: StreamReading,
): Promise<StreamMessage | StreamFault> {
  return new Promise((resolve) => {
    const timer = setTimeout(() => finish('timeout'), timeoutMs);
    const onClose = (): void => finish('closed');
    const onData = (chunk: Uint8Array): void => {
      if (allowsTls && taken === 0 && chunk[0] === TLS_HANDSHAKE) {
        socket.pause().unshift(chunk);
        finish('tls');
        return;
      }
      if (!budget.take(chunk.length)) {
        finish('no-memory');
        return;
      }
      taken += chunk.length;
      const result = reader.push(chunk);
      if (result.kind === 'message') finish(result.message);
      else if (result.kind === 'drop') finish(result.reason);
    };
    let taken = 0;
    const finish = (outcome: StreamMessage | StreamFault): void => {
      clearTimeout(timer);
      socket.off('data', onData).off('end', onClose).off('close', onClose);
      budget.release(taken);
      const hasFailed = typeof outcome === 'string' && outcome !== 'tls';
      if (hasFailed && keepRefused?.(outcome) !== true) socket.destroy();
      resolve(outcome);
    };
    socket.on('data', onData).on('end', onClose).on('close', onClose);
  });
}
