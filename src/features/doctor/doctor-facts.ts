// Facts that a node gathers for `weft doctor`. Facts of other nodes are untrusted, so the diagnosis
// builds each command itself.

import type { MissingPrerequisite } from '../../io/linux/prerequisites.ts';
import type { PortConflict } from '../../node/forwarding/task-ports.ts';
import type { FailedRepair } from '../../node/host-network/host-reconciler.ts';
import type { NetworkConflict } from '../../node/host-network/subnet-holders.ts';
import type { QueriedNode } from '../../node/queries/node-queries.ts';
import type { Validity } from '../../pki/certificate-life.ts';
import type { ReportedManagerState } from '../../protocol/session-protocol.ts';

/** Maximum number of peers in one examination. */
export const PEERS_MAX = 4_096;
/** Maximum length of a list of one host's problems. A node omits the rest. */
export const ITEMS_MAX = 64;
/** Programs that manage netfilter rules. */
export const FIREWALL_PROGRAMS = [
  'nft',
  'iptables-nft',
  'ip6tables-nft',
  'iptables-legacy',
  'ip6tables-legacy',
] as const;

/** Place of a firewall rule or policy. */
export interface DroppingRule {
  readonly program: (typeof FIREWALL_PROGRAMS)[number];
  /** Front end that wrote the table. */
  readonly owner?: 'ufw' | 'firewalld' | undefined;
  readonly family: string;
  readonly table: string;
  readonly chain: string;
  /** Chain at which the packet has entered the table. */
  readonly baseChain: string;
  /** Handle in nftables, or position in an iptables chain. Absent for a chain's policy. */
  readonly number?: number | undefined;
}

/** Traffic of weft that a firewall of the host drops, according to the firewall's rules. */
export interface FirewallDrop {
  readonly rule: DroppingRule;
  /** See `PredictedDrop`. `large` marks a rule that drops only full-size packets. */
  readonly when: 'always' | 'likely' | 'sometimes' | 'large';
  /**
   * Part of this host in the exchange. A router forwards the traffic of a published port. A resolver
   * answers the DNS queries of tasks.
   */
  readonly role: 'client' | 'server' | 'router' | 'resolver';
  readonly isReply: boolean;
  /** True if the firewall would accept the VXLAN packet as the start of a tracked flow. */
  readonly needsTracking?: boolean | undefined;
  /** Port of the server, such as `4789/udp`. */
  readonly port: string;
  /** IDs of the affected peers. */
  readonly peers: readonly string[];
}

/** Facts of a host, inside or outside a cluster. */
export interface InspectedHost {
  /** Keyed hashes of the machine ID, and of the identity of its file in the running kernel. */
  readonly machine?: { readonly id: string; readonly file: string } | undefined;
  /** Interface with the advertised address. Absent if no interface has that address. */
  readonly underlay?:
    | { readonly device: string; readonly mtuBytes: number; readonly mac: string }
    | undefined;
  /** MAC addresses of other hosts that answer for the advertised address. */
  readonly rivals: readonly string[];
  readonly missing: readonly MissingPrerequisite[];
  readonly drops: readonly FirewallDrop[];
  readonly conntrack?: { readonly entries: number; readonly limit: number } | undefined;
  /** Directories of the agent that cannot take more data. */
  readonly fullDirectories: readonly { readonly path: string; readonly isReadOnly: boolean }[];
  /** Changes of weft's network state by other programs, in the last minutes. */
  readonly changes: readonly {
    readonly what: string;
    readonly detail: string;
    readonly agoMs: number;
  }[];
  readonly failedRepairs: readonly FailedRepair[];
}

/** DNS query from an address of a network to the network's gateway. */
export interface Lookup {
  readonly network: string;
  readonly gateway: string;
  readonly client: string;
}

/** Facts that only a host outside a cluster has. */
export interface JoinFacts {
  /** Ports of weft that other programs hold. */
  readonly heldPorts: readonly PortConflict[];
  /** Results of the connections to a manager. Absent unless the operator has named a manager. */
  readonly manager?:
    | {
        readonly address: string;
        readonly hasRoute: boolean;
        readonly session: TcpResult;
        readonly gossip: TcpResult;
      }
    | undefined;
}

