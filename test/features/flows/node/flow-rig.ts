// Simulates nodes with flow records: real histories and queries, and scripted data planes.

import { Hono } from 'hono';
import type { Clock } from '../../../../src/core/capabilities.ts';
import { ipWords, parseIp } from '../../../../src/core/net/ip.ts';
import { PROTO_TCP } from '../../../../src/core/net/packet.ts';
import { abortable } from '../../../../src/core/promises.ts';
import { Flows, type FlowsDeps } from '../../../../src/features/flows/node/flows.ts';
import { VTEP_KEY } from '../../../../src/node/gossip/announcements.ts';
import { EndpointIndex } from '../../../../src/node/gossip/endpoint-index.ts';
import type { QueriedNode, QueryEnv } from '../../../../src/node/queries/node-queries.ts';
import { serveRoutes } from '../../../../src/protocol/http/route-server.ts';
import type { RecordedFlow } from '../../../../src/protocol/messages/flow-record.ts';
import { parseFlowTerms } from '../../../../src/protocol/messages/flow-terms.ts';
import { splitRequest } from '../../../../src/protocol/route.ts';
import type { ServiceAssignment } from '../../../../src/protocol/session-protocol.ts';
import { CONNECTION_CAPACITY } from '../../../../src/routing-mesh/connections/connection-table.ts';
import { FlowEvent, type FlowSource } from '../../../../src/routing-mesh/connections/flow-event.ts';
import { TableClock } from '../../../../src/routing-mesh/connections/table-clock.ts';
import { seededRandom } from '../../../support/seed.ts';

/** Generator of all nodes, so that a restarted node does not draw its predecessor's ID. */
const RANDOM = seededRandom();

export const START_MS: number = Date.UTC(2026, 0, 1);
export const WEB = '10.0.1.5';
export const DB = '10.0.1.6';
export const DB_VIP = '10.0.1.2';
export const INGRESS_VIP = '10.0.0.2';
/** Rule number with the name `db/deny-from=web`. */
export const RULE = 7;

const NETWORKS = [
  {
    id: 'i',
    name: 'ingress',
    vni: 4096,
    subnet: '10.0.0.0/24',
    gateway: '10.0.0.1',
    ingress: true,
  },
  {
    ...{ id: 'n', name: 'app', vni: 4097, subnet: '10.0.1.0/24', gateway: '10.0.1.1' },
    ...{ subnet6: 'fd00:1::/64', gateway6: 'fd00:1::1', ingress: false },
  },
];

export function service(name: string): ServiceAssignment {
  return { id: `${name}-id`, name, vips: [], ports: [] };
}

export type EventWish = Partial<Omit<FlowEvent, 'client' | 'server' | 'vip'>> & {
  readonly from?: string;
  readonly to?: string;
  readonly vip?: string;
};

/** Data plane that reports the events of a test. */
export class ScriptedSource implements FlowSource {
  readonly capacity: number = CONNECTION_CAPACITY;
  lost = 0;
  open: FlowEvent[] = [];
  readonly #events: FlowEvent[] = [];
  #waiting = Promise.withResolvers<void>();

  add(event: FlowEvent): void {
    this.#events.push(event);
    this.#waiting.resolve();
  }

  next(event: FlowEvent): boolean {
    const next = this.#events.shift();
    if (next === undefined) return false;
    const { client, server, vip, ...rest } = next;
    Object.assign(event, rest);
    event.client.copy(client);
    event.server.copy(server);
    event.vip.copy(vip);
    return true;
  }

  wait(): Promise<void> {
    if (this.#events.length === 0) this.#waiting = Promise.withResolvers();
    return this.#waiting.promise;
  }

  async listOpen(visit: (flow: FlowEvent) => void): Promise<void> {
    for (const flow of this.open) visit(flow);
  }
}

/** Cluster with the services web and db. Wall-clock time moves only when a test changes it. */
export class FlowRig {
  epochMs: number = START_MS;
  readonly clock: Clock = { nowMs: () => performance.now(), epochMs: () => this.epochMs };
  readonly nodes: Map<string, RigNode> = new Map();
  /** Names of the nodes that gossip does not know. */
  readonly unknown: Set<string> = new Set();
  services: readonly ServiceAssignment[] = [
    service('web'),
    {
      ...service('db'),
      vips: [{ networkId: 'n', address: DB_VIP }],
      ingressVip: INGRESS_VIP,
      ports: [{ protocol: 'tcp', targetPort: 5432, publishedPort: 15_432 }],
    },
  ];
  #ports = 0;

