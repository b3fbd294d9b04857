/**
 * Answers to the dashboard's queries between nodes. Another node's answer is untrusted, so every text
 * and list has a bound. Times are by the clock of the answering node.
 */

import { z } from 'zod';
import type { NodeAvailability, NodeRole } from '../../core/docker-api.ts';
import type { PairStatistics } from '../../core/pair-statistics.ts';
import { PARTY_KINDS } from '../../core/recorded-flow.ts';
import type {
  DashboardEvent,
  NodeDetails,
  NodeLoad,
  TaskRow,
} from '../../protocol/dashboard-types.ts';
import type { Finding } from '../../protocol/finding.ts';
import { TASK_STATES } from '../../protocol/session-protocol.ts';
import { isStatusCommand } from '../../protocol/status-findings.ts';

/** Maximum number of pairs of services in the report of one node. */
export const PAIRS_MAX = 200;
/** Maximum length of the other lists. */
const ITEMS_MAX = 5_000;
const TEXT_CHARS_MAX = 1_000;

/** Task in a report. A node omits `nodeId` from its own tasks. */
export interface ReportedTask extends TaskRow {
  readonly service: string;
  readonly changedAtMs: number;
}

/** The leader's knowledge of the cluster, without specs. */
export interface ClusterReport {
  readonly nodes: readonly {
    readonly id: string;
    readonly name: string;
    readonly role: NodeRole;
    readonly availability: NodeAvailability;
    readonly isDown: boolean;
    /** Reason why the node keeps its tasks without heartbeats. */
    readonly absence?: string | undefined;
  }[];
  readonly services: readonly {
    readonly name: string;
    /** Absent for a job, like `desired`. */
    readonly running?: number | undefined;
    readonly desired?: number | undefined;
    /** State of the latest update, or `canary` while a canary without failures waits. */
    readonly update?: string | undefined;
  }[];
  /** Tasks that no node reports, such as tasks without a node. */
  readonly tasks: readonly ReportedTask[];
  readonly events: readonly DashboardEvent[];
}

/** Answer to `GET /dashboard/report`. */
export interface NodeReport {
  readonly nowMs: number;
  readonly role: NodeRole;
  readonly load: NodeLoad;
  /** Paths that have lost recent probes. The ratio is 1 while the peer answers no probes. */
  readonly losses: readonly { readonly nodeId: string; readonly ratio: number }[];
  readonly findings: readonly Finding[];
  readonly tasks: readonly ReportedTask[];
  readonly pairs: readonly PairStatistics[];
  /** Number of pairs beyond {@link PAIRS_MAX}. */
  readonly omittedPairs: number;
  /** Present if the node is the leader. */
  readonly cluster?: ClusterReport | undefined;
}

const text = z.string().transform((value) => value.slice(0, TEXT_CHARS_MAX));
const amount = z.number().min(0).max(Number.MAX_SAFE_INTEGER);
const listOf = <Item extends z.ZodType>(item: Item, max = ITEMS_MAX) =>
  z
    .array(item)
    .transform((items) => items.slice(0, max))
    .readonly();

const links = { node: text.exactOptional(), service: text.exactOptional() };

const task = z.object({
  id: text,
  name: text,
  service: text,
  nodeId: text.exactOptional(),
  state: z.enum(TASK_STATES),
  error: text.exactOptional(),
  changedAtMs: amount,
  addresses: listOf(text),
  hostPorts: listOf(text).exactOptional(),
});

const side = z.object({ kind: z.enum(PARTY_KINDS).catch('unknown'), name: text });
const pair = z.object({
  source: side,
  destination: side,
  openConnections: amount,
  openFlows: amount,
  acceptedPerSecond: amount,
  refusedPerSecond: amount,
  failedPerSecond: amount,
  sentBytesPerSecond: amount,
  receivedBytesPerSecond: amount,
  connectMs: amount.optional(),
  accepted: amount,
  refused: amount,
  failed: amount,
  ports: listOf(text, 16),
  idleMs: z.number(),
  problems: listOf(
    z.object({
      outcome: z.enum(['refused', 'failed', 'trial']),
      reason: text,
      rule: text.optional(),
      protocol: text,
      port: amount.optional(),
      count: amount,
      ageMs: z.number(),
      flowId: text,
    }),
    16,
  ),
});

const cluster = z.object({
  nodes: listOf(
    z.object({
      id: text,
      name: text,
      role: z.enum(['manager', 'worker']),
      availability: z.enum(['active', 'pause', 'drain']),
      isDown: z.boolean(),
      absence: text.optional(),
    }),
  ),
  services: listOf(
    z.object({
      name: text,
      running: amount.optional(),
      desired: amount.optional(),
      update: text.optional(),
    }),
  ),
  tasks: listOf(task),
  events: listOf(
    z.object({ atMs: amount, severity: z.enum(['info', 'warning', 'fault']), text, ...links }),
  ),
});

export const reportSchema: z.ZodType<NodeReport> = z.object({
  nowMs: amount,
  role: z.enum(['manager', 'worker']),
  load: z.object({ cpus: amount, average: amount, memoryUsedBytes: amount, memoryBytes: amount }),
  losses: listOf(z.object({ nodeId: text, ratio: z.number().min(0).max(1) })),
  findings: listOf(
    z.object({
      severity: z.enum(['fault', 'warning']),
      code: text.exactOptional(),
      text,
      // An operator may paste the command into a manager's shell.
      command: text
        .transform((one) => (isStatusCommand(one) ? one : 'weft status'))
        .exactOptional(),
      ...links,
    }),
  ),
  tasks: listOf(task),
  pairs: listOf(pair, PAIRS_MAX),
  omittedPairs: amount,
  cluster: cluster.optional(),
});

/** Answer to `GET /dashboard/details`. */
export const detailsSchema: z.ZodType<Omit<NodeDetails, 'reportedAtMs'>> = z.object({
  packetPath: text,
  paths: listOf(
    z.object({
      peer: text,
      state: text,
      mtuBytes: amount.exactOptional(),
      rttMs: amount.exactOptional(),
      lossRatio: amount.exactOptional(),
    }),
  ),
  drops: z.record(z.string(), amount),
});
