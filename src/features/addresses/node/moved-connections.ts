import { networkInterfaces } from 'node:os';
import { setImmediate as endOfTurn } from 'node:timers/promises';
import { AddressWords } from '../../../core/net/address-words.ts';
import { cidrAround, ipCidrContains } from '../../../core/net/cidr.ts';
import { formatIp, type Ip, isIpv6, parseIp } from '../../../core/net/ip.ts';
import { ETHERNET_HEADER_BYTES, TCP_ACK } from '../../../core/net/packet.ts';
import { mapConcurrently } from '../../../core/promises.ts';
import type { Scope } from '../../../core/scope.ts';
import type { DataPlaneCommand } from '../../../dataplane/commands.ts';
import {
  type FlowEnds,
  forgetTcpFlows,
  relaxTcpFlows,
  type TrackedConnection,
  type TrackedFlow,
} from '../../../io/routing/conntrack.ts';
import type { AssignmentCache } from '../../../node/files/assignment-cache.ts';
import type { EndpointIndex } from '../../../node/gossip/endpoint-index.ts';
import { portsAt } from '../../../node/host-network/floating-ports.ts';
import type { NodeQueries } from '../../../node/queries/node-queries.ts';
import type { FloatingAssignment } from '../../../protocol/floating-protocol.ts';
import {
  CONNECTIONS_MAX,
  type Connection,
  FLOATING_QUERIES,
  HOLDERS_MAX,
} from '../../../protocol/messages/floating-messages.ts';
import type { NodeAssignment } from '../../../protocol/session-protocol.ts';
import {
  HAS_NAT,
  HAS_RETURN,
  IS_FROM_HOST,
  IS_SERVER_LOCAL,
  IS_TCP,
  isHalfOpen,
  isLive,
} from '../../../routing-mesh/connections/connection-status.ts';
import { FlowKey, packPorts } from '../../../routing-mesh/connections/flow-key.ts';
import type { TableClock } from '../../../routing-mesh/connections/table-clock.ts';
import type { Flow } from '../../../routing-mesh/flow.ts';
import type { FlowRecord } from '../../../routing-mesh/flow-listing.ts';
import type { FlowReader } from '../../../routing-mesh/flow-reader.ts';
import { TCP_RESET_FRAME_BYTES_MAX, writeEmptySegment } from '../../../routing-mesh/replies.ts';
import { RECOVERY_MS } from './address-election.ts';
import { HandshakeGate } from './handshake-gate.ts';
import { ProbePacer } from './probe-pacer.ts';
import { sendIpPackets } from './raw-ip.ts';

/** Pauses before the rounds of probes. Linux answers one such probe per 500 ms and connection. */
const PAUSES_MS = [0, 600, 1_200, 2_400];
/** Pause before a further round, for the nodes that have missed one. */
const LATE_PAUSE_MS = 1_000;
/** Maximum number of probes in all rounds of one takeover. */
const PROBES_MAX = 131_072;
/** Time for which an earlier holder keeps its flows, while the new holder's rounds run. */
const FORGET_MS = 5_000;
const DEPARTED_MAX = 256;
const QUERY_TIMEOUT_MS = 3_000;
const QUERIES_MAX = 16;
/** Numbers of connection table slots to read, and of connections to end, before other work gets a turn. */
const SLOTS_PER_TURN = 8_192;
const CONNECTIONS_PER_TURN = 512;

export interface MovedConnectionsDeps {
  readonly scope: Scope;
  readonly nodeId: string;
  readonly runDir: string;
  readonly queries: Pick<NodeQueries, 'serve' | 'json'>;
  readonly known: Pick<AssignmentCache, 'current'>;
  readonly view: Pick<EndpointIndex, 'ofService'>;
  readonly connectionTable: FlowReader;
  readonly tableClock: TableClock;
  readonly holds: (address: string) => boolean;
  readonly apply: (commands: readonly DataPlaneCommand[]) => Promise<void>;
}

/** Floating address and published port that lead to a port of a backend. */
interface Front {
  readonly address: Ip;
  readonly port: number;
}

interface Probe {
  readonly to: Ip;
  readonly packet: Uint8Array;
}

