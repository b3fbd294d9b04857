import { readFileSync } from 'node:fs';
import { askNetnsThread } from './netns-descriptors.ts';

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
 * Writes settings in their order, by default in the main thread's namespace. Skips those that the
 * kernel lacks, as with IPv6 disabled. Throws for a refused value.
 *
 * The kernel repeats some writes until its lock of all interfaces is free. A real-time thread would
 * thereby starve the lock's holder and the host, so an ordinary thread writes.
 */
export async function writeSysctls(sysctls: Sysctls, netnsPath?: string): Promise<void> {
  const isSet = ([key, value]: [string, string]) => (readOwnSysctl(key) ?? value) === value;
  // A restart changes nothing, and must not wait for that thread.
  if (netnsPath === undefined && Object.entries(sysctls).every(isSet)) return;
  await askNetnsThread({ netnsPath: netnsPath ?? '/proc/self/ns/net', sysctls });
}
