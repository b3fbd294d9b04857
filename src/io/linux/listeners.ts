import { existsSync } from 'node:fs';
import { readdir, readFile, readlink } from 'node:fs/promises';
import { IPV6_BYTES } from '../../core/net/ip.ts';
import type { PortName } from '../../protocol/docker/service-spec.ts';
import { ENGINE_RESOLVER } from '../docker/embedded-dns.ts';
import { type NetlinkSocket, withNetlink } from '../routing/netlink.ts';
import { AF_INET, AF_INET6, IPPROTO_TCP } from './kernel-constants.ts';
import { readNetFile } from './net-files.ts';
import type { Lend } from './netns-descriptors.ts';

const TCP_SYN_RECV = 3;
/**
 * TCP states in which the local side may still have to send: ESTABLISHED, SYN_RECV and CLOSE_WAIT,
 * and after its close FIN_WAIT1, LAST_ACK and CLOSING.
 */
const OPEN_STATES: readonly number[] = [1, TCP_SYN_RECV, 8, 4, 9, 11];

/**
 * Range of ephemeral ports to use if the host's range cannot be read (moby
 * `daemon/libnetwork/portallocator`, RFC 6335 section 6).
 */
const DYNAMIC_PORTS = { first: 49_153, last: 65_535 };

// Constants from linux/netlink.h, sock_diag.h, inet_diag.h and net/tcp_states.h.
const NETLINK_SOCK_DIAG = 4;
const SOCK_DIAG_BY_FAMILY = 20;
const TCP_LISTEN = 10;
/** Size of `inet_diag_req_v2`, and offset of its bit mask of TCP states. */
const REQUEST_BYTES = 56;
const STATES_OFFSET = 4;
/** Offset of the TCP state in `inet_diag_msg`. */
const STATE_OFFSET = 1;
/** Offset of the local port in `inet_diag_msg`. */
const PORT_OFFSET = 4;
/** Offset of the local address in `inet_diag_msg`. */
const ADDRESS_OFFSET = 8;
/** Offset of `idiag_rqueue`, which is the length of the accept queue for a listener. */
const QUEUE_OFFSET = 56;
const IPV6_LOOPBACK = Buffer.alloc(16).fill(1, 15);

/** A socket that holds a port on this host. */
export interface Listener {
  /** Local address of the socket: `a.b.c.d`, or an IPv6 address in eight groups. */
  readonly address: string;
  readonly port: number;
  /** Inode of the socket, used to find the processes that have the socket open. */
  readonly inode: number;
}

/** States of server sockets (include/net/tcp_states.h). Unconnected UDP has TCP_CLOSE. */
const HOLDING_STATE = { tcp: '0A', udp: '07' } as const;

/** TCP connection whose local side has not closed it, or has not delivered all its data. */
export interface Connection {
  readonly localPort: number;
  /** True if the client has not completed the handshake (SYN_RECV), and possibly never will. */
  readonly isHalfOpen: boolean;
}

/** Signs of life of the program behind a TCP port. */
export interface PortActivity {
  readonly isListening: boolean;
  /** True if the namespace listens on another TCP port, and not only on a loopback address. */
  readonly hasOtherPort: boolean;
  /** Number of established connections that the program has not accepted. */
  readonly unaccepted: number;
  /** Number of segments with new data or a FIN that all sockets of the namespace have sent. */
  readonly sentSegments: number;
}

/** Reads a file of /proc/net, such as `tcp6`. */
type ReadTable = (name: string) => Promise<string>;

/**
 * Parses /proc/net/tcp, tcp6, udp or udp6 (proc(5)) for listening TCP and unconnected UDP sockets.
 * Addresses are hexadecimal words in host byte order, assumed to be little-endian.
 */
export function parseListeners(protocol: 'tcp' | 'udp', text: string): readonly Listener[] {
  const listeners: Listener[] = [];
  for (const line of text.split('\n').slice(1)) {
    const fields = line.trim().split(/\s+/);
    const [addressHex = '', portHex = ''] = (fields[1] ?? '').split(':');
    if (fields[3] !== HOLDING_STATE[protocol] || portHex === '') continue;
    listeners.push({
      address: formatHexAddress(addressHex),
      port: Number.parseInt(portHex, 16),
      inode: Number(fields[9]),
    });
  }
  return listeners;
}

/** Parses /proc/net/tcp or tcp6. Returns the connections that still need the local side. */
export function parseConnections(text: string): readonly Connection[] {
  return text
    .split('\n')
    .slice(1)
    .flatMap((line) => {
      const [, local = '', , stateHex = ''] = line.trim().split(/\s+/);
      const state = Number.parseInt(stateHex, 16);
      if (!OPEN_STATES.includes(state)) return [];
      const localPort = Number.parseInt(local.split(':')[1] ?? '', 16);
      return [{ localPort, isHalfOpen: state === TCP_SYN_RECV }];
    });
}

