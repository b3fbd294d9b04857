import type { Log } from '../../core/capabilities.ts';
import type { DataPlaneCommand } from '../../dataplane/commands.ts';
import type { DataPlane } from '../../dataplane/data-plane.ts';
import type { AssignmentCache } from '../files/assignment-cache.ts';
import type { ClusterGossip } from '../gossip/cluster-gossip.ts';
import type { PeerSlots } from '../underlay/peer-slots.ts';
import type { UnderlayTransport } from '../underlay/underlay.ts';
import { DesiredTables } from './desired-tables.ts';
import { NodeRules } from './node-rules.ts';
import type { TaskPort } from './task-ports.ts';

export interface NodeTablesDeps {
  readonly log: Log;
  readonly transport: Pick<UnderlayTransport, 'dataPlane' | 'paths' | 'slots'>;
  readonly peers: Pick<ClusterGossip, 'view' | 'applyTimes'>;
  readonly known: Pick<AssignmentCache, 'networks' | 'services' | 'current'>;
  /** Returns the ports that this host publishes in host mode. */
  readonly taskPorts: () => readonly TaskPort[];
}

/**
 * Empty lists of services and ports to load-balance, used until the node knows which tasks run
 * locally.
 */
const NOTHING = { services: [], taskPorts: [] };

/**
 * Maximum cost of one batch of forwarding table changes, where one endpoint change costs 1. A
 * packet thread forwards nothing while it applies a batch.
 */
const BATCH_COST_MAX = 1_000;

/**
 * Estimated cost of updating one service in the data plane, where one endpoint change costs 1.
 * Covers a scan of the flow table and a rebuild of the Maglev table. The service's backends add to
 * this cost.
 */
const SERVICE_COST = 200;

/** Subset of the data plane that accepts forwarding table changes. */
type SyncedPlane = Pick<DataPlane, 'apply' | 'notify' | 'isServing'>;

/**
 * Forwarding tables of a node. Keeps the packet threads in sync with the assigned networks and
 * services, and with the gossiped endpoints. Also passes the peers' VTEPs to the path MTU monitor.
 */
export class NodeTables {
  /** Index of each peer in the data plane's traffic counters. */
  readonly slots: PeerSlots;
  readonly rules: NodeRules;
  readonly #deps: NodeTablesDeps;
  readonly #desired: DesiredTables;
  readonly #sync: TableSync;
  /** Version number of the list of peer VTEPs that the path MTU monitor last received. */
  #followedVteps = 0;
  #isBalancing = false;

