// Facts that a node gathers for `weft doctor`. Facts of other nodes are untrusted, so their size has
// bounds, and the diagnosis builds each command itself.

import * as z from 'zod';
import { cutText, flag, type Infer, lazyObject } from '../../core/schemas.ts';
import type { DoctorCode } from '../doctor-codes.ts';
import { MANAGER_STATES } from '../reported-states.ts';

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

const text = cutText(400);
const count = z.int().min(0);
const mac = z.string().regex(/^[\da-f:]{17}$/);
const list = <Item extends z.ZodType>(item: Item) => z.array(item).max(ITEMS_MAX);

/** Place of a firewall rule or policy. */
export type DroppingRule = Infer<typeof ruleSchema>;
const ruleSchema = lazyObject(() => ({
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
}));

/** Traffic of weft that a firewall of the host drops, according to the firewall's rules. */
export type FirewallDrop = Infer<typeof dropSchema>;
const dropSchema = lazyObject(() => ({
  rule: ruleSchema,
  /** See `PredictedDrop`. `large` marks a rule that drops only full-size packets. */
  when: z.enum(['always', 'likely', 'sometimes', 'large']),
  /** Part of this host. A router forwards published ports, and a resolver answers tasks' queries. */
  role: z.enum(['client', 'server', 'router', 'resolver']),
  isReply: flag,
  /** True if the firewall would accept the VXLAN packet as the start of a tracked flow. */
  needsTracking: flag.optional(),
  /** Local addresses in the packets, if the rule would accept the advertised ones. */
  localAddresses: list(text).optional(),
  /** Port of the server. */
  port: z.string().regex(/^\d{1,5}\/(tcp|udp)$/),
  /** IDs of the affected peers. See {@link unusedPathTo} for another form. */
  peers: z.array(text).max(PEERS_MAX),
}));

/** Returns the name by which a drop refers to a direct path that does not exist yet. */
export function unusedPathTo(peerId: string): string {
  return `${peerId} direct`;
}

/** Facts of a host, inside or outside a cluster. */
export type InspectedHost = Infer<typeof hostSchema>;
const hostSchema = lazyObject(() => ({
  /** Keyed hashes of the machine ID, and of the identity of its file in the running kernel. */
  machine: z.object({ id: text, file: text }).optional(),
  /** Interface with the source address, if any. Behind NAT, that is the local address. */
  underlay: z.object({ device: text, mtuBytes: count, mac: text }).optional(),
  /** Other hosts that answer for the source address. */
  rivals: list(mac),
  missing: list(z.object({ what: text, why: text, fix: text })),
  drops: list(dropSchema),
  conntrack: z.object({ entries: count, limit: count }).optional(),
  /** Name of the error with which the host refuses real-time priority. */
  priorityRefusal: text.optional(),
  /** True if the host refuses to lock the agent's code in memory. */
  isLockRefused: flag.optional(),
  /** Directories of the agent that cannot take more data. */
  fullDirectories: list(z.object({ path: text, isReadOnly: flag })),
  /** Changes of weft's network state by other programs, in the last minutes. */
  changes: list(z.object({ what: text, detail: text, agoMs: count })),
  failedRepairs: list(z.object({ part: text, error: text, attempts: count })),
}));

/** DNS query from an address of a network to the network's gateway. */
export type Lookup = Infer<typeof lookupSchema>;
const lookupSchema = lazyObject(() => ({ network: text, gateway: z.ipv4(), client: z.ipv4() }));

/** Check of this agent. The schema also admits the codes of newer agents. */
export type FailedCheck = Infer<typeof checkSchema> & { readonly code: DoctorCode };
const checkSchema = lazyObject(() => ({
  severity: z.enum(['fault', 'warning']),
  code: z.string().regex(/^[a-z\d-]{1,40}$/),
  text,
}));

