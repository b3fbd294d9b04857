import { formatIp, parseIp } from '../../core/net/ip.ts';
import { specialRangeOf } from '../../ipam/address-range.ts';
import type { NodeRole } from '../../protocol/docker/docker-api.ts';
import { invalid } from '../../protocol/http/manager-error.ts';
import type { PortTestPlan, PortTestRequest, ProbedPort } from '../../protocol/session-protocol.ts';
import { requireUsableAddress } from '../objects/nodes.ts';
import { clusterOf } from '../state/cluster.ts';
import type { StateView } from '../state/cluster-state.ts';

/**
 * Chooses the address and the ports at which a manager probes a host that wants to join. A host
 * that connects from its local address shares the manager's site, which may lack hairpin NAT.
 *
 * @param from - Source address of the request's connection.
 * @throws {ManagerError} INVALID or PRECONDITION for an address that the host cannot advertise
 */
export function planPortTest(
  view: StateView,
  request: PortTestRequest,
  role: NodeRole,
  from: string,
): PortTestPlan {
  const cluster = clusterOf(view);
  const advertised = formatIp(requireUsableAddress(view, request.advertiseAddress, request));
  // A dual-stack listener shows an IPv4 client as an IPv4-mapped address.
  const source = from.replace(/^::ffff:(?=\d+\.)|%.*$/g, '');
  const { localAddress } = request;
  const isLocal = localAddress !== undefined && parseIp(localAddress) === parseIp(source);
  const address = isLocal ? source : advertised;
  const special = address === source ? undefined : specialRangeOf(address);
  if (special !== undefined) {
    throw invalid(
      `Cannot join: this node advertises ${address}, one of ${special}, expected an address that other hosts can reach: use --advertise-addr`,
      'advertiseAddress',
    );
  }
  const ports: ProbedPort[] = [
    { port: request.gossipPort, protocol: 'tcp' },
    { port: request.gossipPort, protocol: 'udp' },
    { port: cluster.dataPathPort, protocol: 'udp' },
  ];
  if (role === 'manager') ports.unshift({ port: request.managerPort, protocol: 'tcp' });
  return { source, address, ports };
}
