import type { EngineEndpointRecord, EngineNetworkRecord } from './driver-records.ts';

/** In-memory state of weft's Docker network driver: its networks and their endpoints. */
export class DriverState {
  /**
   * Networks with the driver `weft`, keyed by Docker network ID. The map is BOUNDED by
   * NETWORKS_MAX.
   */
  readonly networks: Map<string, EngineNetworkRecord>;
  /** Container endpoints, keyed by Docker endpoint ID. The map is BOUNDED by ENDPOINTS_MAX. */
  readonly #endpoints: Map<string, EngineEndpointRecord>;
  /**
   * IDs of the endpoints that Docker has created since the last start of either dockerd or this
   * agent. The set is BOUNDED by ENDPOINTS_MAX.
   */
  readonly #fresh = new Set<string>();

  constructor(
    networks: readonly EngineNetworkRecord[],
    endpoints: readonly EngineEndpointRecord[],
  ) {
    this.networks = new Map(networks.map((one) => [one.id, one]));
    this.#endpoints = new Map(endpoints.map((one) => [one.id, one]));
  }

  get endpoints(): ReadonlyMap<string, EngineEndpointRecord> {
    return this.#endpoints;
  }

  /** Returns the endpoints of one Docker network. */
  endpointsOf(networkId: string): readonly EngineEndpointRecord[] {
    return [...this.#endpoints.values()].filter((one) => one.networkId === networkId);
  }

  addEndpoint(endpoint: EngineEndpointRecord): void {
    this.#endpoints.set(endpoint.id, endpoint);
    this.#fresh.add(endpoint.id);
  }

  /**
   * Replaces the network driver's data about a container endpoint. Does nothing if the endpoint has
   * been removed.
   */
  updateEndpoint(endpoint: EngineEndpointRecord): void {
    if (this.#endpoints.has(endpoint.id)) this.#endpoints.set(endpoint.id, endpoint);
  }

  removeEndpoint(id: string): void {
    this.#endpoints.delete(id);
    this.#fresh.delete(id);
  }

  /**
   * Checks whether an endpoint may still be missing from the engine's API. The engine lists an
   * endpoint only some time after creating it.
   */
  isFresh(id: string): boolean {
    return this.#fresh.has(id);
  }

  /**
   * Clears the set of newly created endpoints after the connection to the Docker Engine is lost.
   */
  forgetFresh(): void {
    this.#fresh.clear();
  }

  /** Returns the IDs of the cluster networks behind this host's Docker networks. */
  clusterIds(): ReadonlySet<string> {
    const ids = [...this.networks.values()].map(({ clusterId }) => clusterId);
    return new Set(ids.filter((id) => id !== undefined));
  }

  /** Checks whether any endpoint uses the given address of a cluster network. */
  isUsed(clusterId: string, address: string): boolean {
    for (const one of this.#endpoints.values()) {
      if (one.clusterId === clusterId && one.address === address) return true;
    }
    return false;
  }
}
