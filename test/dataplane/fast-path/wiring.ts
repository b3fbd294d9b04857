import { equal } from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import type { Test } from 'tap';
import { formatMac } from '../../../src/core/net/address.ts';
import { AddressWords } from '../../../src/core/net/address-words.ts';
import { formatIp, formatIpPort, type Ip, isIpv6 } from '../../../src/core/net/ip.ts';
import { Packet, PROTO_UDP, parseFrame } from '../../../src/core/net/packet.ts';
import { LAYOUT } from '../../../src/dataplane/fast-path/bpf/bytecode.ts';
import { CHUNK_PAIRS, type EntryTable } from '../../../src/dataplane/fast-path/bpf/entry-table.ts';
import {
  FastPathPrograms,
  type ProgramName,
} from '../../../src/dataplane/fast-path/fast-path-programs.ts';
import { moveHeaderForward, Offload, readOffload } from '../../../src/dataplane/offload.ts';
import { Arena } from '../../../src/io/linux/arena.ts';
import { BpfAttributes } from '../../../src/io/linux/bpf.ts';
import { Epoll } from '../../../src/io/linux/epoll.ts';
import {
  bind,
  check,
  close,
  readAt,
  setsockopt,
  socket,
  writeBuffer,
} from '../../../src/io/linux/ffi.ts';
import { netnsPath } from '../../../src/io/linux/netns.ts';
import { openTap, VNET_HEADER_BYTES } from '../../../src/io/linux/tap.ts';
import { addVxlan, getLink, setLink } from '../../../src/io/routing/links.ts';
import { attachFilter } from '../../../src/io/routing/tc-filters.ts';
import { wrongChecksums } from '../../routing-mesh/packets.ts';
import { Lab } from '../../support/lab/lab.ts';
import { enterNetns, inNetns } from '../../support/lab/own-netns.ts';
import { readMac } from '../../support/samples/macs.ts';
import { ethernetFrame, vxlanDatagram } from '../frames.ts';
import { BLUE, type Family, namesOf } from '../world.ts';
import { KeptMaps } from './kept-maps.ts';
import { type Delivery, FAST_PATH_PORT, PORTS, type Side, VTEPS } from './thread.ts';

// Constants from linux/bpf.h, pkt_cls.h and if_packet.h.
const BPF_PROG_TEST_RUN = 10;
const CONTEXT_IFINDEX = 40;
const TC_ACT_UNSPEC = -1;
const TC_ACT_SHOT = 2;
const TC_ACT_REDIRECT = 7;
const AF_PACKET = 17;
const SOCK_RAW = 3;
const SOL_PACKET = 263;
const PACKET_VNET_HDR = 15;
const ALL_PROTOCOLS = 0x0300;

export const RECORDER_BYTES: number = 1024 * 1024;
export const CONNECTIONS_MAX: number = 3 * CHUNK_PAIRS;
const OPTIONS = { recorderBytes: RECORDER_BYTES, maxConnections: CONNECTIONS_MAX };
const OWN_MAC = 0x0200_0000_0001;
const ROUTER_MAC = 0x0200_0000_0002;
const READ_BYTES = 66_000;
const DEADLINE_MS = 10_000;
const PLAIN = new Uint8Array(VNET_HEADER_BYTES);

/** Frame that left the programs. For a miss, `to` is the sender that the agent sees. */
export interface Arrival extends Delivery {
  readonly isMiss: boolean;
  readonly offload: Offload;
}

/** Wraps a frame in the headers with which a VTEP sends to this node's fast path port. */
export function encapsulate(from: Exclude<Side, string>, frame: Uint8Array): Uint8Array {
  return ethernetFrame({
    from: formatIpPort(from.vtep, 50_000),
    to: formatIpPort(VTEPS[isIpv6(from.vtep) ? 6 : 4].own, FAST_PATH_PORT),
    fromMac: ROUTER_MAC,
    toMac: OWN_MAC,
    protocol: PROTO_UDP,
    noChecksum: true,
    payload: vxlanDatagram(from.vni, frame),
  });
}

/**
 * Checks and removes the outer headers of a frame that this node sent.
 *
 * @returns undefined for the kernel's own traffic, which is not UDP
 */
