import { formatIp, type Ip, isIpv6 } from '../../core/net/ip.ts';
import { CommandError } from '../process.ts';
import { IpCommand } from './ip-command.ts';

/** Default route for packets with one specific source address. */
export interface SourceRoute {
  readonly device: string;
  readonly address: Ip;
  /** Subnet of `address`, such as `10.0.1.0/24`. */
  readonly subnet: string;
  /** Next hop on the link of `device`, in the same family as `address`. */
  readonly gateway: Ip;
  /** Number of the routing table, which must be unique to the interface. */
  readonly table: number;
}

/**
 * Routes packets from an address through the gateway of its own network, regardless of the default
 * route. Replies must leave through the network of their source address. Idempotent.
 */
export async function setSourceRoute(
  netns: string,
  { device, address, subnet, gateway, table }: SourceRoute,
  ip: IpCommand = new IpCommand(),
): Promise<void> {
  const family = isIpv6(address) ? 6 : 4;
  const route = `route replace default via ${formatIp(gateway)} dev ${device} table ${table}`;
  // An older agent marks a packet through the gateway like that of a client outside the overlay.
  const onLink = `route replace ${subnet} dev ${device} table ${table}`;
  await ip.batch(netns, [onLink, route], family);
  const rule = `rule add from ${formatIp(address)} lookup ${table} priority ${table}`;
  try {
    await ip.batch(netns, [rule], family);
  } catch (error) {
    const isThere = error instanceof CommandError && error.message.includes('File exists');
    if (!isThere) throw error;
  }
}
