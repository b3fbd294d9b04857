import { isSameJson } from '../../../core/json-values.ts';
import type { Loop } from '../../../core/scope.ts';
import { waitsForVolumes } from '../../../manager/objects/task-volumes.ts';
import type { ReconcilePass } from '../../../manager/orchestration/reconcile-pass.ts';
import type { PartWork, TermContext } from '../../../manager/orchestration/term.ts';
import { VolumeLedger } from '../../../manager/orchestration/volume-ledger.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import { CLUSTER_KEY } from '../../../manager/state/record-keys.ts';
import type { NodeRecord } from '../../../manager/state/records.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import {
  NO_VOLUMES,
  type VolumeReport,
  type VolumeUse,
} from '../../../protocol/messages/volume-reports.ts';
import type { StatusReport } from '../../../protocol/session-protocol.ts';

/** Maximum number of removed nodes whose uses of volumes are kept. */
const REMOVED_DISKS_MAX = 32;

/**
 * Corrects the records of volumes by the nodes' reports. A manager cannot tell that it has started
 * from a snapshot, so every term asks all nodes before it places a task with a local volume.
 */
export class DiskReports implements PartWork {
  readonly #term: TermContext;
  readonly #storing: Loop;
  /** IDs of the nodes that have reported in this term. BOUNDED by the nodes. */
  readonly #heard = new Set<string>();
  /** Reports that are not durable yet, by node ID. BOUNDED by the nodes. */
  readonly #unstored = new Map<string, VolumeReport>();

  constructor(term: TermContext) {
    this.#term = term;
    this.#storing = term.scope.loop('store the volumes of nodes', () => this.#store());
  }

  reported(nodeId: string, { description, volumes }: StatusReport): void {
    if (description === undefined) return;
    this.#heard.add(nodeId);
    const stored = this.#term.state.find('disks', nodeId);
    // After a downgrade, nobody watches the disk. The uses stay, so that they never count twice.
    const report = volumes ?? (stored && { ...NO_VOLUMES, uses: stored.uses });
    if (report === undefined) return;
    this.#unstored.set(nodeId, report);
    this.#storing.wake();
  }

  beforeTasks(draft: Draft, pass: ReconcilePass): void {
    storeReports(draft, this.#unstored, pass.nowMs);
    for (const id of this.#heard) if (draft.peek('nodes', id) === undefined) this.#heard.delete(id);
    trimRemoved(draft);
    const silent = [...draft.all('nodes')].filter(
      ({ id, hasLeft }) => !this.#heard.has(id) && !hasLeft && draft.peek('disks', id),
    );
    if (silent.length === 0) return;
    // A host that has joined again reports under its new ID.
    const hosts = new Set(
      Array.from(this.#heard, (id) => draft.peek('nodes', id)?.advertiseAddress),
    );
    for (const node of silent.filter(({ advertiseAddress }) => !hosts.has(advertiseAddress))) {
      (isAwaited(draft, node) ? pass.unreported : pass.passedOver).push(node);
    }
  }

  async #store(): Promise<void> {
    const { writer, clock } = this.#term;
    const stored = await writer.write((draft) => {
      storeReports(draft, this.#unstored, clock.epochMs());
      return [...this.#unstored];
    });
    for (const [id, report] of stored) {
      if (this.#unstored.get(id) === report) this.#unstored.delete(id);
    }
  }
}

/** Counts a node that is down only after a restore. Otherwise, each lost leader would stop all starts. */
function isAwaited(view: StateView, { state, awaited }: NodeRecord): boolean {
  const cluster = view.get(CLUSTER_KEY);
  const isRestored = awaited !== undefined && cluster?.recovery?.kind === 'restore';
  return state !== 'down' || (isRestored && waitsForVolumes(cluster));
}

/** Passes only the new uses to the ledger, so that a report does not undo a release. */
function storeReports(
  draft: Draft,
  reports: ReadonlyMap<string, VolumeReport>,
  nowMs: number,
): void {
  let ledger: VolumeLedger | undefined;
  for (const [id, report] of reports) {
    const node = draft.find('nodes', id);
    const before = draft.find('disks', id);
    if (node === undefined || isSameJson(before, { id, ...report })) continue;
    const earlier = before?.uses ?? usesOfSlots(draft);
    draft.save('disks', { id, ...report });
    ledger ??= new VolumeLedger(draft, new Map(), nowMs);
    const known = new Set(earlier.map((use) => `${use.id} ${use.taskId}`));
    for (const use of report.uses.filter((one) => !known.has(`${one.id} ${one.taskId}`))) {
      const volume = report.named.find((one) => one.id === use.id);
      if (volume !== undefined) ledger.observe(node, use, volume.name);
    }
    for (const one of report.named)
      if (one.createdAtMs === undefined) ledger.observeLoss(one.id, id);
  }
}

/** Lists the known uses of all nodes, because a new node may be a host that has joined again. */
function usesOfSlots(view: StateView): VolumeUse[] {
  return [...view.all('disks')].flatMap(({ uses }) =>
    uses.filter(({ slot }) => slot !== undefined),
  );
}

/** Reduces the reports of removed nodes to their uses, and drops the oldest. */
function trimRemoved(draft: Draft): void {
  const removed = [...draft.all('disks')].filter(({ id }) => !draft.peek('nodes', id));
  removed.sort((a, b) => (b.uses.at(-1)?.boundAtMs ?? 0) - (a.uses.at(-1)?.boundAtMs ?? 0));
  for (const [rank, { id, named, images, uses }] of removed.entries()) {
    if (uses.length === 0 || rank >= REMOVED_DISKS_MAX) draft.drop('disks', id);
    else if (named.length + images.length > 0) draft.save('disks', { id, ...NO_VOLUMES, uses });
  }
}
