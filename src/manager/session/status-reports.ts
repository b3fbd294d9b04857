import { isSameJson } from '../../core/json-values.ts';
import { isSameFamily } from '../../core/net/cidr.ts';
import { formatIp, parseIp } from '../../core/net/ip.ts';
import type {
  RestartNotice,
  StatusReport,
  TaskStatusReport,
} from '../../protocol/session-protocol.ts';
import { releaseLeases } from '../objects/leases.ts';
import { isPresent } from '../objects/node-absence.ts';
import { hasSickEngine } from '../objects/sick-nodes.ts';
import { finishTask } from '../objects/task-lifecycle.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { NodeRecord, TaskRecord, TaskStatus } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isFinished, stateOrder, withReportedStatus } from '../state/task-states.ts';

export interface ReportContext {
  /** Current time, in milliseconds since the Unix epoch. */
  readonly nowMs: number;
  /** IDs of the address leases that the node has requested during its current session. */
  readonly claimed: ReadonlySet<string>;
}

/**
 * Applies a node's status report to the cluster state. Ignores task statuses that are stale, or
 * that concern an unknown task or another node's task. Releases the node's address leases that the
 * report does not list, except those requested during the session.
 */
export function applyReport(
  draft: Draft,
  nodeId: string,
  report: StatusReport,
  { nowMs, claimed }: ReportContext,
): void {
  const node = draft.find('nodes', nodeId);
  // The node may have left or been removed while its status report was in flight.
  if (node === undefined || node.hasLeft === true) return;
  if (changesNodeRecord(node, report))
    draft.save('nodes', { ...described(node, report), updatedAtMs: nowMs });
  if (hasOtherContainers(draft, nodeId, report)) {
    const { labelled: containers = [] } = report;
    const refusals = draft.find('labelled', nodeId)?.refusals ?? [];
    draft.save('labelled', { id: nodeId, containers, refusals });
  }
  if (report.leases !== undefined) {
    const listed = new Set(report.leases);
    releaseLeases(draft, nodeId, (leaseId) => listed.has(leaseId) || claimed.has(leaseId));
  }
  for (const status of report.tasks) applyTaskStatus(draft, nodeId, status, nowMs);
}

/** Stores the address at which a node restarts, so that the leader probes the host there. */
export function applyRestart(
  draft: Draft,
  nodeId: string,
  notice: RestartNotice,
  nowMs: number,
): void {
  const node = draft.find('nodes', nodeId);
  if (node === undefined) return;
  const { advertiseAddress } = addressFields(node, notice);
  if (advertiseAddress !== node.advertiseAddress)
    draft.save('nodes', { ...node, advertiseAddress, updatedAtMs: nowMs });
}

/** Checks whether a report may change the state. Most heartbeats need no write. */
export function hasChanges(view: StateView, node: NodeRecord, report: StatusReport): boolean {
  return (
    report.leases !== undefined || // Address leases that the report omits may need releasing.
    report.tasks.length > 0 ||
    !isPresent(node) ||
    changesNodeRecord(node, report) ||
    hasOtherContainers(view, node.id, report)
  );
}

function hasOtherContainers(view: StateView, nodeId: string, { labelled }: StatusReport): boolean {
  if (labelled === undefined) return false;
  const known = view.find('labelled', nodeId)?.containers ?? [];
  return !isSameJson(known, labelled);
}

/** Ignores a change between IPv4 and IPv6, because all nodes must use one family. */
function addressFields(
  { advertiseAddress, isAddressMissing }: NodeRecord,
  { advertised }: Pick<StatusReport, 'advertised'>,
): Pick<NodeRecord, 'advertiseAddress' | 'isAddressMissing'> {
  const isUsable =
    advertised !== undefined &&
    isSameFamily(parseIp(advertised.address), parseIp(advertiseAddress));
  const address = isUsable ? formatIp(parseIp(advertised.address)) : advertiseAddress;
  const isMissing = isUsable ? advertised.isMissing : isAddressMissing === true;
  return { advertiseAddress: address, ...(isMissing ? { isAddressMissing: true } : {}) };
}

