import type { Log } from '../../../core/capabilities.ts';
import { formatMac, macOfIpv4, parseIpv4 } from '../../../core/net/address.ts';
import type { SavedValue } from '../../../io/versioned-file.ts';
import type { ExpectedEndpoint, LeasedAddress } from '../../../protocol/leased-address.ts';
import type { NetworkAssignment } from '../../../protocol/session-protocol.ts';
import { type AddressPools, NETWORK_OPTION, nameIn } from './address-pools.ts';
import { addressOf, isSame, pairedAddress, prefixOf } from './cidr-text.ts';
import { DriverError, deviceOf, type EndpointDevices, type Leases } from './driver-deps.ts';
import {
  ENDPOINTS_MAX,
  type EngineEndpointRecord,
  NETWORKS_MAX,
  type PoolRecord,
  type RequestedNetwork,
} from './driver-records.ts';
import type { DriverState } from './driver-state.ts';
import type { NetworkResolver } from './network-resolver.ts';
import {
  ADDRESS_SPACE,
  type CreatedInterface,
  type EngineNetworkDriver,
  type GivenPool,
  type JoinedEndpoint,
} from './plugin-api.ts';
import {
  ADDRESS_TYPE_OPTION,
  type CreateEndpointRequest,
  type CreateNetworkRequest,
  DRIVER_OPTIONS,
  type EndpointRequest,
  GATEWAY_OPTION,
  INTERNAL_OPTION,
  IPV6_OPTION,
  type IpamData,
  type JoinRequest,
  MAC_OPTION,
  type RequestAddressRequest,
  type RequestPoolRequest,
  textsOf,
} from './plugin-requests.ts';

export interface NetworkDriverDeps {
  readonly log: Log;
  readonly driverState: DriverState;
  readonly pools: AddressPools;
  readonly resolver: NetworkResolver;
  readonly leases: Leases;
  readonly ends: EndpointDevices;
  readonly saved: Pick<SavedValue<unknown>, 'save'>;
  /** Returns the endpoint of the local task to which the manager assigned an IP address, if any. */
  readonly expected: (networkId: string, address: string) => ExpectedEndpoint | undefined;
  /** Checks whether this host supports IPv6 on the interfaces of a network. */
  readonly canHaveIpv6: (network: NetworkAssignment) => Promise<boolean>;
}

/**
 * Network and IPAM driver for Docker networks with the driver `weft`. Each such network represents
 * a cluster network, which supplies the IP addresses. Each endpoint is an interface that Docker moves into
 * the container.
 *
 * Requests are idempotent, because Docker retries them if the agent exits before responding.
 */
export class NetworkDriver implements EngineNetworkDriver {
  readonly #deps: NetworkDriverDeps;
  /**
   * IPv4 addresses that Docker has obtained but not yet used in `CreateEndpoint`, keyed by network
   * and MAC address. The map is BOUNDED by ENDPOINTS_MAX.
   */
  readonly #pending = new Map<string, string>();

  constructor(deps: NetworkDriverDeps) {
    this.#deps = deps;
  }

  async requestPool(request: RequestPoolRequest): Promise<GivenPool> {
    const name = nameIn(request.Options);
    const network = name === undefined ? undefined : await this.#deps.resolver.named(name);
    const given = this.#deps.pools.request(request, network);
    await this.#deps.saved.save();
    return given;
  }

  async releasePool(poolId: string): Promise<void> {
    this.#deps.pools.release(poolId);
    await this.#deps.saved.save();
  }

