import { compareNames } from '../../../core/natural-order.ts';
import { isFinished } from '../../../manager/state/task-states.ts';
import type {
  ClusterUsage,
  DashboardState,
  FloatingRow,
  NodeRow,
  RouteRow,
  ServiceRow,
  TaskRow,
  Viewer,
} from '../../../protocol/dashboard-types.ts';
import { routesOf } from '../../../protocol/http-protocol.ts';
import { ingressPortsOf } from '../../../protocol/ingress-ports.ts';
import type {
  ClusterReport,
  DashboardEvent,
  ReportedTask,
  RouteCounts,
} from '../../../protocol/messages/dashboard-messages.ts';
import { LATENCY_BOUNDS_MS, STATUS_CLASSES } from '../../../protocol/messages/request-counts.ts';
import type { ListedRule } from '../../../protocol/messages/rule-messages.ts';
import { rounded, sumUsage, type UsageSeries } from '../../../protocol/messages/usage-series.ts';
import { routeName } from '../../../protocol/options/http-routes.ts';
import type { NetworkAssignment, ServiceAssignment } from '../../../protocol/session-protocol.ts';
import { addressesOf, portText } from './cluster-report.ts';
import { clusterHealth } from './health-findings.ts';
import { EVENTS_MAX } from './node-journal.ts';
import type { Observation } from './report-collector.ts';
import { serviceFinding } from './service-findings.ts';
import { hasFailed, type KnownTask, lastFailures, taskEvents } from './task-history.ts';
import { trafficOf } from './traffic-edges.ts';

/** Time for which a failed task stays on the page. */
const FAILURE_SHOWN_MS = 300_000;
/** Maximum number of failed tasks that are shown per service. */
const FAILURES_SHOWN_MAX = 5;
/** Maximum time between the observations of one event by this node and by the leader. */
const SAME_EVENT_MS = 30_000;

export interface Knowledge {
  readonly nowMs: number;
  readonly viewer: Viewer;
  readonly observations: readonly Observation[];
  readonly services: readonly ServiceAssignment[];
  readonly networks: readonly NetworkAssignment[];
  readonly rules: readonly ListedRule[];
  /** Endpoints from gossip. They add the containers, and the tasks of nodes without a report. */
  readonly announced: readonly TaskRow[];
  readonly journal: readonly DashboardEvent[];
  readonly floatingAddresses: readonly FloatingRow[];
}

/** Last report of a leader, with the arrival time and the clock offset of that report. */
type LeaderReport = ClusterReport & { readonly atMs: number; readonly offsetMs: number };

/** Merges the reports of all nodes into the state that the page shows. */
export function dashboardState(knowledge: Knowledge): DashboardState {
  const { nowMs, viewer, observations } = knowledge;
  const answering = observations.filter(({ last, silence }) => last && silence === undefined);
  const leader = newestLeaderReport(observations);
  // The counts of a leader that has stopped answering are outdated, but its wishes still hold.
  const current = answering.some(({ last }) => last?.report.cluster) ? leader : undefined;
  const nodes = nodeRows(observations, leader, current);
  const canaries = new Set(
    knowledge.services.flatMap((one) => one.balancing?.canary?.taskIds ?? []),
  );
  const reported = reportedTasks(observations, leader).map((task) =>
    canaries.has(task.id) ? { ...task, isCanary: true } : task,
  );
  const shorten = withHostNames(nodes);
  const tasks = taskRows(reported, knowledge, leader)
    .map((task) => ({ ...task, name: shorten(task.name) }))
    .sort((a, b) => compareNames(a.name, b.name));
  const services = serviceRows(knowledge, { nodes, tasks, leader, current });
  const { edges, refusals } = trafficOf(answering.flatMap(({ last }) => last ?? []));
  const times = answering.map(({ last }) => last?.atMs ?? nowMs);
  return {
    viewer,
    health: clusterHealth({ viewer, nodes, services, refusals, answering, leader: current }),
    nodes,
    tasks,
    services,
    usage: clusterUsage(answering, tasks),
    floatingAddresses: knowledge.floatingAddresses,
    routes: routeRows(knowledge.services, answering),
    edges,
    refusals,
    events: recentEvents(reported, nodes, leader, knowledge).map((event) => ({
      ...event,
      text: shorten(event.text),
    })),
    ages: {
      ...(times.length > 0 && { nodesAtMs: Math.min(...times) }),
      ...(leader && { managerAtMs: leader.atMs }),
    },
    notes: notesOf(observations, leader),
  };
}

