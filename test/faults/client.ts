// Generates the traffic of a fault run, as a task or on the outside host.
//
//     client.ts JOURNAL ORDERS
//
// Follows the file ORDERS, which the driver replaces. TASK, SERVICE and NODE come from the
// environment.
import { readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { Connection, DatagramPort, type Source } from './client-flows.ts';
import { runControlFlow } from './control-flow.ts';
import type { Phase, Route, Style } from './history.ts';
import { Journal } from './journal.ts';

/** Content of the file ORDERS. */
export interface Orders {
  readonly phase: Phase;
  /** Addresses of the tasks that have ended. No answer from there is worth a wait. */
  readonly gone: readonly string[];
  /** Routes of the tasks and of the outside host. */
  readonly routes: Readonly<Record<'task' | 'outside', readonly Route[]>>;
  /** Services that get no datagrams. */
  readonly tcpOnly: readonly string[];
  /** Addresses of the outside host. Each is another client for the method `client`. */
  readonly sources: Readonly<Record<4 | 6, readonly string[]>>;
}

/** Interval between the messages of a long connection or UDP flow. */
const TICK_MS = 200;
/** Number of ticks per request on each route. */
const TICKS_PER_REQUEST = 3;
/** Timeout of a probe, after which the next probe begins. */
const PROBE_TIMEOUT_MS = 2_000;
/**
 * Number of probes per route, each round after the answers to the previous one. Until V8 has compiled
 * the code of all agents and clients, two cores cannot carry the traffic at its fixed rate.
 */
const PROBE_ROUNDS = 20;
const PORT_MIN = 10_000;
const PORT_MAX = 60_000;

const [journalPath = '', ordersPath = ''] = process.argv.slice(2);
const { TASK: client = '', SERVICE: service = '', NODE: node = '' } = process.env;
const journal = new Journal(journalPath);
const recorder = { client, journal };
const readOrders = () => JSON.parse(readFileSync(ordersPath, 'utf8')) as Orders;
const isOutside = client === 'outside';
const { sources, tcpOnly, routes: allRoutes } = readOrders();
const routes = allRoutes[isOutside ? 'outside' : 'task'];
const plainRoutes = routes.filter(({ hostName }) => hostName === undefined);
/** Long and idle connections. BOUNDED by the routes. */
const lasting = { long: new Map<Route, Connection>(), idle: new Map<Route, Connection>() };
/** Requests without an outcome. BOUNDED by the timeout of an answer. */
const requests = new Map<Connection, Promise<void>>();
/** UDP sockets by {@link portGroup}. BOUNDED by the routes. */
const datagramPorts = new Map<string, DatagramPort>();
// A replacement can have the address of an earlier client, and must not repeat its ports.
let lastPort = PORT_MIN + Math.floor(Math.random() * (PORT_MAX - PORT_MIN));

function nextSource({ family }: Route, turn = 0): Source {
  lastPort = lastPort < PORT_MAX ? lastPort + 1 : PORT_MIN;
  const addresses = isOutside ? sources[family] : [];
  return { address: addresses[turn % addresses.length], port: lastPort };
}

/**
 * Returns a name that the routes with a common source port share. A floating address has a port of
 * its own, because a connection with a translated port does not survive a move of the address.
 */
function portGroup({ service, entrance, host }: Route): string {
  return entrance !== 'floating' ? service : `${service} ${host}`;
}

/** Opens a connection on each route, in random order. */
function open(on: readonly Route[], style: Style, turn = 0) {
  const shuffled = on.map((route) => ({ route, rank: Math.random() }));
  shuffled.sort((a, b) => a.rank - b.rank);
  const groups = Map.groupBy(shuffled, ({ route }) => portGroup(route));
  return [...groups.values()].flatMap((group) => {
    const source = nextSource(group[0]!.route, turn);
    return group.map(({ route }) => new Connection(recorder, route, style, source));
  });
}

async function request(connection: Connection): Promise<void> {
  await connection.ask();
  connection.end('answered');
  requests.delete(connection);
}

function openConnections(turn: number): void {
  for (const style of ['long', 'idle'] as const) {
    // The HTTP proxy closes idle connections.
    const wanted = style === 'idle' ? plainRoutes : routes;
    const vacant = wanted.filter((route) => lasting[style].get(route)?.isOpen !== true);
    for (const connection of open(vacant, style)) {
      lasting[style].set(connection.route, connection);
      void connection.ask();
    }
  }
  for (const connection of open(routes, 'request', turn)) {
    requests.set(connection, request(connection));
  }
}

function sendDatagrams(): void {
  for (const route of plainRoutes.filter(({ service }) => !tcpOnly.includes(service))) {
    const group = portGroup(route);
    const port =
      datagramPorts.get(group) ??
      new DatagramPort(recorder, route.family, nextSource(route), () =>
        datagramPorts.delete(group),
      );
    datagramPorts.set(group, port);
    port.send(route);
  }
}

async function probe(route: Route): Promise<void> {
  for (;;) {
    const connection = new Connection({ client }, route, 'request', nextSource(route));
    const isAnswered = await Promise.race([
      connection.ask().then(() => connection.isOpen),
      delay(PROBE_TIMEOUT_MS, false),
    ]);
    connection.end('answered');
    if (isAnswered) return;
    await delay(TICK_MS);
  }
}

/** Tests each lasting connection once more, and keeps those open that weft counts. */
async function becomeSteady(): Promise<void> {
  const connections = [...lasting.long.values(), ...lasting.idle.values()];
  const { gone } = readOrders();
  for (const connection of [...requests.keys(), ...connections]) {
    if (gone.includes(connection.address ?? '')) connection.end('unanswered');
  }
  await Promise.all([...requests.values(), ...connections.map((connection) => connection.ask())]);
  // The search for a dead connection can displace a flow with the same port, until its next segment.
  await Promise.all(connections.map((connection) => connection.ask()));
  while ([...datagramPorts.values()].some((port) => port.isWaiting)) await delay(TICK_MS);
  for (const port of datagramPorts.values()) port.end();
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

process.once('SIGTERM', () => {
  for (const port of datagramPorts.values()) port.end();
  journal.record({ kind: 'signalled', task: client });
  process.exit();
});
process.on('uncaughtExceptionMonitor', ({ stack }) => {
  journal.record({ kind: 'problem', text: `The client on ${node} has crashed: ${stack}` });
});
journal.record({ kind: 'started', task: client, service, node });
for (let round = 0; round < PROBE_ROUNDS && readOrders().phase === 'probing'; round++)
  await Promise.all(routes.map(probe));
journal.record({ kind: 'ready', task: client, addresses: [] });
while (readOrders().phase === 'probing') await delay(TICK_MS);
let isSteady = false;
void runControlFlow(journal, client, () => !isSteady);
for (let tick = 0; readOrders().phase === 'running'; tick++) {
  const hasRequests = tick % TICKS_PER_REQUEST === 0;
  if (hasRequests) openConnections(tick / TICKS_PER_REQUEST);
  for (const [{ hostName }, connection] of lasting.long)
    if (hasRequests || hostName === undefined) void connection.ask();
  sendDatagrams();
  await delay(TICK_MS);
}
await becomeSteady();
isSteady = true;
datagramPorts.clear();
// An exit would make weft restart the task.
for (;;) await delay(60_000);
