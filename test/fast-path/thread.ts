import { connectionTableBytes } from '../../src/connections/connection-table.ts';
import { parseCidr, parseIpv4 } from '../../src/core/net/address.ts';
import { AddressWords } from '../../src/core/net/address-words.ts';
import { formatIp, type Ip, parseIp } from '../../src/core/net/ip.ts';
import { CaptureHooks } from '../../src/dataplane/capture/capture-hooks.ts';
import { Counters } from '../../src/dataplane/counters.ts';
import { FastPathEntries } from '../../src/dataplane/fast-path/fast-path-entries.ts';
import { FastPathFlows } from '../../src/dataplane/fast-path/fast-path-flows.ts';
import { Peers } from '../../src/dataplane/peers.ts';
import type { SecureSessions } from '../../src/dataplane/secure/secure-sessions.ts';
import { Switch } from '../../src/dataplane/switch.ts';
import { type TableCommand, Tables } from '../../src/dataplane/tables.ts';
import { LAYOUT } from '../../src/fast-path/bytecode.ts';
import type { EntryTable } from '../../src/fast-path/entry-table.ts';
import { Arena } from '../../src/io/linux/arena.ts';
import { Mesh } from '../../src/routing-mesh/mesh.ts';
import type { MeshBackend } from '../../src/routing-mesh/service-table.ts';
import { HOST_SCOPE } from '../../src/routing-mesh/verdict.ts';
import { TestTracking } from '../dataplane/test-tracking.ts';
import { BLUE, type Family, GATEWAY, NOW_MS, namesOf, toIpv6, VIPS } from '../dataplane/world.ts';
import { sweep } from '../routing-mesh/meshes.ts';

export const FAST_PATH_PORT = 4790;
export const PATH_MTU_BYTES = 1400;
/** Second VIP of bob's service. */
export const OTHER_VIP = '240.0.1.104';
/** IDs of the switch ports, which are also the indexes of their interfaces. */
export const PORTS = { alice: 101, bob: 102, host: 103 } as const;
export type PortName = keyof typeof PORTS;
export const PORT_NAMES = Object.keys(PORTS) as readonly PortName[];

/** Underlay addresses of this node, of the remote task's node and of a third node. */
export const VTEPS: Readonly<Record<Family, Readonly<Record<'own' | 'peer' | 'third', Ip>>>> = {
  4: {
    own: parseIp('198.51.100.1'),
    peer: parseIp('198.51.100.2'),
    third: parseIp('203.0.113.3'),
  },
  6: {
    own: parseIp('2001:db8::1'),
    peer: parseIp('2001:db8::2'),
    third: parseIp('2001:db8:1::3'),
  },
};

/** Sender or receiver of a frame: a switch port, or a VTEP on one network. */
export type Side = PortName | { readonly vtep: Ip; readonly vni: number };

/** Forwarded frame with its receiver. */
export interface Delivery {
  readonly to: Side;
  readonly frame: Uint8Array;
}

export function sideText(side: Side): string {
  return typeof side === 'string' ? side : `${formatIp(side.vtep)}/${side.vni}`;
}

/** Formats a delivery for comparisons. */
export function deliveryText(delivery: Delivery | undefined): string {
  if (delivery === undefined) return 'not forwarded';
  return `${sideText(delivery.to)} ${Buffer.from(delivery.frame).toString('hex')}`;
}

/** Memory that all test threads share. A thread uses the memory only during a call. */
const arena = new Arena(128 * 1024);
const SCRATCH = 64;
const FRAME = 2048;

/** Words of the addresses in {@link VTEPS}. A conversion per packet would allocate. */
const VTEP_WORDS = new Map(
  [VTEPS[4], VTEPS[6]].flatMap(Object.values).map((vtep: Ip) => [vtep, AddressWords.of(vtep)]),
);
const NO_VTEP = new AddressWords();

