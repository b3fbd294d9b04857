// Choice of this host's interface for each floating address.

import { networkInterfaces } from 'node:os';
import { cidrAround, formatIpCidr, ipCidrContains, isSubnetBound } from '../../../core/net/cidr.ts';
import { parseIp } from '../../../core/net/ip.ts';
import { getLink, type Link } from '../../../io/routing/links.ts';
import { findOnLinkRoute } from '../../../io/routing/route-changes.ts';
import { HOST_DEVICE } from '../../../node/host-network/host-interface.ts';
import type { FloatingAssignment } from '../../../protocol/floating-protocol.ts';

/** Floating address, and the interface that the operator has named for it. */
export type WantedAddress = Pick<FloatingAssignment, 'address' | 'device'>;

/** Interface on the link of a floating address. */
export interface Place {
  /** Name of the link in this node's offer: a subnet, or the interface if the operator has named it. */
  readonly link: string;
  readonly device: string;
  readonly index: number;
  readonly mac: string;
}

/**
 * Finds an Ethernet interface with carrier for each address: the named one, the smallest subnet
 * around it, or an on-link route. Omits the host's own, network and broadcast addresses.
 */
export async function findPlaces(wanted: readonly WantedAddress[]): Promise<Map<string, Place>> {
  const places = new Map<string, Place>();
  if (wanted.length === 0) return places;
  // Node.js lists only interfaces with carrier.
  const own = Object.entries(networkInterfaces())
    .flatMap(([label, entries = []]) =>
      entries.flatMap(({ address, cidr }) => {
        const [device = ''] = label.split(':'); // An alias has a label such as eth0:1.
        if (cidr === null || device === HOST_DEVICE) return [];
        const ip = parseIp(address);
        return [{ ip, device, subnet: cidrAround(ip, Number(cidr.split('/')[1])) }];
      }),
    )
    .sort((a, b) => b.subnet.prefix - a.subnet.prefix);
  const links = new Map<string | number, Link | undefined>();
  for (const { address, device: named } of wanted) {
    const ip = parseIp(address);
    if (own.some((one) => one.ip === ip || isSubnetBound(one.subnet, ip))) continue;
    const found =
      named === undefined
        ? (own.find(({ subnet }) => ipCidrContains(subnet, ip)) ?? (await findOnLinkRoute(ip)))
        : { device: named, subnet: undefined };
    if (found === undefined) continue;
    if (!links.has(found.device)) links.set(found.device, await getLink(found.device));
    const link = links.get(found.device);
    if (link?.isEthernet !== true || !link.hasCarrier || link.name === HOST_DEVICE) continue;
    const { name: device, index, mac } = link;
    const name = found.subnet === undefined ? `${found.device}` : formatIpCidr(found.subnet);
    places.set(address, { link: name, device, index, mac });
  }
  return places;
}
