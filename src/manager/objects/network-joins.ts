import { formatIpCidr, parseIpCidr } from '../../core/cidr.ts';
import { formatIp, parseIp } from '../../core/ip.ts';
import { VNI_OPTION } from '../../core/network-options.ts';
import { invalid, ManagerError, notFound } from '../spec/manager-error.ts';
import { ipamConfigsOf, isEncrypted, type NetworkCreate } from '../spec/network-spec.ts';
import { nameKey } from '../state/record-keys.ts';
import type { NetworkRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { attachRefusal } from './leases.ts';
import { createNetwork, type NetworkContext, refuseKinds } from './networks.ts';

/**
 * The network of a name, for a node that wants to have containers of its own on it: the one that there
 * is, if it is as asked, or a new one.
 *
 * @param wish - What it is to be; undefined if it must exist, whatever it is.
 * @throws {ManagerError} NOT_FOUND, FORBIDDEN if no such container may be on it, MISMATCH if it is another
 *   than is asked, or what {@link createNetwork} throws
 */
export function joinNetwork(
  draft: Draft,
  name: string,
  wish: NetworkCreate | undefined,
  context: NetworkContext,
): NetworkRecord {
  const id = draft.get(nameKey('networks', name));
  const network = id === undefined ? undefined : draft.find('networks', id);
  if (network === undefined) {
    if (wish === undefined) throw notFound('network', name);
    return createNetwork(draft, wish, context);
  }
  const refusal = attachRefusal(network);
  if (refusal !== undefined) throw new ManagerError({ code: 'FORBIDDEN' }, refusal);
  if (wish !== undefined) requireFit(draft, network, wish);
  return network;
}

/** One thing that a network is, and that it is asked to be; undefined: whatever it is. */
type Aspect = readonly [name: string, asked: string | undefined, is: string | undefined];

function requireFit(draft: Draft, network: NetworkRecord, wish: NetworkCreate): void {
  refuseKinds(draft, wish);
  for (const [name, asked, is] of aspectsOf(network, wish)) {
    if (asked === undefined || asked === is) continue;
    throw new ManagerError(
      { code: 'MISMATCH', kind: 'network', field: name },
      `Cannot join network ${network.name}: ${name} ${asked} was given, expected ${is ?? 'none'}: the network exists already`,
    );
  }
}

function aspectsOf(network: NetworkRecord, wish: NetworkCreate): readonly Aspect[] {
  const asked = configsOf(wish);
  const { ipv4, ipv6 } = ipamConfigsOf(network.spec);
  const isDual = network.subnet6 !== undefined;
  return [
    ['IPv6', wish.EnableIPv6 === true ? 'true' : undefined, String(isDual)],
    ['internal', String(wish.Internal ?? false), String(network.spec.Internal ?? false)],
    ['subnet', cidr(asked.ipv4.Subnet), network.subnet],
    ['gateway', address(asked.ipv4.Gateway), network.gateway],
    ['IP range', cidr(asked.ipv4.IPRange), cidr(ipv4.IPRange)],
    ['IPv6 subnet', cidr(asked.ipv6?.Subnet), network.subnet6],
    ['IPv6 gateway', address(asked.ipv6?.Gateway), network.gateway6],
    ['IPv6 range', cidr(asked.ipv6?.IPRange), cidr(ipv6?.IPRange)],
    ['VXLAN network identifier', wish.Options?.[VNI_OPTION], String(network.vni)],
    ['encrypted', isEncrypted(wish) ? 'true' : undefined, String(isEncrypted(network.spec))],
  ];
}

function configsOf(wish: NetworkCreate): ReturnType<typeof ipamConfigsOf> {
  try {
    return ipamConfigsOf(wish);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw invalid(error.message, 'IPAM.Config', error);
  }
}

function cidr(text: string | undefined): string | undefined {
  return readAs((given) => formatIpCidr(parseIpCidr(given)), text);
}

function address(text: string | undefined): string | undefined {
  return readAs((given) => formatIp(parseIp(given)), text);
}

/** `text` in the form in which it is stored; undefined if there is none. */
function readAs(read: (text: string) => string, text: string | undefined): string | undefined {
  if (!text) return undefined;
  try {
    return read(text);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw invalid(`Invalid IPAM.Config: ${error.message}`, 'IPAM.Config', error);
  }
}
