// Simulation of nodes that fall silent, from gossip packets through to the flows of the routing
// mesh. Checks after every gossip event that all connections still reach their backends.

import { deepEqual, equal, ok } from 'node:assert/strict';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { TCP_ACK, TCP_SYN } from '../../../src/core/net/packet.ts';
import { Scope } from '../../../src/core/scope.ts';
import type { GossipEvent } from '../../../src/gossip/effects.ts';
import { SYSTEM_DISK } from '../../../src/io/disk.ts';
import { DesiredTables } from '../../../src/node/forwarding/desired-tables.ts';
import { EndpointCache } from '../../../src/node/gossip/endpoint-cache.ts';
import { EndpointIndex } from '../../../src/node/gossip/endpoint-index.ts';
import { graceTimesOf } from '../../../src/protocol/options/cluster-labels.ts';
import { connectionTableBytes } from '../../../src/routing-mesh/connections/connection-table.ts';
import { Mesh } from '../../../src/routing-mesh/mesh.ts';
import { Verdict, VtepOrigin } from '../../../src/routing-mesh/verdict.ts';
import { frame, parsed } from '../../routing-mesh/packets.ts';
import { TASK } from '../../support/samples/endpoint-value.ts';
import { STOPPED_CLOCK } from '../../support/scopes.ts';
import { SEED } from '../../support/seed.ts';
import { GossipSim } from '../../support/sim/gossip-sim.ts';

const SELF = 'n0';
const OTHERS = ['n1', 'n2', 'n3'];
const TASKS = 12;
const CONNECTIONS = 60;
const CAPACITY = 4_096;
const VNI = 4_096;
const VIP = '10.0.0.100';
const NETWORK = { id: 'blue', name: 'blue', vni: VNI, subnet: '10.0.0.0/16', gateway: '10.0.0.1' };
const SERVICE = { id: 'web', name: 'web', ports: [], vips: [{ networkId: 'blue', address: VIP }] };

/** Cluster as the node `SELF` sees it, with open connections of a local client. */
class Observer {
  readonly sim: GossipSim;
  readonly cache: EndpointCache;
  /** Backend address of each connection that must stay, by client port. */
  readonly connections = new Map<number, string | undefined>();
  /** Number of times that gossip has declared a peer dead. */
  deaths = 0;
  readonly #desired: DesiredTables;
  readonly #mesh = new Mesh({
    memory: new Uint8Array(connectionTableBytes(CAPACITY)),
    capacity: CAPACITY,
    hashKey: new Uint8Array(8),
  });
  #nextPort = 40_000;
  #generation = 1;
  #isGivingUp = false;

  constructor(t: Test) {
    const view = new EndpointIndex(SELF);
    // Time is simulated. A real timer would write the file while the test's directory is removed.
    const scope = new Scope({ clock: STOPPED_CLOCK, schedule: () => () => {}, log: SILENT_LOG });
    // Before `testdir`, or tap would remove the directory while the cache still writes.
    t.teardown(() => scope.close());
    const deps = {
      scope,
      view,
      disk: SYSTEM_DISK,
      graceTimes: () => undefined,
      onChanged: () => this.#apply(),
    };
    this.cache = new EndpointCache(deps, { path: join(t.testdir(), 'endpoints.jsonl') });
    this.#desired = new DesiredTables(view, (vteps) => vteps.map((one) => ({ ...one, slot: 0 })));
    const networks = [{ ...NETWORK, ingress: false }];
    this.#desired.define({ networks, services: [SERVICE], taskPorts: [] });
    this.sim = new GossipSim({
      seed: SEED,
      loss: 0.05,
      compression: false,
      onEvent: ({ name }, event) => name === SELF && this.#handle(event),
    });
    this.judge([]);
    this.sim.addMany(1 + OTHERS.length);
    for (const name of OTHERS) this.#announce(name);
    this.sim.run(10_000);
    for (let count = 0; count < CONNECTIONS; count++) this.connections.set(...this.connect());
  }

  judge(downNodeIds: readonly string[]): void {
    this.#isGivingUp = downNodeIds.length > 0;
    const nodes = [SELF, ...OTHERS].map((id) => ({ id }));
    this.cache.judge({ nodes, liveness: { ...graceTimesOf(), downNodeIds } });
  }

  restart(name: string): void {
    this.sim.add(name, [SELF, ...OTHERS], ++this.#generation);
    this.#announce(name);
  }

  /** Opens a connection. Returns its client port and its backend. */
  connect(): [number, string | undefined] {
    const port = this.#nextPort++;
    const backend = this.send(port, TCP_SYN);
    const view = frame({
      from: `${backend}:80`,
      to: `10.0.0.9:${port}`,
      tcpFlags: TCP_SYN | TCP_ACK,
    });
    const origin = Object.assign(new VtepOrigin(), { scope: VNI });
    this.#mesh.path.fromVtep(parsed(view), view, origin, false, this.sim.nowMs, new Verdict());
    this.send(port, TCP_ACK);
    return [port, backend];
  }

  /** Sends a segment to the VIP. Returns the backend, or undefined if the mesh refuses the segment. */
  send(port: number, tcpFlags: number): string | undefined {
    const view = frame({ from: `10.0.0.9:${port}`, to: `${VIP}:80`, tcpFlags });
    const [packet, verdict] = [parsed(view), new Verdict()];
    this.#mesh.path.fromLocal(packet, view, VNI, false, this.sim.nowMs, verdict);
    if (verdict.kind !== 'forward') return undefined;
    return new Uint8Array(view.buffer, view.byteOffset + packet.destinationStart, 4).join('.');
  }

  #announce(name: string): void {
    const { table } = this.sim.get(name).gossip;
    table.setLocal('vtep', { address: `192.0.2.${name.slice(1)}`, port: 4789 });
    for (let task = 0; task < TASKS; task++) {
      const address = `10.0.${name.slice(1)}.${task}`;
      table.setLocal(`endpoint/blue/${address}`, { ...TASK, address, taskId: `${name}-${task}` });
    }
    this.sim.announce(name);
  }

  #handle(event: GossipEvent): void {
    if (event.kind === 'member') this.cache.setMember(event.member.name, event.member.state);
    else if (event.kind === 'endpoints') this.cache.change(event);
    if (event.kind === 'member' && event.change === 'failed') this.deaths++;
    this.#apply();
  }

  #apply(): void {
    const when = `at ${this.sim?.nowMs} ms, replay with --seed ${SEED}`;
    for (const command of this.#desired.changes()) {
      ok(this.#isGivingUp || !command.kind.startsWith('remove'), `${command.kind} ${when}`);
      if (command.kind === 'setService') this.#mesh.setService(command.service);
    }
    for (const [port, backend] of this.connections) equal(this.send(port, TCP_ACK), backend, when);
  }
}

