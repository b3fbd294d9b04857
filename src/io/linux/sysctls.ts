import { constants, readFileSync, write } from 'node:fs';
import { promisify } from 'node:util';
import { operationFailed } from '../../core/coded-error.ts';
import { close } from './ffi.ts';
import { openIn } from './netns-descriptors.ts';

/** Kernel settings by path below /proc/sys, such as `net/ipv4/ip_forward`. */
export type Sysctls = Readonly<Record<string, string>>;

/** Reads a setting of this thread's namespace. Undefined if there is none. */
export function readOwnSysctl(key: string): string | undefined {
  try {
    return readFileSync(`/proc/sys/${key}`, 'utf8').trim();
  } catch {
    return undefined;
  }
}

/**
 * Writes settings in their order, by default in this thread's namespace. Skips those that the kernel
 * lacks, as with IPv6 disabled. Throws for a refused value.
 */
export async function writeSysctls(sysctls: Sysctls, netnsPath?: string): Promise<void> {
  for (const [key, value] of Object.entries(sysctls)) {
    const file = { path: `/proc/sys/${key}`, flags: constants.O_WRONLY, isOptional: true };
    const [fd] = (await openIn(netnsPath, { kind: 'file', ...file })).fds;
    if (fd === undefined) continue;
    try {
      await promisify(write)(fd, value); // The write may wait for the kernel's lock of all interfaces.
    } catch (cause) {
      const { code } = cause as NodeJS.ErrnoException;
      throw operationFailed(`Cannot set ${key} to ${value}: write failed with ${code}`, { cause });
    } finally {
      close(fd);
    }
  }
}