/** Returns a node's stored record, updated with the values from the node's status report. */
function described(node: NodeRecord, report: StatusReport): NodeRecord {
  const {
    gossipKeys: _keys,
    awaited: _awaited,
    isAddressMissing: _missing,
    managerState: _state,
    clockOffsetMs: _offset,
    ...rest
  } = node;
  const { portConflicts, gossipKeys, managerState, clockOffsetMs } = report;
  return {
    ...rest,
    description: descriptionOf(node, report),
    portConflicts,
    ...addressFields(node, report),
    ...(gossipKeys !== undefined && { gossipKeys }),
    ...(managerState !== undefined && { managerState }),
    ...(clockOffsetMs !== undefined && { clockOffsetMs }),
  };
}

/**
 * Returns the node's description. An agent that has just started does not know its subnets yet. The
 * labels of an absent engine stay, because their loss would evict the tasks that need them. So do
 * the facts of a sick one.
 */
function descriptionOf(node: NodeRecord, report: StatusReport): NodeRecord['description'] {
  const { hostSubnets = node.description.hostSubnets, ...rest } =
    report.description ?? node.description;
  const isEngineAway =
    rest.engine === undefined &&
    [rest, node.description].some((one) => one.engine ?? hasSickEngine(one));
  const engine = hasSickEngine(rest) && node.description.engine;
  const kept = isEngineAway && { labels: { ...node.description.labels, ...rest.labels } };
  return { ...(engine && { engine }), ...rest, ...kept, ...(hostSubnets && { hostSubnets }) };
}

function changesNodeRecord(node: NodeRecord, report: StatusReport): boolean {
  const { portConflicts, gossipKeys } = report;
  const { advertiseAddress, isAddressMissing } = addressFields(node, report);
  return (
    node.awaited !== undefined ||
    report.managerState !== node.managerState ||
    report.clockOffsetMs !== node.clockOffsetMs ||
    advertiseAddress !== node.advertiseAddress ||
    isAddressMissing !== node.isAddressMissing ||
    !isSameJson(gossipKeys, node.gossipKeys) ||
    !isSameJson(descriptionOf(node, report), node.description) ||
    !isSameJson(portConflicts, node.portConflicts)
  );
}

function applyTaskStatus(
  draft: Draft,
  nodeId: string,
  report: TaskStatusReport,
  nowMs: number,
): void {
  const task = draft.find('tasks', report.taskId);
  if (task === undefined || task.nodeId !== nodeId || !advances(task, report)) return;
  const status: Omit<TaskStatus, 'appliedAtMs'> = {
    state: report.state,
    message: report.message,
    ...(report.error === undefined ? {} : { err: report.error }),
    ...(report.isNodeFault && { isNodeFault: true }),
    timestampMs: report.timestampMs,
    ...(report.pid === undefined ? {} : { pid: report.pid }),
    ...(report.exitCode === undefined ? {} : { exitCode: report.exitCode }),
    ...(report.containerId === undefined ? {} : { containerId: report.containerId }),
    ...(report.ports === undefined ? {} : { ports: report.ports }),
    ...(report.remoteVolumes === undefined ? {} : { remoteVolumes: report.remoteVolumes }),
  };
  const updated = withReportedStatus(task, status, nowMs);
  if (isFinished(report.state)) finishTask(draft, updated);
  else draft.save('tasks', updated);
}

function advances(task: TaskRecord, report: TaskStatusReport): boolean {
  const { status } = task;
  const step = stateOrder(report.state) - stateOrder(status.state);
  if (step !== 0) return step > 0 && !isFinished(status.state);
  return (
    status.message !== report.message ||
    status.err !== report.error ||
    status.pid !== report.pid ||
    status.exitCode !== report.exitCode ||
    status.containerId !== report.containerId ||
    !isSameJson(status.ports, report.ports)
  );
}
