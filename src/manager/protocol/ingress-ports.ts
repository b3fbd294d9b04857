import type { PortAssignment, ServiceAssignment } from './session-protocol.ts';

/** Lists all ports that a service publishes in ingress mode, with and without a restriction. */
export function ingressPortsOf({
  ports,
  restrictedPorts,
}: Pick<ServiceAssignment, 'ports' | 'restrictedPorts'>): readonly PortAssignment[] {
  return restrictedPorts === undefined ? ports : [...ports, ...restrictedPorts];
}
