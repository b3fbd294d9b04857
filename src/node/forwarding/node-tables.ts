import { isDeepStrictEqual } from 'node:util';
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
  readonly transport: Pick<UnderlayTransport, 'dataPlane' | 'paths' | 'site' | 'slots'>;
  readonly peers: Pick<ClusterGossip, 'view' | 'applyTimes'>;
  readonly known: Pick<AssignmentCache, 'networks' | 'services' | 'current'>;
  readonly taskPorts: () => readonly TaskPort[];
}

/** Services and ports to balance until the node knows which tasks run locally. */
const NOTHING = { services: [], taskPorts: [] };

/** Maximum cost of a batch, in endpoint changes. A thread forwards nothing meanwhile. */
const BATCH_COST_MAX = 1_000;

/** Cost of a service without its backends: a scan of the flows and a new Maglev table. */
const SERVICE_COST = 200;

type SyncedPlane = Pick<DataPlane, 'apply' | 'notify' | 'isServing'>;

/** Keeps the packet threads and the path monitor in sync with assignments and gossip. */
export class NodeTables {
  readonly slots: PeerSlots;
  readonly rules: NodeRules;
  readonly #deps: NodeTablesDeps;
  readonly #desired: DesiredTables;
  readonly #sync: TableSync;
  /** Version number of the list of peer VTEPs that the path MTU monitor last received. */
  #followedVteps = 0;
  #isBalancing = false;
  #sameSite: ReadonlySet<string> = new Set();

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

  /** Makes the next {@link define} follow the routes to the peers. */
  routesChanged(): void {
    const { sameSite } = this.#deps.transport.site;
    if (!isDeepStrictEqual(sameSite, this.#sameSite)) this.#sameSite = sameSite;
    this.#followedVteps = -1;
  }

  /** Resolves once the threads have the assignments. Rejects for an invalid address or VNI. */
  async define(): Promise<void> {
    const { networks, services, current } = this.#deps.known;
    const balanced = this.#isBalancing ? { services, taskPorts: this.#deps.taskPorts() } : NOTHING;
    const nodes = current?.nodes ?? [];
    this.#desired.define({ networks, nodes, sameSite: this.#sameSite, ...balanced });
    await this.apply();
  }

  /** Sends the gossiped changes to the data plane. May resolve before they take effect. */
  follow(): Promise<void> {
    const { view, applyTimes } = this.#deps.peers;
    if (this.#followedVteps !== view.vtepsVersion) return this.apply();
    return applyTimes.during(() => this.#sync.send());
  }

  /** Waits until the threads have the current announcements. Then probes new VTEPs. */
  async apply(): Promise<void> {
    const { transport, peers } = this.#deps;
    const { view, applyTimes } = peers;
    await applyTimes.during(() => this.#sync.sync());
    if (this.#followedVteps === view.vtepsVersion) return;
    this.#followedVteps = view.vtepsVersion;
    const { paths, site } = transport;
    paths.follow([...view.vteps()].map((vtep) => ({ ...vtep, ...site.routeTo(vtep.address) })));
  }
}

/**
 * Sender of table changes. Coalesces those that arrive during an update, and splits a large update
 * into batches, between which forwarding continues.
 */
export class TableSync {
  readonly #dataPlane: SyncedPlane;
  readonly #log: Log;
  readonly #changes: () => readonly DataPlaneCommand[];
  /** Promise of the latest forwarding table update, which may already have finished. */
  #run: Promise<void> = Promise.resolve();
  /** True while an update runs and will still check for further changes. */
  #isRunning = false;
  #isRerunNeeded = false;
  /** Estimated cost of the changes that the packet threads have not acknowledged. */
  #unacknowledgedCost = 0;

  /** @param changes - Returns the commands since its last call, in execution order. */
  constructor(dataPlane: SyncedPlane, log: Log, changes: () => readonly DataPlaneCommand[]) {
    this.#dataPlane = dataPlane;
    this.#log = log;
    this.#changes = changes;
  }

  /** Waits until the tables are current. Logs and skips a rejected command, to block no other. */
  async sync(): Promise<void> {
    if (this.#isRunning) this.#isRerunNeeded = true;
    else this.#run = this.#applyUntilCurrent(this.#changes());
    await this.#run;
  }

  /** Waits only if the unacknowledged changes exceed {@link BATCH_COST_MAX}. */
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
      // Clear in the same tick as the last check, or a later caller would wait for a finished
      // update, and its changes would be lost.
      this.#isRunning = false;
    }
  }

  async #applyChanges(changes: readonly DataPlaneCommand[]): Promise<void> {
    if (changes.length === 0 && this.#unacknowledgedCost === 0) return;
    this.#unacknowledgedCost = 0;
    const isBatched = this.#dataPlane.isServing && changes.length > 0;
    for (const batch of isBatched ? batches(changes) : [changes]) {
      // Commands are idempotent, so a failed batch can be retried one by one.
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

/** Splits at {@link BATCH_COST_MAX}. A single change above the limit gets its own batch. */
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
