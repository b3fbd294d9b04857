import { readFileSync, readlinkSync } from 'node:fs';
import { parseListeners } from '../../../src/io/linux/listeners.ts';

/** Returns the UDP port that the kernel assigned to this process's socket `fd`. */
export function udpPortOf(fd: number): number {
  const inode = Number(/\d+/.exec(readlinkSync(`/proc/self/fd/${fd}`))?.[0]);
  const sockets = ['udp', 'udp6'].flatMap((table) =>
    parseListeners('udp', readFileSync(`/proc/self/net/${table}`, 'utf8')),
  );
  const port = sockets.find((socket) => socket.inode === inode)?.port;
  if (port === undefined) throw new Error(`No UDP socket has the inode ${inode}`);
  return port;
}
