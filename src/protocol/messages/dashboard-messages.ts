// Queries of the dashboard. Another node's answer is untrusted, so every text and list has a bound.
// Times are by the clock of the answering node.
import * as z from 'zod';
import { cutText, flag, type Infer, lazyObject } from '../../core/schemas.ts';
import { TASK_STATES } from '../reported-states.ts';
import type { Output, Routes } from '../route.ts';
import { isStatusCommand } from '../status-findings.ts';
import { PARTY_KINDS } from './recorded-flow.ts';
import { ROUTE_COUNTERS } from './request-counts.ts';
import { USAGE_SAMPLES_MAX } from './usage-series.ts';

/** Maximum number of pairs of services in the report of one node. */
export const PAIRS_MAX = 200;
/** Maximum length of the other lists. */
const ITEMS_MAX = 5_000;

const text = cutText(1_000);
const amount = z.number().min(0).max(Number.MAX_SAFE_INTEGER);
const role = z.enum(['manager', 'worker']);
const listOf = <Item extends z.ZodType>(item: Item, max = ITEMS_MAX) =>
  z.array(item).transform((items) => items.slice(0, max));

/** Names of the affected node and service. */
const links = { node: text.exactOptional(), service: text.exactOptional() };

export type ReportedTask = Infer<typeof taskSchema>;
const taskSchema = lazyObject(() => ({
  id: text,
  /** Name such as `web.1`. */
  name: text,
  service: text,
  /** Absent while no node suits the task. A node also omits it from its own tasks. */
  nodeId: text.exactOptional(),
  /** Last known state. The state is uncertain while the task's node is not `ready`. */
  state: z.enum(TASK_STATES),
  error: text.exactOptional(),
  changedAtMs: amount,
  addresses: listOf(text),
  /** Ports that the task publishes in host mode, such as `8080:80/tcp,mode=host`. */
  hostPorts: listOf(text).exactOptional(),
  /** Image of a container. A worker learns it only of its own tasks. */
  image: text.exactOptional(),
  memoryLimitBytes: amount.exactOptional(),
}));

/** CPU and memory of a task that runs, or has ended in the last minutes. See `UsageSeries`. */
export type TaskUsage = Infer<typeof usageSchema>;
const usageSchema = lazyObject(() => ({
  id: text,
  service: text,
  cpus: listOf(amount, USAGE_SAMPLES_MAX).exactOptional(),
  memoryBytes: listOf(amount, USAGE_SAMPLES_MAX).exactOptional(),
}));

/** The leader's knowledge of a service. An older leader reports nothing after `update`. */
export type ReportedService = Infer<typeof serviceSchema>;
const serviceSchema = lazyObject(() => ({
  name: text,
  /** Running tasks without the canaries. Absent for a job, like `desired`. */
  running: amount.optional(),
  desired: amount.optional(),
  /** State of the latest update, or `canary` while a canary without failures waits. */
  update: text.optional(),
  /** Running tasks with the new spec, during an update or rollback. */
  updated: amount.optional(),
  /** Share of the connections that the canary gets, and the number of its failed tasks. */
  canary: z.object({ share: amount, failures: amount }).optional(),
  stack: text.optional(),
  /** Mode, such as `replicated` or `global-job`. */
  mode: text.optional(),
  /** Latest run of a job, with the time of its start or end. */
  job: z
    .object({
      state: z.enum(['running', 'completed', 'failed']),
      completed: amount,
      total: amount,
      atMs: amount,
    })
    .optional(),
  /** Parts that only managers get. */
  details: z
    .object({
      /** Absent for processes. During a canary, the image of the old tasks. */
      image: text.optional(),
      canaryImage: text.optional(),
      /** Status of the latest update. That of a canary counts its connections. */
      updateMessage: text.optional(),
      /** Named volumes, each with the host names of the nodes that have it. */
      volumes: listOf(z.object({ name: text, nodes: listOf(text) })),
    })
    .optional(),
}));

/**
 * Side of a pair: a service, a host, `containers` without a service, `outside`, `unknown`, or
 * `other` for the pairs beyond a node's limit.
 */
const sideSchema = lazyObject(() => ({ kind: z.enum(PARTY_KINDS).catch('unknown'), name: text }));

/** Recent flows of a pair that were refused, or that failed, for one reason and port. */
export type PairProblem = Infer<typeof problemSchema>;
const problemSchema = lazyObject(() => ({
  /** `refused`: by weft. `failed`: by the server. `trial`: accepted against a trial rule. */
  outcome: z.enum(['refused', 'failed', 'trial']),
  /** Reason of a refusal, or the end of a failed flow (`rejected`, `unanswered`). */
  reason: text,
  rule: text.optional(),
  protocol: text,
  port: amount.optional(),
  /** Number of flows since the problem began. A problem ends after a minute without a flow. */
  count: amount,
  /** Time since the newest flow, whose record has the ID `flowId`. */
  ageMs: z.number(),
  flowId: text,
}));