function decapsulate(outer: Uint8Array): Delivery | undefined {
  const view = new DataView(outer.buffer, outer.byteOffset, outer.length);
  const packet = new Packet();
  equal(parseFrame(view, 0, outer.length, packet), 'none');
  if (packet.family === 0 || packet.protocol !== PROTO_UDP) return undefined;
  const { family, l4Start } = packet;
  equal(`${readMac(view, 6)}>${readMac(view, 0)}`, `${OWN_MAC}>${ROUTER_MAC}`, 'outer MACs');
  equal(addressAt(view, packet.sourceStart, family), VTEPS[family].own, 'outer source');
  equal(14 + packet.ipTotalBytes, outer.length, 'outer IP length');
  equal(view.getUint8(family === 4 ? 22 : 21), 64, 'outer TTL');
  if (family === 4) equal(view.getUint16(20), 0x4000, 'outer DF flag');
  equal(packet.sourcePort >= 49_152, true, 'outer source port');
  equal(packet.destinationPort, FAST_PATH_PORT, 'outer destination port');
  equal(l4Start + view.getUint16(l4Start + 4), outer.length, 'outer UDP length');
  equal(wrongChecksums(view).join(), '', 'outer checksums');
  equal(view.getUint32(l4Start + 8), 0x0800_0000, 'VXLAN flags');
  const vtep = addressAt(view, packet.destinationStart, family);
  return {
    to: { vtep, vni: view.getUint32(l4Start + 12) / 256 },
    frame: outer.slice(l4Start + 16),
  };
}

function addressAt(view: DataView, at: number, family: Family): Ip {
  const words = new AddressWords();
  words.read(view, at, family);
  return words.toIp();
}

/**
 * The programs on real interfaces, in a namespace that the test's thread enters. The test plays the
 * tasks, the host, the agent and the underlay, through packet sockets and TAPs.
 */
export class Wiring {
  readonly store: KeptMaps = new KeptMaps();
  readonly programs: FastPathPrograms = FastPathPrograms.load(this.store, OPTIONS);
  readonly table: EntryTable = this.programs.entries.table;
  /** True if the kernel accepts UDP superframes from user space. */
  hasUdpSuperframes = false;
  readonly #arena = new Arena(128 * 1024);
  readonly #buffer = this.#arena.allocate(READ_BYTES);
  readonly #epoll = new Epoll(this.#arena);
  /** Descriptors of the packet sockets and TAPs, by the name of their interface or task. */
  readonly #fds = new Map<string, number>();
  readonly #indexes = new Map<string, number>();