function formatHexAddress(hex: string): string {
  const bytes = (hex.match(/.{8}/g) ?? []).flatMap((word) =>
    (word.match(/../g) ?? []).reverse().map((byte) => Number.parseInt(byte, 16)),
  );
  if (bytes.length === 4) return bytes.join('.');
  return bytes
    .flatMap((byte, at) => (at % 2 === 0 ? [(byte * 256 + (bytes[at + 1] ?? 0)).toString(16)] : []))
    .join(':');
}

/**
 * Describes the process behind each port in use, such as `nginx (pid 123)`, for error messages.
 * Reads the socket tables once. `isExempt` selects sockets that conflict with no published port.
 */
export async function portHolders(
  ports: readonly PortName[],
  isExempt: (listener: Listener) => boolean = () => false,
  readTable: ReadTable = readSocketTable,
): Promise<ReadonlyMap<PortName, string>> {
  const asked = new Set(ports);
  const inodes = new Map<PortName, number[]>(); // The map is BOUNDED by the number of `ports`.
  for (const protocol of ['tcp', 'udp'] as const) {
    if (!ports.some((name) => name.startsWith(protocol))) continue;
    for (const listener of await allListeners(protocol, readTable)) {
      const name: PortName = `${protocol}/${listener.port}`;
      if (!asked.has(name) || isExempt(listener)) continue;
      inodes.set(name, [...(inodes.get(name) ?? []), listener.inode]);
    }
  }
  const processes = await processesWithSockets(new Set([...inodes.values()].flat()));
  return new Map(
    [...inodes].map(([name, sockets]) => {
      const process = sockets.map((inode) => processes.get(inode)).find((one) => one !== undefined);
      return [name, process ?? 'the kernel or a hidden process'];
    }),
  );
}

/** Omits the TCP ports without a listener, at much less cost than {@link portHolders}. */
export async function possiblyHeld(ports: readonly PortName[]): Promise<readonly PortName[]> {
  if (!ports.some((name) => name.startsWith('tcp'))) return ports;
  const listening = await tcpListeningPorts().catch(() => undefined);
  if (listening === undefined) return ports;
  const held = new Set(listening.map((port) => `tcp/${port}`));
  return ports.filter((name) => held.has(name) || !name.startsWith('tcp'));
}

/** Returns the ports of this host that have a listening socket. */
export async function listeningPorts(protocol: 'tcp' | 'udp'): Promise<ReadonlySet<number>> {
  return new Set((await allListeners(protocol)).map(({ port }) => port));
}

/** Returns the ports that have a listening socket in another network namespace. */
export async function listeningPortsIn(
  netnsPath: string,
  protocol: 'tcp' | 'udp',
  lend?: Lend,
): Promise<ReadonlySet<number>> {
  const known =
    protocol === 'tcp' ? await tcpListeningPorts(netnsPath, lend).catch(() => {}) : undefined;
  if (known !== undefined) return new Set(known);
  const readTable: ReadTable = async (name) =>
    existsSync(`/proc/net/${name}`) ? await readNetFile(name, netnsPath, lend) : '';
  return new Set((await allListeners(protocol, readTable)).map(({ port }) => port));
}

/** Throws a `SyscallError` if the namespace is gone, or the kernel lacks `tcp_diag`. */
export async function portActivityIn(netnsPath: string, port: number): Promise<PortActivity> {
  const all = await tcpListeners(netnsPath);
  const listeners = all.filter((one) => one.port === port);
  const text = await readNetFile('netstat', netnsPath);
  const [names = [], values = []] = (text.match(/^TcpExt:.*/gm) ?? []).map((row) => row.split(' '));
  return {
    isListening: listeners.length > 0,
    hasOtherPort: all.some((one) => one.port !== port && !one.isLoopback),
    unaccepted: listeners.reduce((sum, { unaccepted }) => sum + unaccepted, 0),
    sentSegments: Number(values[names.indexOf('TCPOrigDataSent')]),
  };
}

/** Reads a table of /proc/net. A missing one, such as tcp6 without IPv6, is empty. */
async function readSocketTable(name: string): Promise<string> {
  return await readFile(`/proc/net/${name}`, 'utf8').catch(() => '');
}

async function allListeners(
  protocol: 'tcp' | 'udp',
  readTable: ReadTable = readSocketTable,
): Promise<readonly Listener[]> {
  const texts = await Promise.all([protocol, `${protocol}6`].map(readTable));
  return texts.flatMap((text) => parseListeners(protocol, text));
}

