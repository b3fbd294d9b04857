import { networkInterfaces } from 'node:os';
import { ingressPortsOf } from '../../protocol/ingress-ports.ts';
import type { AssignmentSet, NetworkAssignment } from '../../protocol/session-protocol.ts';
import { IPV6_MTU_BYTES_MIN } from '../../routing-mesh/too-big.ts';

const NAMED_MAX = 3;

/**
 * Describes what has no IPv6 because the overlay's MTU is too small, if anything. Published ports
 * count only on a host with a routable IPv6 address.
 */
export function ipv6MtuProblem(
  { networks, services }: Pick<AssignmentSet, 'networks' | 'services'>,
  mtuBytesOn: (network: NetworkAssignment) => number,
  hasIpv6Address: () => boolean = hasRoutableIpv6,
): string | undefined {
  const hasPorts = (): boolean => services.some((one) => ingressPortsOf(one).length > 0);
  const small = networks
    .filter((one) => one.subnet6 !== undefined && mtuBytesOn(one) < IPV6_MTU_BYTES_MIN)
    .filter(({ ingress }) => !ingress || (hasPorts() && hasIpv6Address()));
  if (small.length === 0) return undefined;
  const mtuBytes = Math.min(...small.map((one) => mtuBytesOn(one)));
  const names = small.filter(({ ingress }) => !ingress).map(({ name }) => name);
  const shown = names.slice(0, NAMED_MAX).join(', ') + (names.length > NAMED_MAX ? ', …' : '');
  const losers = [
    ...(names.length > 0 ? [`tasks on ${shown}`] : []),
    ...(names.length < small.length ? ['published ports'] : []),
  ];
  return `IPv6 is off for ${losers.join(' and for ')}, because the overlay's MTU of ${mtuBytes} bytes is below ${IPV6_MTU_BYTES_MIN}: raise the underlay's MTU by ${IPV6_MTU_BYTES_MIN - mtuBytes} bytes, and restart the agent and its tasks`;
}

function hasRoutableIpv6(): boolean {
  return Object.values(networkInterfaces())
    .flat()
    .some((one) => one?.family === 'IPv6' && !one.internal && one.scopeid === 0);
}
