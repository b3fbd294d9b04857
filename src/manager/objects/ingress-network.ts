import { IpamError } from '../../ipam/ipam-error.ts';
import { invalid, preconditionFailed } from '../../protocol/http/manager-error.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { NetworkRecord, NodeRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { claimAddress } from './addresses.ts';
import { requireFeature } from './node-features.ts';

/**
 * Returns the network on which the nodes have their own addresses: the ingress network, even if a
 * user has removed it. Host-mode ports, host reach and DNS need those addresses, so a removed
 * ingress network stays until another one replaces it.
 */
export function nodeNetworkOf(view: StateView): NetworkRecord {
  for (const network of view.all('networks')) {
    if (network.ingress) return network;
  }
  throw preconditionFailed('the cluster has no ingress network: it has not been initialised');
}

/**
 * Returns the ingress network for a service that needs one.
 *
 * @throws {ManagerError} PRECONDITION if a user has removed the ingress network
 */
export function ingressNetworkOf(view: StateView): NetworkRecord {
  const network = nodeNetworkOf(view);
  if (network.isRemoved !== true) return network;
  throw preconditionFailed('service needs ingress network, but no ingress network is present');
}

/**
 * Refuses to remove the ingress network while a service has a VIP or tasks on the network (swarmkit
 * `controlapi/network.go`).
 *
 * @throws {ManagerError} PRECONDITION if a service uses the network
 */
export function requireUnusedIngress(view: StateView, { id }: NetworkRecord): void {
  for (const service of view.all('services')) {
    const hasVip = service.vips.some(({ networkId }) => networkId === id);
    if (!hasVip && !service.networkIds.includes(id)) continue;
    const reason = hasVip ? '' : `: ${service.spec.Name} has no network of its own`;
    throw preconditionFailed(
      `ingress network cannot be removed because service ${service.id} depends on it${reason}`,
    );
  }
}

/**
 * Refuses to change the ingress network while a node would keep its old address on that network.
 * The node's published ports would stop working.
 *
 * @throws {ManagerError} PRECONDITION if a node runs an older agent
 */
export function requireFollowingNodes(view: StateView): void {
  requireFeature(view.all('nodes'), 'ingress-replacement', 'change the ingress network');
}

/**
 * Allocates a node's own addresses on the ingress network.
 *
 * @param action - Refused action for the error message, such as `join`.
 * @throws {ManagerError} INVALID if the network is full
 */
export function claimNodeAddresses(
  draft: Draft,
  nodeId: string,
  action: string,
): Pick<NodeRecord, 'ingressAddress' | 'ingressAddress6'> {
  try {
    const request = { holder: nodeId, kind: 'node' } as const;
    const { address, address6 } = claimAddress(draft, nodeNetworkOf(draft).id, request);
    return {
      ingressAddress: address,
      ...(address6 !== undefined && { ingressAddress6: address6 }),
    };
  } catch (error) {
    if (!(error instanceof IpamError)) throw error;
    const message = `Cannot ${action}: the ingress network is full: ${error.message}`;
    throw invalid(message, undefined, error);
  }
}

/**
 * Gives every node its addresses on a new ingress network.
 *
 * @throws {ManagerError} INVALID if the network is too small for the nodes
 */
export function moveNodes(draft: Draft, nowMs: number): void {
  for (const { ingressAddress6: _old, ...node } of [...draft.all('nodes')]) {
    const action = `give node ${node.description.hostname} an address`;
    const addresses = claimNodeAddresses(draft, node.id, action);
    draft.save('nodes', { ...node, ...addresses, updatedAtMs: nowMs });
  }
}