/** Returns this host's range of ephemeral ports (`ip_local_port_range` in Linux's ip-sysctl). */
export async function dynamicPortRange(): Promise<{ first: number; last: number }> {
  const file = '/proc/sys/net/ipv4/ip_local_port_range';
  const text = await readFile(file, 'utf8').catch(() => '');
  const [, first, last] = /^(\d+)\s+(\d+)/.exec(text) ?? [];
  if (first === undefined || last === undefined) return DYNAMIC_PORTS;
  return { first: Number(first), last: Number(last) };
}

/** Maps each socket inode to the name and PID of a process that has the socket open. */
async function processesWithSockets(
  inodes: ReadonlySet<number>,
): Promise<ReadonlyMap<number, string>> {
  const found = new Map<number, string>(); // The map is BOUNDED by the number of `inodes`.
  if (inodes.size === 0) return found;
  const pids = (await readdir('/proc')).filter((entry) => /^\d+$/.test(entry));
  // The lowest PID most likely opened the socket, and its children have inherited it.
  for (const pid of pids.sort((a, b) => Number(a) - Number(b))) {
    // Ignore errors, because processes may exit and descriptors may close during the scan of /proc.
    const descriptors = await readdir(`/proc/${pid}/fd`).catch(() => []);
    const links = await Promise.all(
      descriptors.map((fd) => readlink(`/proc/${pid}/fd/${fd}`).catch(() => '')),
    );
    const held = links
      .map((link) => Number(/^socket:\[(\d+)\]$/.exec(link)?.[1]))
      .filter((inode) => inodes.has(inode) && !found.has(inode));
    if (held.length === 0) continue;
    const name = (await readFile(`/proc/${pid}/comm`, 'utf8').catch(() => '?')).trim();
    for (const inode of held) found.set(inode, `${name} (pid ${pid})`);
    if (found.size === inodes.size) break;
  }
  return found;
}

/** @throws {SyscallError} if the kernel lacks `tcp_diag` */
export async function tcpListeningPorts(
  netnsPath?: string,
  lend?: Lend,
): Promise<readonly number[]> {
  return (await tcpListeners(netnsPath, lend)).map(({ port }) => port);
}

export interface TcpListener {
  readonly port: number;
  /** Connections that await accept(2). */
  readonly unaccepted: number;
  readonly isLoopback: boolean;
  /** True for Docker's embedded DNS server, which listens in each container's namespace. */
  readonly isEngineResolver: boolean;
}

/** Uses sock_diag(7), which needs `tcp_diag`. /proc/net/tcp would also scan all connections. */
export async function tcpListeners(netnsPath?: string, lend?: Lend): Promise<TcpListener[]> {
  return (await tcpSockets([TCP_LISTEN], netnsPath, lend)).map((view) => {
    const address = new Uint8Array(view.buffer, view.byteOffset + ADDRESS_OFFSET, IPV6_BYTES);
    const isIpv4 = view.getUint8(0) === AF_INET;
    return {
      port: view.getUint16(PORT_OFFSET),
      unaccepted: view.getUint32(QUEUE_OFFSET, true),
      isLoopback: isIpv4 ? address[0] === 127 : IPV6_LOOPBACK.equals(address),
      isEngineResolver: isIpv4 && address.subarray(0, 4).join('.') === ENGINE_RESOLVER,
    };
  });
}

/**
 * Finds the same connections as {@link parseConnections}, but faster.
 *
 * @throws {SyscallError} if the kernel lacks `tcp_diag`
 */
export async function tcpConnections(netnsPath: string, lend?: Lend): Promise<Connection[]> {
  return (await tcpSockets(OPEN_STATES, netnsPath, lend)).map((view) => ({
    localPort: view.getUint16(PORT_OFFSET),
    isHalfOpen: view.getUint8(STATE_OFFSET) === TCP_SYN_RECV,
  }));
}

/** Returns the `inet_diag_msg` of each TCP socket that is in one of the states. */
async function tcpSockets(
  states: readonly number[],
  netnsPath?: string,
  lend?: Lend,
): Promise<DataView[]> {
  const mask = states.reduce((bits, state) => bits | (1 << state), 0);
  const dump = async (socket: NetlinkSocket, family: number) => {
    const request = Buffer.alloc(REQUEST_BYTES);
    request.set([family, IPPROTO_TCP]);
    request.writeUInt32LE(mask, STATES_OFFSET);
    const found = await socket.ask({
      what: 'list TCP sockets',
      type: SOCK_DIAG_BY_FAMILY,
      isDump: true,
      // For any other state, the kernel scans the connections of all namespaces.
      mayBlock: mask !== 1 << TCP_LISTEN,
      body: [request],
    });
    return found.map(({ body }) => new DataView(body.buffer, body.byteOffset, body.length));
  };
  return await withNetlink(
    NETLINK_SOCK_DIAG,
    async (socket) => [...(await dump(socket, AF_INET)), ...(await dump(socket, AF_INET6))],
    netnsPath,
    lend,
  );
}
