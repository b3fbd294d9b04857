import { ipOfBits } from '../../../core/net/cidr.ts';
import { formatIp, parseIp } from '../../../core/net/ip.ts';
import type { NetworkAssignment } from '../../../protocol/session-protocol.ts';
import { firstAddressOf, isSame, prefixOf } from './cidr-text.ts';
import { DriverError } from './driver-deps.ts';
import { APART_MAX, POOLS_MAX, type PoolRecord } from './driver-records.ts';
import type { GivenPool } from './plugin-api.ts';
import { type IpamData, type RequestPoolRequest, textsOf } from './plugin-requests.ts';
import { conflictOf } from './requested-network.ts';

/** Driver option and IPAM option that links a Docker network to a cluster network. */
export const NETWORK_OPTION = 'weft.network';

/**
 * Placeholder subnet that the IPAM driver returns to Docker while a network's real subnet is still
 * unknown. libnetwork neither checks nor routes this subnet (libnetwork `types.IsIPNetValid`).
 */
const ANY_IPV4 = '0.0.0.0/0';
const ANY_IPV6 = '::/0';
/**
 * Number of placeholder gateway addresses per address family. The IPAM driver returns such an
 * address to Docker while a network's real subnet is unknown. The number far exceeds
 * {@link POOLS_MAX}.
 */
const PLACEHOLDERS = 2 ** 24 - 2;

export interface AddressPoolsDeps {
  /** Returns a random number in [0, 1). */
  readonly chance: () => number;
}

/**
 * Address pools that weft's IPAM driver has allocated to the Docker Engine.
 *
 * The engine requests a pool before it creates the network, and never sends the network's name.
 * Unless the option `weft.network` supplies the name, the driver cannot look up the cluster network
 * yet. The pool then serves as a placeholder until the network exists.
 */
export class AddressPools {
  readonly #deps: AddressPoolsDeps;
  /** Allocated address pools, keyed by pool ID. The map is BOUNDED by POOLS_MAX. */
  readonly #pools: Map<string, PoolRecord>;
  /**
   * ID of the address pool that Docker requested last, if that request specified no subnet. Used to
   * detect a repeated request. Cleared once the pool gets a gateway or a network.
   */
  #unconfirmed: string | undefined;

  constructor(deps: AddressPoolsDeps, records: readonly PoolRecord[]) {
    this.#deps = deps;
    this.#pools = new Map(records.map((record) => [record.id, record]));
  }