  async createNetwork(request: CreateNetworkRequest): Promise<void> {
    const { NetworkID: id, Options, IPv4Data, IPv6Data } = request;
    const { driverState, pools, resolver, saved } = this.#deps;
    const [data, ...more] = IPv4Data;
    requirePools(data, [...more, ...IPv6Data.slice(1)]);
    if (driverState.networks.size >= NETWORKS_MAX) {
      throw new DriverError(`this host has ${NETWORKS_MAX} networks of driver weft already`);
    }
    try {
      const bound = [...IPv4Data, ...IPv6Data].map((one) => pools.bind(id, one));
      const options = textsOf(Options[DRIVER_OPTIONS]);
      const name = options[NETWORK_OPTION] ?? bound.find((pool) => pool.name !== undefined)?.name;
      const asked = requestedNetwork(bound, Options, options);
      driverState.networks.set(id, { id, asked, ...(name === undefined ? {} : { name }) });
      if (name !== undefined) await resolver.resolve(id);
      await saved.save();
    } catch (error) {
      driverState.networks.delete(id);
      pools.unbind(id);
      resolver.forget(id);
      throw error;
    }
    this.#useNetworks();
  }

  async deleteNetwork(id: string): Promise<void> {
    const { driverState, resolver, saved } = this.#deps;
    for (const endpoint of driverState.endpointsOf(id)) await this.removeEndpoint(endpoint);
    driverState.networks.delete(id);
    resolver.forget(id);
    this.#useNetworks();
    await saved.save();
  }

  async requestAddress({ PoolID, Address, Options }: RequestAddressRequest): Promise<string> {
    const { pools, driverState, resolver, saved } = this.#deps;
    const pool = pools.get(PoolID);
    const options = textsOf(Options);
    if (options[ADDRESS_TYPE_OPTION] === GATEWAY_OPTION) {
      const gateway = pools.setGateway(PoolID, Address);
      await saved.save();
      return gateway;
    }
    const mac = options[MAC_OPTION];
    if (mac === undefined) {
      const apart = pools.setApart(PoolID, Address);
      await saved.save();
      return apart;
    }
    if (pool.networkId === undefined || driverState.networks.get(pool.networkId) === undefined) {
      throw new DriverError(`the pool ${PoolID} belongs to no network on this host`);
    }
    const network = await resolver.resolve(pool.networkId);
    if (!pool.ipv6) return await this.#address4(network, mac, Address);
    try {
      return this.#address6(network, mac, Address);
    } catch (error) {
      // The engine does not release the IPv4 address when the driver refuses the IPv6 address.
      const first = this.#pending.get(`${network.id} ${mac}`);
      if (first !== undefined) await this.releaseAddress(PoolID, first);
      throw error;
    }
  }

  async #address4(network: NetworkAssignment, mac: string, requested: string): Promise<string> {
    const { leases, expected } = this.#deps;
    if (this.#pending.size >= ENDPOINTS_MAX)
      throw new DriverError('too many endpoints are being created');
    const key = `${network.id} ${mac}`;
    const given = this.#pending.get(key);
    let address =
      given !== undefined && (requested === '' || requested === given) ? given : undefined;
    if (
      address === undefined &&
      requested !== '' &&
      expected(network.id, requested) !== undefined
    ) {
      address = requested;
    }
    address ??= (await leases.take(network, requested === '' ? {} : { address: requested }))
      .address;
    this.#pending.set(key, address);
    return address + prefixOf(network.subnet);
  }