/** Switch, tables and fast path of a packet thread, connected as in the packet loop, without I/O. */
export class TestThread {
  readonly table: EntryTable;
  readonly flowMemory: Uint8Array;
  readonly counters: Counters = new Counters();
  readonly peers: Peers = new Peers(PATH_MTU_BYTES);
  readonly hooks: CaptureHooks = new CaptureHooks(arena, { nowMs: () => 0, epochMs: () => 0 });
  readonly encryptedVnis: Set<number> = new Set();
  readonly mesh: Mesh;
  readonly decide: Switch;
  readonly tables: Tables;
  readonly entries: FastPathEntries;
  readonly tracking: TestTracking;
  /** Observer of the switch. Undefined if the thread must leave the entries alone. */
  readonly #flows: FastPathFlows | undefined;
  nowMs: number = NOW_MS;

  constructor(
    table: EntryTable,
    {
      capacity = 64,
      flowMemory = new Uint8Array(connectionTableBytes(capacity)),
      hasFastPath = true,
    }: { capacity?: number; flowMemory?: Uint8Array; hasFastPath?: boolean } = {},
  ) {
    const { view } = arena;
    const { counters, peers, hooks } = this;
    const mesh = new Mesh({ memory: flowMemory, capacity, hashKey: new Uint8Array(8) });
    const decide = new Switch({ view, mesh, peers, scratch: SCRATCH });
    this.tracking = new TestTracking({ view, decide, mesh, scratch: SCRATCH });
    const { tracker } = this.tracking.thread;
    this.tracking.thread.serve(this.nowMs);
    const entries = new FastPathEntries({ table, mesh, peers, counters, tracker });
    this.table = table;
    this.flowMemory = flowMemory;
    this.mesh = mesh;
    this.decide = decide;
    this.entries = entries;
    this.tables = new Tables({
      decide,
      mesh,
      peers,
      hooks,
      secure: { encryptedVnis: this.encryptedVnis } as SecureSessions,
      listener: { added: () => {}, removed: () => {} },
      probes: { send: () => {} },
      place: { index: 0, count: 1 },
      underlay: { segmentation: true, gro: true },
    });
    if (!hasFastPath) return;
    this.#flows = new FastPathFlows({ tracker, view, decide, mesh, hooks, entries });
    mesh.watchFlows((key) => entries.removeFlow(key));
  }