/** Traffic from one side to another. Rates are averages over the last seconds. */
export type ReportedPair = Infer<typeof pairSchema>;
const pairSchema = lazyObject(() => ({
  source: sideSchema,
  destination: sideSchema,
  /** Established TCP connections. */
  openConnections: amount,
  /** All flows that have not ended, including UDP, ICMP and connection attempts. */
  openFlows: amount,
  acceptedPerSecond: amount,
  refusedPerSecond: amount,
  failedPerSecond: amount,
  sentBytesPerSecond: amount,
  receivedBytesPerSecond: amount,
  /** Moving average of the connect times. Absent until a server has answered. */
  connectMs: amount.optional(),
  /** Number of flows since the agent started. `refused` and `failed` cover the same time. */
  accepted: amount,
  refused: amount,
  failed: amount,
  /** Recently used server ports, such as `5432/tcp` or `icmp`. */
  ports: listOf(text, 16),
  /** Time since the last activity. 0 while a flow is open. */
  idleMs: z.number(),
  problems: listOf(problemSchema, 16),
}));

/** Requests of an HTTP route. The lists follow `STATUS_CLASSES` and `LATENCY_BOUNDS_MS`. */
export type RouteCounts = Infer<typeof routeSchema>;
const routeSchema = lazyObject(() => ({
  route: text,
  service: text,
  /** Responses by status class, including those of the proxy itself. */
  classes: listOf(amount, ROUTE_COUNTERS),
  /** Responses of tasks by the time until their headers. The last count has no upper bound. */
  latencies: listOf(amount, ROUTE_COUNTERS),
  latencySumMs: amount,
}));

export type DashboardEvent = Infer<typeof eventSchema>;
const eventSchema = lazyObject(() => ({
  atMs: amount,
  severity: z.enum(['info', 'warning', 'fault']),
  /** One sentence, such as `Task web.1 failed on node-b: exit code 137`. */
  text,
  ...links,
}));

/** The leader's knowledge of the cluster. */
export type ClusterReport = Infer<typeof clusterSchema>;
const clusterSchema = lazyObject(() => ({
  nodes: listOf(
    z.object({
      id: text,
      name: text,
      role,
      availability: z.enum(['active', 'pause', 'drain']),
      isDown: flag,
      /** Reason why the node keeps its tasks without heartbeats. */
      absence: text.optional(),
    }),
  ),
  services: listOf(serviceSchema),
  /** Tasks that no node reports, such as tasks without a node. */
  tasks: listOf(taskSchema),
  events: listOf(eventSchema),
}));

export type NodeLoad = NodeReport['load'];
export type NodeReport = Infer<typeof reportSchema>;
export const reportSchema = lazyObject(() => ({
  nowMs: amount,
  role,
  /** `average` is the load average of the last minute. */
  load: z.object({
    cpus: amount,
    average: amount,
    memoryUsedBytes: amount,
    memoryBytes: amount,
    /** File system of the state directory. An older node omits it. */
    disk: z.object({ usedBytes: amount, sizeBytes: amount }).optional(),
  }),
  /** Paths that have lost recent probes. The ratio is 1 while the peer answers no probes. */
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
  tasks: listOf(taskSchema),
  /** Absent from an older node. */
  usage: listOf(usageSchema).optional(),
  pairs: listOf(pairSchema, PAIRS_MAX),
  /** Number of pairs beyond {@link PAIRS_MAX}. */
  omittedPairs: amount,
  /** Requests of the recent period. Present if the node runs the HTTP proxy. */
  http: z.object({ periodMs: amount, routes: listOf(routeSchema) }).optional(),
  /** Present if the node is the leader. */
  cluster: clusterSchema.optional(),
}));

/** The underlay path from a node to a peer. */
export type PathRow = Infer<typeof pathSchema>;
const pathSchema = lazyObject(() => ({
  /** Host name of the peer. */
  peer: text,
  state: text,
  mtuBytes: amount.exactOptional(),
  rttMs: amount.exactOptional(),
  lossRatio: amount.exactOptional(),
}));

export type ReportedDetails = Output<typeof DASHBOARD_QUERIES.details>;

export const DASHBOARD_QUERIES = {
  report: { request: 'GET /dashboard/report', output: reportSchema },
  details: {
    request: 'GET /dashboard/details',
    output: lazyObject(() => ({
      /** Packet path in use, such as `fast path` or `userspace: turned off`. */
      packetPath: text,
      paths: listOf(pathSchema),
      /** Packets that the node has dropped since its agent started, by reason. */
      drops: z.record(z.string(), amount),
    })),
  },
} as const satisfies Routes;
