import { readdir, rm } from 'node:fs/promises';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { join } from 'node:path';
import { type Duplex, pipeline } from 'node:stream';
import type { Log } from '../../core/capabilities.ts';
import { REQUEST_ROUND_TRIPS, type RoundTripOf } from '../../core/distance.ts';
import { Serial } from '../../core/serial.ts';
import { SYSTEM_CLOCK } from '../../io/system.ts';
import {
  CLIENT_SOCKET,
  hasSockets,
  makeSocketDirectory,
  peerSocket,
  SOCKETS_INTERVAL_MS,
} from './peer-socket.ts';

/** Timeout on a LAN, shorter than etcd's own timeout of 1.75 s (etcdserver/config.go, peerDialTimeout). */
const CONNECT_TIMEOUT_MS = 1_000;
/**
 * Minimum delay between attempts to open a tunnel to an unreachable etcd peer. etcd itself retries
 * 10 times per second on each of several connections. Retries during the delay fail without network
 * traffic.
 */
const RETRY_MS = 250;
/**
 * Maximum number of unfinished attempts to reach an unreachable etcd peer. Further TLS handshakes
 * would only queue up on a peer that lacks CPU time.
 */
const ATTEMPTS_MAX = 6;
/** Timeout for etcd to use a tunnel that opened after {@link CONNECT_TIMEOUT_MS}. */
const SPARE_MS = 1_000;
/** etcd never uses one direction alone, so the other one closes soon or never. */
const HALF_OPEN_MS = 5_000;
/**
 * Timeout for an idle outgoing etcd peer connection. Active connections carry three heartbeats in
 * this time. etcd applies this timeout to TCP but not to Unix sockets (rafthttp, ConnReadTimeout).
 * Without the timeout, a peer would stay unreachable after a partition until TCP retransmits.
 */
const SILENCE_MS = 5_000;
/**
 * Maximum expected time for which etcd refuses membership changes after a peer reconnects. The
 * value is etcd's HealthInterval (etcdserver/server.go) plus 3 s.
 */
const UNHEALTHY_MS = 8_000;
/**
 * Maximum number of etcd peer connections. etcd uses about six for each of at most eight peers
 * (embed/etcd.go, reservedInternalFDNum).
 */
const CONNECTIONS_MAX = 128;
/** Event listeners per tunnel stream: enough for two `pipeline` calls, TLS and HTTP. */
const LISTENERS_MAX = 40;

export interface PeerTunnelsOptions {
  /** The working directory of this host's member of etcd. */
  readonly socketDirectory: string;
  readonly name: string;
  /**
   * Opens a tunnel for etcd traffic to another manager, which passes the stream to its
   * {@link PeerTunnels.accept}. Must settle, also if the manager never responds.
   */
  readonly connect: (peer: string) => Promise<Duplex>;
  readonly roundTripOf?: RoundTripOf;
  readonly log: Log;
}

/** Local Unix socket through which etcd reaches one peer. */
interface PeerListener {
  readonly server: Server;
  /** True unless the last attempt to connect to the etcd peer failed. */
  isReachable: boolean;
  /** Earliest time for the next connection attempt while the etcd peer is unreachable. */
  retryAtMs: number;
  /** Number of unfinished connection attempts, including those that etcd no longer waits for. */
  attempts: number;
  /** Tunnels that opened too late for their connection. The set is BOUNDED by CONNECTIONS_MAX. */
  readonly spares: Set<Duplex>;
}

/**
 * Tunnels for etcd's peer connections between managers. etcd reaches each peer through a local Unix
 * socket, so it needs no addresses or certificates. If a peer is unreachable, the tunnel closes
 * etcd's connection.
 */
export class PeerTunnels {
  readonly #options: PeerTunnelsOptions;
  readonly #listeners = new Map<string, PeerListener>();
  /**
   * Streams of all open tunnels between etcd peers. The number of tunnels is BOUNDED by
   * CONNECTIONS_MAX per peer, plus CONNECTIONS_MAX for all incoming connections.
   */
  readonly #streams = new Set<Duplex>();
  /** Connections of this host's etcd member to its peers. */
  readonly #outgoing = new Set<Socket>();
  #accepted = 0;
  /** Time since which etcd considers a peer down. See {@link PeerTunnels.noteHealth}. */
  #unhealthySinceMs: number | undefined;
  readonly #changes = new Serial();
  #peers: readonly string[] = [];
  readonly #timer: NodeJS.Timeout;
  #isClosed = false;