  /** Returns the IPv6 address paired with the IPv4 address, which the engine requests first. */
  #address6(network: NetworkAssignment, mac: string, requested: string): string {
    const { subnet, subnet6, name } = network;
    if (subnet6 === undefined) throw new DriverError(`network ${name} of the cluster has no IPv6`);
    const address = this.#pending.get(`${network.id} ${mac}`);
    const paired = address === undefined ? undefined : this.#paired(network, address);
    if (paired === undefined)
      throw new DriverError(`there is no IPv4 address to go with ${requested}`);
    if (requested !== '' && !isSame(requested, paired)) {
      const fitting = pairedAddress(requested, subnet6, subnet);
      throw new DriverError(
        `addresses of network ${name} come in pairs: with --ip6 ${requested} give --ip ${fitting}`,
      );
    }
    return paired + prefixOf(subnet6);
  }

  #paired({ id }: NetworkAssignment, address: string): string | undefined {
    const { leases, expected } = this.#deps;
    return (leases.find(id, address) ?? expected(id, address))?.address6;
  }

  async releaseAddress(poolId: string, address: string): Promise<void> {
    const { pools, driverState, leases } = this.#deps;
    const pool = pools.records.find(({ id }) => id === poolId);
    const clusterId = driverState.networks.get(pool?.networkId ?? '')?.clusterId;
    if (clusterId === undefined || address.includes(':')) return;
    this.#dropPending(clusterId, address);
    await leases.giveBack(clusterId, address);
  }

  async createEndpoint(request: CreateEndpointRequest): Promise<CreatedInterface> {
    const { NetworkID: networkId, EndpointID: id, Interface } = request;
    const { driverState, resolver, ends, saved } = this.#deps;
    const network = await resolver.resolve(networkId);
    if (driverState.endpoints.size >= ENDPOINTS_MAX) {
      throw new DriverError(`this host has ${ENDPOINTS_MAX} endpoints already`);
    }
    const address = addressOf(Interface.Address);
    if (address === '') throw new DriverError(`the engine gives no address on ${network.name}`);
    const pair = await this.#ensure(network, address);
    const mac = Interface.MacAddress || formatMac(macOfIpv4(parseIpv4(address)));
    const address6 = await this.#usable6(
      network,
      addressOf(Interface.AddressIPv6) || pair.address6,
    );
    const expected = this.#deps.expected(network.id, address);
    const endpoint = {
      id,
      networkId,
      clusterId: network.id,
      address,
      mac,
      device: deviceOf(id),
      ...(address6 === undefined ? {} : { address6 }),
      ...(expected === undefined ? {} : { owner: expected.owner }),
      ...(expected?.containerId === undefined ? {} : { containerId: expected.containerId }),
      names: [],
      isTask: expected !== undefined,
    };
    driverState.addEndpoint(endpoint);
    this.#dropPending(network.id, address);
    // The interface is created while this driver and then the engine wait for the disk.
    ends.prepare(endpoint, network);
    await saved.save().catch(async (error: unknown) => {
      await this.removeEndpoint(endpoint); // The engine does not delete a refused endpoint.
      throw error;
    });
    return {
      ...(Interface.MacAddress === '' ? { MacAddress: mac } : {}),
      ...(Interface.AddressIPv6 === '' && address6 !== undefined
        ? { AddressIPv6: address6 + prefixOf(network.subnet6 ?? '') }
        : {}),
    };
  }

  /** Ensures that this node holds a lease, which may have been reclaimed while it was down. */
  async #ensure(network: NetworkAssignment, address: string): Promise<LeasedAddress> {
    const { leases, expected } = this.#deps;
    const held = expected(network.id, address) ?? leases.find(network.id, address);
    return held ?? (await leases.take(network, { address }));
  }

  async #usable6(
    network: NetworkAssignment,
    address6: string | undefined,
  ): Promise<string | undefined> {
    if (address6 === undefined || network.subnet6 === undefined) return undefined;
    return (await this.#deps.canHaveIpv6(network)) ? address6 : undefined;
  }

  async join({ EndpointID, SandboxKey }: JoinRequest): Promise<JoinedEndpoint> {
    const { driverState, resolver, ends, saved } = this.#deps;
    const endpoint = driverState.endpoints.get(EndpointID);
    if (endpoint === undefined) {
      throw new DriverError(`this agent does not know the endpoint ${EndpointID}: start it again`);
    }
    const network = await resolver.resolve(endpoint.networkId);
    const joined = { ...endpoint, sandboxKey: SandboxKey };
    if (!ends.isOpen(EndpointID)) await ends.open(joined, network);
    driverState.updateEndpoint(joined);
    await saved.save();
    const asked = driverState.networks.get(endpoint.networkId)?.asked;
    const isInternal = network.internal === true || asked?.internal === true;
    const routesGroups =
      network.multicast !== undefined && !(await this.#hasOtherMulticast(joined));
    return { device: endpoint.device, isInternal, ...(routesGroups && { routesGroups }) };
  }

  /** Checks whether a container may have the route for multicast. Docker fails on a second one. */
  async #hasOtherMulticast({ id, sandboxKey }: EngineEndpointRecord): Promise<boolean> {
    const { driverState, resolver } = this.#deps;
    for (const other of driverState.endpoints.values()) {
      if (other.id === id || other.sandboxKey !== sandboxKey) continue;
      if ((await resolver.resolve(other.networkId)).multicast !== undefined) return true;
    }
    return false;
  }

  async leave({ EndpointID }: EndpointRequest): Promise<void> {
    const { driverState, ends, saved } = this.#deps;
    await ends.close(EndpointID);
    const endpoint = driverState.endpoints.get(EndpointID);
    if (endpoint === undefined) return;
    const { sandboxKey: _, ...left } = endpoint;
    driverState.updateEndpoint(left);
    await saved.save();
  }

  async deleteEndpoint({ EndpointID }: EndpointRequest): Promise<void> {
    const endpoint = this.#deps.driverState.endpoints.get(EndpointID);
    if (endpoint === undefined) return;
    await this.removeEndpoint(endpoint);
    await this.#deps.saved.save();
  }

  /** Removes an endpoint and its interface. The engine releases the address separately. */
  async removeEndpoint({ id, device }: EngineEndpointRecord): Promise<void> {
    const { driverState, ends } = this.#deps;
    await ends.close(id, true);
    await ends.remove(device);
    driverState.removeEndpoint(id);
  }

  endpointInfo({ EndpointID }: EndpointRequest): Readonly<Record<string, string>> {
    const endpoint = this.#deps.driverState.endpoints.get(EndpointID);
    return endpoint === undefined ? {} : { 'weft.network': endpoint.clusterId };
  }

  /** Checks whether Docker has obtained an address but has not yet created its endpoint. */
  isGiven(networkId: string, address: string): boolean {
    for (const [key, given] of this.#pending) {
      if (given === address && key.startsWith(`${networkId} `)) return true;
    }
    return false;
  }

  /** Forgets the addresses that await an endpoint, because a restarted engine creates none. */
  engineGone(): void {
    this.#pending.clear();
  }

  #dropPending(networkId: string, address: string): void {
    for (const [key, given] of this.#pending) {
      if (given === address && key.startsWith(`${networkId} `)) this.#pending.delete(key);
    }
  }

  #useNetworks(): void {
    const { driverState, leases } = this.#deps;
    leases.use(driverState.clusterIds());
  }
}

