import { readdirSync, writeFileSync } from 'node:fs';
import { type Ip, isIpv6 } from '../../core/net/ip.ts';
import { readOwnSysctl } from '../../io/linux/sysctls.ts';
import { withoutPriority } from '../../io/priority/agent-priority.ts';

/** Returns the sysctl that allows route lookups for input from `lo`, in the family of `like`. */
export function loopbackForwarding(like: Ip): string {
  return `net/${isIpv6(like) ? 'ipv6' : 'ipv4'}/conf/lo/forwarding`;
}

/** Enables forwarding on `lo` alone, without starting a process. */
export function enableLoopbackForwarding(like: Ip): void {
  const setting = loopbackForwarding(like);
  if (readOwnSysctl(setting) === '1') return;
  // Enabling IPv6 forwarding on any interface deletes the default routes that router advertisements
  // supplied. The kernel spares only interfaces with accept_ra = 2 (`rt6_purge_dflt_routers`).
  const exposed = (isIpv6(like) ? readdirSync('/proc/sys/net/ipv6/conf') : [])
    .filter((name) => name !== 'all' && name !== 'default')
    .map((name) => `net/ipv6/conf/${name}/accept_ra`)
    .filter((key) => readOwnSysctl(key) === '1');
  try {
    for (const key of exposed) writeIfPresent(key, '2');
    withoutPriority(() => writeFileSync(`/proc/sys/${setting}`, '1'));
  } finally {
    for (const key of exposed) writeIfPresent(key, '1');
  }
}

/** Writes a sysctl of an interface, unless the interface has disappeared. */
function writeIfPresent(key: string, value: string): void {
  try {
    writeFileSync(`/proc/sys/${key}`, value);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
  }
}
