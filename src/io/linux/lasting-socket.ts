import { chmodSync, lstatSync } from 'node:fs';
import { chmod, chown, realpath, rmdir, stat } from 'node:fs/promises';
import { dirname } from 'node:path';
import { removeStaleSocket } from '../http/http-server.ts';
import type { FdStore } from './fd-store.ts';
import { bind, check, close, listen } from './ffi.ts';
import { unixAddress, unixSocket } from './unix-socket.ts';

/** Clients that may wait while no agent runs. It is Node's default, which applies afterwards. */
const BACKLOG = 511;
const OWNER_ONLY = 0o600;

type SocketStore = Pick<FdStore, 'take' | 'keep'>;

/** Listening unix socket that the fd store keeps, so that its file and all mounts of it stay valid. */
export interface LastingSocket {
  /** The caller owns the descriptor. */
  readonly fd: number;
  /** {@link socketName} of the socket's file. */
  readonly name: string;
}

/** Names the file at `path` for the fd store. No other file gets an open socket's inode number. */
export function socketName(path: string): string {
  const file = lstatSync(path, { bigint: true, throwIfNoEntry: false });
  return `socket ${file?.dev}:${file?.ino}`;
}

/**
 * Takes the previous agent's socket at `path`, or creates one for root alone.
 *
 * @throws {Error} if another process serves `path`, or the file cannot be created
 */
export async function openLastingSocket(store: SocketStore, path: string): Promise<LastingSocket> {
  const keptName = socketName(path);
  const kept = store.take(keptName);
  if (kept !== undefined) return { fd: kept, name: keptName };
  // The engine makes a directory if it starts a container before the source of a mount exists.
  await rmdir(path).catch(() => undefined);
  await removeStaleSocket(path);
  const address = unixAddress(path);
  const fd = unixSocket(`listen on ${path}`);
  try {
    check(bind(fd, address, address.length), 'bind', `listen on ${path}`);
    chmodSync(path, OWNER_ONLY);
    check(listen(fd, BACKLOG), 'listen', `listen on ${path}`);
  } catch (error) {
    close(fd);
    throw error;
  }
  const name = socketName(path);
  store.keep(name, fd);
  return { fd, name };
}

/**
 * Opens the socket at `path` to those who can connect to `model`, if that is root's socket. Changes
 * nothing while `model` is missing.
 *
 * @param isShared - False to admit only root in any case.
 */
export async function copyAccess(model: string, path: string, isShared: boolean): Promise<void> {
  const real = await realpath(model).catch(() => undefined);
  if (real === undefined) return;
  const { uid, gid, mode: modelMode } = await stat(real);
  let mode = isShared && uid === 0 ? OWNER_ONLY | (modelMode & 0o066) : OWNER_ONLY;
  // A directory may protect a socket whose own mode is open. Common directories protect both.
  const own = await realpath(path);
  for (let at = dirname(real); at !== '/' && !own.startsWith(`${at}/`); at = dirname(at)) {
    const directory = await stat(at);
    const admitsGroup = directory.mode & (directory.gid === gid ? 0o010 : 0o001);
    if (admitsGroup === 0) mode &= ~0o060;
    if ((directory.mode & 0o001) === 0) mode &= ~0o006;
  }
  const current = await stat(own);
  if (current.gid === gid && (current.mode & 0o777) === mode) return;
  await chmod(own, OWNER_ONLY); // The new group must never have the old group's rights.
  await chown(own, 0, gid);
  await chmod(own, mode);
}
