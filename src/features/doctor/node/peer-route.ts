import { parseIp } from '../../../core/net/ip.ts';
import type { Node } from '../../../node/node.ts';
import type { QueriedNode } from '../../../node/queries/node-queries.ts';

/** Peer, with the way on which this node sends to it. */
export interface RoutedPeer extends QueriedNode {
  /** Address in the packets that this host exchanges with the peer. */
  readonly wireAddress: string;
  /** Local address of a peer behind NAT, if no direct path leads there. */
  readonly unusedAddress: string | undefined;
  /** True if the cluster's mode encrypts the whole path, which then needs no fast path port. */
  readonly isEncrypted: boolean;
}

export function routeTo(node: Node, peer: QueriedNode): RoutedPeer {
  const { site } = node.transport;
  const wireAddress = site.reach(peer.address);
  return {
    ...peer,
    wireAddress,
    unusedAddress: wireAddress === peer.address ? localAddressOf(node, peer.id) : undefined,
    isEncrypted: site.routeTo(parseIp(peer.address)).isEncrypted === true,
  };
}

export function localAddressOf({ assignments }: Node, id: string): string | undefined {
  return assignments?.nodes.find((one) => one.id === id)?.localAddress;
}
