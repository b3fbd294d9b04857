import { lstat, readdir, readFile, readlink } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { operationFailed } from '../../core/coded-error.ts';

/** Maximum number of symbolic links in one path (MAXSYMLINKS in linux/namei.h). */
const LINKS_MAX = 40;
/** Maximum number of directories that are searched for a device below one path. */
const DIRECTORIES_MAX = 64;

/** GPUs of a host that NVIDIA's kernel driver reports. */
export interface NvidiaGpus {
  readonly count: number;
  readonly uuids: readonly string[];
}

/**
 * Checks whether an engine with this `root` (`/proc/PID/root`) accepts a path as a device: a device
 * node, a directory with one, or a link to either (moby `oci.DevicesFromPath`).
 */
export async function isDevicePath(root: string, path: string): Promise<boolean> {
  try {
    const target = await resolveBelow(root, path);
    const found = await lstat(target);
    return found.isDirectory() ? await holdsDevice(target) : isDevice(found);
  } catch {
    return false; // A path that cannot be read is of no use to the engine either.
  }
}

/** Finds the GPUs that an engine with this root directory can use. */
export async function readNvidiaGpus(root: string): Promise<NvidiaGpus> {
  const list = (path: string): Promise<string[]> => readdir(root + path).catch(() => []);
  const directory = '/proc/driver/nvidia/gpus';
  const texts = await Promise.all(
    (await list(directory)).map((address) =>
      readFile(`${root}${directory}/${address}/information`, 'utf8').catch(() => ''),
    ),
  );
  // The driver creates the device nodes only at their first use.
  const nodes = (await list('/dev')).filter((name) => /^nvidia\d+$/.test(name));
  return {
    count: Math.max(texts.length, nodes.length),
    uuids: texts.flatMap((text) => /^GPU UUID:\s*(GPU-\S+)/m.exec(text)?.[1] ?? []),
  };
}

/** Resolves links by hand. The kernel would resolve absolute ones against this process's root. */
async function resolveBelow(root: string, path: string): Promise<string> {
  const names = path.split('/');
  let resolved = '/';
  let links = 0;
  for (let name = names.shift(); name !== undefined; name = names.shift()) {
    const next = join(resolved, name);
    if (!(await lstat(root + next)).isSymbolicLink()) {
      resolved = next;
      continue;
    }
    links += 1;
    if (links > LINKS_MAX) throw operationFailed(`Cannot resolve ${path}: too many symbolic links`);
    const target = await readlink(root + next);
    resolved = target.startsWith('/') ? '/' : dirname(next);
    names.unshift(...target.split('/'));
  }
  return root + resolved;
}

async function holdsDevice(top: string): Promise<boolean> {
  const directories = [top]; // The list is BOUNDED by DIRECTORIES_MAX.
  for (const directory of directories) {
    for (const entry of await readdir(directory, { withFileTypes: true })) {
      if (isDevice(entry)) return true;
      const hasRoom = directories.length < DIRECTORIES_MAX;
      if (entry.isDirectory() && hasRoom) directories.push(`${directory}/${entry.name}`);
    }
  }
  return false;
}

function isDevice(file: { isCharacterDevice(): boolean; isBlockDevice(): boolean }): boolean {
  return file.isCharacterDevice() || file.isBlockDevice();
}
