import { type Ip, isIpv6 } from '../../../core/net/ip.ts';
import { check, close, sendto, socket } from '../../../io/linux/ffi.ts';
import {
  AF_INET,
  AF_INET6,
  IPPROTO_RAW,
  SOCK_CLOEXEC,
  SOCK_NONBLOCK,
  SOCK_RAW,
} from '../../../io/linux/kernel-constants.ts';
import { socketAddress } from '../../../io/linux/udp-socket.ts';

/**
 * Sends complete IP packets with any source address, through the host's routes (raw(7)). A packet
 * that the kernel refuses is lost. Needs CAP_NET_RAW.
 */
export function sendIpPackets(
  packets: readonly { readonly to: Ip; readonly packet: Uint8Array }[],
): void {
  for (const [family, group] of Map.groupBy(packets, ({ to }) =>
    isIpv6(to) ? AF_INET6 : AF_INET,
  )) {
    const type = SOCK_RAW | SOCK_NONBLOCK | SOCK_CLOEXEC;
    const fd = check(socket(family, type, IPPROTO_RAW), 'socket', 'send raw IP packets');
    for (const { to, packet } of group) {
      const address = socketAddress(to, 0);
      sendto(fd, packet, packet.length, 0, address, address.length);
    }
    close(fd);
  }
}