  /** Starts, or restarts, the agent of a node. The task web.1 runs on `a`, and db.1 runs on `b`. */
  start(name: string, source?: FlowSource): RigNode {
    this.nodes.get(name)?.stop();
    const node = new RigNode(this, name, source);
    this.nodes.set(name, node);
    for (const [index, id] of ['a', 'b'].entries()) {
      const value = { address: `192.0.2.${index + 1}`, port: 4789, hostname: id };
      node.view.change({
        node: `${id}-id`,
        added: [{ key: VTEP_KEY, value }],
        changed: [],
        removed: [],
      });
    }
    node.announce('a', WEB, 'web', 'web.1');
    node.announce('b', DB, 'db', 'db.1');
    return node;
  }

  /** Creates the end of a TCP connection from web.1 to db.1, unless `wish` differs. */
  event({ from = WEB, to = DB, vip, ...wish }: EventWish = {}): FlowEvent {
    const event = new FlowEvent();
    event.client.set(...ipWords(parseIp(from)));
    event.server.set(...ipWords(parseIp(to)));
    if (vip !== undefined) event.vip.set(...ipWords(parseIp(vip)));
    this.#ports = (this.#ports % 60_000) + 1;
    const { kind = 'end' } = wish;
    return Object.assign(event, {
      ...{ kind, end: kind === 'end' ? 'fin' : 'none', protocol: PROTO_TCP, serverPort: 5432 },
      ...{ id: this.#ports, clientPort: this.#ports, hasVip: vip !== undefined },
      ...{ startMs: this.epochMs, timeMs: this.epochMs, ...wish },
    });
  }

  stop(): void {
    for (const node of this.nodes.values()) node.stop();
  }
}

export class RigNode {
  readonly source: ScriptedSource = new ScriptedSource();
  readonly view: EndpointIndex;
  readonly flows: Flows;
  /** Number of queries that the node has received. */
  requests = 0;
  readonly #rig: FlowRig;
  readonly #app = new Hono<QueryEnv>();
  readonly #stopped = new AbortController();

  constructor(rig: FlowRig, name: string, source: FlowSource | undefined) {
    this.#rig = rig;
    this.view = new EndpointIndex(`${name}-id`);
    this.flows = new Flows({
      clock: rig.clock,
      tableClock: new TableClock({ ...rig.clock, nowMs: () => rig.epochMs }, 0),
      random: { next: RANDOM.next, bytes: (length) => new Uint8Array(length) },
      source: source ?? this.source,
      view: this.view,
      assignments: () => ({
        networks: NETWORKS,
        services: rig.services,
        ingressAddress: '10.0.0.9',
      }),
      self: { id: `${name}-id`, name },
      ruleName: (rule) => (rule === RULE ? 'db/deny-from=web' : undefined),
      onEvent: () => {},
      queries: this.#queries(),
      signal: this.#stopped.signal,
    });
  }

  /** Announces an endpoint of the node `on`. An empty service stands for a plain container. */
  announce(on: string, address: string, serviceName: string, task: string): void {
    const value = {
      ...{ networkId: 'n', address, address6: `fd00:1::${address.split('.')[3]}` },
      ...{ mac: '02:42:0a:00:01:05', state: 'active', primary: true },
      serviceId: serviceName && `${serviceName}-id`,
      taskId: `${task}-id`,
      names: [serviceName === '' ? task : `${task}.${task}-id`],
    };
    this.view.change({
      node: `${on}-id`,
      added: [{ key: address, value }],
      changed: [],
      removed: [],
    });
  }

  withdraw(on: string, address: string): void {
    this.view.change({ node: `${on}-id`, added: [], changed: [], removed: [address] });
  }

  /** Reports events, and lets the history read them. */
  report(...wishes: readonly EventWish[]): void {
    for (const wish of wishes) {
      this.source.add(this.#rig.event(wish));
      this.flows.history.read();
    }
  }

  /** Queries the whole cluster. */
  async find(terms = '', limit = 1_000): Promise<readonly RecordedFlow[]> {
    return (await this.flows.query(parseFlowTerms(terms), { limit })).flows;
  }

  stop(): void {
    this.#stopped.abort(new Error('its agent has stopped'));
  }

  #queries(): FlowsDeps['queries'] {
    const { nodes, unknown } = this.#rig;
    const describe = (name: string): QueriedNode => ({
      ...{ id: `${name}-id`, name, address: '', port: 0 },
      ...{ isSelf: false, state: unknown.has(name) ? 'unknown' : 'alive', isTooOld: false },
    });
    return {
      nodes: () => [...nodes.keys()].map(describe),
      serve: (routes, handlers) => serveRoutes(this.#app, routes, handlers),
      json: async (id, route, { body, signal }) => {
        const node = nodes.get(id.replace(/-id$/, ''))!;
        node.requests += 1;
        const ended = AbortSignal.any([node.#stopped.signal, signal ?? []].flat());
        ended.throwIfAborted();
        const [method, path] = splitRequest(route.request);
        const answer = node.#app.request(path, { method, body: JSON.stringify(body) });
        const response = await abortable(Promise.resolve(answer), ended);
        return route.output!.parse(await response.json()) as never;
      },
    };
  }
}
