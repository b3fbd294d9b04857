import type { Random } from '../../../../core/capabilities.ts';
import { GATEWAY_MAC } from '../../../../core/net/address.ts';
import { isIpv6, parseIp } from '../../../../core/net/ip.ts';
import type { DataPlane } from '../../../../dataplane/data-plane.ts';
import { LocalApiError } from '../../../../node/common/local-api-error.ts';
import type { EndpointIndex } from '../../../../node/gossip/endpoint-index.ts';
import {
  type MissingNode,
  missingNode,
  type NodeQueries,
  type QueriedNode,
  type QueryOptions,
  requireLive,
} from '../../../../node/queries/node-queries.ts';
import {
  TRACE_QUERIES,
  type Trace,
  type TracedPacket,
  type TraceRequest,
  type TraceStep,
  type WatchedFlow,
} from '../../../../protocol/messages/trace-messages.ts';
import { REPLY_TIMEOUT_MS_DEFAULT } from '../../../../protocol/messages/trace-types.ts';
import type { Output, Route } from '../../../../protocol/route.ts';
import type { AssignmentSet } from '../../../../protocol/session-protocol.ts';
import { traceFrame, tracePort } from './trace-frame.ts';
import { orderSteps, outcomeOf } from './trace-outcome.ts';
import { planTrace } from './trace-plan.ts';
import { TraceWatches, type TraceWatchesDeps } from './trace-watches.ts';

/** Timeout of the query that sends the packet, on top of the timeout of the reply. */
const QUERY_MARGIN_MS = 10_000;

export interface TracerDeps extends TraceWatchesDeps {
  readonly dataPlane: Pick<DataPlane, 'capture' | 'apply'>;
  readonly random: Random;
  readonly queries: NodeQueries;
  readonly view: Pick<EndpointIndex, 'announced'>;
  readonly assignments: () => AssignmentSet | undefined;
}

/**
 * Both sides of `weft trace`. The tracing node starts a watch on each node that may be on the path.
 * The source's node then passes one packet to its switch, as if the task had sent the packet.
 */
export class Tracer {
  readonly #deps: TracerDeps;
  readonly #watches: TraceWatches;

  constructor(deps: TracerDeps) {
    this.#deps = deps;
    this.#watches = new TraceWatches(deps);
    deps.queries.serve(TRACE_QUERIES, {
      watch: ({ id, body }) => this.#watches.start(id, body),
      send: async ({ id, body, signal }) => {
        await this.#send(body);
        const ended = AbortSignal.any([AbortSignal.timeout(body.timeoutMs), signal]);
        await this.#watches.complete(id, ended);
      },
      end: ({ id }) => this.#watches.end(id),
    });
  }

  /** Sends a packet, and collects the steps. Throws if a name is unknown or nothing can be sent. */
  async trace(request: TraceRequest): Promise<Trace> {
    const { random, queries, view, assignments } = this.#deps;
    const { networks = [], services = [] } = assignments() ?? {};
    const plan = planTrace(request, { networks, services, endpoints: [...view.announced()] });
    const { network, backendVni, address, source, sourceName } = plan;
    const { destination, protocol, port, timeoutMs = REPLY_TIMEOUT_MS_DEFAULT } = request;
    const clientPort = tracePort(random);
    const nodes = queries.nodes().filter(({ id }) => plan.nodeIds.includes(id));
    const calls = new TraceCalls(queries, Buffer.from(random.bytes(8)).toString('hex'));
    const watching = await calls.watch(nodes, { vni: network.vni, backendVni, clientPort });
    const origin = watching.find(({ id }) => id === source.by.node);
    const sender = { networkId: network.id, taskId: source.record.taskId, clientPort };
    if (origin) await calls.send(origin, { ...sender, address, protocol, port, timeoutMs });
    const reports = await Promise.all(watching.map((node) => calls.end(node)));
    const failure = calls.missing.get(source.by.node);
    if (origin === undefined || failure !== undefined) {
      const reason = failure ? `node ${failure.name}: ${failure.reason}` : 'its node is unknown';
      throw new LocalApiError(503, `Cannot send from ${sourceName}: ${reason}`);
    }
    const [own = []] = reports.splice(watching.indexOf(origin), 1);
    const steps = orderSteps(own, reports);
    const missing = Array.from(calls.missing.values(), ({ name, reason }) => ({ name, reason }));
    const route = { source: sourceName, destination, network: network.name, protocol };
    return {
      ...route,
      steps,
      ...outcomeOf(
        steps,
        missing.map(({ name }) => name),
      ),
      missing,
    };
  }

