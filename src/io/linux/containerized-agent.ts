import { closeSync, openSync } from 'node:fs';
import { readFile, realpath } from 'node:fs/promises';
import type { Log } from '../../core/capabilities.ts';
import { runCommand } from '../process.ts';
import { isInContainer, outlivingContainer, seesContainerHost } from './container-host.ts';
import { parseMounts } from './control-groups.ts';
import { check, setns } from './ffi.ts';

/** Type of a cgroup namespace (linux/sched.h). */
const CLONE_NEWCGROUP = 0x200_0000;

/**
 * Prepares an agent in weft's container image, and warns of settings with which the container's
 * replacement would lose state or packets. Does nothing on a plain host.
 *
 * @param directories - Directories whose content must outlive the container.
 * @throws {Error} if processes cannot leave the container's cgroups
 */
export async function prepareContainerizedAgent(
  log: Log,
  directories: readonly string[],
): Promise<void> {
  if (!isInContainer()) return;
  const mounts = parseMounts(await readFile('/proc/self/mountinfo', 'utf8'));
  for (const directory of directories) {
    const real = await realpath(directory).catch(() => directory);
    if (mounts.some(({ path }) => `${real}/`.startsWith(`${path}/`))) continue;
    log.warn({ directory }, 'directory is lost with this container: mount it from the host');
  }
  if (!seesContainerHost()) {
    log.warn(
      { fix: '--pid host, or hostPID: true' },
      "container lacks the host's PID namespace: its replacement will interrupt traffic and tasks",
    );
    return;
  }
  enterHostCgroupNamespace();
  await runCommand(outlivingContainer(['true'])).catch((cause: unknown) => {
    throw new Error(
      "Cannot start the agent: processes cannot leave the container's cgroups, expected a privileged container and a writable /sys/fs/cgroup on the host",
      { cause },
    );
  });
}

/**
 * Moves the calling thread, and so its later children, into the host's cgroup namespace. cgroup v2
 * refuses to move a process out of the writer's namespace (cgroups(7), `nsdelegate`).
 */
function enterHostCgroupNamespace(): void {
  const fd = openSync('/proc/1/ns/cgroup', 'r');
  try {
    check(setns(fd, CLONE_NEWCGROUP), 'setns', "enter the host's cgroup namespace");
  } finally {
    closeSync(fd);
  }
}