  constructor(deps: NodeTablesDeps) {
    const { log, transport, peers } = deps;
    this.#deps = deps;
    const { dataPlane } = transport;
    this.slots = transport.slots;
    this.#desired = new DesiredTables(peers.view, (vteps) => this.slots.place(vteps));
    this.rules = new NodeRules(deps.known, peers.view);
    // Rules come first, so that no new network or VIP is usable before its rules apply.
    this.#sync = new TableSync(dataPlane, log, () => [
      ...this.rules.changes(),
      ...this.#desired.changes(),
    ]);
  }

  /** True once load balancing of services has started. */
  get isBalancing(): boolean {
    return this.#isBalancing;
  }

  /**
   * Starts load balancing, and resolves once the packet threads have the services' backends. After
   * an agent restart, call this method only once all tasks are restored. A backend list without
   * these tasks would break their open flows.
   */
  async balance(): Promise<void> {
    this.#isBalancing = true;
    await this.define();
  }

  /**
   * Updates the forwarding tables from this node's current networks, services and host-mode
   * published ports. Resolves once the packet threads have applied the update.
   *
   * @throws {RangeError} if an assigned address or VNI is invalid
   */
  async define(): Promise<void> {
    const { networks, services, current } = this.#deps.known;
    const balanced = this.#isBalancing ? { services, taskPorts: this.#deps.taskPorts() } : NOTHING;
    this.#desired.define({ networks, nodes: current?.nodes ?? [], ...balanced });
    await this.apply();
  }

  /**
   * Sends the latest gossiped endpoint changes to the data plane. May resolve before the changes
   * take effect.
   */
  follow(): Promise<void> {
    const { view, applyTimes } = this.#deps.peers;
    if (this.#followedVteps !== view.vtepsVersion) return this.apply();
    return applyTimes.during(() => this.#sync.send());
  }

  /**
   * Updates the forwarding tables from the current announcements, and waits until the packet
   * threads have applied them. Then starts probing the paths to new VTEPs.
   */
  async apply(): Promise<void> {
    const { transport, peers } = this.#deps;
    const { view, applyTimes } = peers;
    await applyTimes.during(() => this.#sync.sync());
    if (this.#followedVteps === view.vtepsVersion) return;
    this.#followedVteps = view.vtepsVersion;
    transport.paths.follow([...view.vteps()]);
  }
}

/**
 * Synchronizer that keeps the forwarding tables in the desired state. Coalesces changes that arrive
 * during an update into one further update. Splits a large update into batches, so that packet
 * forwarding continues between batches.
 */
export class TableSync {
  readonly #dataPlane: SyncedPlane;
  readonly #log: Log;
  readonly #changes: () => readonly DataPlaneCommand[];
  /** Promise of the latest forwarding table update, which may already have finished. */
  #run: Promise<void> = Promise.resolve();
  /**
   * True while an update of the forwarding tables is in progress and will still check for further
   * changes.
   */
  #isRunning = false;
  #isRerunNeeded = false;
  /**
   * Estimated processing cost of the forwarding table changes that the packet threads have not yet
   * acknowledged.
   */
  #unacknowledgedCost = 0;

  /**
   * @param changes - Returns the data plane commands for all forwarding table changes since its
   *   last call, in execution order.
   */
  constructor(dataPlane: SyncedPlane, log: Log, changes: () => readonly DataPlaneCommand[]) {
    this.#dataPlane = dataPlane;
    this.#log = log;
    this.#changes = changes;
  }

  /**
   * Waits until the forwarding tables match the current desired state, or a newer state. Logs and
   * skips commands that the data plane rejects, so one bad entry cannot block the others.
   */
  async sync(): Promise<void> {
    if (this.#isRunning) this.#isRerunNeeded = true;
    else this.#run = this.#applyUntilCurrent(this.#changes());
    await this.#run;
  }

  /**
   * Sends the forwarding table changes to the packet threads, and may resolve before they take
   * effect. Waits for an acknowledgment only if the unacknowledged changes exceed
   * {@link BATCH_COST_MAX}.
   */
  async send(): Promise<void> {
    if (this.#isRunning) return await this.sync();
    const changes = this.#changes();
    const cost = changes.reduce((sum, change) => sum + costOf(change), this.#unacknowledgedCost);
    if (cost > BATCH_COST_MAX) {
      this.#run = this.#applyUntilCurrent(changes);
      await this.#run;
    } else if (changes.length > 0) {
      this.#unacknowledgedCost = cost;
      this.#dataPlane.notify(changes);
    }
  }

  async #applyUntilCurrent(first: readonly DataPlaneCommand[]): Promise<void> {
    this.#isRunning = true;
    try {
      await this.#applyChanges(first);
      while (this.#isRerunNeeded) {
        this.#isRerunNeeded = false;
        await this.#applyChanges(this.#changes());
      }
    } finally {
      // Clear `#isRunning` in the same event loop tick as the last check for forwarding table
      // changes. A later caller would otherwise wait for an update that has already finished, and
      // its changes would not be applied.
      this.#isRunning = false;
    }
  }

  async #applyChanges(changes: readonly DataPlaneCommand[]): Promise<void> {
    if (changes.length === 0 && this.#unacknowledgedCost === 0) return;
    this.#unacknowledgedCost = 0;
    const isBatched = this.#dataPlane.isServing && changes.length > 0;
    for (const batch of isBatched ? batches(changes) : [changes]) {
      // Data plane commands are idempotent, so a failed batch can safely be retried one command at
      // a time.
      await this.#dataPlane.apply(batch).catch(() => this.#applyEach(batch));
    }
    this.#log.debug({ changes: changes.length }, 'tables changed');
  }

  async #applyEach(batch: readonly DataPlaneCommand[]): Promise<void> {
    const errors: unknown[] = [];
    for (const command of batch) {
      await this.#dataPlane.apply([command]).catch((error: unknown) => errors.push(error));
    }
    const error = String(errors[0]);
    this.#log.error({ refused: errors.length, error }, 'the data plane refused table entries');
  }
}

/**
 * Splits forwarding table changes into batches that cost at most {@link BATCH_COST_MAX}. A single
 * change above the limit gets its own batch.
 */
export function* batches(
  changes: readonly DataPlaneCommand[],
): Generator<readonly DataPlaneCommand[]> {
  let start = 0;
  let cost = 0;
  for (const [index, change] of changes.entries()) {
    const added = costOf(change);
    if (cost + added > BATCH_COST_MAX && index > start) {
      yield changes.slice(start, index);
      start = index;
      cost = 0;
    }
    cost += added;
  }
  if (start < changes.length) yield changes.slice(start);
}

function costOf(change: DataPlaneCommand): number {
  return change.kind === 'setService' ? SERVICE_COST + change.service.backends.length : 1;
}
