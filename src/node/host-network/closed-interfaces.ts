import { networkInterfaces } from 'node:os';
import { readOwnSysctl } from '../../io/linux/netns.ts';

/**
 * Finds interfaces by which no client reaches a published port, because the kernel forwards nothing that comes in by
 * them. An administrator may want that, so the setting stays.
 *
 * @returns a problem with the command that ends it, for each such interface
 */
export function closedInterfaceProblems(): readonly string[] {
  return Object.entries(networkInterfaces()).flatMap(([name, addresses = []]) => {
    const isOutward = addresses.some(({ family, internal }) => family === 'IPv4' && !internal);
    // With slashes, because names of interfaces can have dots.
    const setting = `net/ipv4/conf/${name}/forwarding`;
    if (!isOutward || readOwnSysctl(setting) !== '0') return [];
    return `Clients reach no published port by ${name}, where forwarding is off: sysctl -w ${setting}=1`;
  });
}
