import { setTimeout as delay, setImmediate as endOfTurn } from 'node:timers/promises';
import { Hono } from 'hono';
import { z } from 'zod';
import { AddressWords } from '../../core/address-words.ts';
import type { Clock, Log } from '../../core/capabilities.ts';
import { formatIp, type Ip, isIpAddress, isIpv6, parseIp } from '../../core/ip.ts';
import { ETHERNET_HEADER_BYTES, PROTO_TCP, TCP_ACK } from '../../core/packet.ts';
import { FLOW_CAPACITY } from '../../dataplane/data-plane.ts';
import { relaxTcpFlows } from '../../io/linux/conntrack.ts';
import { mapFile } from '../../io/linux/mapped-file.ts';
import { sendIpPackets } from '../../io/linux/raw-ip.ts';
import { FlowKey, packPorts } from '../../routing-mesh/flow-key.ts';
import { flowTableBytes } from '../../routing-mesh/flow-table.ts';
import { FlowTableReader } from '../../routing-mesh/flow-table-reader.ts';
import { TCP_RESET_FRAME_BYTES_MAX, writeEmptySegment } from '../../routing-mesh/replies.ts';
import { mapConcurrently } from '../common/map-concurrently.ts';
import type { NodeQueries, QueryRoutes } from '../common/node-queries.ts';
import type { AssignmentCache } from '../files/assignment-cache.ts';
import { portsAt } from '../host-network/floating-ports.ts';
import type { EndpointIndex } from '../tables/endpoint-index.ts';

const QUERY_PREFIX = '/addresses';
/** Pauses before the rounds of probes. Linux answers one such probe per 500 ms and connection. */
const PAUSES_MS = [0, 600, 1_200, 2_400];
const QUERY_TIMEOUT_MS = 3_000;
const QUERIES_MAX = 16;
/** Maximum number of connections that one node reports. */
const CONNECTIONS_MAX = 32_768;
/** Maximum number of earlier holders in a query. */
const HOLDERS_MAX = 256;
/** Numbers of flow table slots to read, and of connections to probe, before other work gets a turn. */
const SLOTS_PER_TURN = 8_192;
const CONNECTIONS_PER_TURN = 64;

const ipText = z.string().max(45).refine(isIpAddress);
const port = z.int().min(1).max(65_535);
const requestSchema = z.object({ vteps: z.array(ipText).max(HOLDERS_MAX) });
/** Connections as client address, client port, backend address and target port. */
const connectionsSchema = z.array(z.tuple([ipText, port, ipText, port])).max(CONNECTIONS_MAX);
type Connection = z.infer<typeof connectionsSchema>[number];

export interface MovedConnectionsDeps {
  readonly clock: Clock;
  readonly log: Log;
  readonly queries: Pick<NodeQueries, 'serve' | 'json'>;
  readonly known: Pick<AssignmentCache, 'current'>;
  readonly view: Pick<EndpointIndex, 'ofService'>;
  readonly holds: (address: string) => boolean;
  readonly signal: AbortSignal;
}

/** Floating address and published port that lead to a port of a backend. */
interface Front {
  readonly address: Ip;
  readonly port: number;
}

/**
 * Recovery of the TCP connections of addresses that this node has taken over.
 *
 * A client's next segment restores its connection, but a client that only receives sends none. The
 * backends' nodes therefore list the connections whose replies still go to the earlier holder. This
 * node sends each client a segment outside its window, and the client answers with an
 * acknowledgment (RFC 9293 section 3.10.7.4). The client of another connection ignores or resets
 * the segment without harm.
 */
export class MovedConnections {
  readonly #deps: MovedConnectionsDeps;
  readonly #flowFile: string;
  #flows: FlowTableReader | undefined;

