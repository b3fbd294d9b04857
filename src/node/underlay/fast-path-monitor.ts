import type { Random } from '../../core/capabilities.ts';
import { formatIp, type Ip, isIpv6 } from '../../core/net/ip.ts';
import type { Scope } from '../../core/scope.ts';
import type { DataPlaneCommand } from '../../dataplane/commands.ts';
import {
  type BlockedAt,
  PortProber,
  type PortState,
} from '../../dataplane/fast-path/bpf/port-prober.ts';
import type { TunnelOffload } from '../../dataplane/fast-path/bpf/probe-frame.ts';
import { outerHeaderBytes } from '../../vxlan/overhead.ts';
import type { PathMtu } from '../../vxlan/path-mtu.ts';
import { PROBE_HEADER_BYTES } from '../../vxlan/path-probe.ts';

/** Maximum number of peers that one turn probes. `TURN_MS` is the minimum interval between turns. */
const PEERS_PER_TURN = 10;
const TURN_MS = 50;
/** Interval between two readings of the peers' traffic counters. */
const TRAFFIC_INTERVAL_MS = 1_000;
/**
 * Time for which a peer counts as busy after its last traffic. Covers the delay of the fast path's
 * counters, and the pauses between TCP's first retransmissions.
 */
const BUSY_MS = 3_000;
/** Interval between rounds to idle peers whose port is not open. These peers take turns. */
const IDLE_INTERVAL_MS = 3_000;

export interface MonitorDeps {
  readonly scope: Scope;
  readonly random: Random;
  readonly apply: (commands: readonly DataPlaneCommand[]) => void;
  /** Returns the number of datagrams sent to a VTEP, excluding probes. */
  readonly sentDatagrams: (address: Ip) => number;
}

export interface AnnouncedPort {
  /** Id of the node. */
  readonly node: string;
  readonly address: Ip;
  readonly port: number;
  /** True if the peer answers the probes of offloads. */
  readonly testsOffloads: boolean;
  /** Path MTU discovery of the peer, which supplies the size and the timeout of the probes. */
  readonly path: Pick<PathMtu, 'mtuBytes' | 'quality'>;
}

export interface PeerFastPath {
  /** `off` without an own port or on an encrypted path, `unsupported` if the peer announces none. */
  readonly state: PortState | 'off' | 'unsupported';
  /** Fast path port of the peer. Absent in the states `off` and `unsupported`. */
  readonly port?: number;
  readonly blockedAt?: BlockedAt;
  /** Offload without which the port would be open. */
  readonly offload?: TunnelOffload;
}

interface Peer extends AnnouncedPort {
  readonly prober: PortProber;
  testsOffloads: boolean;
  /** Number of datagrams sent to the peer as of the last reading. */
  sentDatagrams: number;
  busyUntilMs: number;
}

/** Tells the threads which fast path ports work. An open one is probed only during traffic. */
export class FastPathMonitor {
  readonly #deps: MonitorDeps;
  /** Probed peers by VTEP address. The map is BOUNDED by the number of gossip members. */
  #peers: ReadonlyMap<Ip, Peer> = new Map();
  #sequence = 0;
  #lastTurnMs = Number.NEGATIVE_INFINITY;
  #nextTurnMs = Number.POSITIVE_INFINITY;
  #nextTrafficMs = Number.NEGATIVE_INFINITY;
  #nextIdleMs = Number.NEGATIVE_INFINITY;
  #cancel: (() => void) | undefined;

  constructor(deps: MonitorDeps) {
    this.#deps = deps;
  }

  /** Replaces the set of ports. Stops using a withdrawn port, and probes a new port at once. */
  follow(ports: readonly AnnouncedPort[]): void {
    const before = this.#peers;
    this.#peers = new Map(
      ports.map((announced) => {
        const known = before.get(announced.address);
        const isSame = known?.port === announced.port && known.path === announced.path;
        if (isSame) known.testsOffloads = announced.testsOffloads;
        return [announced.address, isSame ? known : this.#newPeer(announced)];
      }),
    );
    const withdrawn = [...before.values()].filter(
      (peer) => peer.prober.state === 'open' && this.#peers.get(peer.address) !== peer,
    );
    this.#apply(withdrawn.map(({ address }) => ({ kind: 'setFastPathPort', address, port: 0 })));
    this.#scheduleTurn();
  }