  constructor(options: PeerTunnelsOptions) {
    this.#options = options;
    this.#timer = setInterval(() => void this.#restore(), SOCKETS_INTERVAL_MS).unref();
  }

  /**
   * Sets the members that need a socket, which may include this host's. Connections to removed
   * members stay open. Throws a RangeError if `socketDirectory` is too long for a socket.
   */
  setPeers(names: readonly string[]): Promise<void> {
    this.#peers = names;
    return this.#changes.run(() => this.#setPeers(names));
  }

  /** Accepts a tunnel from another manager and connects the tunnel to the local etcd member. */
  accept(stream: Duplex): void {
    stream.on('error', () => {}); // The 'close' handler cleans up after a stream error.
    if (this.#isClosed || this.#accepted >= CONNECTIONS_MAX) {
      stream.destroy();
      return;
    }
    this.#accepted += 1;
    stream.once('close', () => {
      this.#accepted -= 1;
    });
    const socket = connect({ path: this.#path(this.#options.name), allowHalfOpen: true });
    this.#join(stream, socket);
  }

  /**
   * Records whether etcd refused a membership change because it considers a peer down. If the
   * refusals persist, closes the outgoing peer connections so that etcd reconnects.
   *
   * A late failure of a Raft message can make etcd mark a working peer as down. Only a new
   * connection clears that mark (rafthttp, `peerStatus`).
   */
  noteHealth(isHealthy: boolean): void {
    if (isHealthy) {
      this.#unhealthySinceMs = undefined;
      return;
    }
    const nowMs = SYSTEM_CLOCK.nowMs();
    this.#unhealthySinceMs ??= nowMs;
    if (nowMs - this.#unhealthySinceMs < UNHEALTHY_MS) return;
    this.#unhealthySinceMs = undefined;
    this.#options.log.info({}, 'etcd considers a manager down: reconnecting to all managers');
    for (const socket of this.#outgoing) socket.destroy();
  }

  /** Closes all tunnels and removes their Unix sockets. etcd then considers all peers down. */
  async close(): Promise<void> {
    this.#isClosed = true;
    clearInterval(this.#timer);
    for (const stream of this.#streams) stream.destroy();
    await this.setPeers([]);
  }

  /** Recreates deleted socket files, without which etcd cannot reach its peers. Never rejects. */
  async #restore(): Promise<void> {
    const { socketDirectory: directory, name: own, log } = this.#options;
    const peers = this.#peers.filter((name) => name !== own);
    await this.#changes.idle;
    if (this.#isClosed || (await hasSockets(directory, peers.map(peerSocket)))) return;
    log.warn({ directory }, 'etcd tunnel sockets are missing: recreating them');
    await this.setPeers(this.#peers).catch((error: unknown) => {
      log.error({ error: String(error) }, 'cannot create the etcd tunnel sockets');
    });
  }

  async #setPeers(names: readonly string[]): Promise<void> {
    const { name: own, socketDirectory } = this.#options;
    const wanted = new Set(this.#isClosed ? [] : names.filter((name) => name !== own));
    for (const [name, { server }] of this.#listeners) {
      if (wanted.has(name) && (await hasSockets(socketDirectory, [peerSocket(name)]))) continue;
      this.#listeners.delete(name);
      server.close();
    }
    if (this.#isClosed) return;
    await makeSocketDirectory(socketDirectory, own);
    await this.#removeStale();
    for (const name of wanted) if (!this.#listeners.has(name)) await this.#listen(name);
  }

  /** Removes stale socket files that a killed agent left behind. */
  async #removeStale(): Promise<void> {
    const { socketDirectory, name } = this.#options;
    const used = new Set([name, ...this.#listeners.keys()].map(peerSocket).concat(CLIENT_SOCKET));
    for (const file of await readdir(socketDirectory)) {
      if (file.endsWith(peerSocket('')) && !used.has(file)) await rm(join(socketDirectory, file));
    }
  }

  async #listen(name: string): Promise<void> {
    const server = createServer({ allowHalfOpen: true, pauseOnConnect: true });
    server.maxConnections = CONNECTIONS_MAX;
    const listener: PeerListener = {
      server,
      isReachable: true,
      retryAtMs: 0,
      attempts: 0,
      spares: new Set(),
    };
    server.on('connection', (socket) => void this.#carry(socket, name, listener));
    await new Promise<void>((resolve, reject) => {
      server.once('error', reject);
      server.listen(this.#path(name), resolve);
    });
    this.#listeners.set(name, listener);
  }

  /** Forwards a connection from etcd to the named peer. Never rejects. */
  async #carry(socket: Socket, name: string, listener: PeerListener): Promise<void> {
    const { log } = this.#options;
    const nowMs = SYSTEM_CLOCK.nowMs();
    socket.on('error', () => {}); // The 'close' handler cleans up after a socket error.
    const spare = takeSpare(listener);
    const mustWait = nowMs < listener.retryAtMs || listener.attempts >= ATTEMPTS_MAX;
    if (spare === undefined && !listener.isReachable && mustWait) {
      socket.destroy();
      return;
    }
    listener.retryAtMs = nowMs + RETRY_MS;
    this.#hold(socket);
    this.#outgoing.add(socket);
    socket.once('close', () => this.#outgoing.delete(socket));
    try {
      const stream = spare ?? (await this.#reach(name, listener));
      if (!listener.isReachable) log.info({ peer: name }, 'a manager is reachable again');
      listener.isReachable = true;
      socket.setTimeout(SILENCE_MS, () => socket.destroy());
      this.#join(socket, stream);
    } catch (error) {
      if (listener.isReachable) log.warn({ peer: name, error }, 'a manager cannot be reached');
      listener.isReachable = false;
      socket.destroy();
    }
  }

  /**
   * Connects to the manager of an etcd peer, with a timeout. A late tunnel serves etcd's next
   * connection. Otherwise a slow peer would never be reached.
   */
  async #reach(name: string, listener: PeerListener): Promise<Duplex> {
    const { promise: late, reject } = Promise.withResolvers<never>();
    const roundTripMs = this.#options.roundTripOf?.(name) ?? 0;
    const timeoutMs = CONNECT_TIMEOUT_MS + REQUEST_ROUND_TRIPS * roundTripMs;
    let isLate = false;
    const timer = setTimeout(() => {
      isLate = true;
      reject(new Error(`No connection within ${timeoutMs} ms`));
    }, timeoutMs);
    listener.attempts += 1;
    const connecting = this.#options
      .connect(name)
      .finally(() => {
        listener.attempts -= 1;
      })
      .then((stream) => {
        stream.on('error', () => {}); // The 'close' handler cleans up after a stream error.
        if (isLate) this.#keepSpare(stream, listener);
        return stream;
      });
    try {
      return await Promise.race([connecting, late]);
    } finally {
      clearTimeout(timer);
    }
  }

  #keepSpare(stream: Duplex, { spares }: PeerListener): void {
    this.#hold(stream);
    spares.add(stream);
    setTimeout(() => spares.delete(stream) && stream.destroy(), SPARE_MS).unref();
  }

  /** Pipes both ways. Each direction can close separately, and an error closes both. */
  #join(one: Duplex, other: Duplex): void {
    for (const stream of [one, other]) this.#hold(stream);
    let timer: NodeJS.Timeout | undefined;
    const end = (): void => {
      clearTimeout(timer);
      one.destroy();
      other.destroy();
    };
    const onDone = (error: Error | null | undefined): void => {
      if (error || timer !== undefined) end();
      else timer = setTimeout(end, HALF_OPEN_MS).unref();
    };
    pipeline(one, other, onDone);
    pipeline(other, one, onDone);
  }

  #hold(stream: Duplex): void {
    if (this.#isClosed || stream.destroyed) {
      stream.destroy();
      return;
    }
    if (this.#streams.has(stream)) return;
    this.#streams.add(stream);
    stream.setMaxListeners(LISTENERS_MAX);
    stream.once('close', () => this.#streams.delete(stream));
  }

  #path(name: string): string {
    return join(this.#options.socketDirectory, peerSocket(name));
  }
}

function takeSpare({ spares }: PeerListener): Duplex | undefined {
  const spare = [...spares].find((stream) => !stream.destroyed);
  if (spare !== undefined) spares.delete(spare);
  return spare;
}
