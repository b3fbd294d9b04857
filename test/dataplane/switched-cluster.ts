import {
  formatIpv4,
  GATEWAY_MAC,
  macOfIpv4,
  parseCidr,
  parseIpv4,
} from '../../src/core/net/address.ts';
import { CaptureHooks } from '../../src/dataplane/capture/capture-hooks.ts';
import { Peers } from '../../src/dataplane/peers.ts';
import type { SecureSessions } from '../../src/dataplane/secure/secure-sessions.ts';
import { Switch } from '../../src/dataplane/switch.ts';
import { type TableCommand, Tables } from '../../src/dataplane/tables.ts';
import { Arena } from '../../src/io/linux/arena.ts';
import { connectionTableBytes } from '../../src/routing-mesh/connections/connection-table.ts';
import { FlowReader } from '../../src/routing-mesh/flow-reader.ts';
import { Mesh } from '../../src/routing-mesh/mesh.ts';
import { OPEN_FLOWS_BYTES, OpenFlows } from '../../src/routing-mesh/open-flows.ts';
import { HOST_SCOPE } from '../../src/routing-mesh/verdict.ts';
import { ethernetFrame, type FrameSpec, macOf, parsedAt } from './frames.ts';
import { TestTracking, TRACKED } from './test-tracking.ts';
import { BLUE, type Family, frameIn, GATEWAY, NOW_MS, toIpv6 } from './world.ts';

const CAPACITY = 4096;
const SCRATCH = 64;
const FRAME = 2048;
const VTEP_PORT = 4789;
const HOST_PORT = 1;
/** Maximum number of nodes that a frame passes. Each conflict of source ports adds two. */
const HOPS_MAX = 8;
const arena = new Arena(64 * 1024);

/** Switch port of a task or of a host. Addresses are written in IPv4. */
export interface Place {
  readonly node: SwitchedNode;
  readonly portId: number;
  readonly address: string;
}

/** Packet as a switch port receives it. */
export interface Arrival {
  readonly node: SwitchedNode;
  readonly portId: number;
  readonly from: string;
  readonly to: string;
  readonly tcpFlags: number;
}

function namesOf(text: string) {
  const address = parseIpv4(text);
  return { address, address6: toIpv6(address), mac: macOfIpv4(address) };
}

/** Switch, routing mesh and connection tracking of one node. */
export class SwitchedNode {
  readonly vtep: number;
  readonly host: Place;
  readonly openFlows: OpenFlows = new OpenFlows(new ArrayBuffer(OPEN_FLOWS_BYTES));
  readonly mesh: Mesh;
  readonly reader: FlowReader;
  readonly vswitch: Switch;
  readonly tables: Tables;
  readonly tracking: TestTracking;

  constructor(number: number) {
    const { view } = arena;
    const memory = new Uint8Array(connectionTableBytes(CAPACITY));
    const hashKey = new Uint8Array(8).fill(number);
    const mesh = new Mesh({
      ...TRACKED,
      memory,
      capacity: CAPACITY,
      hashKey,
      openFlows: this.openFlows,
    });
    const peers = new Peers();
    const vswitch = new Switch({ view, mesh, peers, scratch: SCRATCH });
    this.vtep = parseIpv4(`198.51.100.${number}`);
    this.host = { node: this, portId: HOST_PORT, address: `240.255.0.${number}` };
    this.mesh = mesh;
    this.reader = new FlowReader(mesh.table);
    this.vswitch = vswitch;
    this.tracking = new TestTracking({ view, vswitch, mesh, scratch: SCRATCH });
    this.tracking.thread.serve(NOW_MS);
    this.tables = new Tables({
      vswitch,
      mesh,
      peers,
      hooks: new CaptureHooks(arena, { nowMs: () => 0, epochMs: () => 0 }),
      secure: { encryptedVnis: new Set<number>() } as SecureSessions,
      listener: { added: () => {}, removed: () => {} },
      probes: { send: () => {} },
      place: { index: 0, count: 1 },
      underlay: { segmentation: true, gro: true },
    });
  }

  apply(commands: readonly TableCommand[], nowMs: number): void {
    this.mesh.together(() => {
      for (const command of commands) this.tables.apply(command);
    });
    this.tracking.thread.follow(this.tables.changes, nowMs);
    this.tables.changes.clear();
  }
}

/** Three nodes with one network, which pass frames to each other without delay. */
export class SwitchedCluster {
  readonly nodes: readonly SwitchedNode[] = [1, 2, 3].map((number) => new SwitchedNode(number));
  nowMs: number = NOW_MS;
  readonly #family: Family;
  #lastTask = 10;

  constructor(family: Family) {
    this.#family = family;
    const subnet = parseCidr('240.0.1.0/24');
    const { address: gateway, address6: gateway6 } = namesOf(GATEWAY);
    const subnet6 = { address: toIpv6(subnet.address), prefix: 120 };
    this.applyAll((node) => [
      { kind: 'setNetwork', vni: BLUE, subnet, gateway, subnet6, gateway6, hostReach: true },
      { kind: 'addHostPort', id: HOST_PORT, fds: [-1], ...namesOf(node.host.address) },
      ...this.nodes.map(
        ({ vtep }) =>
          ({ kind: 'setVtep', address: vtep, port: VTEP_PORT, changesUdpPorts: true }) as const,
      ),
    ]);
  }

