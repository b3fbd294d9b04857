import type { EngineEndpointRecord, EngineNetworkRecord } from './driver-records.ts';

/** In-memory state of weft's Docker network driver: its networks and their endpoints. */
export class DriverState {
  /** Networks by their ID in Docker. BOUNDED by NETWORKS_MAX. */
  readonly networks: Map<string, EngineNetworkRecord>;
  /** Container endpoints, keyed by Docker endpoint ID. The map is BOUNDED by ENDPOINTS_MAX. */
  readonly #endpoints: Map<string, EngineEndpointRecord>;
  /** Endpoints created since dockerd or this agent last started. BOUNDED by ENDPOINTS_MAX. */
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

  endpointsOf(networkId: string): readonly EngineEndpointRecord[] {
    return [...this.#endpoints.values()].filter((one) => one.networkId === networkId);
  }

  addEndpoint(endpoint: EngineEndpointRecord): void {
    this.#endpoints.set(endpoint.id, endpoint);
    this.#fresh.add(endpoint.id);
  }

  /** Replaces an endpoint's record. Does nothing if the endpoint has been removed. */
  updateEndpoint(endpoint: EngineEndpointRecord): void {
    if (this.#endpoints.has(endpoint.id)) this.#endpoints.set(endpoint.id, endpoint);
  }

  removeEndpoint(id: string): void {
    this.#endpoints.delete(id);
    this.#fresh.delete(id);
  }

  /** Checks whether the engine's API may still lack an endpoint, which it lists with a delay. */
  isFresh(id: string): boolean {
    return this.#fresh.has(id);
  }

  /** Forgets which endpoints are new, after the connection to the engine is lost. */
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
