// Keeps the cluster's networks and the subnets of its hosts apart.

import { ipCidrContains, ipCidrsOverlap, parseIpCidr } from '../../core/net/cidr.ts';
import { SUMMARY_PREFIX_MAX } from '../../core/net/host-subnet.ts';
import { formatIp, type Ip, parseIp } from '../../core/net/ip.ts';
import type { HostRoute } from '../../ipam/address-space.ts';
import { preconditionFailed } from '../../protocol/http/manager-error.ts';
import { traitsOf } from '../../protocol/network-traits.ts';
import type { NodeDescription } from '../../protocol/session-protocol.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { NetworkRecord } from '../state/records.ts';

/** Lists the addresses and subnets of all nodes, which the subnet of a new network must avoid. */
export function nodeRoutes(view: StateView): HostRoute[] {
  return [...view.all('nodes')].flatMap(({ hasLeft, advertiseAddress, description }) => {
    if (hasLeft === true) return [];
    const destination = `${advertiseAddress}/${advertiseAddress.includes(':') ? 128 : 32}`;
    return [{ destination, holder: 'advertised address' }, ...(description.hostSubnets ?? [])]
      .filter((one) => parseIpCidr(one.destination).prefix > SUMMARY_PREFIX_MAX)
      .map((one) => ({
        destination: one.destination,
        holder: `node ${description.hostname} (${one.holder})`,
      }));
  });
}

/**
 * Refuses a host that cannot join without harm. The other hosts could no longer reach a network
 * that contains its address. Its ingress address could be that of a neighbor or a resolver.
 *
 * The first node always passes, so that a backup can be restored on any host.
 *
 * @throws {ManagerError} PRECONDITION with the network and the remedy
 */
export function requireOutsideNetworks(
  view: StateView,
  advertised: Ip,
  { hostSubnets = [], localAddress }: Pick<NodeDescription, 'hostSubnets' | 'localAddress'>,
): void {
  if ([...view.all('nodes')].every(({ hasLeft }) => hasLeft === true)) return;
  const near = hostSubnets.filter(({ isRouted }) => isRouted !== true);
  for (const network of view.all('networks')) {
    // Nodes keep their addresses on a removed ingress network until another one replaces it.
    if (network.isRemoved === true && !network.ingress) continue;
    for (const text of [network.subnet, network.subnet6 ?? []].flat()) {
      const subnet = parseIpCidr(text);
      if (ipCidrContains(subnet, advertised)) {
        throw refusal(`the advertised address ${formatIp(advertised)} lies in`, text, network);
      }
      if (localAddress !== undefined && ipCidrContains(subnet, parseIp(localAddress))) {
        throw refusal(`the local address ${localAddress} lies in`, text, network);
      }
      if (!network.ingress) continue;
      const taken = near.find(({ destination }) =>
        ipCidrsOverlap(parseIpCidr(destination), subnet),
      );
      if (taken === undefined) continue;
      throw refusal(`${taken.destination} of this host (${taken.holder}) overlaps`, text, network);
    }
  }
}

function refusal(subject: string, subnet: string, network: NetworkRecord): Error {
  const { name } = network;
  const remedy = traitsOf(network).renumbering(name);
  return preconditionFailed(
    `Cannot join: ${subject} ${subnet} of network ${name}, expected separate subnets: ${remedy}`,
  );
}