/** Facts that only a node of a cluster has. */
export interface MemberFacts {
  readonly managerState: ReportedManagerState;
  /** Reason why the node has no session with the leader. */
  readonly sessionFailure?: string | undefined;
  /** Warnings of a manager about values of `on=` that no node has. */
  readonly unknownInterfaces?: readonly string[] | undefined;
  readonly certificate: Validity;
  readonly fastPathPort?: number | undefined;
  /** Reason why the fast path is not fully in use, unless the operator has decided so. */
  readonly fastPathFault?: { readonly reason: string; readonly isActive: boolean } | undefined;
  /** Interfaces that do not forward packets to published ports. */
  readonly closedInterfaces: readonly string[];
  /** Uplinks on which strict reverse path filtering drops the routed clients of published ports. */
  readonly strictUplinks?: readonly string[] | undefined;
  readonly portConflicts: readonly PortConflict[];
  readonly networkConflicts: readonly NetworkConflict[];
  /** Addresses on which the DNS server cannot listen. */
  readonly names: readonly { readonly address: string; readonly failure: string }[];
  /**
   * Results of the lookups from the overlay. The drops are not among the host's drops, because an
   * earlier release would reject their role.
   */
  readonly lookups?:
    | { readonly unanswered: readonly Lookup[]; readonly drops: readonly FirewallDrop[] }
    | undefined;
  /** Description of what has no IPv6, because the overlay's MTU is too small. */
  readonly ipv6Problem?: string | undefined;
}

interface TcpResult {
  readonly port: number;
  readonly state: 'open' | 'refused' | 'silent';
}

/** Results of the probes to a peer's data path port. */
interface DataResult {
  readonly port: number;
  /**
   * - `blocked`: no probe arrives
   * - `no-replies`: the probes arrive, but their replies do not
   * - `silent`: one of both, because the peer cannot report the arrivals
   */
  readonly state: 'open' | 'blocked' | 'no-replies' | 'silent';
  readonly loss?: { readonly sent: number; readonly lost: number } | undefined;
  /** Largest packet that passes, if that is less than this host's kernel assumes. */
  readonly limitBytes?: number | undefined;
}

/** Results of the tests from one node to a peer. */
export interface PathFacts {
  /** ID of the peer. */
  readonly to: string;
  readonly gossipTcp: TcpResult;
  /** Absent unless the peer is a manager. */
  readonly managerTcp?: TcpResult | undefined;
  /** Absent if this node does not gossip. */
  readonly isGossipUdpOpen?: boolean | undefined;
  /** Failure of a query with mutual TLS. */
  readonly queryFailure?: { readonly code: string; readonly reason: string } | undefined;
  /** Clock of the peer minus the clock of this node, and the error bound of that value. */
  readonly clock?: { readonly offsetMs: number; readonly errorMs: number } | undefined;
  /** End of the peer's certificate. Present only after a failed query. */
  readonly certificateEndMs?: number | undefined;
  /** Absent unless both nodes know each other through gossip. */
  readonly data?: DataResult | undefined;
  /** `program` means that only the packets of this node's BPF program are lost. */
  readonly fastPath?:
    | {
        readonly port: number;
        readonly state: 'open' | 'blocked' | 'program';
        /** True if the port is blocked only for some source ports. */
        readonly isPartial?: boolean | undefined;
      }
    | undefined;
  /** Fault of the route to the peer. Examined only if a test has failed. */
  readonly route?: 'missing' | 'rp-filter' | undefined;
  /** MAC addresses that answer for the peer's address. Examined only if a test has failed. */
  readonly claimants?: readonly string[] | undefined;
}

/** Facts of one node and of its paths to some peers. */
export interface Examination {
  readonly host: InspectedHost;
  readonly member: MemberFacts;
  readonly paths: readonly PathFacts[];
}

/** Answer of a peer whose packet threads have processed all packets that had arrived. */
export interface Echo {
  readonly epochMs: number;
  /** True if the peer's data plane accepts packets of the caller. */
  readonly knowsCaller: boolean;
  /** Number of the caller's probes of one series that have arrived. */
  readonly arrived: number;
}

/** Node of the cluster, with its examination if the node could be queried. */
export interface SurveyedNode extends QueriedNode {
  readonly examination?: Examination;
  /** Reason why the examination is missing. */
  readonly failure?: string;
  /** False if the operator has asked only about other nodes. */
  readonly isSelected: boolean;
}

/** Endpoint in the gossiped endpoint table. */
export interface SurveyedEndpoint {
  readonly network: string;
  readonly address: string;
  readonly node: string;
  readonly task: string;
  readonly state: string;
}

/** All facts of one run of the doctor. */
export interface Survey {
  /** Time on the clock of the node that has gathered the facts. */
  readonly nowMs: number;
  readonly nodes: readonly SurveyedNode[];
  readonly endpoints: readonly SurveyedEndpoint[];
}
