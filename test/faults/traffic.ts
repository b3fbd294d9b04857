// Generates the traffic of one client of a fault run.
import { setTimeout as delay } from 'node:timers/promises';
import { Connection, DatagramPort, type Recorder, type Source } from './client-flows.ts';
import { anyVisitor } from './gates.ts';
import type { Phase, Route, Style } from './history.ts';
import { OUTSIDE } from './plan.ts';

/** Instructions of the driver to all clients. */
export interface Orders {
  readonly phase: Phase;
  /** Addresses of the tasks that have ended. No answer from there is worth a wait. */
  readonly gone: readonly string[];
  /** Routes of the tasks and of the outside host. */
  readonly routes: Readonly<Record<'task' | 'outside', readonly Route[]>>;
  /** Services that get no datagrams. */
  readonly tcpOnly: readonly string[];
  /** Addresses of the outside host. Each is another client for the method `client`. Gates list the first. */
  readonly sources: Readonly<Record<4 | 6, readonly string[]>>;
}

/** Timeout of a probe, after which the next probe begins. */
const PROBE_TIMEOUT_MS = 2_000;
const PORT_MIN = 10_000;
const PORT_MAX = 60_000;

export interface Pace {
  /** Interval between the messages of a long connection or UDP flow. */
  readonly tickMs: number;
  /** Number of ticks per request on each route. */
  readonly ticksPerRequest: number;
  /** Number of probes per route, each round after the answers to the previous one. */
  readonly probeRounds: number;
}

/** Client as a task, or on the outside host. */
export class Traffic {
  readonly #recorder: Required<Recorder>;
  readonly #orders: () => Orders;
  readonly #pace: Pace;
  readonly #routes: readonly Route[];
  readonly #plainRoutes: readonly Route[];
  readonly #datagramRoutes: readonly Route[];
  readonly #sources: Orders['sources'] | undefined;
  /** Long and idle connections. BOUNDED by the routes. */
  readonly #lasting = { long: new Map<Route, Connection>(), idle: new Map<Route, Connection>() };
  /** Requests without an outcome. BOUNDED by the timeout of an answer. */
  readonly #requests = new Map<Connection, Promise<void>>();
  /** UDP sockets by {@link portGroup}. BOUNDED by the routes. */
  readonly #datagramPorts = new Map<string, DatagramPort>();
  // A replacement can have the address of an earlier client, and must not repeat its ports.
  #lastPort = PORT_MIN + Math.floor(Math.random() * (PORT_MAX - PORT_MIN));

  constructor(recorder: Required<Recorder>, orders: () => Orders, pace: Pace) {
    const { sources, tcpOnly, routes } = orders();
    const isOutside = recorder.client === OUTSIDE;
    this.#recorder = recorder;
    this.#orders = orders;
    this.#pace = pace;
    this.#sources = isOutside ? sources : undefined;
    this.#routes = routes[isOutside ? 'outside' : 'task'];
    this.#plainRoutes = this.#routes.filter(({ hostName }) => hostName === undefined);
    this.#datagramRoutes = this.#plainRoutes.filter(({ service }) => !tcpOnly.includes(service));
  }