  static async create(t: Test): Promise<Wiring> {
    const lab = new Lab();
    t.teardown(() => lab.close());
    const [node, outside] = [`${lab.prefix}node`, `${lab.prefix}outside`];
    lab.ip([`netns add ${node}`, `netns add ${outside}`]);
    enterNetns(t, node);
    const wiring = new Wiring();
    t.teardown(() => wiring.#close());
    await wiring.#addInterfaces(lab, node, outside);
    await wiring.#attachPrograms();
    return wiring;
  }

  /** Selects the underlay's address family, and removes all entries. */
  reset(underlay: Family): void {
    this.programs.setVtep(VTEPS[underlay].own, FAST_PATH_PORT);
    this.table.clear();
  }

  /** Attaches the program that bypasses the VXLAN device. */
  async attachBypass(): Promise<void> {
    for (const name of ['underlay', 'side']) await this.#attach(name, 'from_underlay');
  }

  /**
   * Passes a frame to the sender's program by `BPF_PROG_TEST_RUN`. A VTEP's frame needs its outer
   * headers. The kernel does not report the receiving interface.
   *
   * @param repeat - Number of runs. Each run gets the result of the previous run.
   * @returns undefined for a miss
   * @throws {AssertionError} if a miss changes the frame
   */
  run(from: Side, frame: Uint8Array, repeat = 1): { to?: Side; frame: Uint8Array } | undefined {
    const isVtep = typeof from !== 'string';
    const program = isVtep ? 'from_underlay' : from === 'host' ? 'from_host' : 'from_task';
    const context = Buffer.alloc(CONTEXT_IFINDEX + 4);
    const ifindex = isVtep ? this.#index('underlay') : PORTS[from];
    context.writeUInt32LE(ifindex, CONTEXT_IFINDEX);
    const output = new Uint8Array(new ArrayBuffer(4096));
    const attributes = new BpfAttributes()
      .numbers(0, this.programs.fd(program), 0, frame.length, output.length)
      .pointer(16, Buffer.from(frame))
      .pointer(24, output)
      .numbers(32, repeat)
      .numbers(40, context.length)
      .pointer(48, context);
    // A miss of `from_task` is a redirect too, unless the interface has no link.
    if (program === 'from_task') this.programs.unlink(ifindex);
    check(attributes.call(BPF_PROG_TEST_RUN), 'bpf', `run ${program}`);
    if (program === 'from_task') this.programs.link(ifindex, this.#index(`tap-${from}`));
    const verdict = attributes.read(4) | 0;
    const result = output.slice(0, attributes.read(12));
    if (verdict === TC_ACT_REDIRECT) {
      return (result.length > frame.length && decapsulate(result)) || { frame: result };
    }
    equal(verdict, program === 'from_task' ? TC_ACT_SHOT : TC_ACT_UNSPEC, 'verdict of a miss');
    equal(Buffer.from(result).toString('hex'), Buffer.from(frame).toString('hex'), 'missed frame');
    return undefined;
  }

  /** Sends a frame from a task, from the host or from a VTEP. */
  send(from: Side, frame: Uint8Array, vnetHeader: Uint8Array = PLAIN): void {
    if (typeof from === 'string') this.write(from, frame, vnetHeader);
    else this.write('underlay', encapsulate(from, frame));
  }

  /** Writes a frame to a TAP or a packet socket. `kernel-vtep` is the third node's VXLAN device. */
  write(name: string, frame: Uint8Array, vnetHeader: Uint8Array = PLAIN): void {
    const bytes = Buffer.concat([vnetHeader, frame]);
    check(writeBuffer(this.#fds.get(name) ?? -1, bytes, bytes.length), 'write', `send on ${name}`);
  }

  /** Waits for the next frame on any interface. */
  receive(): Arrival {
    for (;;) {
      if (this.#epoll.wait(DEADLINE_MS) === 0) throw new Error('No frame has arrived');
      const fd = this.#epoll.token(0);
      const name = [...this.#fds].find(([, one]) => one === fd)?.[0] ?? '';
      const length = check(readAt(fd, this.#arena.base + this.#buffer, READ_BYTES), 'read', name);
      const arrival = this.#decode(name, length);
      if (arrival !== undefined) return arrival;
    }
  }

  #decode(name: string, length: number): Arrival | undefined {
    const { view, bytes } = this.#arena;
    let start = this.#buffer;
    let to = name.replace('tap-', '') as Side;
    if (name === 'tap-miss') {
      const miss = start + VNET_HEADER_BYTES;
      to = { vtep: addressAt(view, miss, 6), vni: view.getUint32(miss + LAYOUT.missVni, true) };
      moveHeaderForward(view, start, LAYOUT.missBytes);
      start += LAYOUT.missBytes;
    }
    const offload = new Offload();
    readOffload(view, start, offload);
    const frame = bytes.slice(start + VNET_HEADER_BYTES, this.#buffer + length);
    const delivery = name === 'underlay' ? decapsulate(frame) : { to, frame };
    return delivery && { ...delivery, offload, isMiss: name.startsWith('tap-') };
  }

  async #addInterfaces(lab: Lab, node: string, outside: string): Promise<void> {
    const { 4: ipv4, 6: ipv6 } = VTEPS;
    const router = `lladdr ${formatMac(ROUTER_MAC)} dev underlay`;
    const disableIpv6 = (): void => sysctl('ipv6/conf/default/disable_ipv6', 1);
    disableIpv6();
    inNetns(netnsPath(outside), disableIpv6);
    for (const family of ['ipv4', 'ipv6']) sysctl(`${family}/conf/lo/forwarding`, 1);
    for (const name of ['all', 'default']) sysctl(`ipv4/conf/${name}/rp_filter`, 0);
    for (const name of ['underlay', 'tap-alice', 'tap-bob', 'tap-miss']) this.#openTap(name);
    // The host interface needs a fixed index, and a TAP gets one only by changing its namespace.
    inNetns(netnsPath(outside), () => this.#openTap('tap-host'));
    lab.ip([`link set tap-host netns ${node} index ${PORTS.host}`], outside);
    sysctl('ipv6/conf/underlay/disable_ipv6', 0);
    const veth = (name: string, index: number): string =>
      `link add veth-${name} index ${index} up type veth peer name ${name} netns ${outside}`;
    lab.ip(
      [
        veth('alice', PORTS.alice),
        veth('bob', PORTS.bob),
        `link add side up type veth peer name side netns ${outside}`,
        `link set underlay address ${formatMac(OWN_MAC)}`,
        `link set tap-host address ${formatMac(namesOf('host').mac)}`,
        ...['lo', ...this.#fds.keys()].map((name) => `link set ${name} up`),
        `addr add ${formatIp(ipv4.own)}/24 dev underlay`,
        `addr add ${formatIp(ipv6.own)}/64 dev underlay nodad`,
        ...[ipv4, ipv6].flatMap(({ peer, third }) => [
          `neigh add ${formatIp(peer)} ${router}`,
          `route add ${formatIp(third)} via ${formatIp(peer)}`,
        ]),
        `link set side address ${formatMac(OWN_MAC)}`,
      ],
      node,
    );
    lab.ip(
      [
        `link add kernel-vtep up type vxlan id ${BLUE} remote ${formatIp(ipv4.own)} dstport ${FAST_PATH_PORT} noudpcsum`,
        ...['alice', 'bob', 'side'].map((name) => `link set ${name} up`),
        `addr add ${formatIp(ipv4.third)} peer ${formatIp(ipv4.own)} dev side`,
        `neigh add ${formatIp(ipv4.own)} lladdr ${formatMac(OWN_MAC)} dev side`,
      ],
      outside,
    );
    await addVxlan('vxlan', FAST_PATH_PORT);
    await setLink('vxlan', { isUp: true });
    for (const name of [...this.#fds.keys(), 'veth-alice', 'veth-bob', 'side', 'vxlan']) {
      this.#indexes.set(name, (await getLink(name))?.index ?? 0);
    }
    this.#openSocket('host', PORTS.host);
    for (const name of ['alice', 'bob', 'kernel-vtep']) {
      const index = (await getLink(name, netnsPath(outside)))?.index ?? 0;
      inNetns(netnsPath(outside), () => this.#openSocket(name, index));
    }
  }

  async #attachPrograms(): Promise<void> {
    for (const name of ['alice', 'bob'] as const) {
      await this.#attach(`veth-${name}`, 'from_task');
      await this.#attach(`tap-${name}`, 'to_task');
      this.programs.link(PORTS[name], this.#index(`tap-${name}`));
      this.programs.link(this.#index(`tap-${name}`), PORTS[name]);
    }
    await this.#attach('tap-host', 'from_host');
    await this.#attach('vxlan', 'from_tunnel');
    this.programs.link(this.#index('vxlan'), this.#index('tap-miss'));
  }

  #attach(link: string, name: ProgramName): Promise<void> {
    const hook = name === 'from_host' ? 'egress' : 'ingress';
    return attachFilter(this.#index(link), hook, { name, fd: this.programs.fd(name) });
  }

  #index(name: string): number {
    return this.#indexes.get(name) ?? 0;
  }

  #openTap(name: string): void {
    const { fds, offloads } = openTap(name, 1, false);
    this.hasUdpSuperframes = offloads.udp;
    this.#watch(name, fds[0] ?? -1);
  }

  #openSocket(name: string, ifindex: number): void {
    const fd = check(socket(AF_PACKET, SOCK_RAW, 0), 'socket', 'open a packet socket');
    const address = Buffer.alloc(20);
    address.writeUInt16LE(AF_PACKET, 0);
    address.writeUInt16LE(ALL_PROTOCOLS, 2);
    address.writeInt32LE(ifindex, 4);
    const on = Buffer.from([1, 0, 0, 0]);
    check(setsockopt(fd, SOL_PACKET, PACKET_VNET_HDR, on, on.length), 'setsockopt', name);
    check(bind(fd, address, address.length), 'bind', name);
    this.#watch(name, fd);
  }

  #watch(name: string, fd: number): void {
    this.#fds.set(name, fd);
    this.#epoll.add(fd, fd);
  }

  #close(): void {
    this.#epoll.close();
    for (const fd of this.#fds.values()) close(fd);
    this.programs.close();
    this.store.close();
  }
}

function sysctl(name: string, value: number): void {
  writeFileSync(`/proc/sys/net/${name}`, `${value}`);
}
