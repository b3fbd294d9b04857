import type { EndpointReport } from '../../../src/node/diagnostics/endpoint-report.ts';

/** A container as its engine shows it. */
export interface ContainerFact {
  readonly id: string;
  /** Without the slash before it. */
  readonly name: string;
  /** Docker's word: `created`, `running`, `paused`, `exited`, … */
  readonly status: string;
  /** Docker's word; absent if it has no check. */
  readonly health?: string;
  readonly labels: Readonly<Record<string, string>>;
  /** Its ends on networks of driver weft, by the name of the network. */
  readonly ends: readonly EndFact[];
}

/** A container's end on one network, as the engine shows it. */
export interface EndFact {
  readonly network: string;
  readonly address: string;
  /** Empty on a network without IPv6. */
  readonly address6: string;
  readonly mac: string;
  /** What the engine finds the container by there, besides its name. */
  readonly aliases: readonly string[];
}

/** What is in one network namespace, as the kernel shows it. */
export interface NamespaceFact {
  /** Interfaces that are TAPs. */
  readonly taps: readonly TapFact[];
  /** Lines of the table `inet weft` of nftables; none if there is no such table. */
  readonly table: readonly string[];
  /** Rules of policy routing of both families that are not the kernel's own, as `from 10.0.0.2 lookup 4789`. */
  readonly rules: readonly string[];
  /** Routes of all tables that lead over an interface of the agent's, as `ip route` prints them. */
  readonly routes: readonly string[];
}

/** A TAP and its addresses that are not link-local. */
export interface TapFact {
  readonly name: string;
  readonly mac: string;
  readonly addresses: readonly string[];
}

/** All of one host. */
export interface HostFact {
  readonly name: string;
  readonly containers: readonly ContainerFact[];
  /** By container id: those that have a namespace. */
  readonly namespaces: ReadonlyMap<string, NamespaceFact>;
  /** The host's own. */
  readonly namespace: NamespaceFact;
  /** Ports of the agent's switch, the host's own not among them. */
  readonly ports: number;
  /** What this host knows of all hosts. */
  readonly endpoints: readonly EndpointReport[];
  /** What it answers, by network and then by name: sorted addresses, none where there is no such name. */
  readonly names: ReadonlyMap<string, ReadonlyMap<string, readonly string[]>>;
}

/** An address that the manager has given to a node. */
export interface LeaseFact {
  readonly network: string;
  /** Name of the host that holds it. */
  readonly host: string;
  readonly address: string;
  readonly address6?: string;
  /** Whether nobody has it yet. */
  readonly spare: boolean;
}

/** A service and its virtual address on one network. */
export interface ServiceFact {
  readonly name: string;
  readonly network: string;
  readonly vip: string;
}

/** All of a cluster, at a moment when nothing changes. */
export interface ClusterFacts {
  readonly hosts: readonly HostFact[];
  readonly leases: readonly LeaseFact[];
  readonly services: readonly ServiceFact[];
}