  /** Tries each route until it works, and waits for the end of that phase. */
  async prepare(service: string, node: string): Promise<void> {
    const { journal, client: task } = this.#recorder;
    const isProbing = () => this.#orders().phase === 'probing';
    journal.record({ kind: 'started', task, service, node });
    for (let round = 0; round < this.#pace.probeRounds && isProbing(); round++)
      await Promise.all(this.#routes.map((route) => this.#probe(route)));
    journal.record({ kind: 'ready', task, addresses: [] });
    while (isProbing()) await delay(this.#pace.tickMs);
  }

  /** Sends the judged traffic. Afterwards, only the connections that weft counts stay open. */
  async run(): Promise<void> {
    const { ticksPerRequest } = this.#pace;
    for (let tick = 0; this.#orders().phase === 'running'; tick++) {
      const hasRequests = tick % ticksPerRequest === 0;
      if (hasRequests) this.#openConnections(tick / ticksPerRequest);
      for (const [{ hostName }, connection] of this.#lasting.long)
        if (hasRequests || hostName === undefined) void connection.ask();
      this.#sendDatagrams();
      await delay(this.#pace.tickMs);
    }
    await this.#becomeSteady();
    this.#datagramPorts.clear();
  }

  /** Records the last datagrams at the stop signal. */
  signalled(): void {
    for (const port of this.#datagramPorts.values()) port.end();
    this.#recorder.journal.record({ kind: 'signalled', task: this.#recorder.client });
  }

  #nextSource({ family }: Route, turn = 0): Source {
    this.#lastPort = this.#lastPort < PORT_MAX ? this.#lastPort + 1 : PORT_MIN;
    const addresses = this.#sources?.[family] ?? [];
    return { address: addresses[turn % addresses.length], port: this.#lastPort };
  }

  /** Opens a connection on each route, in random order. */
  #open(on: readonly Route[], style: Style, turn = 0): Connection[] {
    const shuffled = on.map((route) => ({ route, rank: Math.random() }));
    shuffled.sort((a, b) => a.rank - b.rank);
    const groups = Map.groupBy(shuffled, ({ route }) => portGroup(route));
    return [...groups.values()].flatMap((group) => {
      const first = group[0]!.route;
      const visitor = first.gate && anyVisitor(first.gate);
      const source = this.#nextSource(first, visitor ? Number(!visitor.isListed) : turn);
      return group.map(
        ({ route }) => new Connection(this.#recorder, route, style, source, visitor),
      );
    });
  }

  async #request(connection: Connection): Promise<void> {
    await connection.ask();
    connection.end('answered');
    this.#requests.delete(connection);
  }

  #openConnections(turn: number): void {
    for (const style of ['long', 'idle'] as const) {
      // The HTTP proxy closes idle connections.
      const wanted = style === 'idle' ? this.#plainRoutes : this.#routes;
      const vacant = wanted.filter((route) => this.#lasting[style].get(route)?.isOpen !== true);
      for (const connection of this.#open(vacant, style)) {
        this.#lasting[style].set(connection.route, connection);
        void connection.ask();
      }
    }
    for (const connection of this.#open(this.#routes, 'request', turn)) {
      this.#requests.set(connection, this.#request(connection));
    }
  }

  #sendDatagrams(): void {
    const ports = this.#datagramPorts;
    for (const route of this.#datagramRoutes) {
      const group = portGroup(route);
      const port =
        ports.get(group) ??
        new DatagramPort(this.#recorder, route.family, this.#nextSource(route), () =>
          ports.delete(group),
        );
      ports.set(group, port);
      port.send(route);
    }
  }

  async #probe(route: Route): Promise<void> {
    const { client, sockets } = this.#recorder;
    for (;;) {
      const source = this.#nextSource(route);
      const connection = new Connection({ client, sockets }, route, 'request', source);
      const isAnswered = await Promise.race([
        connection.ask().then(() => connection.isOpen),
        delay(PROBE_TIMEOUT_MS, false),
      ]);
      connection.end('answered');
      if (isAnswered) return;
      await delay(this.#pace.tickMs);
    }
  }

  /** Tests each lasting connection once more, and keeps those open that weft counts. */
  async #becomeSteady(): Promise<void> {
    const { journal, client } = this.#recorder;
    const [requests, ports] = [this.#requests, this.#datagramPorts];
    const connections = [...this.#lasting.long.values(), ...this.#lasting.idle.values()];
    const { gone } = this.#orders();
    for (const connection of [...requests.keys(), ...connections]) {
      if (gone.includes(connection.address ?? '')) connection.end('unanswered');
    }
    await Promise.all([...requests.values(), ...connections.map((connection) => connection.ask())]);
    // The search for a dead connection can displace a flow with the same port, until its next segment.
    await Promise.all(connections.map((connection) => connection.ask()));
    while ([...ports.values()].some((port) => port.isWaiting)) await delay(this.#pace.tickMs);
    for (const port of ports.values()) port.end();
    const services: string[] = [];
    for (const connection of connections.filter(({ isOpen }) => isOpen)) {
      const { entrance, hostName } = connection.route;
      if (entrance === 'task' || hostName !== undefined) connection.end('answered');
      else {
        connection.record('answered');
        services.push(connection.route.service);
      }
    }
    journal.record({ kind: 'held', client, services });
  }
}

/**
 * Returns a name that the routes with a common source port share. A floating address has a port of
 * its own, because a connection with a translated port does not survive a move of the address.
 * So has a gate, whose connections go to the same address and port as those of the open route.
 */
function portGroup({ service, entrance, host, gate }: Route): string {
  if (gate !== undefined) return `${service} ${host} ${gate}`;
  return entrance !== 'floating' ? service : `${service} ${host}`;
}
