import { createSocket } from 'node:dgram';
import { setTimeout as delay } from 'node:timers/promises';
import { isIpv6, parseIp, splitHostPort } from '../../../core/net/ip.ts';
import {
  drawSourcePorts,
  TUNNEL_OFFLOADS,
  type TunnelOffload,
} from '../../../dataplane/fast-path/bpf/probe-frame.ts';
import { encodeMessage } from '../../../gossip/messages.ts';
import { kernelPathMtu } from '../../../io/linux/udp-socket.ts';
import { checkTcpPort, readUnverifiedDates } from '../../../io/tcp-checks.ts';
import { sourceAddressOf } from '../../../node/files/identity.ts';
import { QueryError } from '../../../node/queries/node-queries.ts';
import type { PathReport, Vtep } from '../../../node/underlay/path-monitor.ts';
import { seriesNonce } from '../../../node/underlay/test-probes.ts';
import { MANAGER_PORT } from '../../../protocol/manager-port.ts';
import type { PathFacts } from '../../../protocol/messages/doctor-examination.ts';
import type { Echo } from '../../../protocol/messages/doctor-messages.ts';
import { outerHeaderBytes } from '../../../vxlan/overhead.ts';
import {
  COUNTED_SEQUENCE,
  PROBE_BYTES_MAX,
  PROBE_HEADER_BYTES,
} from '../../../vxlan/path-probe.ts';
import type { DoctorDeps } from './doctor-deps.ts';
import type { RoutedPeer } from './peer-route.ts';
import { makeContact, measureLoss, measureSize, type Series } from './probe-series.ts';
import { askForEcho, greet } from './survey.ts';

/** Number and interval of the checks whether gossip has delivered the VTEP of a new peer. */
const VTEP_CHECKS = 15;
const VTEP_INTERVAL_MS = 100;
/** Time that replaces a barrier for a peer whose weft is too old for queries. */
const OLD_PEER_PATIENCE_MS = 1_000;
/** Resolution of the HTTP header `Date`, including the time for which a server caches the value. */
const DATE_ERROR_MS = 2_000;
/** Errors of a TLS handshake that one of the two sides has given up. */
const LATE_HANDSHAKE = ['ETIMEDOUT', 'ECONNRESET', 'EPIPE'];
/** Number of tested source ports. The chance to miss one of four equal paths is 1 %. */
const SOURCE_PORTS = 16;

interface FastRoute {
  readonly port: number;
  readonly via: 'socket' | 'program';
  readonly offload?: TunnelOffload | undefined;
}

/** One run of all tests from this node to a peer. */
export class PathTest {
  readonly #deps: DoctorDeps;
  readonly #peer: RoutedPeer;
  readonly #signal: AbortSignal;
  /** Functions that release sockets and listeners. The list is BOUNDED by the number of tests. */
  readonly #releases: (() => void)[] = [];
  /** Failure of the first query, or undefined after its success. */
  #greeting: Promise<PathFacts['queryFailure']> = Promise.resolve(undefined);
  /** Failure of a later query. Without its barrier, silence proves nothing. */
  #lateEcho: PathFacts['queryFailure'];
  /** True once the peer has answered any probe. */
  #isAlive = false;

  /** @param signal - Signal that ends the tests, whose timers would delay the agent's exit. */
  constructor(deps: DoctorDeps, peer: RoutedPeer, signal: AbortSignal) {
    this.#deps = deps;
    this.#peer = peer;
    this.#signal = signal;
  }