  /** Builds the packet on this node, so that no caller can choose its source or add a payload. */
  async #send(packet: TracedPacket): Promise<void> {
    const { dataPlane, names, random, view } = this.#deps;
    const { networkId, taskId, protocol, clientPort, port = 0 } = packet;
    const address = parseIp(packet.address);
    const endpoints = [...view.announced()].filter(({ record }) => record.networkId === networkId);
    const own = endpoints.find(({ by, record }) => by.isSelf && record.taskId === taskId)?.record;
    const source = isIpv6(address) ? own?.address6 : own?.address;
    const switchPort = names().ports.find(
      (one) => one.id === taskId && one.networkId === networkId,
    );
    if (own === undefined || source === undefined || switchPort === undefined) {
      throw new LocalApiError(409, 'the task has ended');
    }
    // ARP and Neighbor Discovery answer with the gateway's MAC for a VIP.
    const { mac = GATEWAY_MAC } =
      endpoints.find(({ record }) => record.address === address || record.address6 === address)
        ?.record ?? {};
    const from = { mac: own.mac, address: source, port: clientPort };
    const sequence = Buffer.from(random.bytes(4)).readUInt32LE();
    const frame = traceFrame(protocol, from, { mac, address, port }, { sequence });
    await dataPlane.apply([{ kind: 'inject', portId: switchPort.portId, frame }]);
  }
}

/** Queries of one trace. A failed query marks its node as missing, and never rejects. */
class TraceCalls {
  /** First failure of each node, by node ID. The map is BOUNDED by the number of nodes. */
  readonly missing = new Map<string, MissingNode>();
  readonly #queries: NodeQueries;
  readonly #id: string;

  constructor(queries: NodeQueries, id: string) {
    this.#queries = queries;
    this.#id = id;
  }

  /** Starts the watches, and returns the nodes that have one. */
  async watch(nodes: readonly QueriedNode[], flow: WatchedFlow): Promise<QueriedNode[]> {
    const options = { id: this.#id, body: flow };
    await Promise.all(nodes.map((node) => this.#ask(node, TRACE_QUERIES.watch, options)));
    return nodes.filter(({ id }) => !this.missing.has(id));
  }

  /** Sends the packet from a node, and waits for the reply or its timeout. */
  async send(node: QueriedNode, body: TracedPacket): Promise<void> {
    const timeoutMs = body.timeoutMs + QUERY_MARGIN_MS;
    await this.#ask(node, TRACE_QUERIES.send, { id: this.#id, body, timeoutMs });
  }

  /** Ends a node's watch, and returns the node's steps. */
  async end(node: QueriedNode): Promise<TraceStep[]> {
    const steps = (await this.#ask(node, TRACE_QUERIES.end, { id: this.#id })) ?? [];
    return steps.map((step) => ({ node: node.name, ...step }));
  }

  async #ask<R extends Route>(
    node: QueriedNode,
    route: R,
    options: QueryOptions<R>,
  ): Promise<Output<R> | undefined> {
    try {
      requireLive(node);
      return await this.#queries.json(node.id, route, options);
    } catch (error) {
      if (!this.missing.has(node.id)) this.missing.set(node.id, missingNode(node, error));
      return undefined;
    }
  }
}