/**
 * Recovery of the TCP connections of addresses that this node has taken over, and removal of those
 * that have moved away.
 *
 * A client's next segment restores its connection, but a client that only receives sends none. The
 * backends' nodes therefore list the connections whose replies still go to the earlier holder. This
 * node sends each client a segment outside its window, and the client answers with an
 * acknowledgment (RFC 9293 section 3.10.7.4). The client of another connection ignores or resets
 * the segment without harm.
 */
export class MovedConnections {
  readonly #deps: MovedConnectionsDeps;
  readonly #pacer: ProbePacer<Probe>;
  /** Latest running recovery, by address. Earlier ones leave the address and their nodes to it. */
  readonly #latest = new Map<string, { readonly via: readonly string[] }>();
  /** Deleted entries of queued SYNs, until their address has a holder. BOUNDED by the conntrack table. */
  #queued = new Map<Ip, TrackedConnection[]>();
  readonly #gate: HandshakeGate;
  /** Latest nodes that have left the cluster. The list is BOUNDED by DEPARTED_MAX. */
  #departed: readonly NodeAssignment[] = [];

  constructor(deps: MovedConnectionsDeps) {
    this.#deps = deps;
    this.#pacer = new ProbePacer(deps.scope, sendIpPackets);
    this.#gate = new HandshakeGate(deps.scope, deps.runDir);
    deps.queries.serve(FLOATING_QUERIES, {
      connections: ({ body }) => this.#returningTo(body.vteps),
    });
  }

  /** Remembers the nodes that have left, because connections may still return through them. */
  nodesChanged(nodes: readonly NodeAssignment[], before: readonly NodeAssignment[]): void {
    const ids = new Set(nodes.map(({ id }) => id));
    const departed = [...this.#departed, ...before].filter(({ id }) => !ids.has(id));
    this.#departed = departed.slice(-DEPARTED_MAX);
  }

  /** Recovers connections from the nodes that held `addresses` before. Logs any failure. */
  async recover(addresses: readonly string[], from: readonly string[]): Promise<void> {
    const { scope } = this.#deps;
    const { log, signal } = scope;
    const failed = (error: unknown): void => {
      if (!signal.aborted) log.warn({ error: String(error) }, 'cannot recover moved connections');
    };
    void this.#gate.admit(addresses);
    this.reportStandby();
    // Conntrack entries from an earlier hold have outdated sequence numbers.
    const earlier = (await relaxTcpFlows(new Set(addresses.map(parseIp))).catch(failed)) ?? [];
    const unfinished = addresses.flatMap((address) => this.#latest.get(address)?.via ?? []);
    const run = { via: [...new Set([...from, ...unfinished])] };
    if (this.#vtepsOf(run.via).length === 0) return;
    const budget = { left: PROBES_MAX };
    for (const address of addresses) this.#latest.set(address, run);
    const own = (): string[] => addresses.filter((address) => this.#latest.get(address) === run);
    const held = (): string[] => own().filter(this.#deps.holds);
    const probe = (ends: Iterable<FlowEnds>): Promise<void> =>
      this.#pacer.send(probesOf(ends), budget);
    const answers = new Map<string, number>(); // The map is BOUNDED by the nodes.
    const isDue = (node: string): boolean => (answers.get(node) ?? 0) < PAUSES_MS.length;
    const take = (ends: Iterable<FlowEnds>, node: string): Promise<void> => {
      answers.set(node, (answers.get(node) ?? 0) + 1);
      return probe(ends);
    };
    const goesOn = (): boolean => !signal.aborted && budget.left > 0 && held().length > 0;
    const round = async (pauseMs: number): Promise<void> => {
      if (goesOn()) await scope.pause(pauseMs);
      if (goesOn()) await this.#askBackends(held(), run.via, take, isDue).catch(failed);
    };
    const endMs = scope.clock.nowMs() + RECOVERY_MS;
    for (const pauseMs of PAUSES_MS) await round(pauseMs);
    if (signal.aborted) return;
    // Connections of an earlier hold may have ended elsewhere. A probe then draws a reset.
    await this.#doubtful(earlier, held()).then(probe).catch(failed);
    // After an outage, a backend's agent may start later, and gossip may name the backend later.
    while (goesOn() && scope.clock.nowMs() < endMs) await round(LATE_PAUSE_MS);
    if (budget.left === 0)
      log.warn({ addresses, probes: PROBES_MAX }, 'too many moved connections to probe');
    for (const address of own()) this.#latest.delete(address);
  }

  /** Forgets the connections of addresses that moved, whose end this node would never see. */
  async forget(addresses: readonly string[]): Promise<void> {
    const { scope } = this.#deps;
    const { log, signal } = scope;
    const failed = (error: unknown): void => {
      if (!signal.aborted) log.warn({ error: String(error) }, 'cannot forget moved connections');
    };
    await this.#leaveHandshakes(addresses).catch(failed);
    await this.#gate.admit(addresses);
    await scope.pause(FORGET_MS);
    this.reportStandby();
    await this.#untrack(addresses, async (moved) => {
      const kept = await this.#endFlows(moved.map(({ reply }) => reversed(reply)));
      return moved.filter(({ reply }) => !kept.has(nameOf(reversed(reply))));
    }).catch(failed);
  }

  /**
   * Answers no handshake at an address with a standby, until {@link recover} or {@link forget} names
   * the address. Call this method before packets are read.
   */
  async awaitHolders(): Promise<void> {
    const movable = this.#movable();
    await this.#gate.block(movable);
    // Queued SYNs are past the gate. The host drops a SYN-ACK without a conntrack entry.
    const addresses = movable.map(({ address }) => address);
    try {
      const flows = await this.#untrack(addresses, async (all) =>
        all.filter(({ awaits }) => awaits === 'syn-ack'),
      );
      this.#queued = Map.groupBy(flows, ({ original }) => original.destination);
    } catch (error) {
      this.#deps.scope.log.warn({ error: String(error) }, 'cannot forget queued SYNs');
    }
  }

  /** Lists the addresses that both this node and another may hold. */
  #movable(): readonly FloatingAssignment[] {
    const { known, nodeId } = this.#deps;
    return (known.current?.addresses ?? []).filter(
      ({ nodeIds }) => nodeIds.includes(nodeId) && nodeIds.length > 1,
    );
  }

  /**
   * Tells the packet threads whether a standby can take an address from this node. They must know
   * that before a freeze, because they read their queues as soon as they wake.
   */
  reportStandby(): void {
    const { apply, holds, scope } = this.#deps;
    if (scope.signal.aborted) return;
    const exists = this.#movable().some(({ address }) => holds(address));
    scope.detach('floating addresses', apply([{ kind: 'setStandby', exists }]));
  }

  /** Takes the queued SYNs of `addresses`, and returns those that another holder serves. */
  #takeQueued(addresses: readonly string[]): readonly TrackedConnection[] {
    return addresses.flatMap((address) => {
      const flows = this.#queued.get(parseIp(address)) ?? [];
      this.#queued.delete(parseIp(address));
      return this.#deps.holds(address) ? [] : flows;
    });
  }