  /** Applies one batch of commands. */
  apply(commands: readonly TableCommand[]): this {
    const { changes } = this.tables;
    this.mesh.together(() => {
      for (const command of commands) this.tables.apply(command);
    });
    if (this.#flows !== undefined && !changes.isEmpty) this.entries.removeOutdated(changes);
    this.tracking.thread.follow(changes, this.nowMs);
    changes.clear();
    return this;
  }

  /** Advances the clock, and runs the periodic sweep. */
  wait(ms: number): void {
    this.nowMs += ms;
    this.entries.sweep(this.nowMs);
    sweep(this.mesh, this.nowMs);
    this.tracking.thread.sweep(this.nowMs);
  }

  /**
   * Passes a frame through the userspace path.
   *
   * @returns undefined if the switch drops or answers the frame
   */
  send(from: Side, frame: Uint8Array, needsChecksum = false): Delivery | undefined {
    if (!this.switchFrame(from, frame, needsChecksum, this.nowMs)) return undefined;
    const { action, port, peer, vni } = this.decide.decision;
    const name = action === 'port' ? PORT_NAMES.find((one) => PORTS[one] === port?.id) : undefined;
    const to = action === 'vtep' && peer?.isKnown ? { vtep: peer.address, vni } : name;
    return to && { to, frame: arena.bytes.slice(FRAME, FRAME + frame.length) };
  }

  /**
   * Runs the switch and its observer. A VTEP's frame counts as a miss of the fast path port.
   * Allocates nothing.
   *
   * @returns false if the tables do not admit the sender
   */
  switchFrame(from: Side, frame: Uint8Array, needsChecksum: boolean, nowMs: number): boolean {
    const { decide } = this;
    arena.bytes.set(frame, FRAME);
    this.#flows?.arriving(FRAME);
    if (typeof from === 'string') {
      const port = this.tables.port(PORTS[from]);
      if (port === undefined) return false;
      decide.fromPort(port, FRAME, frame.length, needsChecksum, nowMs);
      if (port.ifindex !== 0) this.#flows?.fromPort(port, nowMs);
      return true;
    }
    const peer = this.peers.find(VTEP_WORDS.get(from.vtep) ?? NO_VTEP);
    const network = decide.networks.get(from.vni);
    if (!peer?.isKnown || network === undefined || this.encryptedVnis.has(from.vni)) return false;
    decide.origin.vtep.copy(peer.words);
    decide.origin.vtepPort = peer.port;
    decide.fromVtep(network, FRAME, frame.length, needsChecksum, nowMs);
    this.#flows?.fromPeer(peer, nowMs);
    return true;
  }
}

/** Counts packets in an entry, as the programs do. `memory` holds the entry table. */
export function countHits(memory: Uint8Array, slot: number, packets: number, bytes: number): void {
  const set = Math.floor(slot / LAYOUT.ways) * LAYOUT.setBytes;
  const at = set + LAYOUT.setEntries + (slot % LAYOUT.ways) * LAYOUT.entryBytes;
  const counters = new BigUint64Array(memory.buffer, memory.byteOffset);
  Atomics.add(counters, (at + LAYOUT.packets) / 8, BigInt(packets));
  Atomics.add(counters, (at + LAYOUT.bytes) / 8, BigInt(bytes));
}

type Command<Kind> = Extract<TableCommand, { kind: Kind }>;

export function setNetwork(changes: Partial<Command<'setNetwork'>> = {}): TableCommand {
  const subnet = parseCidr('240.0.1.0/24');
  const gateway = parseIpv4(GATEWAY);
  const ipv6 = {
    subnet6: { address: toIpv6(subnet.address), prefix: 120 },
    gateway6: toIpv6(gateway),
  };
  return { kind: 'setNetwork', vni: BLUE, subnet, gateway, ...ipv6, hostReach: true, ...changes };
}

export function addPort(
  name: PortName,
  changes: { mac?: number; ifindex?: number } = {},
): TableCommand {
  const port = { id: PORTS[name], fds: [-1], ifindex: PORTS[name], ...namesOf(name), ...changes };
  return name === 'host'
    ? { kind: 'addHostPort', ...port }
    : { kind: 'addPort', vni: BLUE, ...port };
}

/** Returns the commands that make a VTEP a member with a confirmed fast path port. */
export function addVtep(address: Ip): TableCommand[] {
  return [
    { kind: 'setVtep', address, port: 4789, slot: 1 },
    { kind: 'setFastPathPort', address, port: FAST_PATH_PORT },
  ];
}

/** Returns the commands that set a VIP in both address families. */
export function setService(
  vip: string,
  tasks: readonly ('alice' | 'bob' | 'remote')[],
  state: MeshBackend['state'] = 'active',
): TableCommand[] {
  return [(address: Ip): Ip => address, toIpv6].map((convert) => ({
    kind: 'setService',
    service: {
      scope: scopeOfVip(vip),
      vip: convert(parseIpv4(vip)),
      gateway: convert(parseIpv4(GATEWAY)),
      backends: tasks.map((id) => {
        return { id, address: convert(namesOf(id).address), scope: BLUE, weight: 1, state };
      }),
    },
  }));
}

export function scopeOfVip(vip: string): number {
  return vip.startsWith('240.255.') ? HOST_SCOPE : BLUE;
}

/** Returns the commands for a node with two tasks, two peers, a remote task and their services. */
export function cluster(underlay: Family): TableCommand[] {
  const { peer, third } = VTEPS[underlay];
  return [
    setNetwork(),
    ...PORT_NAMES.map((name) => addPort(name)),
    ...addVtep(peer),
    ...addVtep(third),
    { kind: 'setEndpoint', vni: BLUE, ...namesOf('remote'), vtep: peer },
    ...[VIPS.bob, OTHER_VIP, VIPS.publishedBob].flatMap((vip) => setService(vip, ['bob'])),
    ...[VIPS.remote, VIPS.publishedRemote].flatMap((vip) => setService(vip, ['remote'])),
  ];
}
