// Model test: clients use two local ports for VIPs, tasks' addresses and the published port of all
// nodes, while handshakes fail and tasks end. NAT_RUNS sets the number of seeds.

import { deepEqual, equal, ok } from 'node:assert/strict';
import { test } from 'tap';
import { AddressWords } from '../../src/core/net/address-words.ts';
import {
  PROTO_TCP,
  PROTO_UDP,
  TCP_ACK,
  TCP_FIN,
  TCP_RST,
  TCP_SYN,
} from '../../src/core/net/packet.ts';
import { NO_CONNECTION } from '../../src/routing-mesh/connections/connection-table.ts';
import { flowsOf } from '../routing-mesh/meshes.ts';
import { SEED } from '../support/seed.ts';
import { makeRandom } from './frames.ts';
import { type Arrival, type Place, SwitchedCluster } from './switched-cluster.ts';
import { BLUE, FAMILIES, type Family } from './world.ts';

const RUNS = Number(process.env.NAT_RUNS ?? 5);
const STEPS = 300;
const VIPS = ['240.0.1.200', '240.0.1.201'];
const PUBLISHED = '240.255.0.100';
const OUTSIDE = '192.0.2.7';
/** Pauses. A UDP flow that sends at shorter intervals counts as a client that may move. */
const PAUSES_MS = [2_000, 2_000, 11_000, 61_000, 200_000];

/** Client's socket. An outside client has one socket per entry node. */
interface Socket {
  readonly client: Place;
  readonly local: string;
  readonly remote: string;
}

/** Socket with its server, and with the client's address as the server sees it. */
interface Connection extends Socket {
  readonly server: Place;
  readonly peer: string;
}

function isAt({ node, portId }: Place, arrival: Arrival | undefined): boolean {
  return arrival?.node === node && arrival.portId === portId;
}

function isSameSocket(one: Socket, other: Socket): boolean {
  return one.client === other.client && one.local === other.local && one.remote === other.remote;
}

class Model {
  readonly history: string[] = [];
  /** Number of flows that the server saw with another source port. */
  translated = 0;
  readonly #cluster: SwitchedCluster;
  readonly #random: (below: number) => number;
  readonly #protocol: number;
  #servers: Place[];
  #clients: Place[];
  #open: Connection[] = [];
  /** Initial sequence number of the newest connection. */
  #sequence = 0;

  constructor(seed: number, family: Family, protocol: number) {
    const cluster = new SwitchedCluster(family);
    this.#cluster = cluster;
    this.#random = makeRandom(Math.imul(seed, 0x9e37_79b1) | 1);
    this.#protocol = protocol;
    this.#servers = cluster.nodes.slice(1).map((node) => cluster.addTask(node));
    this.#clients = cluster.nodes.slice(0, 2).map((node) => cluster.addTask(node));
    this.#setServices();
  }

