import { type Ip, isIpv6 } from '../../core/net/ip.ts';
import { check, close } from './ffi.ts';
import { attachFilter } from './socket-filter.ts';
import { openUdp, sharePort, udpPort } from './udp-socket.ts';

// Constant from asm-generic/socket.h.
const SO_ATTACH_REUSEPORT_CBPF = 51;
// Classic BPF opcodes (linux/filter.h).
const BPF_LOAD_HALF_ABSOLUTE = 0x28;
const BPF_MODULO = 0x94;
const BPF_RETURN_ACCUMULATOR = 0x16;
/** Base offset for BPF loads relative to the network header. */
const SKF_NET_OFF = -0x10_0000;
/** Offset of the UDP source port from the start of an IPv4 or IPv6 header without options. */
const IPV4_SOURCE_PORT = 20;
const IPV6_SOURCE_PORT = 40;

/**
 * Maximum number of attempts to get a UDP source port that maps to a chosen socket of the receiver.
 * The kernel picks the port at random, so with N sockets one attempt in N succeeds.
 */
const ATTEMPTS_MAX = 1_000;

/**
 * Opens an `SO_REUSEPORT` group of sockets on one UDP port. The kernel delivers each datagram to
 * socket (source port modulo `count`), so a flow stays on one socket. The first socket binds
 * without `SO_REUSEPORT`, so it cannot join another process's group by accident.
 *
 * @param count - Number of sockets, at least 1.
 * @param kept - All sockets of the port that an earlier agent left open, at most `count`.
 * @returns all sockets, starting with `kept`
 * @throws {SyscallError} if the port is in use
 */
export function openSharedPort(
  address: Ip,
  port: number,
  count: number,
  kept: readonly number[] = [],
): readonly number[] {
  const [first = openUdp(address, port), ...more] = kept;
  const fds = [first, ...more];
  try {
    if (count === 1) return fds;
    sharePort(first);
    const shared = udpPort(first);
    while (fds.length < count) fds.push(openUdp(address, shared, { shared: true }));
    spread(first, isIpv6(address) ? IPV6_SOURCE_PORT : IPV4_SOURCE_PORT, count);
    return fds;
  } catch (error) {
    for (const fd of fds) close(fd);
    throw error;
  }
}

/**
 * Opens one of `count` UDP sending sockets, on a source port whose remainder modulo `count` is
 * `index`.
 *
 * The receiving host selects one of its sockets by source port (see {@link openSharedPort}). These
 * source ports spread the load evenly if the receiver's number of sockets divides `count`. All
 * threads that send with the same `index` then reach the same receiving socket.
 *
 * @throws {SyscallError} if the address does not belong to this host
 */
export function openSender(address: Ip, index: number, count: number): number {
  for (let attempt = 1; ; attempt += 1) {
    const fd = openUdp(address, 0);
    const suits = udpPort(fd) % count === index;
    // The last attempt accepts any port. At worst, the receiver's sockets get an uneven load.
    if (suits || attempt === ATTEMPTS_MAX) return fd;
    close(fd);
  }
}

/** Attaches the program that selects one of `count` sockets in the `SO_REUSEPORT` group. */
function spread(fd: number, sourcePortAt: number, count: number): void {
  const program = [
    [BPF_LOAD_HALF_ABSOLUTE, SKF_NET_OFF + sourcePortAt],
    [BPF_MODULO, count],
    [BPF_RETURN_ACCUMULATOR, 0],
  ] as const;
  const result = attachFilter(fd, SO_ATTACH_REUSEPORT_CBPF, program);
  check(result, 'setsockopt', 'spread a UDP port over several threads');
}
