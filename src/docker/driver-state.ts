import type { EngineEndpointRecord, EngineNetworkRecord } from './driver-records.ts';

/** What the driver knows of the engine's networks and their endpoints. */
export class DriverState {
  /** By the engine's id. BOUNDED by NETWORKS_MAX. */
  readonly networks: Map<string, EngineNetworkRecord>;
  /** By the engine's id. BOUNDED by ENDPOINTS_MAX. */
  readonly #endpoints: Map<string, EngineEndpointRecord>;
  /** Endpoints that this agent has seen made by the engine as it runs now. BOUNDED by ENDPOINTS_MAX. */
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

  /** Of one network of the engine. */
  endpointsOf(networkId: string): readonly EngineEndpointRecord[] {
    return [...this.#endpoints.values()].filter((one) => one.networkId === networkId);
  }

  addEndpoint(endpoint: EngineEndpointRecord): void {
    this.#endpoints.set(endpoint.id, endpoint);
    this.#fresh.add(endpoint.id);
  }

  /** Does nothing for one that is gone. */
  updateEndpoint(endpoint: EngineEndpointRecord): void {
    if (this.#endpoints.has(endpoint.id)) this.#endpoints.set(endpoint.id, endpoint);
  }

  removeEndpoint(id: string): void {
    this.#endpoints.delete(id);
    this.#fresh.delete(id);
  }

  /**
   * Whether the engine may not tell of an endpoint yet: it does so only some time after it has asked for it.
   */
  isFresh(id: string): boolean {
    return this.#fresh.has(id);
  }

  /** The engine as it ran is gone. */
  forgetFresh(): void {
    this.#fresh.clear();
  }

  /** The cluster's networks that this engine has networks for. */
  clusterIds(): ReadonlySet<string> {
    const ids = [...this.networks.values()].map(({ clusterId }) => clusterId);
    return new Set(ids.filter((id) => id !== undefined));
  }

  /** Whether an endpoint has an address of a network of the cluster. */
  isUsed(clusterId: string, address: string): boolean {
    for (const one of this.#endpoints.values()) {
      if (one.clusterId === clusterId && one.address === address) return true;
    }
    return false;
  }
}