  step(): void {
    const draw = this.#random(100);
    if (draw < 2) this.#replaceServer();
    else if (draw < 4) this.#replaceClient();
    else if (draw < 15) this.#wait(this.#pick(PAUSES_MS));
    else if (this.#protocol === PROTO_UDP) this.#askAtOnce();
    else if (draw < 75 || this.#open.length === 0) this.#connect();
    else this.#close(this.#pick(this.#open));
    if (this.#protocol === PROTO_TCP) this.#checkCounts();
    if (this.#random(10) > 0) return;
    for (const one of this.#open) {
      this.#request(one, TCP_ACK);
      this.#reply(one, TCP_ACK);
    }
  }

  /** Removes all tasks or their network, and checks that no flow and no connection is left. */
  finish(): void {
    const cluster = this.#cluster;
    const tasks = [...this.#servers, ...this.#clients];
    this.#servers = [];
    this.#open = [];
    this.#setServices();
    if (this.#random(2) === 0) for (const task of tasks) cluster.removeTask(task);
    else cluster.applyAll(() => [{ kind: 'removeNetwork', vni: BLUE }]);
    for (const { mesh, reader } of cluster.nodes) {
      const flows = [...reader.select(0, mesh.table.capacity, cluster.nowMs, () => true)];
      deepEqual(
        flows.filter(({ kind, state }) => kind !== 'forward' || state !== 'closing'),
        [],
      );
    }
    this.#wait(121_000);
    for (const { mesh } of cluster.nodes) equal(mesh.table.usedAfter(0), NO_CONNECTION);
  }

  #pick<Item>(items: readonly Item[]): Item {
    return items[this.#random(items.length)]!;
  }

  #wait(ms: number): void {
    this.history.push(`wait ${ms} ms`);
    this.#cluster.wait(ms);
  }

  #setServices(): void {
    for (const vip of [...VIPS, PUBLISHED]) this.#cluster.setService(vip, this.#servers);
  }

  #drawSocket(): Socket {
    const port = 40_000 + this.#random(2);
    const { host } = this.#pick(this.#cluster.nodes);
    const kind = this.#random(4);
    if (kind === 0) return { client: host, local: `${OUTSIDE}:${port}`, remote: `${PUBLISHED}:80` };
    const client = kind === 1 ? host : this.#pick(this.#clients);
    const target = this.#pick([...VIPS, ...this.#servers.map(({ address }) => address)]);
    return { client, local: `${client.address}:${port}`, remote: `${target}:80` };
  }

  #send(sender: Place, from: string, to: string, tcpFlags: number): Arrival | undefined {
    const spec = { from, to, tcpFlags, protocol: this.#protocol };
    const syn = tcpFlags === TCP_SYN && { sequence: this.#sequence };
    const arrival = this.#cluster.send(sender, { ...spec, ...syn });
    const fate = arrival === undefined ? 'dropped' : `${arrival.from} > ${arrival.to}`;
    this.history.push(`at ${sender.address}, flags ${tcpFlags}: ${from} > ${to}: ${fate}`);
    return arrival;
  }

  /** Sends a socket's first packet, which must not look like that of another open connection. */
  #begin(socket: Socket, others: readonly Connection[]): Connection {
    const arrival = this.#send(socket.client, socket.local, socket.remote, TCP_SYN);
    const server = this.#servers.find((one) => isAt(one, arrival));
    ok(server !== undefined && arrival !== undefined, 'the first packet reaches a server');
    const peer = arrival.from;
    ok(!others.some((one) => one.server === server && one.peer === peer), 'its tuple is free');
    if (peer !== socket.local) this.translated += 1;
    return { ...socket, server, peer };
  }

  #request({ client, local, remote, server, peer }: Connection, tcpFlags: number): void {
    const arrival = this.#send(client, local, remote, tcpFlags);
    ok(isAt(server, arrival), 'the packet reaches its server');
    deepEqual([arrival?.from, arrival?.to], [peer, `${server.address}:80`]);
  }

  #reply({ client, local, remote, server, peer }: Connection, tcpFlags: number): void {
    const arrival = this.#send(server, `${server.address}:80`, peer, tcpFlags);
    ok(isAt(client, arrival), 'the reply reaches its client');
    deepEqual([arrival?.from, arrival?.to], [remote, local]);
  }

  /** Sends datagrams from several sockets before the first reply. */
  #askAtOnce(): void {
    const asked: Connection[] = [];
    for (let count = 0; count < 8; count++) {
      const socket = this.#drawSocket();
      if (!asked.some((one) => isSameSocket(one, socket))) asked.push(this.#begin(socket, asked));
    }
    for (const one of asked) this.#reply(one, 0);
  }

  #connect(): void {
    const socket = this.#drawSocket();
    if (this.#open.some((one) => isSameSocket(one, socket))) return;
    const loss = this.#pick(['none', 'none', 'SYN', 'one SYN-ACK', 'every SYN-ACK']);
    this.#sequence += 1;
    let connection = this.#begin(socket, this.#open);
    if (loss === 'SYN') {
      this.#wait(2_000);
      connection = this.#begin(socket, this.#open);
    }
    this.#reply(connection, TCP_SYN | TCP_ACK);
    if (loss.endsWith('SYN-ACK')) {
      this.#wait(2_000);
      this.#reply(connection, TCP_SYN | TCP_ACK);
    }
    if (loss === 'every SYN-ACK') this.#wait(2_000);
    else {
      this.#request(connection, TCP_ACK);
      this.#open.push(connection);
    }
  }

  #close(connection: Connection): void {
    const sides = [this.#request.bind(this), this.#reply.bind(this)] as const;
    const [first, second] = this.#random(2) === 0 ? sides : [sides[1], sides[0]];
    this.#open = this.#open.filter((one) => one !== connection);
    if (this.#random(3) === 0) first(connection, TCP_RST);
    else {
      first(connection, TCP_FIN | TCP_ACK);
      second(connection, TCP_FIN | TCP_ACK);
      first(connection, TCP_ACK);
    }
  }

  #replaceServer(): void {
    const cluster = this.#cluster;
    const gone = this.#pick(this.#servers);
    const next = cluster.addTask(this.#pick(cluster.nodes));
    this.history.push(`replace the server ${gone.address}`);
    this.#servers = this.#servers.map((one) => (one === gone ? next : one));
    this.#setServices();
    cluster.removeTask(gone);
    for (const { client, local, remote, server } of this.#open) {
      if (server !== gone || remote === `${gone.address}:80` || this.#random(2) === 0) continue;
      const answer = this.#send(client, local, remote, TCP_ACK);
      deepEqual([answer?.from, answer?.to, answer?.tcpFlags], [remote, local, TCP_RST]);
    }
    this.#open = this.#open.filter(({ server }) => server !== gone);
  }

  #replaceClient(): void {
    const gone = this.#pick(this.#clients);
    const next = this.#cluster.addTask(this.#pick(this.#cluster.nodes));
    this.history.push(`replace the client ${gone.address}`);
    this.#clients = this.#clients.map((one) => (one === gone ? next : one));
    this.#cluster.removeTask(gone);
    this.#open = this.#open.filter(({ client }) => client !== gone);
  }

  /** Compares each node's counts with the open connections. */
  #checkCounts(): void {
    const { nodes, nowMs } = this.#cluster;
    for (const node of nodes) {
      const own = this.#open.filter(({ client }) => client.node === node);
      const balanced = own.filter(
        ({ client, remote, server }) => client === node.host || remote !== `${server.address}:80`,
      );
      const routed = this.#open.filter(
        ({ client, server }) =>
          server.node === node && client.node !== node && client === client.node.host,
      );
      const usage = { average: 0, open: 0, isUsed: false };
      node.reader.addUsage(0, node.reader.capacity, nowMs, {
        periodTicks: 1,
        usageOf: () => usage,
      });
      const loads = this.#servers.map(({ address }) =>
        node.openFlows.of(BLUE, AddressWords.of(this.#cluster.ip(address))),
      );
      const flows = flowsOf(node.mesh, nowMs).filter(({ state }) => state === 'established');
      deepEqual(
        {
          listed: node.tracking.open(nowMs).filter((line) => line.startsWith('open')).length,
          autoscaling: usage.open,
          leastConnections: loads,
          returnFlows: flows.filter(({ kind }) => kind === 'return').length,
        },
        {
          listed: own.length,
          autoscaling: balanced.length,
          leastConnections: this.#servers.map(
            (one) => balanced.filter(({ server }) => server === one).length,
          ),
          returnFlows: routed.length,
        },
      );
    }
  }
}

for (const [name, protocol] of [
  ['TCP', PROTO_TCP],
  ['UDP', PROTO_UDP],
] as const) {
  for (const family of FAMILIES) {
    test(`${name} over IPv${family}: replies find their sockets, and ended flows count nowhere`, (t) => {
      for (let seed = SEED; seed < SEED + RUNS; seed++) {
        const model = new Model(seed, family, protocol);
        try {
          for (let step = 0; step < STEPS; step++) model.step();
          model.finish();
          t.ok(model.translated > 0, `seed ${seed}: ${model.translated} ports were in conflict`);
        } catch (error) {
          t.fail(`seed ${seed}`, { error: String(error), history: model.history.slice(-20) });
        }
      }
      t.end();
    });
  }
}
