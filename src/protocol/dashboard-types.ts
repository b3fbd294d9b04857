/**
 * JSON that the dashboard's page reads from its agent. Every route accepts only GET. Routes below
 * `/api` need the header `Authorization: Bearer TOKEN`. The URL of `weft dashboard` carries the token
 * in its fragment: `/#token=TOKEN`. Errors have the body `{"message": …}`.
 *
 * - `/api/state` -> newline-delimited {@link StateUpdate}, about once a second, without end
 * - `/api/node?id=ID` -> {@link NodeDetails}. 503 if the node does not answer.
 * - `/api/flows?q=TERMS` -> {@link FlowSearch}. 400 for terms that `weft flows` would refuse.
 * - `/api/refusal?from=NAME&to=NAME&port=5432/tcp` -> {@link RefusalExplanation}
 * - `/api/logs?service=NAME` -> newline-delimited {@link LogMessage}, without end
 *
 * Times that end in `AtMs` are milliseconds since the Unix epoch, by the serving agent's clock.
 * Every text may come from a user.
 */

import type { Finding } from './finding.ts';
import type {
  DashboardEvent,
  NodeLoad,
  ReportedDetails,
  ReportedService,
  ReportedTask,
} from './messages/dashboard-messages.ts';
import type { RecordedFlow } from './messages/flow-record.ts';
import type { UsageSeries } from './messages/usage-series.ts';

/** Everything that the first screen and the pages of services and nodes show. */
export interface DashboardState {
  readonly viewer: Viewer;
  readonly health: Health;
  readonly nodes: readonly NodeRow[];
  readonly tasks: readonly TaskRow[];
  readonly services: readonly ServiceRow[];
  readonly usage: ClusterUsage;
  readonly floatingAddresses: readonly FloatingRow[];
  readonly routes: readonly RouteRow[];
  readonly edges: readonly Edge[];
  readonly refusals: readonly Refusal[];
  /** The last 20 events, newest first. */
  readonly events: readonly DashboardEvent[];
  readonly ages: Ages;
  /** Sentences about gaps in the data that are no faults, such as a node with an older weft. */
  readonly notes?: readonly string[];
}

/** Parts of the state that have changed. The first update of a stream has all parts. */
export interface StateUpdate extends Partial<DashboardState> {
  /** Current time of the agent. The page computes ages from this time, not from its own clock. */
  readonly nowMs: number;
}

/** CPU and memory in the last minutes. Tasks and nodes go by their IDs, services by their names. */
export type ClusterUsage = Readonly<
  Record<'tasks' | 'services' | 'nodes', readonly (readonly [key: string, usage: UsageSeries])[]>
>;

export interface FloatingRow {
  readonly address: string;
  /** Absent if the published ports of all services share the address. */
  readonly service?: string | undefined;
  /** Absent while no node holds the address. */
  readonly nodeId?: string | undefined;
}

/** The node that serves the page. */
export interface Viewer {
  readonly hostname: string;
  readonly version: string;
  /** Absent outside a cluster, like `role`. */
  readonly nodeId?: string;
  readonly role?: 'manager' | 'worker';
}

/** Times at which the sources last answered. A time is absent if its source has never answered. */
export interface Ages {
  /** Time of the oldest report among the nodes that answer. Applies to load, tasks and traffic. */
  readonly nodesAtMs?: number;
  /** Time of a manager's last report. Applies to desired replicas and pending tasks. */
  readonly managerAtMs?: number;
}

/** Answer to the question whether everything is all right. */
export interface Health {
  readonly level: 'ok' | 'warning' | 'fault';
  /** One sentence, such as `All 3 nodes answer, and all 5 services have their replicas.` */
  readonly summary: string;
  /** Faults first, then warnings. */
  readonly findings: readonly HealthFinding[];
}

/** A fault or warning, with its cause and a command. */
export type HealthFinding = Finding;

/**
 * State of a node.
 *
 * - `silent`: the node does not answer, but gossip has not declared it dead.
 * - `down`: gossip or the leader has declared the node dead.
 * - `unknown`: the first answer is pending, or the node's weft is too old to answer.
 */
export type NodeState = 'ready' | 'silent' | 'down' | 'unknown';

/** A node. A node that does not answer keeps the values of its last report. */
export interface NodeRow {
  readonly id: string;
  readonly name: string;
  readonly address: string;
  readonly state: NodeState;
  /** Reason for a state other than `ready`. */
  readonly reason?: string;
  readonly role?: 'leader' | 'manager' | 'worker';
  readonly availability?: 'active' | 'pause' | 'drain';
  readonly version?: string;
  /** Time of the node's last report. */
  readonly reportedAtMs?: number;
  readonly load?: NodeLoad;
  /** Highest loss ratio of the node's paths to nodes that answer, from 0 to 1. */
  readonly lossRatio?: number;
}

