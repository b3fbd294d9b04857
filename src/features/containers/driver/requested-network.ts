import {
  FAST_PATH_OPTION,
  MULTICAST_OPTION,
  MULTICAST_RATE_OPTION,
} from '../../../protocol/options/network-options.ts';
import type { NetworkAssignment, NetworkRequest } from '../../../protocol/session-protocol.ts';
import { isSame } from './cidr-text.ts';
import type { RequestedNetwork } from './driver-records.ts';

/**
 * Describes how a Docker network's settings conflict with its cluster network, or returns undefined
 * if there is no conflict. Unspecified settings match any value.
 */
export function conflictOf(
  asked: RequestedNetwork,
  network: NetworkAssignment,
): string | undefined {
  const pairs: readonly (readonly [string, string | undefined, string | undefined])[] = [
    ['subnet', asked.subnet, network.subnet],
    ['gateway', asked.gateway, network.gateway],
    ['IPv6 subnet', asked.subnet6, network.subnet6],
    ['IPv6 gateway', asked.gateway6, network.gateway6],
  ];
  for (const [what, wanted, has] of pairs) {
    if (wanted === undefined || (has !== undefined && isSame(wanted, has))) continue;
    const given = has === undefined ? `no ${what}` : `the ${what} ${has}`;
    return `network ${network.name} of the cluster has ${given}, and not ${wanted}: leave it out, or give the same`;
  }
  if (asked.ipv6 && network.subnet6 === undefined) {
    return `network ${network.name} of the cluster has no IPv6: leave --ipv6 out, or create another network`;
  }
  if (asked.internal && network.internal !== true) {
    return `network ${network.name} of the cluster is not internal: leave --internal out, or create another network`;
  }
  if (asked.options.encrypted !== undefined && network.encrypted !== true) {
    return `network ${network.name} of the cluster has no option encrypted: leave the option out, or create another network`;
  }
  const options = {
    [FAST_PATH_OPTION]: network.fastPath === false ? 'off' : 'auto',
    [MULTICAST_OPTION]: String(network.multicast !== undefined),
    [MULTICAST_RATE_OPTION]: String(network.multicast?.copiesPerSecond ?? 'none'),
  };
  for (const [option, has] of Object.entries(options)) {
    const wanted = asked.options[option] ?? has;
    if (wanted === has) continue;
    return `network ${network.name} of the cluster has ${option}=${has}, and not ${JSON.stringify(wanted)}: leave the option out, or create another network`;
  }
  return undefined;
}

/** Builds the request for a manager to look up a network, and to create it if it is missing. */
export function networkRequest(name: string, asked: RequestedNetwork): NetworkRequest {
  return { name, create: { ...asked, labels: {} } };
}
