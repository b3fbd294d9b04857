import { formatIpCidr, parseIpCidr } from '../../core/net/cidr.ts';
import { formatIp, parseIp } from '../../core/net/ip.ts';
import { invalid, ManagerError, notFound } from '../../protocol/http/manager-error.ts';
import {
  FAST_PATH_OPTION,
  MULTICAST_OPTION,
  MULTICAST_RATE_OPTION,
  multicastOf,
  VNI_OPTION,
} from '../../protocol/options/network-options.ts';
import {
  ipamConfigsOf,
  isEncrypted,
  isFastPathOff,
  type NetworkCreate,
} from '../spec/network-spec.ts';
import { nameKey } from '../state/record-keys.ts';
import type { NetworkRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { attachRefusal } from './leases.ts';
import { configsOrRefuse, createNetwork, type NetworkContext, refuseKinds } from './networks.ts';

/**
 * Returns the named network for a node's own containers, or creates it with {@link createNetwork}.
 * Without `spec`, the network must exist and may have any settings, and `name` may be its ID.
 *
 * @throws {ManagerError} NOT_FOUND, FORBIDDEN if it is not attachable, MISMATCH if it differs
 */
export function joinNetwork(
  draft: Draft,
  name: string,
  spec: NetworkCreate | undefined,
  context: NetworkContext,
): NetworkRecord {
  const id = draft.get(nameKey('networks', name)) ?? (spec === undefined ? name : undefined);
  const network = id === undefined ? undefined : draft.find('networks', id);
  if (network === undefined || network.isRemoved === true) {
    if (spec === undefined) throw notFound('network', name);
    configsOrRefuse(spec); // A network driver cannot warn about an unused subnet, so refuse one.
    return createNetwork(draft, spec, context);
  }
  const refusal = attachRefusal(network);
  if (refusal !== undefined) throw new ManagerError({ code: 'FORBIDDEN' }, refusal);
  if (spec !== undefined) requireFit(draft, network, spec);
  return network;
}

/** One setting to compare. An undefined requested value matches anything. */
type Aspect = readonly [name: string, requested: string | undefined, is: string | undefined];

function requireFit(draft: Draft, network: NetworkRecord, spec: NetworkCreate): void {
  refuseKinds(draft, spec);
  for (const [name, requested, is] of aspectsOf(network, spec)) {
    if (requested === undefined || requested === is) continue;
    throw new ManagerError(
      { code: 'MISMATCH', kind: 'network', field: name },
      `Cannot join network ${network.name}: ${name} ${requested} was given, expected ${is ?? 'none'}: the network exists already`,
    );
  }
}

function aspectsOf(network: NetworkRecord, spec: NetworkCreate): readonly Aspect[] {
  const requested = configsOrRefuse(spec);
  const { ipv4, ipv6 } = ipamConfigsOf(network.spec);
  const multicast = multicastOf(network.spec.Options);
  const isDual = network.subnet6 !== undefined;
  return [
    ['IPv6', spec.EnableIPv6 === true ? 'true' : undefined, String(isDual)],
    ['internal', String(spec.Internal ?? false), String(network.spec.Internal ?? false)],
    ['subnet', cidr(requested.ipv4.Subnet), network.subnet],
    ['gateway', address(requested.ipv4.Gateway), network.gateway],
    ['IP range', cidr(requested.ipv4.IPRange), cidr(ipv4.IPRange)],
    ['IPv6 subnet', cidr(requested.ipv6?.Subnet), network.subnet6],
    ['IPv6 gateway', address(requested.ipv6?.Gateway), network.gateway6],
    ['IPv6 range', cidr(requested.ipv6?.IPRange), cidr(ipv6?.IPRange)],
    ['VXLAN network identifier', spec.Options?.[VNI_OPTION], String(network.vni)],
    ['encrypted', isEncrypted(spec) ? 'true' : undefined, String(isEncrypted(network.spec))],
    [
      FAST_PATH_OPTION,
      spec.Options?.[FAST_PATH_OPTION],
      isFastPathOff(network.spec) ? 'off' : 'auto',
    ],
    [MULTICAST_OPTION, spec.Options?.[MULTICAST_OPTION], String(multicast !== undefined)],
    [
      MULTICAST_RATE_OPTION,
      spec.Options?.[MULTICAST_RATE_OPTION],
      multicast?.copiesPerSecond.toString(),
    ],
  ];
}

function cidr(text: string | undefined): string | undefined {
  return readAs((given) => formatIpCidr(parseIpCidr(given)), text);
}

function address(text: string | undefined): string | undefined {
  return readAs((given) => formatIp(parseIp(given)), text);
}

/** Normalizes an address or a CIDR block with `read`. Returns undefined for empty text. */
function readAs(read: (text: string) => string, text: string | undefined): string | undefined {
  if (!text) return undefined;
  try {
    return read(text);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw invalid(`Invalid IPAM.Config: ${error.message}`, 'IPAM.Config', error);
  }
}