function requirePools(data: IpamData | undefined, more: readonly IpamData[]): void {
  if (data === undefined || data.AddressSpace !== ADDRESS_SPACE) {
    throw new DriverError(
      'addresses of this network must come from the cluster: add --ipam-driver weft (in Compose, ipam: {driver: weft})',
    );
  }
  if (more.length > 0) {
    throw new DriverError(
      'a network of driver weft has one subnet of each family: give one --subnet',
    );
  }
}

function requestedNetwork(
  pools: readonly PoolRecord[],
  all: CreateNetworkRequest['Options'],
  options: Readonly<Record<string, string>>,
): RequestedNetwork {
  const asked4 = pools.find(({ ipv6 }) => !ipv6)?.asked;
  const asked6 = pools.find(({ ipv6 }) => ipv6)?.asked;
  const others = Object.entries(options).filter(([key]) => key !== NETWORK_OPTION);
  return {
    ...asked4,
    ipv6: all[IPV6_OPTION] === true,
    ...(asked6?.subnet === undefined ? {} : { subnet6: asked6.subnet }),
    ...(asked6?.gateway === undefined ? {} : { gateway6: asked6.gateway }),
    ...(asked6?.apart === undefined ? {} : { apart6: asked6.apart }),
    internal: all[INTERNAL_OPTION] === true,
    options: Object.fromEntries(others),
  };
}
