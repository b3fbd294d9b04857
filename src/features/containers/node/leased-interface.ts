import { macOfIpv4, parseCidr, parseIpv4 } from '../../../core/net/address.ts';
import { parseIpv6Cidr } from '../../../core/net/cidr.ts';
import { parseIpv6 } from '../../../core/net/ip.ts';
import type { InterfaceConfig } from '../../../io/linux/netns.ts';
import { GSO_BYTES_MAX } from '../../../node/host-network/port-tap.ts';
import type { EndpointPlace } from '../../../node/tasks/endpoint-ports.ts';
import type { LeasedAddress } from '../../../protocol/leased-address.ts';
import type { NetworkAssignment } from '../../../protocol/session-protocol.ts';

/** Interface that the agent creates in a container, with leased addresses. */
export interface LeasedInterface {
  readonly network: NetworkAssignment;
  readonly place: Omit<EndpointPlace, 'netnsPath'>;
  readonly config: InterfaceConfig;
}

export interface LeasedInterfaceOptions {
  readonly device: string;
  /** See {@link EndpointPlace.keptAs}. */
  readonly keptAs: string;
  readonly mtuBytes: number;
  /** False to leave the leased IPv6 address unused. */
  readonly canHaveIpv6: boolean;
}

/** Derives the endpoint and the kernel settings of an interface from its address lease. */
export function leasedInterface(
  network: NetworkAssignment,
  lease: LeasedAddress,
  { device, keptAs, mtuBytes, canHaveIpv6 }: LeasedInterfaceOptions,
): LeasedInterface {
  const address = parseIpv4(lease.address);
  const ipv6 = canHaveIpv6 ? ipv6Of(network, lease) : undefined;
  const mac = macOfIpv4(address);
  return {
    network,
    place: { network, address, ...(ipv6 && { address6: ipv6.address }), mac, device, keptAs },
    config: {
      name: device,
      address,
      prefix: parseCidr(network.subnet).prefix,
      mac,
      mtuBytes,
      gsoMaxBytes: GSO_BYTES_MAX,
      ...(ipv6 && { ipv6 }),
    },
  };
}

/** Returns an interface's IPv6 address and prefix, or undefined if its network has no IPv6. */
function ipv6Of(
  { subnet6 }: NetworkAssignment,
  { address6 }: LeasedAddress,
): InterfaceConfig['ipv6'] | undefined {
  if (subnet6 === undefined || address6 === undefined) return undefined;
  return { address: parseIpv6(address6), prefix: parseIpv6Cidr(subnet6).prefix };
}