function nodeOf(backend: string | undefined): string {
  return `n${backend?.split('.')[2]}`;
}

/** Returns the nodes that get new connections. */
function chosenNodes(observer: Observer): string[] {
  return [...new Set(Array.from({ length: 40 }, () => nodeOf(observer.connect()[1])))].sort();
}

test('restarts, stalls and partitions of any length end no connection', async (t) => {
  const observer = new Observer(t);
  const { sim } = observer;
  for (const awayMs of [500, 3_000, 8_000, 25_000, 50_000]) {
    const name = OTHERS[Math.floor(sim.random.next() * OTHERS.length)] ?? '';
    const faults: readonly (readonly [() => void, () => void])[] = [
      [() => sim.kill(name), () => observer.restart(name)],
      [() => sim.stall(name, awayMs), () => {}],
      [() => sim.stall(SELF, awayMs), () => {}],
      [() => sim.partition((from, to) => from === name || to === name), () => sim.heal()],
      [() => sim.partition(() => true), () => sim.heal()],
    ];
    for (const [begin, end] of faults) {
      begin();
      sim.run(awayMs);
      end();
      sim.run(30_000);
      deepEqual(chosenNodes(observer), OTHERS);
    }
  }
  t.ok(observer.deaths > 5, `gossip declared ${observer.deaths} deaths`);
});

test('new connections avoid a silent node, unless nothing else is left', async (t) => {
  const observer = new Observer(t);
  observer.sim.kill('n1');
  observer.sim.runUntil(() => observer.deaths === 1, 60_000);
  t.same(chosenNodes(observer), ['n2', 'n3']);
  observer.sim.partition(() => true);
  observer.sim.runUntil(() => observer.deaths === 3, 600_000);
  t.same(chosenNodes(observer), OTHERS);
});

test('the leader’s verdict ends the connections of a silent node, and no others', async (t) => {
  const observer = new Observer(t);
  observer.sim.kill('n1');
  observer.sim.runUntil(() => observer.deaths === 1, 60_000);
  const lost = [...observer.connections].filter(([, backend]) => nodeOf(backend) === 'n1');
  for (const [port] of lost) observer.connections.delete(port);
  observer.judge(['n1', 'n2']);
  t.ok(lost.length > 0);
  for (const [port] of lost) t.equal(observer.send(port, TCP_ACK), undefined);
});
