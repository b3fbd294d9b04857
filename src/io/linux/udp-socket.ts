import { formatIpPort, type Ip, isIpv6, writeIp16 } from '../../core/net/ip.ts';
import { swarmPortAdvice } from '../../protocol/options/swarm-migration.ts';
import {
  bind,
  check,
  close,
  connect,
  EADDRINUSE,
  errno,
  getsockname,
  getsockopt,
  SyscallError,
  setsockopt,
  socket,
} from './ffi.ts';
import {
  AF_INET,
  AF_INET6,
  SO_SNDBUFFORCE,
  SOCK_CLOEXEC,
  SOCK_DGRAM,
  SOCK_NONBLOCK,
  SOL_SOCKET,
} from './kernel-constants.ts';

// Constants from asm-generic/socket.h, linux/udp.h, linux/in.h and linux/in6.h.
const SO_REUSEPORT = 15;
export const SO_RCVBUFFORCE = 33;
const SO_MEMINFO = 55;
export const IPPROTO_IP = 0;
const IP_MTU_DISCOVER = 10;
const IP_MTU = 14;
export const IPPROTO_IPV6 = 41;
const IPV6_MTU_DISCOVER = 23;
const IPV6_MTU = 24;
export const IPV6_V6ONLY = 26;
const IPV6_DONTFRAG = 62;
/** Values of `IP_MTU_DISCOVER` and of `IPV6_MTU_DISCOVER`. */
const PMTUDISC_DONT = 0;
const PMTUDISC_DO = 2;
const PMTUDISC_PROBE = 3;
export const SOL_UDP = 17;
export const UDP_SEGMENT = 103;
export const UDP_GRO = 104;
const UDP_NO_CHECK6_RX = 102;

/** Sizes of `struct sockaddr_in` and `struct sockaddr_in6`. */
export const SOCKADDR_IN_BYTES = 16;
export const SOCKADDR_IN6_BYTES = 28;
/** Flags of sendmsg(2) and recvmsg(2), from linux/socket.h. */
export const MSG_TRUNC = 0x20;
export const MSG_DONTWAIT = 0x40;
/** Size of `struct mmsghdr`: a msghdr, a length of 32 bits, padding. */
export const MMSGHDR_BYTES = 64;
/** Size of `struct cmsghdr`, whose fields are length (64 bits), level and type. */
export const CMSGHDR_BYTES = 16;

/** Enough for bursts from several senders. The kernel doubles it for its bookkeeping. */
const SOCKET_BUFFER_BYTES = 8 * 1024 * 1024;
/**
 * Maximum number of datagrams in one `UDP_SEGMENT` send. The kernel allows 64 (`UDP_MAX_SEGMENTS`,
 * 128 since Linux 6.9). Kernels before 5.16 count the headers as payload and therefore refuse 64
 * full segments.
 */
export const UDP_SEGMENTS_MAX = 63;
/** Maximum payload of one send before segmentation: the limit of IPv4, which is the lower one. */
export const UDP_PAYLOAD_BYTES_MAX = 65_507;

/** Value that enables a boolean socket option. */
export const ON: Uint8Array = option(1);

/** Encodes an integer value for setsockopt(2). */
export function option(value: number): Uint8Array {
  const bytes = new Uint8Array(4);
  new DataView(bytes.buffer).setInt32(0, value, true);
  return bytes;
}

/**
 * Handling of a datagram that exceeds the path MTU:
 * - `refused`: the send fails if the kernel knows the path MTU
 * - `tried`: the datagram is sent unfragmented if it fits the interface MTU, ignoring the path MTU
 * - `fragmented`: the kernel fragments to the known path MTU; routers may also fragment IPv4, but
 *   never IPv6 (RFC 8200 section 5)
 */
export type Oversize = 'refused' | 'tried' | 'fragmented';

/**
 * Opens and binds a non-blocking UDP socket on the underlay.
 *
 * @param address - Local address, which determines the family. An IPv6 socket accepts only IPv6.
 * @param port - Port number. With 0, the kernel chooses a free port.
 * @param options.shared - True to share the port with other sockets of this process
 *   (`SO_REUSEPORT`).
 * @param options.oversize - Defaults to `refused`, because a VTEP must not fragment (RFC 7348
 *   section 4.3).
 * @throws {SyscallError} if the port is in use
 */
