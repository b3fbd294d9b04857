import type { PublishedPort } from '../../io/nftables/published-port-elements.ts';
import type { FloatingAssignment } from '../../protocol/floating-protocol.ts';
import { nodePortsOf } from '../../protocol/ingress-ports.ts';
import type { PortAssignment, ServiceAssignment } from '../../protocol/session-protocol.ts';

/** Lists the ports of a service that answer at a floating address. */
export function portsAt(
  { serviceId }: FloatingAssignment,
  service: ServiceAssignment,
): readonly PortAssignment[] {
  if (serviceId === undefined) return nodePortsOf(service);
  return serviceId === service.id ? (service.floatingPorts ?? []) : [];
}

/** Converts ingress ports of a service to the form of the nftables table. */
export function toPublished(
  { name, ingressVip, ingressVip6 }: ServiceAssignment,
  ports: readonly PortAssignment[],
): PublishedPort[] {
  if (ingressVip === undefined) return [];
  const vips = { vip: ingressVip, ...(ingressVip6 === undefined ? {} : { vip6: ingressVip6 }) };
  return ports.map((port) => ({ ...port, ...vips, ...(port.restriction && { service: name }) }));
}

/** Lists the ports that answer at the floating addresses. */
export function floatingPorts(
  addresses: readonly FloatingAssignment[],
  services: readonly ServiceAssignment[],
): PublishedPort[] {
  return addresses.flatMap((at) =>
    services
      .flatMap((service) => toPublished(service, portsAt(at, service)))
      .map((port) => ({ ...port, hostIp: at.address, isFloating: true as const })),
  );
}