/** Details that only the page of a node shows. */
export interface NodeDetails extends ReportedDetails {
  readonly reportedAtMs: number;
}

/** A task or a container. Includes the last failed task of each slot, for five minutes. */
export interface TaskRow extends Omit<ReportedTask, 'service' | 'changedAtMs'> {
  /** Absent for a container without a service. */
  readonly service?: string;
  /** Absent if only gossip knows the task. */
  readonly changedAtMs?: number;
  readonly isCanary?: boolean;
  /** Present if this failed task stands for several of its slot. */
  readonly failures?: { readonly count: number; readonly sinceMs: number };
}

export interface ServiceRow extends Omit<ReportedService, 'running' | 'desired'> {
  readonly running: number;
  /** Absent for a job, and if no manager has answered. */
  readonly desired?: number;
  readonly networks: readonly string[];
  readonly vips: readonly string[];
  /** Published ports, such as `8080:80/tcp`. */
  readonly ports: readonly string[];
  /** Traffic rules that protect the service, as `weft rules` prints them. */
  readonly rules: readonly string[];
  /** Clients of the enforced allow rules, such as `api` or `worker:5432/tcp`. */
  readonly allowed?: readonly string[];
  /** Problem of the service's tasks. The list in {@link Health} may have omitted it. */
  readonly finding?: ServiceFinding;
}

export interface ServiceFinding extends Finding {
  /** Cause in a few words, such as a task's error. Absent if no task has failed, and no node is down. */
  readonly reason?: string | undefined;
}

/** HTTP route of a service, with the requests of the last minute at all nodes. */
export interface RouteRow {
  readonly route: string;
  readonly service: string;
  readonly port: number;
  /** Requests per second, in the order of `STATUS_CLASSES`. */
  readonly rates: readonly number[];
  /** Time until a task's response headers. Absent unless a task has answered. */
  readonly latency?: {
    readonly meanMs: number;
    /** Lowest of `LATENCY_BOUNDS_MS` that 99% of the responses meet. Absent if there is none. */
    readonly p99Ms: number | undefined;
  };
}

/** One end of an edge. Only a party of the kind `service` has a page. */
export interface Party {
  readonly kind: 'service' | 'container' | 'host' | 'outside' | 'other';
  readonly name: string;
}

/** Accepted traffic from one party to another: open flows, and flows of the last minute. */
export interface Edge {
  readonly from: Party;
  readonly to: Party;
  /** Destination ports, such as `5432/tcp`, or `icmp`. */
  readonly ports: readonly string[];
  readonly openFlows: number;
  /** Established TCP connections among the open flows. */
  readonly openConnections?: number;
  readonly flowsPerSecond: number;
  readonly bytesPerSecond: number;
  /** Mean time of the TCP handshakes. Absent without a handshake. */
  readonly connectMs?: number;
  /** Recent flows that the server rejected or did not answer. */
  readonly failures: number;
}

/** Recently refused flows with the same parties, reason and rule. */
export interface Refusal {
  readonly from: Party;
  readonly to: Party;
  /** Destination port of the newest flow, such as `5432/tcp`, or `icmp`. */
  readonly port: string;
  /** ID of the newest flow's record, for the search term `id:`. */
  readonly flowId?: string;
  readonly reason: string;
  /** Name of the rule. Absent if no rule has caused the refusal. */
  readonly rule?: string;
  /** True if a rule on trial would have refused the flows, which passed. */
  readonly isTrial: boolean;
  readonly count: number;
  readonly lastAtMs: number;
}

/** Verdict of the current rules for the parties and the port of a {@link Refusal}. */
export interface RefusalExplanation {
  readonly isAllowed: boolean;
  readonly rule?: string;
  /** Sentences, as `weft rules check` prints them. */
  readonly explanation: readonly string[];
  /** Shell command that would allow the flow. */
  readonly command?: string;
  /** Change of a Compose file that would allow the flow. A stack's service gets no command. */
  readonly composeEdit?: string;
}

/** Flow records of the whole cluster that match a search, newest first. */
export interface FlowSearch<FlowRecord = RecordedFlow> {
  readonly flows: readonly FlowRecord[];
  /** True if older records match too. */
  readonly hasMore?: boolean;
  /** Nodes whose records are missing from the result. */
  readonly missing: readonly { readonly node: string; readonly reason: string }[];
}

/** A line of a task's output, or a notice about the log itself, such as its scope on a worker. */
export type LogMessage =
  | {
      readonly kind: 'line';
      readonly atMs: number;
      /** Name of the task, such as `web.1`. */
      readonly task: string;
      /** Present while the task is a canary. */
      readonly isCanary?: true;
      readonly stream: 'stdout' | 'stderr';
      readonly text: string;
    }
  | { readonly kind: 'notice'; readonly text: string };