  async run(): Promise<PathFacts> {
    const { id, address, wireAddress: host, port } = this.#peer;
    const portState = checkTcpPort({ host, port });
    const vtep = this.#awaitVtep();
    this.#greeting = vtep.then(() => this.#greet(portState));
    try {
      const [state, managerTcp, isGossipUdpOpen, times, tunnel] = await Promise.all([
        portState,
        this.#testManagerPort(),
        this.#testGossipUdp(),
        this.#testClock(portState),
        vtep.then((known) => known && this.#testTunnel(known)),
      ]);
      const queryFailure = (await this.#greeting) ?? this.#lateEcho;
      const gossipTcp = { port, state };
      const way = { to: id, directAddress: host === address ? undefined : host };
      return { ...way, gossipTcp, managerTcp, isGossipUdpOpen, queryFailure, ...times, ...tunnel };
    } finally {
      for (const release of this.#releases) release();
    }
  }

  /** Returns the peer's VTEP. Waits a moment for the gossip of a node that has just joined. */
  async #awaitVtep(): Promise<Vtep | undefined> {
    const { id, state } = this.#peer;
    const { paths } = this.#deps.node;
    for (let check = 0; check < VTEP_CHECKS && state !== 'dead'; check += 1) {
      if (paths.vtepOf(id) !== undefined) break;
      await delay(VTEP_INTERVAL_MS);
    }
    return paths.vtepOf(id);
  }

  async #testManagerPort(): Promise<PathFacts['managerTcp']> {
    const port = managerPortOf(this.#deps, this.#peer.address);
    if (port === undefined) return undefined;
    return { port, state: await checkTcpPort({ host: this.#peer.wireAddress, port }) };
  }

  /** Tests mutual TLS. A busy peer that answers probes gets a second attempt. */
  async #greet(portState: Promise<string>, isRetry = false): Promise<PathFacts['queryFailure']> {
    try {
      await greet(this.#deps.node.queries, this.#peer, portState);
      return undefined;
    } catch (error) {
      if (!(error instanceof QueryError)) throw error;
      const { code, systemCode = '' } = error.detail;
      if (code !== 'timeout' && !LATE_HANDSHAKE.includes(systemCode)) {
        return { code, reason: error.message };
      }
      if (this.#isAlive && !isRetry) return await this.#greet(portState, true);
      return { code: 'timeout', reason: error.message };
    }
  }

  /** Compares the clocks (Cristian's algorithm). */
  async #testClock(
    portState: Promise<string>,
  ): Promise<Pick<PathFacts, 'clock' | 'certificateEndMs'>> {
    const { node, clock } = this.#deps;
    const { id, wireAddress: host, port } = this.#peer;
    const failure = await this.#greeting;
    const startMs = clock.nowMs();
    const compare = (epochMs: number, resolutionMs: number): PathFacts['clock'] => {
      const halfMs = (clock.nowMs() - startMs) / 2;
      return { offsetMs: epochMs - clock.epochMs() + halfMs, errorMs: halfMs + resolutionMs };
    };
    if (failure === undefined) {
      const echo = await askForEcho(node.queries, id);
      return { clock: echo && compare(echo.epochMs, 0) };
    }
    const mayBeTls = failure.code === 'unreachable' || failure.code === 'refused';
    if (!mayBeTls || (await portState) !== 'open') return {};
    this.#signal.throwIfAborted();
    const dates = await readUnverifiedDates({ host, port });
    if (dates === undefined) return {};
    return {
      certificateEndMs: dates.certificateEndMs,
      clock: compare(dates.epochMs, DATE_ERROR_MS),
    };
  }

  /**
   * Sends SWIM pings from a new socket, so that a stateful firewall sees a new flow. One ack goes to
   * that socket and one to the gossip port, because a firewall of this host may drop either.
   */
  async #testGossipUdp(): Promise<boolean | undefined> {
    const { peers, queries, options } = this.#deps.node;
    const [self] = queries.nodes();
    if (!peers.isStarted || self === undefined) return undefined;
    const { id, wireAddress: address, port } = this.#peer;
    const socket = createSocket(address.includes(':') ? 'udp6' : 'udp4');
    socket.on('error', () => {}); // A ping that cannot be sent counts as lost.
    socket.bind(0, sourceAddressOf(options.identity));
    const series = this.#series((sequence, receive) => {
      const onPacket = (bytes: Uint8Array): void => {
        const { messages } = peers.wire.openPacket(bytes);
        if (messages.some((one) => one.kind === 'ack' && one.sequence === sequence)) receive(0);
      };
      socket.on('message', onPacket);
      this.#releases.push(peers.watchPackets(onPacket), () => socket.close());
      const ping = { kind: 'ping', sequence, node: id } as const;
      const source = { address: self.address, port: self.port, node: self.id };
      return () => {
        for (const message of [ping, { ...ping, source }]) {
          socket.send(peers.wire.sealPacket([encodeMessage(message)], false), port, address);
        }
      };
    });
    return (await makeContact(series)) === true;
  }

  async #testTunnel(vtep: Vtep): Promise<Pick<PathFacts, 'data' | 'fastPath'>> {
    const { port } = vtep;
    const contact = await makeContact(this.#probes(vtep));
    if (contact !== true) {
      const isKnown = this.#deps.node.paths.vtepOf(vtep.node) !== undefined;
      if (!isKnown || contact?.knowsCaller === false) return {};
      if (contact === undefined) return { data: { port, state: 'silent' } };
      return { data: { port, state: contact.arrived > 0 ? 'no-replies' : 'blocked' } };
    }
    const [loss, passedBytes, fastPath] = await Promise.all([
      measureLoss(() => this.#probes(vtep)),
      measureSize(() => this.#probes(vtep), assumedMtuBytes(this.#peer)),
      this.#peer.isEncrypted ? undefined : this.#testFastPath(vtep),
    ]);
    // A router's ICMP error lowers the kernel's PMTU during the test. Such a path is no black hole.
    const isLimited = passedBytes !== undefined && passedBytes < assumedMtuBytes(this.#peer);
    const limitBytes = isLimited ? passedBytes : undefined;
    return { data: { port, state: 'open', loss, limitBytes }, fastPath };
  }

  async #testFastPath(vtep: Vtep): Promise<PathFacts['fastPath']> {
    const port = vtep.fastPathPort;
    if (port === undefined || this.#deps.node.fastPath.port === undefined) return undefined;
    const sourcePorts = drawSourcePorts(this.#deps.random, SOURCE_PORTS);
    const ofProgram = this.#probes(vtep, { port, via: 'program' }, sourcePorts);
    const [socket, program] = await Promise.all([
      makeContact(this.#probes(vtep, { port, via: 'socket' })),
      makeContact(ofProgram, SOURCE_PORTS),
    ]);
    // The agent's own probes have the full size, and have tried more source ports.
    const known = this.#deps.node.paths.reports().find(({ node }) => node === vtep.node);
    const isPartial =
      program === true ? known?.fastPath.blockedAt === 'some-paths' : ofProgram.answered.size > 0;
    if (isPartial) return { port, state: 'blocked', isPartial };
    if (socket !== true) return { port, state: 'blocked' };
    if (program !== true) return { port, state: 'program' };
    const offload = known && (await this.#findFaultyOffload(known, port, sourcePorts));
    return offload === undefined ? { port, state: 'open' } : { port, state: 'program', offload };
  }

  async #findFaultyOffload(
    path: PathReport,
    port: number,
    sourcePorts: readonly number[],
  ): Promise<TunnelOffload | undefined> {
    const passes = async (offload?: TunnelOffload): Promise<boolean> => {
      const series = this.#probes(path, { port, via: 'program', offload }, sourcePorts);
      const send = (index: number): void => series.send(index, path.mtuBytes);
      return (await makeContact({ ...series, send })) === true;
    };
    for (const offload of path.answersOffloadProbes ? TUNNEL_OFFLOADS : []) {
      // A smaller MTU, or an agent that has stopped meanwhile, also loses a plain probe.
      if (!(await passes(offload))) return (await passes()) ? offload : undefined;
    }
    return undefined;
  }

  /** Opens a series of path probes. `sourcePorts` has the BPF program's port for each index. */
  #probes({ address: to }: Vtep, route?: FastRoute, sourcePorts: readonly number[] = []): Series {
    const { dataPlane, paths } = this.#deps.node;
    return this.#series((id, receive) => {
      this.#releases.push(paths.tests.listen(id, receive));
      return (index, bytes) => {
        const sizeBytes = bytes ? bytes - outerHeaderBytes(isIpv6(to)) : PROBE_HEADER_BYTES;
        const probe = { to, sequence: COUNTED_SEQUENCE, nonce: seriesNonce(id, index), sizeBytes };
        const fastPath = route && { ...route, sourcePort: sourcePorts[index] };
        dataPlane.notify([{ kind: 'probe', ...probe, ...(fastPath && { fastPath }) }]);
      };
    });
  }

  /** @param connect - Subscribes to the replies of the series `id`, and returns its sender. */
  #series(connect: (id: number, receive: (index: number) => void) => Series['send']): Series {
    const id = Math.floor(this.#deps.random.next() * 2 ** 32);
    const answered = new Set<number>();
    let reply = Promise.withResolvers<void>();
    this.#signal.throwIfAborted(); // After an abort, nothing releases a new subscription.
    const transmit = connect(id, (index) => {
      this.#isAlive = true;
      answered.add(index);
      reply.resolve();
      reply = Promise.withResolvers();
    });
    const send: Series['send'] = (index, bytes) => {
      this.#signal.throwIfAborted();
      transmit(index, bytes);
    };
    const wait = (ms: number): Promise<void> => Promise.race([reply.promise, delay(ms)]);
    return { send, answered, wait, barrier: () => this.#barrier(id) };
  }

  async #barrier(series: number): Promise<Echo | undefined> {
    const { queries, dataPlane } = this.#deps.node;
    await dataPlane.apply([]); // The packet threads have now sent all probes.
    const failure = await this.#greeting;
    const echo =
      failure === undefined ? await askForEcho(queries, this.#peer.id, series) : undefined;
    if (failure === undefined && echo === undefined) {
      this.#lateEcho = { code: 'timeout', reason: 'it stopped answering' };
    }
    if (this.#peer.isTooOld) await delay(OLD_PEER_PATIENCE_MS);
    await dataPlane.status();
    return echo;
  }
}

/** Returns the port on which the node with an address manages, or undefined for a worker. */
export function managerPortOf({ node }: DoctorDeps, address: string): number | undefined {
  const managers = node.leader.likelyManagers.map((manager) =>
    splitHostPort(manager, MANAGER_PORT),
  );
  return managers.find(({ host }) => host === address)?.port;
}

/** Returns the size of the largest packet that this host's kernel would send to a peer. */
function assumedMtuBytes({ wireAddress }: RoutedPeer): number {
  return Math.min(kernelPathMtu(parseIp(wireAddress)) ?? 0, PROBE_BYTES_MAX);
}