/** Returns a function that names global tasks after their hosts instead of their nodes' IDs. */
function withHostNames(nodes: readonly NodeRow[]): (text: string) => string {
  const names = new Map(nodes.map(({ id, name }) => [id, name]));
  return (text) => text.replace(/(?<=\.)\w+/g, (word) => names.get(word) ?? word);
}

function newestLeaderReport(observations: readonly Observation[]): LeaderReport | undefined {
  const reports = observations.flatMap(({ last }) =>
    last?.report.cluster
      ? { ...last.report.cluster, atMs: last.atMs, offsetMs: last.offsetMs }
      : [],
  );
  return reports.sort((a, b) => b.atMs - a.atMs)[0];
}

function nodeRows(
  observations: readonly Observation[],
  leader: ClusterReport | undefined,
  current: ClusterReport | undefined,
): NodeRow[] {
  const records = new Map(leader?.nodes.map((node) => [node.id, node]));
  const down = new Set(current?.nodes.filter(({ isDown }) => isDown).map(({ id }) => id));
  const ready = new Set(
    observations.filter(({ last, silence }) => last && !silence).map(({ node }) => node.id),
  );
  const stateOf = ({ node, silence }: Observation): Pick<NodeRow, 'state' | 'reason'> => {
    if (ready.has(node.id)) return { state: 'ready' };
    if (node.state === 'dead') return { state: 'down', reason: 'gossip has declared it dead' };
    if (down.has(node.id)) return { state: 'down', reason: 'the leader has marked it as down' };
    if (silence !== undefined) return { state: 'silent', reason: silence };
    const reason = node.isTooOld ? 'it runs an older weft' : 'its first answer is pending';
    return { state: 'unknown', reason };
  };
  const rows = observations.map((observation): NodeRow => {
    const { node, last } = observation;
    const record = records.get(node.id);
    const isLeader = last?.report.cluster !== undefined && ready.has(node.id);
    const role = isLeader ? 'leader' : (record?.role ?? last?.report.role);
    const losses = last?.report.losses.filter(({ nodeId }) => ready.has(nodeId)) ?? [];
    return {
      id: node.id,
      name: record?.name ?? node.name,
      address: node.address,
      ...stateOf(observation),
      ...(role && { role }),
      ...(record && { availability: record.availability }),
      ...(node.version && { version: node.version }),
      ...(last && {
        reportedAtMs: last.atMs,
        load: last.report.load,
        lossRatio: Math.max(0, ...losses.map(({ ratio }) => ratio)),
      }),
    };
  });
  return rows.sort((a, b) => compareNames(a.name, b.name));
}

/** Lists the tasks of all reports, with times by this host's clock. A node's own report wins. */
function reportedTasks(
  observations: readonly Observation[],
  leader: LeaderReport | undefined,
): ReportedTask[] {
  const tasks = new Map<string, ReportedTask>();
  for (const task of leader?.tasks ?? []) {
    tasks.set(task.id, { ...task, changedAtMs: task.changedAtMs + (leader?.offsetMs ?? 0) });
  }
  for (const { node, last } of observations) {
    for (const task of last?.report.tasks ?? []) {
      const changedAtMs = task.changedAtMs + (last?.offsetMs ?? 0);
      tasks.set(task.id, { ...task, nodeId: node.id, changedAtMs });
    }
  }
  return [...tasks.values()].sort((a, b) => b.changedAtMs - a.changedAtMs);
}

/**
 * Selects from tasks, newest change first. A failure stays a while, or while it explains a missing
 * replica.
 */
