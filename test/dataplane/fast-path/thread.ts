import { parseCidr, parseIpv4 } from '../../../src/core/net/address.ts';
import { AddressWords } from '../../../src/core/net/address-words.ts';
import { formatIp, type Ip, parseIp } from '../../../src/core/net/ip.ts';
import { CaptureHooks } from '../../../src/dataplane/capture/capture-hooks.ts';
import { monotonicMs } from '../../../src/dataplane/capture/capture-memory.ts';
import { Counters } from '../../../src/dataplane/counters.ts';
import type { EntryTable } from '../../../src/dataplane/fast-path/bpf/entry-table.ts';
import { FastPathEntries } from '../../../src/dataplane/fast-path/fast-path-entries.ts';
import { FastPathFlows } from '../../../src/dataplane/fast-path/fast-path-flows.ts';
import { Peers } from '../../../src/dataplane/peers.ts';
import type { SecureSessions } from '../../../src/dataplane/secure/secure-sessions.ts';
import { Switch } from '../../../src/dataplane/switch.ts';
import { type TableCommand, Tables } from '../../../src/dataplane/tables.ts';
import { RETRY_QUEUE_BYTES, ThreadRetries } from '../../../src/dataplane/thread-retries.ts';
import { Arena } from '../../../src/io/linux/arena.ts';
import { connectionTableBytes } from '../../../src/routing-mesh/connections/connection-table.ts';
import { Mesh } from '../../../src/routing-mesh/mesh.ts';
import { clampMss } from '../../../src/routing-mesh/mss-clamp.ts';
import { OPEN_FLOWS_BYTES, OpenFlows } from '../../../src/routing-mesh/open-flows.ts';
import type { MeshBackend } from '../../../src/routing-mesh/service-table.ts';
import { HOST_SCOPE } from '../../../src/routing-mesh/verdict.ts';
import { TestTracking, TRACKED } from '../test-tracking.ts';
import { BLUE, type Family, GATEWAY, NOW_MS, namesOf, RED, toIpv6, VIPS } from '../world.ts';

export const FAST_PATH_PORT = 4790;
export const PATH_MTU_BYTES = 1400;
/** Second VIP of bob's service. */
export const OTHER_VIP = '240.0.1.104';
/** VIPs on the red network, which lead into the blue one. */
export const PROXY_VIPS = { bob: '240.0.2.100', remote: '240.0.2.101' } as const;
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
const arena = new Arena(256 * 1024);
const SCRATCH = 64;
const FRAME = 2048;
const RETRY_QUEUE = 192 * 1024 - RETRY_QUEUE_BYTES;

/** Words of the addresses in {@link VTEPS}. A conversion per packet would allocate. */
const VTEP_WORDS = new Map(
  [VTEPS[4], VTEPS[6]].flatMap(Object.values).map((vtep: Ip) => [vtep, AddressWords.of(vtep)]),
);
const NO_VTEP = new AddressWords();

export interface TestThreadOptions {
  /** Size and memory of the connection table. */
  readonly capacity?: number;
  readonly flowMemory?: Uint8Array;
  /** False for a thread that leaves the entries alone. */
  readonly hasFastPath?: boolean;
  /** True to time connections with the programs' clock, to repeat refused SYNs and to count loads. */
  readonly isComplete?: boolean;
}

/** Switch, tables and fast path of a packet thread, connected as in the packet loop, without I/O. */
export class TestThread {
  readonly table: EntryTable;
  readonly flowMemory: Uint8Array;
  readonly counters: Counters = new Counters();
  readonly peers: Peers = new Peers(PATH_MTU_BYTES);
  readonly hooks: CaptureHooks = new CaptureHooks(arena, { nowMs: () => 0, epochMs: () => 0 });
  readonly encryptedVnis: Set<number> = new Set();
  readonly loads: OpenFlows | undefined;
  readonly mesh: Mesh;
  readonly vswitch: Switch;
  readonly tables: Tables;
  readonly entries: FastPathEntries | undefined;
  readonly tracking: TestTracking;
  readonly #flows: FastPathFlows | undefined;
  readonly #retries: ThreadRetries | undefined;
  nowMs: number = NOW_MS;
  /** Number of requests to add or release chunks. */
  resizes = 0;

