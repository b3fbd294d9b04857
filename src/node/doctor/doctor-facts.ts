// Facts that a node gathers for `weft doctor`. Facts of other nodes are untrusted, so they contain no
// commands, and the schemas bound their size.

import { z } from 'zod';
import { MANAGER_STATES } from '../../manager/protocol/session-protocol.ts';
import type { QueriedNode } from '../common/node-queries.ts';

/** Maximum number of peers in one examination. */
export const PEERS_MAX = 4_096;
/** Maximum length of a list of one host's problems. A node omits the rest. */
export const ITEMS_MAX = 64;
/** Maximum length of a text. */
const TEXT_MAX = 400;

const text = z.string().transform((value) => value.slice(0, TEXT_MAX));
const count = z.number().int().min(0);
const mac = z.string().regex(/^[\da-f:]{17}$/);
const list = <Item extends z.ZodType>(item: Item) => z.array(item).max(ITEMS_MAX).readonly();

/** Programs that manage netfilter rules. */
export const FIREWALL_PROGRAMS = [
  'nft',
  'iptables-nft',
  'ip6tables-nft',
  'iptables-legacy',
  'ip6tables-legacy',
] as const;

const ruleSchema = z.object({
  program: z.enum(FIREWALL_PROGRAMS),
  /** Front end that wrote the table. */
  owner: z.enum(['ufw', 'firewalld']).optional(),
  family: z.string().regex(/^\w{1,10}$/),
  table: text,
  chain: text,
  /** Chain at which the packet has entered the table. */
  baseChain: text,
  /** Handle in nftables, or position in an iptables chain. Absent for a chain's policy. */
  number: count.optional(),
});
/** Place of a firewall rule or policy. */
export type DroppingRule = z.infer<typeof ruleSchema>;

const dropSchema = z.object({
  rule: ruleSchema,
  /** See `PredictedDrop`. `large` marks a rule that drops only full-size packets. */
  when: z.enum(['always', 'likely', 'sometimes', 'large']),
  /** Part of this host in the exchange. A router forwards the traffic of a published port. */
  role: z.enum(['client', 'server', 'router']),
  isReply: z.boolean(),
  /** Port of the server, such as `4789/udp`. */
  port: z.string().regex(/^\d{1,5}\/(tcp|udp)$/),
  /** IDs of the affected peers. */
  peers: z.array(text).max(PEERS_MAX).readonly(),
});
/** Traffic of weft that a firewall of the host drops, according to the firewall's rules. */
export type FirewallDrop = z.infer<typeof dropSchema>;

const hostSchema = z.object({
  /** Keyed hashes of the machine ID, and of the identity of its file in the running kernel. */
  machine: z.object({ id: text, file: text }).optional(),
  /** Interface with the advertised address. Absent if no interface has that address. */
  underlay: z.object({ device: text, mtuBytes: count, mac: text }).optional(),
  /** MAC addresses of other hosts that answer for the advertised address. */
  rivals: list(mac),
  missing: list(z.object({ what: text, why: text, fix: text })),
  drops: list(dropSchema),
  conntrack: z.object({ entries: count, limit: count }).optional(),
  /** Directories of the agent that cannot take more data. */
  fullDirectories: list(z.object({ path: text, isReadOnly: z.boolean() })),
  /** Changes of weft's network state by other programs, in the last minutes. */
  changes: list(z.object({ what: text, detail: text, agoMs: count })),
  failedRepairs: list(z.object({ part: text, error: text, attempts: count })),
});
/** Facts of a host, inside or outside a cluster. */
export type InspectedHost = z.infer<typeof hostSchema>;

const memberSchema = z.object({
  managerState: z.enum(MANAGER_STATES),
  /** Reason why the node has no session with the leader. */
  sessionFailure: text.optional(),
  certificate: z.object({ notBeforeMs: z.number(), notAfterMs: z.number() }),
  fastPathPort: count.optional(),
  /** Reason why the fast path is not fully in use, unless the operator has turned it off. */
  fastPathFault: z.object({ reason: text, isActive: z.boolean() }).optional(),
  /** Interfaces that do not forward packets to published ports. */
  closedInterfaces: list(text),
  portConflicts: list(z.object({ protocol: z.enum(['tcp', 'udp']), port: count, holder: text })),
  networkConflicts: list(
    z.object({ network: text, subnet: text, holder: text, hasNames: z.boolean() }),
  ),
  names: list(z.object({ address: text, failure: text })),
});
/** Facts that only a node of a cluster has. */
export type MemberFacts = z.infer<typeof memberSchema>;

const tcpSchema = z.object({ port: count, state: z.enum(['open', 'refused', 'silent']) });

const pathSchema = z.object({
  /** ID of the peer. */
  to: text,
  gossipTcp: tcpSchema,
  /** Absent unless the peer is a manager. */
  managerTcp: tcpSchema.optional(),
  /** Absent if this node does not gossip. */
  isGossipUdpOpen: z.boolean().optional(),
  /** Failure of a query with mutual TLS. */
  queryFailure: z.object({ code: text, reason: text }).optional(),
  /** Clock of the peer minus the clock of this node, and the error bound of that value. */
  clock: z.object({ offsetMs: z.number(), errorMs: z.number() }).optional(),
  /** End of the peer's certificate. Present only after a failed query. */
  certificateEndMs: z.number().optional(),
  /** Absent unless both nodes know each other through gossip. */
  data: z
    .object({
      port: count,
      /**
       * - `blocked`: no probe arrives
       * - `no-replies`: the probes arrive, but their replies do not
       * - `silent`: one of both, because the peer cannot report the arrivals
       */
      state: z.enum(['open', 'blocked', 'no-replies', 'silent']),
      loss: z.object({ sent: count, lost: count }).optional(),
      /** Largest packet that passes, if that is less than this host's kernel assumes. */
      limitBytes: count.optional(),
    })
    .optional(),
  /** `program` means that only the packets of this node's BPF program are lost. */
  fastPath: z.object({ port: count, state: z.enum(['open', 'blocked', 'program']) }).optional(),
  /** Fault of the route to the peer. Examined only if a test has failed. */
  route: z.enum(['missing', 'rp-filter']).optional(),
  /** MAC addresses that answer for the peer's address. Examined only if a test has failed. */
  claimants: list(mac).optional(),
});
/** Results of the tests from one node to a peer. */
export type PathFacts = z.infer<typeof pathSchema>;

export const examinationSchema = z.object({
  host: hostSchema,
  member: memberSchema,
  paths: z.array(pathSchema).max(PEERS_MAX).readonly(),
});
/** Facts of one node and of its paths to some peers. */
export type Examination = z.infer<typeof examinationSchema>;

/** Answer of a peer whose packet threads have processed all packets that had arrived. */
export const echoSchema = z.object({
  epochMs: z.number(),
  /** True if the peer's data plane accepts packets of the caller. */
  knowsCaller: z.boolean(),
  /** Number of the caller's probes of one series that have arrived. */
  arrived: count,
});
export type Echo = z.infer<typeof echoSchema>;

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