  constructor(deps: MovedConnectionsDeps, flowFile: string) {
    this.#deps = deps;
    this.#flowFile = flowFile;
    const routes: QueryRoutes = new Hono();
    routes.post('/connections', async (context) => {
      const request = requestSchema.safeParse(await context.req.json().catch(() => undefined));
      if (request.success) return context.json(await this.#returningTo(request.data.vteps));
      return context.json({ message: 'Cannot use vteps: expected a list of addresses' }, 400);
    });
    deps.queries.serve(QUERY_PREFIX, routes);
  }

  /**
   * Recovers the connections to `addresses`, and logs any failure.
   *
   * @param from - Nodes that held the addresses before.
   */
  async recover(addresses: readonly string[], from: readonly string[]): Promise<void> {
    const { known, log, signal } = this.#deps;
    const failed = (error: unknown): void => {
      if (!signal.aborted) log.warn({ error: String(error) }, 'cannot recover moved connections');
    };
    const nodes = known.current?.nodes.filter(({ id }) => from.includes(id)) ?? [];
    const vteps = nodes.map(({ address }) => address).slice(0, HOLDERS_MAX);
    // Conntrack entries from an earlier hold have outdated sequence numbers.
    await relaxTcpFlows(new Set(addresses.map(parseIp))).catch(failed);
    if (vteps.length === 0) return;
    for (const pauseMs of PAUSES_MS) {
      await delay(pauseMs, undefined, { signal }).catch(() => {});
      if (signal.aborted) return;
      await this.#probeClients(addresses.filter(this.#deps.holds), vteps).catch(failed);
    }
  }

  async #probeClients(addresses: readonly string[], vteps: readonly string[]): Promise<void> {
    const { queries, signal } = this.#deps;
    const { nodes, fronts } = this.#backendsOf(addresses);
    const options = { body: { vteps }, timeoutMs: QUERY_TIMEOUT_MS, signal };
    await mapConcurrently([...nodes], QUERIES_MAX, async (node) => {
      const connections = await queries
        .json(node, `${QUERY_PREFIX}/connections`, connectionsSchema, options)
        .catch(() => []); // The node may be the failed holder, or too old.
      for (let start = 0; start < connections.length; start += CONNECTIONS_PER_TURN) {
        const some = connections.slice(start, start + CONNECTIONS_PER_TURN);
        const probes = some.flatMap(([client, clientPort, backend, targetPort]) => {
          const ways = fronts.get(`${backend} ${targetPort}`) ?? [];
          return ways.flatMap((front) => probeOf(front, parseIp(client), clientPort));
        });
        sendIpPackets(probes);
        await delay(1, undefined, { signal });
      }
    });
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
    const wanted = new Set(vteps.map(parseIp));
    this.#flows ??= new FlowTableReader(
      mapFile(this.#flowFile, flowTableBytes(FLOW_CAPACITY)),
      FLOW_CAPACITY,
    );
    const nowMs = this.#deps.clock.epochMs();
    const found: Connection[] = [];
    for (let slot = 0; slot < FLOW_CAPACITY && found.length < CONNECTIONS_MAX; slot++) {
      if (slot % SLOTS_PER_TURN === 0) await endOfTurn();
      const flow = this.#flows.read(slot, nowMs);
      if (flow?.kind !== 'return' || flow.protocol !== PROTO_TCP) continue;
      if (flow.state !== 'established' || !wanted.has(flow.vtep)) continue;
      // The key of a return flow is that of the replies.
      const { destination, destinationPort, source, sourcePort } = flow;
      found.push([formatIp(destination), destinationPort, formatIp(source), sourcePort]);
    }
    return found;
  }
}

/** Builds an IP packet with an empty TCP segment, unless the client has another address family. */
function probeOf(front: Front, client: Ip, port: number): { to: Ip; packet: Uint8Array }[] {
  if (isIpv6(client) !== isIpv6(front.address)) return [];
  const key = new FlowKey();
  key.set(0, AddressWords.of(front.address), AddressWords.of(client), packPorts(front.port, port));
  const frame = new Uint8Array(TCP_RESET_FRAME_BYTES_MAX);
  const bytes = writeEmptySegment(new DataView(frame.buffer), 0, key, 0, TCP_ACK);
  return [{ to: client, packet: frame.subarray(ETHERNET_HEADER_BYTES, bytes) }];
}