  constructor(table: EntryTable, options: TestThreadOptions = {}) {
    const { capacity = 64, hasFastPath = true, isComplete = false } = options;
    const { flowMemory = new Uint8Array(connectionTableBytes(capacity)) } = options;
    const { view } = arena;
    const { counters, peers, hooks } = this;
    this.loads = isComplete ? new OpenFlows(new ArrayBuffer(OPEN_FLOWS_BYTES)) : undefined;
    const mesh = new Mesh({
      ...TRACKED,
      ...(this.loads && { openFlows: this.loads, nowUs: () => (monotonicMs() * 1_000) | 0 }),
      memory: flowMemory,
      capacity,
      hashKey: new Uint8Array(8),
    });
    const vswitch = new Switch({ view, mesh, peers, scratch: SCRATCH });
    const retryDeps = { view, queue: RETRY_QUEUE, vswitch, counters, post: () => {} };
    if (isComplete) this.#retries = new ThreadRetries(retryDeps);
    this.tracking = new TestTracking({ view, vswitch, mesh, scratch: SCRATCH }, this.#retries);
    this.tracking.thread.serve(this.nowMs);
    this.table = table;
    this.flowMemory = flowMemory;
    this.mesh = mesh;
    this.vswitch = vswitch;
    this.tables = new Tables({
      vswitch,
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
    const onResize = (): void => void this.resizes++;
    this.entries = new FastPathEntries({
      table,
      writer: mesh.tracker.writer,
      peers,
      counters,
      onResize,
    });
    mesh.tracker.writer.fastPath = this.entries;
    this.#flows = new FastPathFlows({ view, vswitch, mesh, hooks, entries: this.entries });
  }

  /** Applies one batch of commands. */
  apply(commands: readonly TableCommand[]): this {
    const { changes } = this.tables;
    this.mesh.together(() => {
      for (const command of commands) this.tables.apply(command);
    });
    if (!changes.isEmpty) this.entries?.removeOutdated(this.nowMs, changes);
    this.tracking.thread.follow(changes, this.nowMs);
    changes.clear();
    return this;
  }

  /** Advances the clock, and runs the periodic sweep. */
  wait(ms: number): void {
    this.nowMs += ms;
    this.entries?.sweep(this.nowMs);
    this.tracking.thread.sweep(this.nowMs);
  }

  /**
   * Passes a frame through the userspace path.
   *
   * @returns undefined if the switch drops or answers the frame
   */
  send(from: Side, frame: Uint8Array, needsChecksum = false): Delivery | undefined {
    if (!this.switchFrame(from, frame, needsChecksum, this.nowMs)) return undefined;
    const { action, port, peer, vni } = this.vswitch.decision;
    const name = action === 'port' ? nameOf(port?.id) : undefined;
    const to = action === 'vtep' && peer?.isKnown ? { vtep: peer.address, vni } : name;
    const sender = typeof from === 'string' ? undefined : this.peers.find(this.vswitch.origin.vtep);
    const tunnel = action === 'vtep' ? peer : sender;
    if (to && tunnel)
      clampMss(arena.view, this.vswitch.packet, tunnel.innerMtuBytes, needsChecksum);
    return to && { to, frame: arena.bytes.slice(FRAME, FRAME + frame.length) };
  }

  /** Works like {@link send}, but also returns the switch's answer and the segments that it repeats. */
  handle(from: Side, frame: Uint8Array): Delivery[] {
    this.vswitch.decision.toNowhere(0);
    const delivery = this.send(from, frame);
    const deliveries = delivery === undefined ? [] : [delivery];
    const { action, answerStart, answerBytes } = this.vswitch.decision;
    if (action === 'back') {
      deliveries.push({
        to: from,
        frame: arena.bytes.slice(answerStart, answerStart + answerBytes),
      });
    }
    while (this.#retries?.isEmpty === false) {
      const client = nameOf(this.#retries.nextPortId);
      const repeated = arena.bytes.slice(FRAME, FRAME + this.#retries.take(FRAME));
      if (client !== undefined) deliveries.push(...this.handle(client, repeated));
    }
    return deliveries;
  }

  /**
   * Runs the switch and its observer. A VTEP's frame counts as a miss of the fast path port.
   * Allocates nothing.
   *
   * @returns false if the tables do not admit the sender
   */
  switchFrame(from: Side, frame: Uint8Array, needsChecksum: boolean, nowMs: number): boolean {
    const { vswitch } = this;
    arena.bytes.set(frame, FRAME);
    this.#flows?.arriving(FRAME);
    if (typeof from === 'string') {
      const port = this.tables.port(PORTS[from]);
      if (port === undefined) return false;
      vswitch.fromPort(port, FRAME, frame.length, needsChecksum, nowMs);
      if (port.ifindex !== 0) this.#flows?.fromPort(port);
      return true;
    }
    const peer = this.peers.find(VTEP_WORDS.get(from.vtep) ?? NO_VTEP);
    const network = vswitch.networks.get(from.vni);
    if (!peer?.isKnown || network === undefined || this.encryptedVnis.has(from.vni)) return false;
    vswitch.origin.vtep.copy(peer.words);
    vswitch.origin.vtepPort = peer.port;
    vswitch.fromVtep(network, FRAME, frame.length, needsChecksum, nowMs);
    if (vswitch.decision.action === 'port') this.#flows?.fromPeer(peer);
    return true;
  }
}

function nameOf(portId: number | undefined): PortName | undefined {
  return PORT_NAMES.find((name) => PORTS[name] === portId);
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
  policy?: 'least-connections',
): TableCommand[] {
  return [(address: Ip): Ip => address, toIpv6].map((convert) => ({
    kind: 'setService',
    service: {
      scope: scopeOfVip(vip),
      vip: convert(parseIpv4(vip)),
      gateway: convert(parseIpv4(GATEWAY)),
      ...(policy && { balancing: { policy } }),
      backends: tasks.map((id) => {
        return { id, address: convert(namesOf(id).address), scope: BLUE, weight: 1, state };
      }),
    },
  }));
}

export function scopeOfVip(vip: string): number {
  if (vip.startsWith('240.0.2.')) return RED;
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

/** Returns the commands that make alice the HTTP proxy: on the red network, or on the blue one. */
export function aliceAsProxy(isApart: boolean): TableCommand[] {
  const traits = { isIsolated: true, hasOutsideClients: true, vipClientId: 'proxy' };
  const mark = { kind: 'setPortService', id: PORTS.alice, serviceId: 'proxy' } as const;
  if (!isApart) return [setNetwork(traits), mark];
  const { address, mac } = namesOf('carol');
  const subnet = parseCidr('240.0.2.0/24');
  return [
    { kind: 'setNetwork', vni: RED, subnet, gateway: parseIpv4('240.0.2.1'), ...traits },
    { kind: 'removePort', id: PORTS.alice },
    { kind: 'addPort', id: PORTS.alice, fds: [-1], ifindex: PORTS.alice, vni: RED, address, mac },
    mark,
    ...setService(PROXY_VIPS.bob, ['bob']),
    ...setService(PROXY_VIPS.remote, ['remote']),
  ];
}
