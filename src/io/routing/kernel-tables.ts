import { formatIp } from '../../core/net/ip.ts';
import { readAddresses } from './link-addresses.ts';
import { type Link, listLinks } from './links.ts';
import { type ScanRoutes, scanRoutes } from './route-scan.ts';

/** Network interface with its stable addresses. */
export interface InterfaceState extends Pick<Link, 'name' | 'mac' | 'mtuBytes' | 'isUp'> {
  /** Each address is `a.b.c.d`, or IPv6 in the form of RFC 5952. */
  readonly addresses: readonly { readonly address: string; readonly prefix: number }[];
}

/** Readers of a host's interfaces and routes. */
export interface KernelTables {
  readonly interfaces: () => Promise<readonly InterfaceState[]>;
  readonly scanRoutes: ScanRoutes;
}

export const KERNEL_TABLES: KernelTables = { interfaces: readInterfaces, scanRoutes };

/**
 * Lists the interfaces of this or another namespace. Omits deprecated addresses, and link-local and
 * temporary IPv6 addresses.
 */
export async function readInterfaces(netnsPath?: string): Promise<readonly InterfaceState[]> {
  const links = await listLinks(netnsPath);
  const stable = (await readAddresses(undefined, netnsPath)).filter(({ isStable }) => isStable);
  const byIndex = Map.groupBy(stable, ({ index }) => index);
  return links.map(({ index, name, mac, mtuBytes, isUp }) => {
    const own = byIndex.get(index) ?? [];
    const addresses = own.map(({ address, prefix }) => ({ address: formatIp(address), prefix }));
    return { name, mac, mtuBytes, isUp, addresses };
  });
}
