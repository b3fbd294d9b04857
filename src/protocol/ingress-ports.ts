import { routesOf } from './http-protocol.ts';
import type { PortAssignment, ServiceAssignment } from './session-protocol.ts';

type ServicePorts = Pick<ServiceAssignment, 'ports' | 'restrictedPorts' | 'floatingPorts'>;

/** Lists all ports that a service publishes in ingress mode, at any address. */
export function ingressPortsOf(service: ServicePorts): readonly PortAssignment[] {
  return service.floatingPorts ?? nodePortsOf(service);
}

/**
 * Lists the ingress ports of a service that answer at the nodes' own addresses, with and without a
 * restriction. No other service has these ports there.
 */
export function nodePortsOf({ ports, restrictedPorts }: ServicePorts): readonly PortAssignment[] {
  return restrictedPorts === undefined ? ports : [...ports, ...restrictedPorts];
}

/** Lists the ports to which a service's ingress ports and HTTP routes lead. */
export function servedTargetsOf(
  service: ServiceAssignment,
): Pick<PortAssignment, 'protocol' | 'targetPort'>[] {
  const routed = new Set(
    routesOf(service.http).flatMap(({ port, redirect }) => (redirect ? [] : port)),
  );
  const targets = Array.from(routed, (targetPort) => ({ protocol: 'tcp', targetPort }) as const);
  return [...ingressPortsOf(service), ...targets];
}
