import { ipOfBits } from '../core/cidr.ts';
import { formatIp, parseIp } from '../core/ip.ts';
import type { NetworkAssignment } from '../manager/protocol/session-protocol.ts';
import { firstAddressOf, isSame, prefixOf } from './cidr-text.ts';
import { DriverError } from './driver-deps.ts';
import { APART_MAX, POOLS_MAX, type PoolRecord } from './driver-records.ts';
import type { GivenPool } from './plugin-api.ts';
import { type IpamData, type RequestPoolRequest, textsOf } from './plugin-requests.ts';
import { conflictOf } from './requested-network.ts';

/** Option of a network of the engine, and of its addresses: the cluster's network that it stands for. */
export const NETWORK_OPTION = 'weft.network';

/**
 * Answered where the subnet is not known yet: libnetwork neither checks nor routes it (libnetwork
 * `types.IsIPNetValid`).
 */
const ANY_IPV4 = '0.0.0.0/0';
const ANY_IPV6 = '::/0';
/** Gateways that stand for none, of each family: far more than {@link POOLS_MAX}. */
const PLACEHOLDERS = 2 ** 24 - 2;

/** What {@link AddressPools} works with. */
export interface AddressPoolsDeps {
  /** A number in [0, 1). */
  readonly chance: () => number;
}

/**
 * The pools that the engine has been given. It asks for them before it says for which network, and
 * never says its name: unless an option does, a pool is a placeholder until its network is made.
 */
export class AddressPools {
  readonly #deps: AddressPoolsDeps;
  /** By id. BOUNDED by POOLS_MAX. */
  readonly #pools: Map<string, PoolRecord>;
  /** The last one that was given without being asked for, until an address of it is. */
  #unconfirmed: string | undefined;

  constructor(deps: AddressPoolsDeps, records: readonly PoolRecord[]) {
    this.#deps = deps;
    this.#pools = new Map(records.map((record) => [record.id, record]));
  }

  get records(): readonly PoolRecord[] {
    return [...this.#pools.values()];
  }

  /** @throws {DriverError} if the agent has not given it */
  get(poolId: string): PoolRecord {
    const pool = this.#pools.get(poolId);
    if (pool !== undefined) return pool;
    throw new DriverError(
      `this agent does not know the pool ${poolId} any more: remove the network with docker network rm, and create it again`,
    );
  }

  /**
   * @param network - The cluster's network of the name that {@link nameIn} finds, if there is one.
   * @throws {DriverError} if what is asked is not what that has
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
    const given = this.#answer(network, asked.subnet, ipv6);
    const token = Math.floor(this.#deps.chance() * 2 ** 48).toString(16);
    const id = `weft/${name ?? ''}/${ipv6 ? 6 : 4}/${token}`;
    const record = { id, ipv6, ...given, ...(name === undefined ? {} : { name }), asked };
    this.#pools.set(id, record);
    this.#unconfirmed = asked.subnet === undefined ? id : undefined;
    const { pool, gateway } = given;
    return { poolId: id, pool, ...(gateway === undefined ? {} : { gateway }) };
  }

  #answer(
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
    if (pool === undefined || (subnet === undefined && this.#isAskedAgain(pool))) {
      return { pool: ipv6 ? ANY_IPV6 : ANY_IPV4, gateway: this.#placeholder(ipv6) };
    }
    const gateway = ipv6 ? network?.gateway6 : network?.gateway;
    return { pool, gateway: gateway === undefined ? undefined : gateway + prefixOf(pool) };
  }

  /**
   * libnetwork does not take a subnet that overlaps a route of the host, and asks for another one, without
   * end (libnetwork `network.requestPoolHelper`). A route into the cluster's network is one.
   */
  #isAskedAgain(pool: string): boolean {
    const last = this.#unconfirmed === undefined ? undefined : this.#pools.get(this.#unconfirmed);
    return last?.pool === pool && last.networkId === undefined;
  }

  /**
   * No address of any network, and by this the pool is found when its network is made: the first that no
   * pool has, from a random one on.
   */
  #placeholder(ipv6: boolean): string {
    const like = parseIp(ipv6 ? '::' : '0.0.0.0');
    const taken = new Set(this.records.map(({ gateway }) => gateway));
    const first = Math.floor(this.#deps.chance() * PLACEHOLDERS);
    for (let tried = 0; ; tried += 1) {
      const number = 1 + ((first + tried) % PLACEHOLDERS);
      const gateway = `${formatIp(ipOfBits(BigInt(number), like))}/0`;
      if (!taken.has(gateway)) return gateway; // by POOLS_MAX at the latest
    }
  }

  /** Notes that the gateway of a pool was given by its user, or is to be chosen. @returns it, with its prefix */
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
   * Notes that nobody is to be given an address of a pool, as its user says (`--aux-address`).
   *
   * @returns it, with its prefix
   * @throws {DriverError} if there are too many, or the agent has not given the pool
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

  /**
   * The pool that a network is made with, which is of that network from now on.
   *
   * @throws {DriverError} if the agent has not given it
   */
  bind(networkId: string, { Pool, Gateway }: IpamData): PoolRecord {
    const found = this.records.findLast(
      (record) =>
        record.networkId === undefined &&
        isSame(record.pool, Pool) &&
        (record.gateway === undefined || Gateway === '' || isSame(record.gateway, Gateway)),
    );
    if (found === undefined) {
      throw new DriverError(`this agent has not given the pool ${Pool}: try again`);
    }
    const bound = { ...found, networkId };
    this.#pools.set(found.id, bound);
    this.#unconfirmed = undefined;
    return bound;
  }

  /** Takes pools away from a network: it was not made, or it is gone. */
  unbind(networkId: string): void {
    for (const { networkId: of, ...record } of this.records) {
      if (of === networkId) this.#pools.set(record.id, record);
    }
  }

  release(poolId: string): void {
    this.#pools.delete(poolId);
  }

  /** Forgets pools whose network is none of these, and those that never got one. */
  keepOnly(networkIds: ReadonlySet<string>): void {
    for (const { id, networkId } of this.records) {
      if (networkId === undefined || !networkIds.has(networkId)) this.#pools.delete(id);
    }
  }
}

/** The name of the cluster's network, if options of a pool say it. */
export function nameIn(options: RequestPoolRequest['Options']): string | undefined {
  return textsOf(options)[NETWORK_OPTION];
}