  /** Processes a probe reply. Returns false if this monitor does not wait for it. */
  answered(from: Ip, nonce: bigint): boolean {
    const peer = this.#peers.get(from);
    if (peer === undefined) return false;
    const { prober } = peer;
    const before = prober.state;
    if (!prober.answered(nonce, this.#deps.scope.clock.nowMs())) return false;
    if (prober.state !== before) {
      this.#apply([portCommand(peer)]);
      if (before === 'blocked')
        this.#deps.scope.log.info(logFields(peer), 'fast path port is open again');
    }
    if (prober.isUrgent) this.#wakeBy(prober.dueMs);
    return true;
  }

  /** Returns the state of a peer's port, or undefined if this monitor does not probe the peer. */
  report(address: Ip): PeerFastPath | undefined {
    const peer = this.#peers.get(address);
    if (peer === undefined) return undefined;
    return { state: peer.prober.state, port: peer.port, ...causeOf(peer.prober) };
  }

  #newPeer(announced: AnnouncedPort): Peer {
    const { scope, random, sentDatagrams } = this.#deps;
    return {
      ...announced,
      prober: new PortProber(random, scope.clock.nowMs()),
      sentDatagrams: sentDatagrams(announced.address),
      busyUntilMs: Number.NEGATIVE_INFINITY,
    };
  }

  /** Probes the peers that are due: first those that have begun to fail, then the most overdue. */
  #turn(): void {
    const nowMs = this.#deps.scope.clock.nowMs();
    this.#lastTurnMs = nowMs;
    if (nowMs >= this.#nextTrafficMs) this.#readTraffic(nowMs);
    const due = [...this.#peers.values()]
      .filter((peer) => this.#dueMs(peer, nowMs) <= nowMs)
      .sort(
        ({ prober: a }, { prober: b }) =>
          Number(b.isUrgent) - Number(a.isUrgent) || a.dueMs - b.dueMs,
      );
    const commands: DataPlaneCommand[] = [];
    let count = 0;
    for (const peer of due) {
      if (isIdle(peer, nowMs)) {
        if (nowMs < this.#nextIdleMs) continue;
        this.#nextIdleMs = nowMs + IDLE_INTERVAL_MS;
      }
      commands.push(...this.#tick(peer, nowMs));
      count += 1;
      if (count === PEERS_PER_TURN) break;
    }
    this.#apply(commands);
    this.#scheduleTurn();
  }

  #readTraffic(nowMs: number): void {
    this.#nextTrafficMs = nowMs + TRAFFIC_INTERVAL_MS;
    for (const peer of this.#peers.values()) {
      const sent = this.#deps.sentDatagrams(peer.address);
      if (sent !== peer.sentDatagrams) peer.busyUntilMs = nowMs + BUSY_MS;
      peer.sentDatagrams = sent;
    }
  }

  #tick(peer: Peer, nowMs: number): DataPlaneCommand[] {
    const { prober, path, address: to, port } = peer;
    const before = prober.state;
    const fullBytes = path.mtuBytes - outerHeaderBytes(isIpv6(to));
    const probes = prober.tick(nowMs, path.quality.timeoutMs, peer.testsOffloads);
    const commands = probes.map(({ route, nonce, isFullSize, ...way }): DataPlaneCommand => {
      this.#sequence = (this.#sequence + 1) >>> 0;
      const sizeBytes = isFullSize ? fullBytes : PROBE_HEADER_BYTES;
      const fastPath = route === 'pulse' ? {} : { fastPath: { port, via: route, ...way } };
      return { kind: 'probe', to, sequence: this.#sequence, nonce, sizeBytes, ...fastPath };
    });
    if (prober.state === 'blocked' && before !== 'blocked') {
      const fields = { ...logFields(peer), ...causeOf(prober) };
      this.#deps.scope.log.warn(fields, 'fast path port is blocked: using the userspace path');
    }
    // Resend an open port with every round. The packet threads forget the port of a VTEP that is
    // removed and immediately added again.
    const isResent = prober.state === 'open' || prober.state !== before;
    return isResent ? [portCommand(peer), ...commands] : commands;
  }

  #dueMs(peer: Peer, nowMs: number): number {
    const { dueMs, state } = peer.prober;
    if (!isIdle(peer, nowMs)) return dueMs;
    return state === 'open' ? Number.POSITIVE_INFINITY : Math.max(dueMs, this.#nextIdleMs);
  }

  #scheduleTurn(): void {
    this.#cancel?.();
    this.#nextTurnMs = Number.POSITIVE_INFINITY;
    if (this.#peers.size === 0) return;
    const nowMs = this.#deps.scope.clock.nowMs();
    let firstMs = this.#nextTrafficMs;
    for (const peer of this.#peers.values()) firstMs = Math.min(firstMs, this.#dueMs(peer, nowMs));
    this.#wakeBy(firstMs);
  }

  #wakeBy(dueMs: number): void {
    const atMs = Math.max(dueMs, this.#lastTurnMs + TURN_MS, this.#deps.scope.clock.nowMs());
    if (atMs >= this.#nextTurnMs) return;
    this.#cancel?.();
    this.#nextTurnMs = atMs;
    this.#cancel = this.#deps.scope.at(atMs, () => this.#turn());
  }

  #apply(commands: readonly DataPlaneCommand[]): void {
    if (commands.length > 0) this.#deps.apply(commands);
  }
}

function isIdle({ prober, busyUntilMs }: Peer, nowMs: number): boolean {
  return prober.canWait && nowMs >= busyUntilMs;
}

function causeOf({ blockedAt, offload }: PortProber): Pick<PeerFastPath, 'blockedAt' | 'offload'> {
  return { ...(blockedAt && { blockedAt }), ...(offload && { offload }) };
}

function portCommand({ address, port, prober }: Peer): DataPlaneCommand {
  return { kind: 'setFastPathPort', address, port: prober.state === 'open' ? port : 0 };
}

function logFields({ node, address, port }: Peer): Readonly<Record<string, unknown>> {
  return { node, address: formatIp(address), port };
}
