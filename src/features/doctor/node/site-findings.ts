// Causes and advice that only a cluster with NAT or with several sites has.

import { isPrivate } from '../../../core/net/cidr.ts';
import { parseIp } from '../../../core/net/ip.ts';
import type { SurveyedNode, TestedPath } from './doctor-facts.ts';
import { type Draft, groupsOf, listNames, listWords } from './finding-words.ts';

/** Checks whether the packets to a node's advertised address may pass a router of its site. */
export function isBehindRouter({ address, localAddress }: SurveyedNode): boolean {
  return localAddress !== undefined || !isPrivate(parseIp(address));
}

export function isBetweenSites({ peer, directAddress }: TestedPath): boolean {
  return directAddress === undefined && isBehindRouter(peer);
}

/** Checks whether a peer runs in the node's own site, but answers it at no address. */
export function lacksDirectPath(path: TestedPath): boolean {
  // In another site with the same subnet, another host answers for the local address.
  const mac = path.peer.examination?.host.underlay?.mac;
  if (mac === undefined || !isUnreached(path)) return false;
  return path.directAddress !== undefined || path.localClaimants?.includes(mac) === true;
}

/** Selects the failed paths from nodes with a public address to a node that advertises a private one. */
export function pathsToPrivateNodes(paths: readonly TestedPath[]): TestedPath[] {
  const hasPrivate = ({ address }: SurveyedNode): boolean => isPrivate(parseIp(address));
  const isFromAfar = (path: TestedPath): boolean => !hasPrivate(path.from) && isUnreached(path);
  return groupsOf(paths, ({ peer }) => peer)
    .filter(([{ peer }]) => hasPrivate(peer))
    .flatMap((toPeer) => {
      if (toPeer[0].peer.examination !== undefined) return toPeer.filter(isFromAfar);
      // A failure in the node's own network has another cause.
      const isAlone = toPeer.every((one) => isFromAfar(one) && one.gossipTcp.state !== 'refused');
      return isAlone ? toPeer : [];
    });
}

/** Describes a node that the paths do not reach at its private address. */
export function privateAddressFinding(
  paths: readonly [TestedPath, ...TestedPath[]],
): Draft<SurveyedNode> {
  const [{ peer }] = paths;
  const { name, address, localAddress = address, examination } = peer;
  const senders = listNames(paths.map(({ from }) => from));
  const doubt = examination === undefined ? ' The host may also be down.' : '';
  return {
    severity: 'fault',
    code: 'private-address',
    nodes: [peer],
    text: `Node ${name} advertises the private address ${address}, which ${senders} cannot reach from another site.${doubt} Set advertise-addr to its public address and listen-addr to ${localAddress}, or connect the sites by a VPN.`,
    command: 'editor /etc/weft/agent.yaml && systemctl restart weft',
  };
}

/** Returns a sentence about the outer addresses of blocked paths, or '' if they have no NAT. */
export function translationAdvice(paths: readonly Record<'from' | 'to', SurveyedNode>[]): string {
  const ends = new Set(paths.flatMap(({ from, to }) => [from, to]));
  const pairs = [...ends].flatMap(({ name, address, localAddress }) =>
    localAddress === undefined ? [] : `${address} to ${localAddress} (${name})`,
  );
  if (pairs.length === 0) return '';
  return ` A wrong advertise-addr has the same effect: expected NAT in both directions from ${listWords(pairs)}.`;
}

function isUnreached({ queryFailure, isGossipUdpOpen }: TestedPath): boolean {
  return queryFailure?.code === 'unreachable' && isGossipUdpOpen !== true;
}