  /**
   * Stops the SYN-ACKs of unfinished handshakes. A client repeats its SYN to the new holder, whose
   * conntrack would reject the segments of any other handshake.
   */
  async #leaveHandshakes(addresses: readonly string[]): Promise<void> {
    const open = await this.#untrack(addresses, async (all) => all.filter((one) => one.awaits));
    const left = [...open, ...this.#takeQueued(addresses)];
    if (left.length === 0) return;
    await this.#endFlows(left.map(({ reply }) => reversed(reply)));
    // A client whose ACK was lost may be waiting for the server. The probe draws that ACK again.
    const answered = left.flatMap(({ awaits, original }) => (awaits === 'ack' ? original : []));
    await this.#pacer.send(probesOf(answered), { left: PROBES_MAX });
  }

  /** Deletes and returns the conntrack entries that `select` picks among the moved connections. */
  async #untrack(
    addresses: readonly string[],
    select: (moved: readonly TrackedConnection[]) => Promise<readonly TrackedConnection[]>,
  ): Promise<readonly TrackedConnection[]> {
    const { holds, scope } = this.#deps;
    const left = addresses.filter((address) => !holds(address));
    if (scope.signal.aborted || left.length === 0) return [];
    return await forgetTcpFlows(new Set(left.map(parseIp)), async (flows) => {
      if (flows.length === 0) return [];
      const isLocal = localClientTest();
      const away = new Set(left.filter((address) => !holds(address)).map(parseIp));
      const moved = flows.filter((flow) => away.has(flow.original.destination) && !isLocal(flow));
      return await select(moved);
    });
  }

  /** Has the data plane end flows from the host. Returns the names of all such flows that remain. */
  async #endFlows(ends: readonly FlowEnds[]): Promise<ReadonlySet<string>> {
    const { apply, scope } = this.#deps;
    for (let start = 0; start < ends.length; start += CONNECTIONS_PER_TURN) {
      scope.signal.throwIfAborted();
      await apply([
        { kind: 'endHostFlows', flows: ends.slice(start, start + CONNECTIONS_PER_TURN) },
      ]);
    }
    const kept = new Set<string>(); // The set is BOUNDED by the connection table.
    const isFromHost = ({ status }: Flow): boolean =>
      (status & (HAS_NAT | IS_FROM_HOST | IS_TCP)) === (HAS_NAT | IS_FROM_HOST | IS_TCP);
    for await (const flow of this.#flows(isFromHost)) kept.add(nameOf(flow));
    return kept;
  }

  /** Passes the connections whose replies go through the nodes `via` to `take`, node by node. */
  async #askBackends(
    addresses: readonly string[],
    via: readonly string[],
    take: (connections: Iterable<FlowEnds>, node: string) => Promise<void> | void,
    isDue: (node: string) => boolean = () => true,
  ): Promise<void> {
    const { queries, scope } = this.#deps;
    const { nodes, fronts } = this.#backendsOf(addresses);
    const body = { vteps: this.#vtepsOf(via) };
    const options = { body, timeoutMs: QUERY_TIMEOUT_MS, signal: scope.signal };
    await mapConcurrently([...nodes].filter(isDue), QUERIES_MAX, async (node) => {
      const connections = await queries
        .json(node, FLOATING_QUERIES.connections, options)
        .catch(() => undefined); // The node may be away, or too old.
      if (connections !== undefined) await take(endsOf(connections, fronts), node);
    });
  }

  #vtepsOf(ids: readonly string[]): string[] {
    const nodes = [...this.#departed, ...(this.#deps.known.current?.nodes ?? [])];
    const vteps = nodes.filter(({ id }) => ids.includes(id)).map(({ address }) => address);
    return vteps.slice(0, HOLDERS_MAX);
  }

  /**
   * Returns those outside clients' connections to `addresses` that may have ended at another node.
   * A probe would endanger the others: a server that has lost the end of a handshake with a SYN
   * cookie, as in the burst after a hold, resets the client's answer.
   */
  async #doubtful(flows: readonly TrackedFlow[], addresses: string[]): Promise<FlowEnds[]> {
    if (flows.length === 0) return [];
    const running = new Set<string>(); // The set is BOUNDED by the connection table.
    await this.#askBackends(addresses, [this.#deps.nodeId], (connections) => {
      for (const ends of connections) running.add(nameOf(ends));
    });
    const local = HAS_NAT | IS_FROM_HOST | IS_TCP | IS_SERVER_LOCAL;
    for await (const flow of this.#flows(({ status }) => (status & local) === local))
      running.add(nameOf(flow));
    const held = new Set(addresses.map(parseIp));
    const isLocal = localClientTest();
    const isRunning = ({ original, reply }: TrackedFlow): boolean =>
      running.has(nameOf(original)) || running.has(nameOf(reversed(reply)));
    return flows
      .filter((flow) => held.has(flow.original.destination) && !isLocal(flow) && !isRunning(flow))
      .map(({ original }) => original);
  }

  /** Finds the nodes with backends of the addresses, and the fronts by backend address and port. */
  #backendsOf(addresses: readonly string[]): {
    readonly nodes: ReadonlySet<string>;
    readonly fronts: ReadonlyMap<string, readonly Front[]>;
  } {
    const { known, view } = this.#deps;
    const { addresses: assigned = [], services = [] } = known.current ?? {};
    const nodes = new Set<string>();
    const fronts = new Map<string, Front[]>();
    for (const at of assigned.filter(({ address }) => addresses.includes(address))) {
      const address = parseIp(at.address);
      for (const service of services) {
        const ports = portsAt(at, service).filter(({ protocol }) => protocol === 'tcp');
        for (const { by, record } of ports.length === 0 ? [] : view.ofService(service.id)) {
          const backend = isIpv6(address) ? record.address6 : record.address;
          if (backend === undefined) continue;
          nodes.add(by.node);
          for (const { targetPort, publishedPort } of ports) {
            const key = `${formatIp(backend)} ${targetPort}`;
            fronts.set(key, [...(fronts.get(key) ?? []), { address, port: publishedPort }]);
          }
        }
      }
    }
    return { nodes, fronts };
  }

  /** Lists the open TCP connections to local backends whose replies go to one of `vteps`. */
  async #returningTo(vteps: readonly string[]): Promise<Connection[]> {
    const wanted = vteps.map((vtep) => AddressWords.of(parseIp(vtep)));
    const isReturning = ({ status, vtep }: Flow): boolean =>
      (status & (HAS_RETURN | IS_TCP)) === (HAS_RETURN | IS_TCP) &&
      isLive(status) &&
      !isHalfOpen(status) &&
      wanted.some((one) => one.equals(vtep));
    const found: Connection[] = [];
    for await (const flow of this.#flows(isReturning)) {
      const { destination, destinationPort, source, sourcePort } = flow;
      found.push([formatIp(source), sourcePort, formatIp(destination), destinationPort]);
      if (found.length === CONNECTIONS_MAX) break;
    }
    return found;
  }

  async *#flows(isWanted: (flow: Flow) => boolean): AsyncGenerator<FlowRecord> {
    const { connectionTable, tableClock } = this.#deps;
    for (let first = 0; first < connectionTable.capacity; first += SLOTS_PER_TURN) {
      await endOfTurn();
      yield* connectionTable.select(first, first + SLOTS_PER_TURN, tableClock.nowMs(), isWanted);
    }
  }
}

