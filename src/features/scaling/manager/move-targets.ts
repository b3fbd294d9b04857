import { backoffMs } from '../../../core/backoff.ts';
import { isPresent } from '../../../manager/objects/node-absence.ts';
import { hasFeature } from '../../../manager/objects/node-features.ts';
import { isUnreachable } from '../../../manager/objects/node-reach.ts';
import { availabilityOf } from '../../../manager/objects/node-shutdown.ts';
import { commonOffsetMs, conditionsOf } from '../../../manager/objects/sick-nodes.ts';
import type { NodeRecord } from '../../../manager/state/records.ts';

/** Time for which a node must be ready and active before it gets moved tasks. */
const STABLE_MS = 30_000;
/** Pause after a task of a service has failed on a node. */
const RETRY_MS = 60_000;
/** Maximum of both times, which double with each further failure. */
const WAIT_MS_MAX = 30 * 60_000;
/** Time without a failure after which the earlier failures no longer count. */
const FORGET_MS = 2 * WAIT_MS_MAX;

interface Failures {
  readonly count: number;
  readonly lastAtMs: number;
}

interface Target {
  /** Start of the time in which the node is usable. Undefined while it is not. */
  usableSinceMs: number | undefined;
  isDown: boolean;
  outages: Failures | undefined;
  /** Failed tasks by service ID. BOUNDED by the services that failed within {@link FORGET_MS}. */
  readonly failures: Map<string, Failures>;
}

/** Nodes that rebalancing can trust, by the monotonic clock. To a new leader, all are new. */
export class MoveTargets {
  /** Entries by node ID. BOUNDED by the number of nodes. */
  #targets: ReadonlyMap<string, Target> = new Map();

  observe(nodes: Iterable<NodeRecord>, nowMs: number): void {
    const targets = new Map<string, Target>();
    const all = [...nodes];
    const commonMs = commonOffsetMs(all);
    for (const node of all) {
      const isDown = node.state === 'down';
      const target: Target = this.#targets.get(node.id) ?? {
        usableSinceMs: undefined,
        isDown,
        outages: undefined,
        failures: new Map(),
      };
      if (isDown && !target.isDown) target.outages = withFailure(target.outages, nowMs);
      target.isDown = isDown;
      target.usableSinceMs = isUsable(node, commonMs) ? (target.usableSinceMs ?? nowMs) : undefined;
      targets.set(node.id, target);
    }
    this.#targets = targets;
  }

  taskFailed(serviceId: string, nodeId: string, nowMs: number): void {
    const failures = this.#targets.get(nodeId)?.failures;
    if (failures === undefined) return;
    for (const [id, { lastAtMs }] of failures)
      if (nowMs - lastAtMs > FORGET_MS) failures.delete(id);
    failures.set(serviceId, withFailure(failures.get(serviceId), nowMs));
  }

  /** Returns the time from which a node may get a task of a service. Infinite if none is known. */
  opensAtMs(serviceId: string, nodeId: string): number {
    const target = this.#targets.get(nodeId);
    if (target?.usableSinceMs === undefined) return Number.POSITIVE_INFINITY;
    const { usableSinceMs, outages } = target;
    const isRecent = outages !== undefined && usableSinceMs - outages.lastAtMs <= FORGET_MS;
    const stableAtMs = usableSinceMs + waitMs(STABLE_MS, isRecent ? outages.count : 1);
    const failures = target.failures.get(serviceId);
    if (failures === undefined) return stableAtMs;
    return Math.max(stableAtMs, failures.lastAtMs + waitMs(RETRY_MS, failures.count));
  }
}

/** Checks whether a node takes tasks. An older node would never report that a new task serves. */
function isUsable(node: NodeRecord, commonMs: number): boolean {
  const { isAddressMissing, description } = node;
  const takesTasks =
    isPresent(node) && availabilityOf(node) === 'active' && isAddressMissing !== true;
  const isSound = !isUnreachable(node) && conditionsOf(node, commonMs).length === 0;
  return takesTasks && isSound && hasFeature(description, 'balancing');
}

function withFailure(before: Failures | undefined, nowMs: number): Failures {
  const isRecent = before !== undefined && nowMs - before.lastAtMs <= FORGET_MS;
  return { count: isRecent ? before.count + 1 : 1, lastAtMs: nowMs };
}

function waitMs(firstMs: number, failures: number): number {
  return backoffMs([firstMs, WAIT_MS_MAX], failures);
}