export function openUdp(
  address: Ip,
  port: number,
  options: { readonly shared?: boolean; readonly oversize?: Oversize } = {},
): number {
  const { shared = false, oversize = 'refused' } = options;
  const family = isIpv6(address) ? AF_INET6 : AF_INET;
  const type = SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC;
  const fd = check(socket(family, type, 0), 'socket', 'open a UDP socket');
  for (const name of [SO_RCVBUFFORCE, SO_SNDBUFFORCE]) {
    setsockopt(fd, SOL_SOCKET, name, option(SOCKET_BUFFER_BYTES), 4);
  }
  if (shared) sharePort(fd);
  setOversize(fd, family, oversize);
  if (family === AF_INET6) {
    setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, ON, 4);
    // Accept a zero UDP checksum over IPv6, because VTEPs may omit the outer checksum (RFC 7348
    // section 5, RFC 6935).
    setsockopt(fd, SOL_UDP, UDP_NO_CHECK6_RX, ON, 4);
  }
  const name = socketAddress(address, port);
  if (bind(fd, name, name.length) < 0) {
    const reason = errno();
    close(fd);
    const inUse = ` (another process or a kernel VXLAN device uses it${swarmPortAdvice(port)})`;
    const hint = reason === EADDRINUSE ? inUse : '';
    throw new SyscallError('bind', `use UDP ${formatIpPort(address, port)}${hint}`, reason);
  }
  return fd;
}

function setOversize(fd: number, family: number, oversize: Oversize): void {
  const discovery = { refused: PMTUDISC_DO, tried: PMTUDISC_PROBE, fragmented: PMTUDISC_DONT };
  const value = option(discovery[oversize]);
  if (family === AF_INET) {
    setsockopt(fd, IPPROTO_IP, IP_MTU_DISCOVER, value, 4);
    return;
  }
  setsockopt(fd, IPPROTO_IPV6, IPV6_MTU_DISCOVER, value, 4);
  // Without it, the kernel would fragment IPv6 datagrams where it refuses IPv4 datagrams.
  if (oversize !== 'fragmented') setsockopt(fd, IPPROTO_IPV6, IPV6_DONTFRAG, ON, 4);
}

/** Returns the path MTU from routes and accepted ICMP errors, or undefined without a route. */
export function kernelPathMtu(address: Ip): number | undefined {
  const isV6 = isIpv6(address);
  const fd = socket(isV6 ? AF_INET6 : AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
  if (fd < 0) return undefined;
  try {
    const name = socketAddress(address, 9); // Any port works, because the socket sends nothing.
    if (connect(fd, name, name.length) < 0) return undefined;
    const value = option(0);
    const [level, mtu] = isV6 ? [IPPROTO_IPV6, IPV6_MTU] : [IPPROTO_IP, IP_MTU];
    if (getsockopt(fd, level, mtu, value, option(value.length)) < 0) return undefined;
    return new DataView(value.buffer).getInt32(0, true);
  } finally {
    close(fd);
  }
}

/** Allows other sockets of the same user to bind the port of `fd` (`SO_REUSEPORT`). */
export function sharePort(fd: number): void {
  check(setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, ON, 4), 'setsockopt', 'share a UDP port');
}

/** Returns the local port of the socket `fd`. */
export function udpPort(fd: number): number {
  const name = new Uint8Array(SOCKADDR_IN6_BYTES);
  const length = Uint8Array.of(SOCKADDR_IN6_BYTES, 0, 0, 0);
  check(getsockname(fd, name, length), 'getsockname', 'see the port of a UDP socket');
  return new DataView(name.buffer).getUint16(2);
}

/** Returns the number of drops at a socket's receive buffer: `SK_MEMINFO_DROPS`, the ninth field. */
export function socketDrops(fd: number): number {
  const fields = Buffer.alloc(9 * 4);
  getsockopt(fd, SOL_SOCKET, SO_MEMINFO, fields, option(fields.length));
  return fields.readUInt32LE(8 * 4);
}

/** Encodes a `struct sockaddr_in` or `sockaddr_in6`. */
export function socketAddress(address: Ip, port: number): Uint8Array {
  const isV6 = isIpv6(address);
  const name = new Uint8Array(isV6 ? SOCKADDR_IN6_BYTES : SOCKADDR_IN_BYTES);
  const view = new DataView(name.buffer);
  view.setUint16(0, isV6 ? AF_INET6 : AF_INET, true);
  view.setUint16(2, port);
  if (isV6) writeIp16(view, 8, address);
  else view.setUint32(4, address);
  return name;
}
