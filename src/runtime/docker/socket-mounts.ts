import { posix } from 'node:path';
import { SOCKET_OPTION } from '../../protocol/options/socket-option.ts';

const USUAL_PATH = '/run/docker.sock';

/** Rule by which a container that mounts a Docker socket gets the tool socket instead. */
export class SocketMounts {
  /** Path of the tool socket. */
  readonly path: string;
  readonly #sources: ReadonlySet<string>;

  /** @param sockets - Paths of the engine's socket and the agent's. */
  constructor(runDirectory: string, sockets: readonly string[]) {
    const taken = [USUAL_PATH, ...sockets.map(normalize)];
    const usual = posix.join(runDirectory, 'docker.sock');
    // The run directory may be shared, even with the engine.
    const isTaken = taken.includes(normalize(usual));
    this.path = isTaken ? posix.join(runDirectory, 'weft-docker.sock') : usual;
    this.#sources = new Set([...taken, normalize(this.path)]);
  }

  /** Checks whether a container with these labels gets the tool socket for a bind of `source`. */
  replaces(source: string, labels: Readonly<Record<string, unknown>>): boolean {
    return labels[SOCKET_OPTION.label] !== 'engine' && this.#sources.has(normalize(source));
  }

  /** Checks whether a process mounts a deleted socket, given its proc_pid_mountinfo(5). */
  isStale(mountinfo: string): boolean {
    const ends = [...this.#sources].map((source) => `/${posix.basename(source)}//deleted`);
    const roots = mountinfo.split('\n').map((line) => line.split(' ')[3] ?? '');
    return roots.some((root) => ends.some((end) => root.endsWith(end)));
  }
}

function normalize(path: string): string {
  return posix
    .normalize(path)
    .replace(/^\/var\/run\//, '/run/')
    .replace(/\/$/, '');
}
