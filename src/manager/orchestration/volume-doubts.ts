// Reasons to hold a task back, because the records of its volumes may differ from the disks.

import { releaseCommand } from '../../protocol/volume-advice.ts';
import { isPresent } from '../objects/node-absence.ts';
import { faultOf, isGuarded, nameOnNode } from '../objects/task-volumes.ts';
import type { StateView } from '../state/cluster-state.ts';
import { taskName } from '../state/lookup.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import { isNodeBound } from '../state/task-states.ts';
import type { ReconcilePass } from './reconcile-pass.ts';
import type { VolumeLedger } from './volume-ledger.ts';

/** Interval between passes while a task awaits a report, which need not change any record. */
const REPORT_POLL_MS = 500;

interface Inquiry {
  readonly draft: StateView;
  readonly pass: ReconcilePass;
  readonly volumes: VolumeLedger;
}

/** Returns the status of a task whose data may be on a node that has not reported yet. */
export function awaitReports(
  { pass, volumes }: Inquiry,
  task: TaskRecord,
):
  | { readonly message: string }
  | { readonly err: string; readonly doubtsVolume: true }
  | undefined {
  // A global task has its data on its own node.
  const nodes = pass.unreported.filter(({ id }) => id === (task.nodeId ?? id));
  const node = nodes.find((one) => !isPresent(one)) ?? nodes[0];
  const [name] = node === undefined ? [] : volumes.boundVolumesOf(task);
  if (node === undefined || name === undefined) return undefined;
  if (node.awaited === undefined) pass.wakeAt(pass.nowMs + REPORT_POLL_MS);
  const message = `waiting for node ${node.description.hostname}, which may have the latest data of volume ${name}`;
  if (isPresent(node)) return { message };
  return {
    err: `${message}; connect it, or if its host is lost: weft node rm --force ${node.id}`,
    doubtsVolume: true,
  };
}

/** Logs that a task was placed without the reports of some nodes. */
export function notePassedOver({ pass, volumes }: Inquiry, task: TaskRecord): void {
  if (pass.passedOver.length === 0 || isNodeBound(task)) return;
  if (volumes.boundVolumesOf(task).length === 0) return;
  const nodes = pass.passedOver.map(({ description }) => description.hostname).join(', ');
  const message = "if this state is from a snapshot, a down node may have a task's latest volume";
  pass.notices.push({ message, fields: { task: taskName(task), nodes }, isWarning: true });
}

/** Returns the error of a task whose volumes on `node` are not the ones that hold its data. */
export function checkCopies(
  { draft, volumes }: Inquiry,
  task: TaskRecord,
  { id: nodeId, description: { hostname } }: NodeRecord,
): string | undefined {
  const faults = [...new Set(volumes.boundVolumesOf(task))].flatMap((id) => {
    const copy = volumes.copyOn(id, nodeId);
    const fault = copy && faultOf(draft, id, copy);
    if (copy === undefined || !isGuarded(draft, copy) || fault === undefined) return [];
    const what = fault === 'missing' ? 'is missing' : 'was deleted and created again';
    return { id, name: nameOnNode(id, copy), what };
  });
  if (faults.length === 0) return undefined;
  const reason = faults
    .map(({ name, what }) => `volume ${name} ${what} on node ${hostname}`)
    .join('; ');
  const names = faults.map(({ name }) => name);
  const holders = faults.flatMap(({ id }) => volumes.copiesOf(id));
  return `${reason}; restore the data there if you need it, then: ${releaseCommand(names, { nodeId, hostname }, holders)}`;
}