  applyAll(commandsOf: (node: SwitchedNode) => readonly TableCommand[]): void {
    for (const node of this.nodes) node.apply(commandsOf(node), this.nowMs);
  }

  /** Adds a task to the network 240.0.1.0/24, or to the one with the next VNI and subnet. */
  addTask(node: SwitchedNode, vni: number = BLUE, serviceId = ''): Place {
    this.#lastTask += 1;
    const task = {
      node,
      portId: this.#lastTask,
      address: `240.0.${1 + vni - BLUE}.${this.#lastTask}`,
    };
    const names = { vni, serviceId, ...namesOf(task.address) };
    this.applyAll((one) => [
      one === node
        ? { kind: 'addPort', id: task.portId, fds: [-1], ...names }
        : { kind: 'setEndpoint', vtep: node.vtep, ...names },
    ]);
    return task;
  }

  removeTask({ node, portId, address }: Place, vni: number = BLUE): void {
    this.applyAll((one) => [
      one === node
        ? { kind: 'removePort', id: portId }
        : { kind: 'removeEndpoint', vni, address: parseIpv4(address), vtep: node.vtep },
    ]);
  }

  /** Sets the backends of a VIP, which is that of a published port unless it lies in the network. */
  setService(vip: string, tasks: readonly Place[]): void {
    const service = {
      scope: vip.startsWith('240.0.1.') ? BLUE : HOST_SCOPE,
      vip: this.ip(vip),
      gateway: this.ip(GATEWAY),
      backends: tasks.map(({ address: id }) => {
        return { id, address: this.ip(id), scope: BLUE, weight: 1, state: 'active' as const };
      }),
    };
    this.applyAll(() => [{ kind: 'setService', service }]);
  }

  ip(text: string): ReturnType<typeof toIpv6> | number {
    return this.#family === 4 ? parseIpv4(text) : toIpv6(parseIpv4(text));
  }

  /** Advances the clock, and runs the periodic sweeps. */
  wait(ms: number): void {
    this.nowMs += ms;
    for (const { tracking } of this.nodes) {
      tracking.thread.sweep(this.nowMs);
      tracking.events();
    }
  }

  /** Sends a packet from a switch port. Returns undefined if a node drops the packet. */
  send(sender: Place, spec: FrameSpec): Arrival | undefined {
    const subnet = /^(240\.0\.\d\.)[1-9]\d:/.exec(spec.to)?.[1];
    const isToTask = subnet !== undefined && sender.address.startsWith(subnet);
    const fromMac = namesOf(sender.address).mac;
    const macs = { fromMac, toMac: isToTask ? macOf(spec.to) : GATEWAY_MAC };
    return this.sendFrame(sender, ethernetFrame(frameIn(this.#family, { ...spec, ...macs })));
  }

  sendFrame(sender: Place, frame: Uint8Array): Arrival | undefined {
    const port = sender.node.tables.port(sender.portId);
    if (port === undefined) throw new Error(`${sender.address} has no switch port`);
    let vni = BLUE;
    arena.bytes.set(frame, FRAME);
    let [node, previous] = [sender.node, sender.node];
    let decision = node.vswitch.fromPort(port, FRAME, frame.length, false, this.nowMs);
    if (decision.action === 'back') return arrival(node, port.id, SCRATCH, decision.answerBytes);
    for (let hop = 0; hop < HOPS_MAX; hop++) {
      const { action, peer } = decision;
      if (action === 'port') return arrival(node, decision.port?.id ?? 0, FRAME, frame.length);
      if (action !== 'vtep' && action !== 'back') return undefined;
      const next =
        action === 'back' ? previous : this.nodes.find((one) => one.vtep === peer?.address);
      if (action === 'vtep') vni = decision.vni;
      const network = next?.vswitch.networks.get(vni);
      if (next === undefined || network === undefined) return undefined;
      [node, previous] = [next, node];
      node.vswitch.origin.vtep.setIpv4(previous.vtep | 0);
      node.vswitch.origin.vtepPort = VTEP_PORT;
      decision = node.vswitch.fromVtep(network, FRAME, frame.length, false, this.nowMs);
    }
    throw new Error(`A packet from ${sender.address} circles between nodes`);
  }
}

function arrival(node: SwitchedNode, portId: number, start: number, bytes: number): Arrival {
  const packet = parsedAt(arena.view, start, bytes);
  const lastWord = packet.family === 6 ? 12 : 0;
  const end = (at: number, port: number): string =>
    `${formatIpv4(arena.view.getUint32(at + lastWord))}:${port}`;
  const from = end(packet.sourceStart, packet.sourcePort);
  const to = end(packet.destinationStart, packet.destinationPort);
  return { node, portId, from, to, tcpFlags: packet.tcpFlags };
}