function taskRows(
  reported: readonly KnownTask[],
  { nowMs, announced, services }: Knowledge,
  leader: ClusterReport | undefined,
): TaskRow[] {
  const live = reported.filter(({ state }) => !isFinished(state));
  const replaced = new Set(live.map(({ name }) => name));
  const existing = new Set(services.map(({ name }) => name));
  const short = new Set(
    leader?.services
      .filter(({ running = 0, desired = 0, job }) => running < desired || job?.state === 'failed')
      .map(({ name }) => name),
  );
  const isRelevant = ({ name, service, changedAtMs }: ReportedTask): boolean =>
    nowMs - changedAtMs < FAILURE_SHOWN_MS
      ? existing.has(service)
      : short.has(service) && !replaced.has(name);
  const failed = lastFailures(reported.filter((task) => hasFailed(task) && isRelevant(task)));
  const known = new Set(reported.map(({ id }) => id));
  return [
    ...live,
    ...[...Map.groupBy(failed, ({ service }) => service).values()].flatMap((group) =>
      group.slice(0, FAILURES_SHOWN_MAX),
    ),
    ...announced.filter(({ id }) => !known.has(id)),
  ];
}

interface ServiceSources {
  readonly nodes: readonly NodeRow[];
  readonly tasks: readonly TaskRow[];
  readonly leader: LeaderReport | undefined;
  /** Report of a leader that still answers. */
  readonly current: ClusterReport | undefined;
}

function serviceRows(
  { nowMs, services, networks, rules }: Knowledge,
  { nodes, tasks, leader, current }: ServiceSources,
): ServiceRow[] {
  const down = new Set(nodes.filter(({ state }) => state === 'down').map(({ id }) => id));
  const tasksOf = Map.groupBy(tasks, ({ service }) => service);
  const nodeOf = new Map(nodes.map((node) => [node.id, node]));
  const counts = new Map(leader?.services.map((service) => [service.name, service]));
  const networkOf = new Map(networks.map((network) => [network.id, network]));
  const rulesOf = Map.groupBy(rules, ({ to }) => to);
  const rows = services.map((service): ServiceRow => {
    const { name, vips, names = [] } = service;
    const { running, desired, job, ...reported } = counts.get(name) ?? { name };
    // The task of `weft service run` is no replica, and its failure is none of the service.
    const all = tasksOf.get(name)?.filter((task) => task.name !== `${name}.run`) ?? [];
    const own = all.filter(({ state, nodeId = '' }) => state === 'running' && !down.has(nodeId));
    const ids = new Set([...vips, ...names].map(({ networkId }) => networkId));
    const joined = [...ids]
      .flatMap((id) => networkOf.get(id) ?? [])
      .filter(({ ingress }) => !ingress);
    const row: ServiceRow = {
      ...reported,
      running: (current && running) ?? own.filter(({ isCanary }) => !isCanary).length,
      ...(desired !== undefined && { desired }),
      ...(job && { job: { ...job, atMs: job.atMs + (leader?.offsetMs ?? 0) } }),
      networks: joined.map((network) => network.name),
      vips: addressesOf(vips),
      ports: [
        ...ingressPortsOf(service).map(portText),
        ...new Set(own.flatMap(({ hostPorts = [] }) => hostPorts)),
      ],
      rules: [name, ...joined.map((network) => `network:${network.name}`)]
        .flatMap((target) => rulesOf.get(target) ?? [])
        .map((rule) => (rule.mode === 'trial' ? `${rule.name} (trial)` : rule.name)),
      allowed: (rulesOf.get(name) ?? [])
        .filter(({ action, mode }) => action === 'allow' && mode === 'enforced')
        .map(({ from, ports }) => (ports === 'all' ? from : `${from}:${ports}`)),
    };
    const finding = serviceFinding(row, all, nodeOf, nowMs);
    return finding === undefined ? row : { ...row, finding };
  });
  return rows.sort((a, b) => compareNames(a.name, b.name));
}

/** Merges the changes of tasks, the leader's events and this node's journal. */
function recentEvents(
  tasks: readonly KnownTask[],
  nodes: readonly NodeRow[],
  leader: LeaderReport | undefined,
  { journal, nowMs }: Knowledge,
): DashboardEvent[] {
  const names = new Map(nodes.map(({ id, name }) => [id, name]));
  const ofTasks = taskEvents(tasks, names, nowMs);
  const ofLeader =
    leader?.events.map((event) => ({ ...event, atMs: event.atMs + leader.offsetMs })) ?? [];
  const isKnown = ({ text, atMs }: DashboardEvent): boolean =>
    ofLeader.some((event) => event.text === text && Math.abs(event.atMs - atMs) < SAME_EVENT_MS);
  return [...ofTasks, ...ofLeader, ...journal.filter((event) => !isKnown(event))]
    .sort((a, b) => b.atMs - a.atMs)
    .slice(0, EVENTS_MAX);
}