function reversed({ source, sourcePort, destination, destinationPort }: FlowEnds): FlowEnds {
  return {
    source: destination,
    sourcePort: destinationPort,
    destination: source,
    destinationPort: sourcePort,
  };
}

function nameOf({ source, sourcePort, destination, destinationPort }: FlowEnds): string {
  return `${source} ${sourcePort} ${destination} ${destinationPort}`;
}

/** Yields the client's ends of each connection, once for each front that leads to its backend's port. */
function* endsOf(
  connections: readonly Connection[],
  fronts: ReadonlyMap<string, readonly Front[]>,
): Generator<FlowEnds> {
  for (const [client, sourcePort, backend, targetPort] of connections) {
    for (const { address, port } of fronts.get(`${backend} ${targetPort}`) ?? []) {
      yield { source: parseIp(client), sourcePort, destination: address, destinationPort: port };
    }
  }
}

/** Yields an IP packet with an empty TCP segment for each client of its front's address family. */
function* probesOf(connections: Iterable<FlowEnds>): Generator<Probe> {
  for (const { source, sourcePort, destination, destinationPort } of connections) {
    if (isIpv6(source) !== isIpv6(destination)) continue;
    const key = new FlowKey();
    const ports = packPorts(destinationPort, sourcePort);
    key.set(0, AddressWords.of(destination), AddressWords.of(source), ports);
    const frame = new Uint8Array(TCP_RESET_FRAME_BYTES_MAX);
    const bytes = writeEmptySegment(new DataView(frame.buffer), 0, key, 0, TCP_ACK);
    yield { to: source, packet: frame.subarray(ETHERNET_HEADER_BYTES, bytes) };
  }
}

/**
 * Returns a test for connections to floating addresses that pass this host whichever node holds the
 * address. Their clients are the host itself, or on one of its other links, such as a bridge.
 */
function localClientTest(): (flow: TrackedFlow) => boolean {
  const links = Object.values(networkInterfaces()).map((all = []) =>
    all.map(({ address, cidr }) => {
      const own = parseIp(address);
      return { own, subnet: cidrAround(own, Number(cidr?.split('/')[1] ?? 0)) };
    }),
  );
  const owned = new Set(links.flat().map(({ own }) => own));
  const linkOf = (ip: Ip) =>
    links.find((link) => link.some(({ subnet }) => ipCidrContains(subnet, ip)));
  return ({ original, reply }) => {
    // The replies also go to the host's own address if the host masquerades the client.
    if (owned.has(reply.destination)) return true;
    const link = linkOf(original.source);
    return link !== undefined && link !== linkOf(original.destination);
  };
}
