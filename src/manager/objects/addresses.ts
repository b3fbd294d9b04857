import { invariant } from '../../core/invariant.ts';
import { formatIpv4 } from '../../core/net/address.ts';
import {
  type AddressPool,
  allocateSubnet,
  allocateVni,
  EMPTY_ADDRESS_SPACE,
  type HostRoute,
  POOL_SUBNET_PREFIX_IPV6,
  releaseSubnet,
  releaseVni,
} from '../../ipam/address-space.ts';
import type { IpamError } from '../../ipam/ipam-error.ts';
import {
  type AddressAllocation,
  type AddressPair,
  type AddressRequest,
  createPool,
  type PoolUsage,
  skipAddresses,
} from '../../ipam/pool.ts';
import {
  claimIn,
  type JournaledPool,
  releaseIn,
  settled,
  usageOf,
} from '../../ipam/pool-journal.ts';
import type { IpamConfig } from '../../protocol/docker/docker-api.ts';
import type { StateView } from '../state/cluster-state.ts';
import { ADDRESS_SPACE_KEY, poolJournalKey, poolKey } from '../state/record-keys.ts';
import type { ClusterRecord, NetworkAddress, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';

export interface NetworkRange {
  readonly subnet: string;
  readonly gateway: string;
  readonly subnet6?: string;
  readonly gateway6?: string;
  readonly vni: number;
}

/** The default address pools of a cluster, by family. */
export interface ClusterPools {
  readonly ipv4: readonly AddressPool[];
  readonly ipv6: readonly AddressPool[];
}

export interface NetworkClaim {
  readonly ipv4: IpamConfig;
  /** IPv6 side of a dual-stack network. If it is empty, IPAM chooses the subnet. */
  readonly ipv6: IpamConfig | undefined;
  /** Specific VNI to allocate, in decimal. */
  readonly vni: string | undefined;
  readonly pools: ClusterPools;
  readonly hostRoutes: readonly HostRoute[];
}

export function addressPoolsOf(
  cluster: Pick<ClusterRecord, 'addressPools' | 'addressPools6' | 'subnetPrefix' | 'poolStart'>,
): ClusterPools {
  const { addressPools, addressPools6 = [], subnetPrefix, poolStart } = cluster;
  return {
    ipv4: addressPools.map((base) => ({
      base,
      subnetPrefix,
      ...(poolStart && { start: poolStart }),
    })),
    ipv6: addressPools6.map((base) => ({ base, subnetPrefix: POOL_SUBNET_PREFIX_IPV6 })),
  };
}

/** Allocates a network's subnets, gateways, VNI and pool, or throws an `IpamError`. */
export function claimNetwork(draft: Draft, networkId: string, claim: NetworkClaim): NetworkRange {
  const before = draft.get(ADDRESS_SPACE_KEY) ?? EMPTY_ADDRESS_SPACE;
  const { hostRoutes, pools } = claim;
  const withSubnet = allocateSubnet(before, {
    networkId,
    ...requestedSubnet(claim.ipv4),
    pools: pools.ipv4,
    hostRoutes,
  });
  const withSubnet6 =
    claim.ipv6 &&
    allocateSubnet(withSubnet.space, {
      networkId,
      ...requestedSubnet(claim.ipv6),
      pools: pools.ipv6,
      hostRoutes,
    });
  const { space, vni } = allocateVni((withSubnet6 ?? withSubnet).space, {
    networkId,
    ...(claim.vni === undefined ? {} : { vni: Number(claim.vni) }),
  });
  const pool = createPool({
    subnet: withSubnet.subnet,
    ...rangeOf(claim.ipv4),
    ...(withSubnet6 && { ipv6: { subnet: withSubnet6.subnet, ...rangeOf(claim.ipv6) } }),
  });
  draft.put(ADDRESS_SPACE_KEY, space);
  draft.put(poolKey(networkId), pool);
  const { subnet, gateway, ipv6 } = pool;
  return { subnet, gateway, ...(ipv6 && { subnet6: ipv6.subnet, gateway6: ipv6.gateway }), vni };
}

function requestedSubnet({ Subnet }: IpamConfig): { readonly subnet?: string } {
  return Subnet ? { subnet: Subnet } : {};
}

/** Converts a Docker IPAM config to the format of the IPAM module. */
function rangeOf(config: IpamConfig = {}): {
  readonly gateway?: string;
  readonly ipRange?: string;
  readonly auxAddresses: Readonly<Record<string, string>>;
} {
  return {
    ...(config.Gateway ? { gateway: config.Gateway } : {}),
    ...(config.IPRange ? { ipRange: config.IPRange } : {}),
    auxAddresses: config.AuxiliaryAddresses ?? {},
  };
}

/** Releases a network's subnets, VNI and address pool. Reverses {@link claimNetwork}. */
export function releaseNetwork(draft: Draft, networkId: string): void {
  const space = draft.get(ADDRESS_SPACE_KEY);
  if (space !== undefined) {
    draft.put(ADDRESS_SPACE_KEY, releaseVni(releaseSubnet(space, networkId), networkId));
  }
  draft.delete(poolKey(networkId));
  draft.delete(poolJournalKey(networkId));
}

/** Allocates one address per family of the network, or throws an `IpamError`. */
export function claimAddress(
  draft: Draft,
  networkId: string,
  request: AddressRequest,
): AddressPair {
  const { stored, addresses } = claimIn(poolOf(draft, networkId), request);
  savePool(draft, networkId, stored);
  return addresses;
}

/** Releases the addresses of `holder`, which is the ID of a service, task, node or lease. */
export function releaseAddresses(draft: Draft, networkId: string, holder: string): void {
  const stored = findPool(draft, networkId);
  if (stored !== undefined) savePool(draft, networkId, releaseIn(stored, holder));
}

/** Allocates an address on each of a task's networks, or none and throws POOL_EXHAUSTED. */
export function claimTaskAddresses(draft: Draft, task: TaskRecord): NetworkAddress[] {
  const claims = task.networkIds.map((networkId) => {
    const request = { holder: task.id, kind: 'task' } as const;
    return { networkId, ...claimIn(poolOf(draft, networkId), request) };
  });
  for (const { networkId, stored } of claims) savePool(draft, networkId, stored);
  return claims.map(({ networkId, addresses }) => ({ networkId, ...addresses }));
}

export function releaseTaskAddresses(draft: Draft, task: TaskRecord): void {
  if (!task.holdsAddresses) return;
  for (const { networkId } of task.attachments) releaseAddresses(draft, networkId, task.id);
}

/** Returns the usage of a network's address pool, or undefined if the network does not exist. */
export function poolUsage(view: StateView, networkId: string): PoolUsage | undefined {
  const pool = view.get(poolKey(networkId));
  return pool && usageOf({ pool, journal: view.get(poolJournalKey(networkId)) });
}

/** Advances the start of a pool's next search by a `share`, from 0 to 1, of its range. */
export function skipPoolAddresses(draft: Draft, networkId: string, share: number): void {
  const stored = findPool(draft, networkId);
  if (stored) savePool(draft, networkId, { pool: skipAddresses(settled(stored), share) });
}

/**
 * Merges each journal into its pool. An older leader may have changed the holders since, without
 * the journal, so their records decide which of its addresses are released.
 */
export function settleJournals(draft: Draft): void {
  for (const { id } of [...draft.all('networks')]) {
    if (!draft.has(poolJournalKey(id))) continue;
    const { pool, journal } = poolOf(draft, id);
    if (journal === undefined) continue;
    const released = [...journal.claimed, ...journal.released].filter(
      (allocation) => !isHeld(draft, id, allocation),
    );
    savePool(draft, id, { pool: settled({ pool, journal: { ...journal, released } }) });
  }
}

function isHeld(
  view: StateView,
  networkId: string,
  [number, kind, id]: AddressAllocation,
): boolean {
  const isSame = (one: NetworkAddress | undefined): boolean =>
    one?.networkId === networkId && one.address === formatIpv4(number);
  if (kind === 'vip') return view.find('services', id)?.vips.some(isSame) === true;
  if (kind === 'lease') return isSame(view.find('leases', id));
  const task = view.find('tasks', id);
  return task?.holdsAddresses === true && task.attachments.some(isSame);
}

/** Formats an IPAM error for users, replacing the ID of a conflicting network with its name. */
export function describeIpamError(view: StateView, error: IpamError): string {
  const { detail } = error;
  const networkId =
    detail.code === 'SUBNET_OVERLAP'
      ? detail.holder.replace(/^network /, '')
      : detail.code === 'VNI_IN_USE'
        ? detail.networkId
        : undefined;
  const network = networkId === undefined ? undefined : view.find('networks', networkId);
  if (network === undefined || networkId === undefined) return error.message;
  if (network.isRemoved !== true) return error.message.replace(networkId, network.name);
  const reason = network.ingress
    ? 'keeps its subnet and VNI until there is a new ingress network'
    : 'has tasks or containers that have not stopped yet';
  return error.message.replace(networkId, `${network.name}, which is removed, but ${reason}`);
}

function findPool(draft: Draft, networkId: string): JournaledPool | undefined {
  const journal = draft.get(poolJournalKey(networkId));
  // A check of the large document would make the store read it. Its writes change the journal too.
  const pool = journal ? draft.peekKey(poolKey(networkId)) : draft.get(poolKey(networkId));
  return pool && { pool, journal };
}

function poolOf(draft: Draft, networkId: string): JournaledPool {
  const stored = findPool(draft, networkId);
  invariant(stored !== undefined, 'A network that something is attached to has a pool');
  return stored;
}

/** Writes only the documents that differ. */
function savePool(draft: Draft, networkId: string, { pool, journal }: JournaledPool): void {
  const before = poolOf(draft, networkId);
  if (pool !== before.pool) draft.put(poolKey(networkId), pool);
  if (journal === before.journal) return;
  if (journal === undefined) draft.delete(poolJournalKey(networkId));
  else draft.put(poolJournalKey(networkId), journal);
}
