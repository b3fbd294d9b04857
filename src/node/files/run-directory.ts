import { readdir, rm, rmdir } from 'node:fs/promises';
import { join } from 'node:path';
import type { Log } from '../../core/capabilities.ts';
import { removeStaleSocket } from '../../io/http/http-server.ts';
import { unfinishedPath } from '../../io/replace-file.ts';
import { peerSocket } from '../../store/etcd/peer-socket.ts';
import { removeFlowFiles } from './flow-file.ts';

/** Files that can outlast the node, besides the tables. */
const OWN_FILES: readonly string[] = [
  'agent.lock',
  'attachments.json',
  'direct-paths.json',
  'endpoints.jsonl',
  'generation',
  'handshakes.nft',
  'keeper.pid',
  'labelled-containers.json',
  'published-ports.nft.docker',
  'published-ports.nft.guard',
  'published-ports.nft',
  'published-ports.nft.routes',
  'published-ports.nft.timeouts',
].flatMap((name) => [name, unfinishedPath(name)]);
/** Names of the tool socket. One that a process serves is the engine's, and stays. */
const TOOL_SOCKETS: readonly string[] = ['docker.sock', 'weft-docker.sock'];
/** Directories with the secrets and configs of tasks. */
const OWN_DIRECTORIES: readonly string[] = ['contents', 'task-files'];

/** Keeps a directory that has other files, because `--run-dir` may name a shared one. */
export async function removeRunDirectory(directory: string, log: Log): Promise<void> {
  try {
    await removeFlowFiles(directory);
    for (const name of await readdir(directory)) {
      const path = join(directory, name);
      if (OWN_FILES.includes(name)) await rm(path);
      else if (OWN_DIRECTORIES.includes(name)) await rm(path, { recursive: true });
      else if (TOOL_SOCKETS.includes(name)) await removeStaleSocket(path).catch(() => undefined);
      else if (name === 'etcd') await removeEtcdSockets(path);
    }
    await rmdir(directory);
  } catch (error) {
    const files = await readdir(directory).catch(() => undefined);
    if (files?.length === 0) return; // The directory is a mount point, as in a container.
    log.warn({ directory, files, error: String(error) }, 'cannot remove the run directory');
  }
}

/** Deletes the sockets of managed etcd. The directory may also belong to the host's own etcd. */
async function removeEtcdSockets(directory: string): Promise<void> {
  const names = await readdir(directory);
  const sockets = names.filter((name) => name.endsWith(peerSocket('')));
  for (const name of sockets) await rm(join(directory, name));
  if (sockets.length === names.length) await rmdir(directory);
}