/** Facts that only a node of a cluster has. */
export type MemberFacts = Infer<typeof memberSchema>;
const memberSchema = lazyObject(() => ({
  managerState: z.enum(MANAGER_STATES),
  /** Reason why the node has no session with the leader. */
  sessionFailure: text.optional(),
  /** True if that reason is a refusal by the leader, which no fault of the network explains. */
  isRefused: z.boolean().optional(),
  certificate: z.object({ notBeforeMs: z.number(), notAfterMs: z.number() }),
  /** Warnings of a manager about values of `on=` that no node has. */
  unknownInterfaces: list(text).optional(),
  /** Warnings of a manager about cloned hosts and about volumes. */
  clusterProblems: list(text).optional(),
  fastPathPort: count.optional(),
  /** Reason why the fast path is not fully in use, unless the operator has decided so. */
  fastPathFault: z.object({ reason: text, isActive: flag }).optional(),
  /** Interfaces that do not forward packets to published ports. */
  closedInterfaces: list(text),
  /** Uplinks on which strict reverse path filtering drops the routed clients of published ports. */
  strictUplinks: list(text).optional(),
  portConflicts: list(z.object({ protocol: z.enum(['tcp', 'udp']), port: count, holder: text })),
  networkConflicts: list(
    z.object({
      network: text,
      subnet: text,
      holder: text,
      hasNames: flag,
      takenAddress: text.exactOptional(),
    }),
  ),
  /** Addresses on which the DNS server cannot listen. */
  names: list(z.object({ address: text, failure: text })),
  /** These drops are not among the host's, because an earlier release would reject their role. */
  lookups: z.object({ unanswered: list(lookupSchema), drops: list(dropSchema) }).optional(),
  /** Failed checks of the features. */
  checks: list(checkSchema).optional(),
  /** Description of what has no IPv6, because the overlay's MTU is too small. */
  ipv6Problem: text.optional(),
}));

export type TcpResult = Infer<typeof tcpSchema>;
const tcpSchema = lazyObject(() => ({ port: count, state: z.enum(['open', 'refused', 'silent']) }));

const dataSchema = lazyObject(() => ({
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
}));

const fastPathSchema = lazyObject(() => ({
  port: count,
  /** `program` means that only the packets of this node's BPF program are lost. */
  state: z.enum(['open', 'blocked', 'program']),
  /** True if the port is blocked only for some source ports. */
  isPartial: flag.optional(),
  /** Present if the program loses only the packets that need this offload of a network card. */
  offload: z.enum(['checksum', 'segmentation']).optional(),
}));

/** Results of the tests from one node to a peer. */
export type PathFacts = Infer<typeof pathSchema>;
const pathSchema = lazyObject(() => ({
  /** ID of the peer. */
  to: text,
  /** Address at which the tests have run, if it is not the advertised one. */
  directAddress: z.union([z.ipv4(), z.ipv6()]).optional(),
  gossipTcp: tcpSchema,
  /** Absent unless the peer is a manager. */
  managerTcp: tcpSchema.optional(),
  /** Absent if this node does not gossip. */
  isGossipUdpOpen: flag.optional(),
  /** Failure of a query with mutual TLS. */
  queryFailure: z.object({ code: text, reason: text }).optional(),
  /** Clock of the peer minus the clock of this node, and the error bound of that value. */
  clock: z.object({ offsetMs: z.number(), errorMs: z.number() }).optional(),
  /** End of the peer's certificate. Present only after a failed query. */
  certificateEndMs: z.number().optional(),
  /** Probes of the data path port. Absent unless both nodes know each other through gossip. */
  data: dataSchema.optional(),
  fastPath: fastPathSchema.optional(),
  /** Fault of the route to the peer. Examined only if a test has failed, like `claimants`. */
  route: z.enum(['missing', 'rp-filter']).optional(),
  /** Hosts that answer for the peer's address. */
  claimants: list(mac).optional(),
  /** Hosts that answer for the peer's local address, to which no direct path leads. */
  localClaimants: list(mac).optional(),
}));

export type Examination = Infer<typeof examinationSchema>;
export const examinationSchema = lazyObject(() => ({
  host: hostSchema,
  member: memberSchema,
  paths: z.array(pathSchema).max(PEERS_MAX),
}));
