import { access, chmod, mkdir } from 'node:fs/promises';
import { join } from 'node:path';

/** Interval between checks for deleted Unix socket files of etcd. */
export const SOCKETS_INTERVAL_MS = 2_000;
/** Maximum length of a socket path: `sun_path` of unix(7), minus the terminating null byte. */
const SOCKET_PATH_BYTES_MAX = 107;

/** File name of the Unix socket on which an etcd member serves clients. */
export const CLIENT_SOCKET = 'client:0';

/**
 * Returns the file name of an etcd member's peer socket. On other hosts, the socket that tunnels to
 * that member has the same name. etcd treats the `host:port` of a `unix` URL as a file name in its
 * working directory. The port is mandatory.
 */
export function peerSocket(name: string): string {
  return `${name}:0`;
}

/** Returns a member's peer URL, which is the same on all hosts, whatever their addresses. */
export function peerUrl(name: string): string {
  return `unix://${peerSocket(name)}`;
}

/** Extracts the member name from an etcd peer URL. */
export function nameOfPeerUrl(url: string): string {
  return url.replace(/^unix:\/\//, '').replace(/:0$/, '');
}

/**
 * Uses mode 0700, because the sockets grant full access to etcd. `name` is that of any member, as
 * all have the same length. Throws a RangeError if the path is too long for a socket.
 */
export async function makeSocketDirectory(directory: string, name: string): Promise<void> {
  const bytes = Buffer.byteLength(join(directory, peerSocket(name)));
  if (bytes > SOCKET_PATH_BYTES_MAX) {
    const bytesMax = SOCKET_PATH_BYTES_MAX - bytes + Buffer.byteLength(directory);
    throw new RangeError(
      `Cannot use ${directory} for sockets of etcd: it is too long, expected at most ${bytesMax} bytes`,
    );
  }
  await mkdir(directory, { recursive: true, mode: 0o700 });
  await chmod(directory, 0o700);
}

/** Checks whether all `sockets` exist. Programs that clean /run may delete them. */
export async function hasSockets(directory: string, sockets: readonly string[]): Promise<boolean> {
  return await Promise.all(sockets.map((socket) => access(join(directory, socket)))).then(
    () => true,
    () => false,
  );
}
