import type { Json } from '../../core/store.ts';

/** A floating address, as a service's record or a {@link SharedAddressRecord} stores it. */
export interface FloatingEntry {
  /** IPv4 or IPv6 address in its canonical spelling. */
  readonly address: string;
  /** Name of the pool that chose the address. Absent if a user chose the address. */
  readonly pool?: string;
  /** Placement constraints for the nodes that may hold the address. */
  readonly constraints?: readonly string[];
  /** Interface on which the holder announces the address. */
  readonly device?: string;
  /** True if the service's label requests the address. The address then ends with that request. */
  readonly isFromLabel?: true;
}

/** A floating address without a service. */
export interface SharedAddressRecord extends FloatingEntry {
  /** Copy of `address`. */
  readonly id: string;
}

/** A pool of floating addresses. */
export interface FloatingPoolRecord {
  /** Name of the pool. */
  readonly id: string;
  /** Ranges of one address family, in their canonical spelling. */
  readonly ranges: readonly string[];
  readonly constraints: readonly string[];
  /** Interface of the addresses that name none themselves. */
  readonly device?: string;
}

type Port = { readonly PublishMode?: string };

/** Fields of a stored service that describe its published ports. */
type StoredPorts = {
  readonly spec: { readonly EndpointSpec?: { readonly Ports?: readonly Port[] } };
  readonly addresses?: Json;
  readonly ports: readonly Port[];
  readonly portsWithFloating?: readonly Port[];
};

const isHostPort = ({ PublishMode }: Port): boolean => PublishMode === 'host';

/**
 * Hides the ingress ports of a service with floating addresses from older managers. An older leader
 * would publish those ports on every node, where another service may have the same numbers.
 */
export function withHiddenPorts(record: Json): Json {
  const service = record as StoredPorts;
  if (service.addresses === undefined) return record;
  return { ...service, ports: service.ports.filter(isHostPort), portsWithFloating: service.ports };
}

/** Reverses {@link withHiddenPorts}, unless an older leader has resolved the ports again since. */
export function withRevealedPorts(record: Json): Json {
  const stored = record as StoredPorts;
  if (stored.portsWithFloating === undefined) return record;
  const { portsWithFloating, ...service } = stored;
  const isComplete = service.ports.length === (service.spec.EndpointSpec?.Ports?.length ?? 0);
  return isComplete ? service : { ...service, ports: portsWithFloating };
}