function notesOf(
  observations: readonly Observation[],
  leader: ClusterReport | undefined,
): string[] {
  const notes = observations.flatMap(({ node, last }) => {
    if (node.isTooOld)
      return `Node ${node.name} runs an older weft, and reports no load or traffic.`;
    if (last !== undefined && last.report.usage === undefined)
      return `Node ${node.name} runs an older weft, and reports no CPU or memory of tasks.`;
    const omitted = last?.report.omittedPairs ?? 0;
    return omitted === 0 ? [] : `The ${omitted} quietest pairs of node ${node.name} are not shown.`;
  });
  if (leader !== undefined || observations.length === 0) return notes;
  return ['No leader has answered, so the desired replicas are unknown.', ...notes];
}

/**
 * Collects the series of tasks, and adds them up by service and node. A service has no sum while
 * one of its running tasks is not measured, such as a task of an older or silent node.
 */
function clusterUsage(answering: readonly Observation[], tasks: readonly TaskRow[]): ClusterUsage {
  const reports = answering.flatMap(({ node, last }) =>
    last?.report.usage ? { id: node.id, tasks: last.report.tasks, usage: last.report.usage } : [],
  );
  const measured = new Set(reports.flatMap((report) => report.tasks.map(({ id }) => id)));
  const started = tasks.filter(({ state }) => state === 'running' || state === 'starting');
  const startedIds = new Set(started.map(({ id }) => id));
  const partial = new Set(started.filter(({ id }) => !measured.has(id)).map((one) => one.service));
  const all = reports.flatMap(({ usage }) => usage);
  return {
    tasks: all
      .filter(({ id }) => startedIds.has(id))
      .map(({ id, cpus, memoryBytes }): [string, UsageSeries] => [id, { cpus, memoryBytes }]),
    services: [...Map.groupBy(all, ({ service }) => service)]
      .filter(([service]) => !partial.has(service))
      .map(([service, parts]) => [service, sumUsage(parts)]),
    nodes: reports.map(({ id, usage }) => [id, sumUsage(usage)]),
  };
}

/** Lists all HTTP routes, and adds up their requests at the nodes that answer. */
function routeRows(
  services: readonly ServiceAssignment[],
  answering: readonly Observation[],
): RouteRow[] {
  const reported = answering.flatMap(({ last }) => {
    const { periodMs = 0, routes = [] } = last?.report.http ?? {};
    return routes.map((counts) => ({ ...counts, seconds: Math.max(1, periodMs / 1_000) }));
  });
  const byRoute = Map.groupBy(reported, ({ route, service }) => `${service} ${route}`);
  return services.flatMap(({ name: service, http }) =>
    routesOf(http).map((one): RouteRow => {
      const route = routeName(one);
      const parts = byRoute.get(`${service} ${route}`) ?? [];
      // The nodes' periods differ, so only rates add up.
      const rateOf = (read: (part: RouteCounts) => number | undefined): number =>
        parts.reduce((sum, part) => sum + (read(part) ?? 0) / part.seconds, 0);
      const within = (buckets: number): number =>
        rateOf(({ latencies }) => latencies.slice(0, buckets).reduce((a, b) => a + b, 0));
      const rates = STATUS_CLASSES.map((_, at) => rounded(rateOf(({ classes }) => classes[at])));
      const row = { route, service, port: one.port, rates };
      const answered = within(LATENCY_BOUNDS_MS.length + 1);
      if (answered === 0) return row;
      const meanMs = rounded(rateOf(({ latencySumMs }) => latencySumMs) / answered);
      const p99Ms = LATENCY_BOUNDS_MS.find((_, at) => within(at + 1) >= 0.99 * answered);
      return { ...row, latency: { meanMs, p99Ms } };
    }),
  );
}
