import { networkInterfaces } from 'node:os';
import { readOwnSysctl } from '../../io/linux/netns.ts';

/**
 * Finds interfaces on which IP forwarding is off, so that clients cannot reach published ports
 * through them. Never changes the setting, because an administrator may have chosen it.
 *
 * @returns one message per interface, including the command that enables forwarding
 */
export function closedInterfaceProblems(): readonly string[] {
  return Object.entries(networkInterfaces()).flatMap(([name, addresses = []]) => {
    const isOutward = addresses.some(({ family, internal }) => family === 'IPv4' && !internal);
    // The sysctl name uses slashes, because interface names can contain dots.
    const setting = `net/ipv4/conf/${name}/forwarding`;
    if (!isOutward || readOwnSysctl(setting) !== '0') return [];
    return `Clients cannot reach published ports through ${name}, where forwarding is off: sysctl -w ${setting}=1`;
  });
}