  get records(): readonly PoolRecord[] {
    return [...this.#pools.values()];
  }

  /** @throws {DriverError} if the agent has not allocated the pool */
  get(poolId: string): PoolRecord {
    const pool = this.#pools.get(poolId);
    if (pool !== undefined) return pool;
    throw new DriverError(
      `this agent does not know the pool ${poolId} any more: remove the network with docker network rm, and create it again`,
    );
  }

  /**
   * Allocates an address pool for Docker's IPAM request `RequestPool`.
   *
   * @param network - Cluster network that the request's options name, if that network exists.
   * @throws {DriverError} if the requested subnet differs from the cluster network's subnet
   */
  request(
    { Pool, SubPool, Options, V6 }: RequestPoolRequest,
    network: NetworkAssignment | undefined,
  ): GivenPool {
    if (this.#pools.size >= POOLS_MAX) throw new DriverError(`${POOLS_MAX} pools are in use`);
    const name = nameIn(Options);
    const ipv6 = V6 || Pool.includes(':');
    const asked = {
      ...(Pool === '' ? {} : { subnet: Pool }),
      ...(SubPool === '' ? {} : { ipRange: SubPool }),
    };
    const given = this.#choosePool(network, asked.subnet, ipv6);
    const token = Math.floor(this.#deps.chance() * 2 ** 48).toString(16);
    const id = `weft/${name ?? ''}/${ipv6 ? 6 : 4}/${token}`;
    const record = { id, ipv6, ...given, ...(name === undefined ? {} : { name }), asked };
    this.#pools.set(id, record);
    this.#unconfirmed = asked.subnet === undefined ? id : undefined;
    const { pool, gateway } = given;
    return { poolId: id, pool, ...(gateway === undefined ? {} : { gateway }) };
  }

  #choosePool(
    network: NetworkAssignment | undefined,
    subnet: string | undefined,
    ipv6: boolean,
  ): Pick<PoolRecord, 'pool' | 'gateway'> {
    const refusal =
      network &&
      subnet !== undefined &&
      conflictOf(
        { ...(ipv6 ? { subnet6: subnet } : { subnet }), ipv6, internal: false, options: {} },
        network,
      );
    if (refusal) throw new DriverError(refusal);
    const known = ipv6 ? network?.subnet6 : network?.subnet;
    const pool = subnet ?? known;
    if (pool === undefined || (subnet === undefined && this.#isRepeatedRequest(pool))) {
      return { pool: ipv6 ? ANY_IPV6 : ANY_IPV4, gateway: this.#placeholder(ipv6) };
    }
    const gateway = ipv6 ? network?.gateway6 : network?.gateway;
    return { pool, gateway: gateway === undefined ? undefined : gateway + prefixOf(pool) };
  }

  /**
   * Checks whether libnetwork is repeating its request after rejecting this subnet. libnetwork
   * rejects a subnet that overlaps a host route, such as a route into the cluster network.
   * libnetwork then retries forever (libnetwork `network.requestPoolHelper`).
   */
  #isRepeatedRequest(pool: string): boolean {
    const last = this.#unconfirmed === undefined ? undefined : this.#pools.get(this.#unconfirmed);
    return last?.pool === pool && last.networkId === undefined;
  }

  /**
   * Returns an unused placeholder gateway address, searching from a random start. The address is
   * outside all real networks and identifies the address pool in Docker's `CreateNetwork` request.
   */
  #placeholder(ipv6: boolean): string {
    const like = parseIp(ipv6 ? '::' : '0.0.0.0');
    const taken = new Set(this.records.map(({ gateway }) => gateway));
    const first = Math.floor(this.#deps.chance() * PLACEHOLDERS);
    for (let tried = 0; ; tried += 1) {
      const number = 1 + ((first + tried) % PLACEHOLDERS);
      const gateway = `${formatIp(ipOfBits(BigInt(number), like))}/0`;
      if (!taken.has(gateway)) return gateway; // The loop terminates: at most POOLS_MAX gateways are in use.
    }
  }

  /** Sets the gateway, by default if `address` is empty. Returns it with its prefix length. */
  setGateway(poolId: string, address: string): string {
    const record = this.get(poolId);
    const { pool } = record;
    const gateway =
      address === ''
        ? (record.gateway ?? firstAddressOf(pool) + prefixOf(pool))
        : address + prefixOf(pool);
    const asked = address === '' ? record.asked : { ...record.asked, gateway: address };
    this.#pools.set(poolId, { ...record, gateway, asked });
    this.#unconfirmed = undefined;
    return gateway;
  }

  /**
   * Reserves an auxiliary address (`--aux-address`) so that no endpoint gets that address.
   *
   * @returns the address with its prefix length
   * @throws {DriverError} if the pool is unknown or has too many auxiliary addresses
   */
  setApart(poolId: string, address: string): string {
    const record = this.get(poolId);
    const apart = new Set(record.asked.apart).add(address);
    if (apart.size > APART_MAX) {
      throw new DriverError(`a subnet has ${APART_MAX} auxiliary addresses at most`);
    }
    this.#pools.set(poolId, { ...record, asked: { ...record.asked, apart: [...apart] } });
    return address + prefixOf(record.pool);
  }

  /** Finds the pool of a `CreateNetwork` request, and binds it. Throws if there is no such pool. */
  bind(networkId: string, { Pool, Gateway }: IpamData): PoolRecord {
    const found = this.records.findLast(
      (record) =>
        record.networkId === undefined &&
        isSame(record.pool, Pool) &&
        (record.gateway === undefined || Gateway === '' || isSame(record.gateway, Gateway)),
    );
    if (found === undefined) {
      throw new DriverError(`this agent has not allocated the pool ${Pool}: try again`);
    }
    const bound = { ...found, networkId };
    this.#pools.set(found.id, bound);
    this.#unconfirmed = undefined;
    return bound;
  }

  /** Detaches all address pools from a Docker network that was deleted or could not be created. */
  unbind(networkId: string): void {
    for (const { networkId: of, ...record } of this.records) {
      if (of === networkId) this.#pools.set(record.id, record);
    }
  }

  release(poolId: string): void {
    this.#pools.delete(poolId);
  }

  /** Deletes every pool that is not bound to one of the given networks. */
  keepOnly(networkIds: ReadonlySet<string>): void {
    for (const { id, networkId } of this.records) {
      if (networkId === undefined || !networkIds.has(networkId)) this.#pools.delete(id);
    }
  }
}

/** Returns the cluster network name from the IPAM options of a `RequestPool` call, if present. */
export function nameIn(options: RequestPoolRequest['Options']): string | undefined {
  return textsOf(options)[NETWORK_OPTION];
}
