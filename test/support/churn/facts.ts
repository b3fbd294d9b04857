import type { EndpointReport } from '../../../src/protocol/messages/diagnostic-messages.ts';

/** Container as reported by its engine. */
export interface ContainerFact {
  readonly id: string;
  /** Container name without Docker's leading slash. */
  readonly name: string;
  /** Docker's container status, such as `created`, `running`, `paused` or `exited`. */
  readonly status: string;
  /** Docker's health status. Absent if the container has no health check. */
  readonly health?: string;
  readonly labels: Readonly<Record<string, string>>;
  /** Endpoints of the container on networks that use the weft driver. */
  readonly ends: readonly EndFact[];
}

/** Endpoint of a container on one network, as reported by the engine. */
export interface EndFact {
  readonly network: string;
  readonly address: string;
  /** IPv6 address. Empty on a network without IPv6. */
  readonly address6: string;
  readonly mac: string;
  /** Additional DNS names of the container on this network. */
  readonly aliases: readonly string[];
}

/** Contents of one network namespace, as reported by the kernel. */
export interface NamespaceFact {
  /** Overlay interfaces in the namespace. */
  readonly interfaces: readonly InterfaceFact[];
  /** Names of the veth ends and TAPs that serve the endpoints' veths in a host's namespace. */
  readonly hostEnds?: readonly string[];
  /** Lines of the nftables table `inet weft`. Empty if the table does not exist. */
  readonly table: readonly string[];
  /**
   * IPv4 and IPv6 policy routing rules except the kernel's defaults, such as `from 10.0.0.2 lookup
   * 4789`.
   */
  readonly rules: readonly string[];
  /** Routes through the agent's interfaces, from all routing tables, in `ip route` format. */
  readonly routes: readonly string[];
}

/** Overlay interface with its addresses, excluding link-local addresses. */
export interface InterfaceFact {
  readonly name: string;
  readonly mac: string;
  readonly addresses: readonly string[];
}

/** Observed state of one host. */
export interface HostFact {
  readonly name: string;
  readonly containers: readonly ContainerFact[];
  /** Network namespaces of the containers, by container ID. */
  readonly namespaces: ReadonlyMap<string, NamespaceFact>;
  /** Network namespace of the host itself. */
  readonly namespace: NamespaceFact;
  /** Number of switch ports, excluding the host interface. */
  readonly ports: number;
  /** Endpoints of the whole cluster, as known to this host. */
  readonly endpoints: readonly EndpointReport[];
  /**
   * Sorted addresses that the host's DNS server returns, by network and name. Empty for an unknown
   * name.
   */
  readonly names: ReadonlyMap<string, ReadonlyMap<string, readonly string[]>>;
}

/** Address that the manager has leased to a node. */
export interface LeaseFact {
  readonly network: string;
  /** Name of the host that holds the lease. */
  readonly host: string;
  readonly address: string;
  readonly address6?: string;
  /** True if no container uses the address yet. */
  readonly spare: boolean;
}

/** Service and its VIP on one network. */
export interface ServiceFact {
  readonly name: string;
  readonly network: string;
  readonly vip: string;
}

/** Observed state of the whole cluster, taken while no container changes. */
export interface ClusterFacts {
  readonly hosts: readonly HostFact[];
  readonly leases: readonly LeaseFact[];
  readonly services: readonly ServiceFact[];
}
