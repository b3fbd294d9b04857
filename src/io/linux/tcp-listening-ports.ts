import { withNetlink } from './netlink.ts';

// linux/netlink.h, sock_diag.h, inet_diag.h and net/tcp_states.h
const NETLINK_SOCK_DIAG = 4;
const SOCK_DIAG_BY_FAMILY = 20;
const AF_INET = 2;
const AF_INET6 = 10;
const IPPROTO_TCP = 6;
const TCP_LISTEN = 10;
/** Size of `inet_diag_req_v2`, and offset of its mask of states. */
const REQUEST_BYTES = 56;
const STATES_OFFSET = 4;
/** Offset of the local port in `inet_diag_msg`. */
const PORT_OFFSET = 4;

/**
 * Lists the ports of listening TCP sockets by sock_diag(7). A read of /proc/net/tcp walks all connections as well.
 *
 * @throws {SyscallError} if the kernel lacks `tcp_diag`
 */
export async function tcpListeningPorts(): Promise<readonly number[]> {
  return await withNetlink(NETLINK_SOCK_DIAG, async (socket) => {
    const ports: number[] = [];
    for (const family of [AF_INET, AF_INET6]) {
      const request = Buffer.alloc(REQUEST_BYTES);
      request.set([family, IPPROTO_TCP]);
      request.writeUInt32LE(1 << TCP_LISTEN, STATES_OFFSET);
      const what = 'list listening sockets';
      const found = await socket.ask({
        what,
        type: SOCK_DIAG_BY_FAMILY,
        isDump: true,
        body: [request],
      });
      for (const { body } of found)
        ports.push(new DataView(body.buffer, body.byteOffset).getUint16(PORT_OFFSET));
    }
    return ports;
  });
}
