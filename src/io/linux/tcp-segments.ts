import type { Server } from 'node:net';
import { setsockopt } from './ffi.ts';
import { IPPROTO_TCP } from './kernel-constants.ts';
import { option } from './udp-socket.ts';

// Constant from netinet/tcp.h.
const TCP_MAXSEG = 2;

/**
 * Maximum TCP segment size, which fits the minimum MTU of IPv6. Connections between nodes thus pass
 * a PMTU black hole, which `weft doctor` must be able to report.
 */
const SEGMENT_BYTES_MAX = 1_220;

/**
 * Limits the segments of a listening server's connections in both directions. Node.js has no public
 * API for this option. A failure leaves the kernel's segment size.
 */
export function limitSegments(server: Server): void {
  const { fd = -1 } = (server as { _handle?: { readonly fd?: number } })._handle ?? {};
  const value = option(SEGMENT_BYTES_MAX);
  setsockopt(fd, IPPROTO_TCP, TCP_MAXSEG, value, value.length);
}
