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

/** @throws {ManagerError} PRECONDITION if a user has removed the ingress network */
export function ingressNetworkOf(view: StateView): NetworkRecord {
  const network = nodeNetworkOf(view);
  if (network.isRemoved !== true) return network;
  throw preconditionFailed('service needs ingress network, but no ingress network is present');
}

/** Refuses while a service has a VIP or tasks on it (swarmkit `controlapi/network.go`). */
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

/** Refuses while an older node would keep its address, and lose its published ports. */
export function requireFollowingNodes(view: StateView): void {
  requireFeature(view.all('nodes'), 'ingress-replacement', 'change the ingress network');
}

/** Allocates a node's ingress addresses. If they are used up, refuses `action`, as `join`. */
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

/** Gives every node its addresses on a new ingress network, or throws INVALID. */
export function moveNodes(draft: Draft, nowMs: number): void {
  for (const { ingressAddress6: _old, ...node } of [...draft.all('nodes')]) {
    const action = `give node ${node.description.hostname} an address`;
    const addresses = claimNodeAddresses(draft, node.id, action);
    draft.save('nodes', { ...node, ...addresses, updatedAtMs: nowMs });
  }
}
