import { statfs } from 'node:fs/promises';
import { availableParallelism, freemem, loadavg, totalmem } from 'node:os';
import { namedTask } from '../../../node/common/find-named.ts';
import {
  type NodeLoad,
  type NodeReport,
  PAIRS_MAX,
  type ReportedDetails,
  type ReportedTask,
} from '../../../protocol/messages/dashboard-messages.ts';
import type { PairStatistics } from '../../../protocol/pair-statistics.ts';
import type { NodeIdentity } from '../../../protocol/pki/node-identity.ts';
import { statusFindings } from '../../../protocol/status-findings.ts';
import { addressesOf, clusterReport, portText } from './cluster-report.ts';
import type { DashboardHost, DashboardNode } from './dashboard-host.ts';

/** Maximum time without traffic after which a pair of services is still reported. */
const PAIR_IDLE_MS_MAX = 60_000;

/** Patterns of the beginnings of task errors that contain nothing from a spec or a log. */
const PUBLIC_ERRORS = [
  /^task: (non-zero exit \(-?\d+\): )?dockerexec: unhealthy container/,
  /^task: non-zero exit \(-?\d+\)(: out of memory \(OOMKilled\))?/,
  /^task: (exited while unsupervised, its exit code is lost|the node restarted|a network interface of the task was deleted)/,
  /^no suitable node( \([a-z\d ;-]+\))?/,
  /^(No such image|Cannot start)/,
];

/** Hides from workers what an error can quote: a command, image, environment or output. */
export function publicError(error: string): string {
  const kept = PUBLIC_ERRORS.map((pattern) => pattern.exec(error)?.[0]).find(Boolean);
  return kept === error ? error : `${kept ?? 'error'} (a manager shows the details)`;
}

function publicTask({ image: _, error, ...task }: ReportedTask): ReportedTask {
  return error === undefined ? task : { ...task, error: publicError(error) };
}

/** Builds this node's report for the dashboard of `caller`. */
export async function nodeReport(
  { clock, membership, status }: DashboardHost,
  node: DashboardNode,
  caller: Pick<NodeIdentity, 'nodeId' | 'role'>,
): Promise<NodeReport> {
  const pairs = recentPairs(await node.flows.pairs());
  const disk = await diskOf(node.stateDir);
  const { identity, manager } = membership;
  const nowMs = clock.epochMs();
  const nodes = node.queries.nodes();
  const isPrivileged = caller.role === 'manager' || caller.nodeId === identity?.nodeId;
  const shown = (task: ReportedTask): ReportedTask => (isPrivileged ? task : publicTask(task));
  const leader = manager?.leader;
  const cluster = leader && clusterReport(leader, nodes);
  return {
    nowMs,
    role: identity?.role ?? 'worker',
    load: {
      cpus: availableParallelism(),
      average: loadavg()[0] ?? 0,
      memoryUsedBytes: totalmem() - freemem(),
      memoryBytes: totalmem(),
      disk,
    },
    losses: node.paths.reports().flatMap(({ node: nodeId, state, lossRatio = 0 }) => {
      if (lossRatio === 0) return []; // A new peer may be unanswered, but counts no loss yet.
      return { nodeId, ratio: state === 'unanswered' ? 1 : lossRatio };
    }),
    findings: statusFindings(status(), new Date(nowMs).toISOString()),
    tasks: localTasks(node).map(shown),
    usage: node.usage.tasks,
    pairs: pairs.slice(0, PAIRS_MAX),
    omittedPairs: Math.max(0, pairs.length - PAIRS_MAX),
    http: node.recentRequests(),
    cluster: cluster && {
      ...cluster,
      services: cluster.services.map((one) =>
        isPrivileged ? one : { ...one, details: undefined },
      ),
      tasks: cluster.tasks.map(shown),
    },
  };
}

/** Measures a file system as `df` does, without the blocks that are reserved for root. */
async function diskOf(directory: string): Promise<NodeLoad['disk']> {
  const facts = await statfs(directory).catch(() => undefined);
  if (facts === undefined || facts.blocks === 0) return undefined;
  const usedBytes = (facts.blocks - facts.bfree) * facts.bsize;
  return { usedBytes, sizeBytes: usedBytes + facts.bavail * facts.bsize };
}

export function nodeDetails(node: DashboardNode): ReportedDetails {
  const names = new Map(node.queries.nodes().map(({ id, name }) => [id, name]));
  const { isActive, reason = 'the fast path is off' } = node.fastPath.report;
  const drops = Object.entries(node.transport.drops());
  return {
    packetPath: isActive ? 'fast path' : `userspace: ${reason}`,
    paths: node.paths.reports().map(({ node: id, state, mtuBytes, roundTrips, lossRatio }) => ({
      peer: names.get(id) ?? id,
      state,
      mtuBytes,
      ...(roundTrips && { rttMs: roundTrips.smoothedUs / 1000 }),
      ...(lossRatio !== undefined && { lossRatio }),
    })),
    drops: Object.fromEntries(drops.filter(([, count]) => count > 0)),
  };
}

/** Returns the pairs with recent traffic. Pairs with problems come first, then the busiest pairs. */
function recentPairs(pairs: readonly PairStatistics[]): PairStatistics[] {
  const activity = (pair: PairStatistics): number => pair.openFlows + pair.acceptedPerSecond;
  return pairs
    .filter(({ idleMs }) => idleMs < PAIR_IDLE_MS_MAX)
    .sort((a, b) => b.problems.length - a.problems.length || activity(b) - activity(a));
}

/** Lists the tasks of this node, including the ended tasks that the leader keeps as history. */
function localTasks({ assignments, tasks }: DashboardNode): ReportedTask[] {
  const assigned = new Map(assignments?.tasks.map((task) => [task.id, task]));
  return tasks.statuses().flatMap(({ taskId, state, error, timestampMs, ports }) => {
    const task = assigned.get(taskId);
    if (task === undefined) return [];
    return {
      id: taskId,
      name: namedTask(task).name,
      service: task.serviceName,
      state,
      ...(error !== undefined && { error }),
      changedAtMs: timestampMs,
      addresses: addressesOf(task.attachments),
      ...(ports && { hostPorts: ports.map((port) => `${portText(port)},mode=host`) }),
      ...(task.container && { image: task.container.image }),
      ...(task.limits?.memoryBytes && { memoryLimitBytes: task.limits.memoryBytes }),
    };
  });
}
