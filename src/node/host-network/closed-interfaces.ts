import { networkInterfaces } from 'node:os';
import { readOwnSysctl } from '../../io/linux/sysctls.ts';

/**
 * Finds interfaces on which IP forwarding is off, so that clients cannot reach published ports
 * through them. Never changes the setting, because an administrator may have chosen it.
 */
export function closedInterfaces(): readonly string[] {
  return Object.entries(networkInterfaces()).flatMap(([name, addresses = []]) => {
    const isOutward = addresses.some(({ family, internal }) => family === 'IPv4' && !internal);
    return isOutward && isClosedInterface(name) ? name : [];
  });
}

/** Checks whether IPv4 forwarding is off for packets that arrive on an interface. */
export function isClosedInterface(device: string): boolean {
  return readOwnSysctl(settingOf(device)) === '0';
}

/** Describes a closed interface, with the command that enables forwarding. */
export function closedInterfaceProblem(name: string): string {
  return `Clients cannot reach published ports through ${name}, where forwarding is off: sysctl -w ${settingOf(name)}=1`;
}

/** Returns the name of the sysctl. The name uses slashes, because interface names can contain dots. */
function settingOf(device: string): string {
  return `net/ipv4/conf/${device}/forwarding`;
}
