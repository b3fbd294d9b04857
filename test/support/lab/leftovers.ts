import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync, rmdirSync, statSync } from 'node:fs';
import { join } from 'node:path';

/** Returns the IDs of the processes in those of the named network namespaces that still exist. */
export function processesIn(namespaces: readonly string[]): number[] {
  const wanted = new Set(namespaces.map((name) => inodeOf(`/run/netns/${name}`)));
  wanted.delete(undefined);
  return readdirSync('/proc')
    .map(Number)
    .filter((pid) => pid > 0 && wanted.has(inodeOf(`/proc/${pid}/ns/net`)));
}

/** Returns the directories of weft's cgroups whose names start with `prefix`. */
export function controlGroups(prefix: string): string[] {
  return mounts()
    .filter(({ type }) => type === 'cgroup' || type === 'cgroup2')
    .flatMap(({ path }) => namesIn(join(path, 'weft')).map((name) => join(path, 'weft', name)))
    .filter((path) => path.slice(path.lastIndexOf('/') + 1).startsWith(prefix));
}

/** Removes weft's empty cgroups whose names start with `prefix`. */
export function removeControlGroups(prefix: string): void {
  for (const path of controlGroups(prefix)) {
    try {
      rmdirSync(path);
    } catch {
      // The cgroup still holds a process that was just killed. A leftover cgroup is harmless.
    }
  }
}

/** Returns the mount points at or below `folder` in this mount namespace. */
export function mountsBelow(folder: string): string[] {
  const isBelow = (path: string) => path === folder || path.startsWith(`${folder}/`);
  return mounts()
    .map(({ path }) => path)
    .filter(isBelow);
}

/** Unmounts everything at or below `folder`, so that the folder can be deleted. */
export function unmountBelow(folder: string): void {
  for (const path of mountsBelow(folder)) execFileSync('umount', ['--lazy', path]);
}

function inodeOf(path: string): string | undefined {
  try {
    const { dev, ino } = statSync(path);
    return `${dev}:${ino}`;
  } catch {
    return undefined; // The process has exited, or the namespace was deleted.
  }
}

function mounts(): { readonly path: string; readonly type: string }[] {
  const lines = readFileSync('/proc/self/mountinfo', 'utf8').split('\n').filter(Boolean);
  return lines.map((line) => {
    const [before = '', after = ''] = line.split(' - ');
    return { path: before.split(' ')[4] ?? '', type: after.split(' ')[0] ?? '' };
  });
}

function namesIn(directory: string): string[] {
  try {
    const entries = readdirSync(directory, { withFileTypes: true });
    return entries.filter((entry) => entry.isDirectory()).map(({ name }) => name);
  } catch {
    return []; // weft never created a cgroup in this hierarchy.
  }
}
