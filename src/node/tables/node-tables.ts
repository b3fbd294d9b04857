import type { Log } from '../../core/capabilities.ts';
import type { DataPlaneCommand } from '../../dataplane/commands.ts';
import type { DataPlane } from '../../dataplane/data-plane.ts';
import type { AssignmentCache } from '../files/assignment-cache.ts';
import type { ClusterGossip } from './cluster-gossip.ts';
import { DesiredTables } from './desired-tables.ts';
import type { PeerSlots } from './peer-slots.ts';
import type { TaskPort } from './task-ports.ts';
import type { UnderlayTransport } from './underlay.ts';

/** What {@link NodeTables} work with. */
export interface NodeTablesDeps {
  readonly log: Log;
  readonly tunnels: Pick<UnderlayTransport, 'dataPlane' | 'paths' | 'slots'>;
  readonly peers: Pick<ClusterGossip, 'view' | 'applyTimes'>;
  readonly known: Pick<AssignmentCache, 'networks' | 'services'>;
  /** Ports of this host that lead to one of its tasks. */
  readonly taskPorts: () => readonly TaskPort[];
}

/** What is balanced before it is known which tasks run here. */
const NOTHING = { services: [], taskPorts: [] };

/**
 * What the packet threads of a node go by: keeps it as the managers and the nodes say, and follows the paths
 * to the nodes in it.
 */
export class NodeTables {
  /** Where each other node is counted. */
  readonly slots: PeerSlots;
  readonly #deps: NodeTablesDeps;
  readonly #desired: DesiredTables;
  readonly #sync: TableSync;
  /** Which VTEPs the paths lead to. */
  #followedVteps = 0;
  #isBalancing = false;

  constructor(deps: NodeTablesDeps) {
    const { log, tunnels, peers } = deps;
    this.#deps = deps;
    const { dataPlane } = tunnels;
    this.slots = tunnels.slots;
    this.#desired = new DesiredTables(peers.view, (vteps) => this.slots.place(vteps));
    this.#sync = new TableSync(dataPlane, log, () => this.#desired.changes());
  }

  /** Whether services are balanced. */
  get isBalancing(): boolean {
    return this.#isBalancing;
  }

  /**
   * Services are balanced from now on: all tasks of an earlier agent have been taken over. A table without them
   * would end the flows of tasks that never stopped. Resolves when the packet threads do so.
   */
  async balance(): Promise<void> {
    this.#isBalancing = true;
    await this.define();
  }

  /**
   * Resolves when the packet threads go by what the managers say now, and by which ports lead to tasks.
   *
   * @throws {RangeError} if an address or VNI that the manager said is none
   */
  async define(): Promise<void> {
    const { networks, services } = this.#deps.known;
    const balanced = this.#isBalancing ? { services, taskPorts: this.#deps.taskPorts() } : NOTHING;
    this.#desired.define({ networks, ...balanced });
    await this.apply();
  }

  /** Passes the nodes' announcements on to the packet threads, for a caller that does not depend on their effect. */
  follow(): Promise<void> {
    const { view, applyTimes } = this.#deps.peers;
    if (this.#followedVteps !== view.vtepsVersion) return this.apply();
    return applyTimes.during(() => this.#sync.send());
  }

  /**
   * Resolves when the packet threads go by what the nodes announce now. A path is probed as soon as they know
   * its VTEP.
   */
  async apply(): Promise<void> {
    const { tunnels, peers } = this.#deps;
    const { view, applyTimes } = peers;
    await applyTimes.during(() => this.#sync.sync());
    if (this.#followedVteps === view.vtepsVersion) return;
    this.#followedVteps = view.vtepsVersion;
    tunnels.paths.follow([...view.vteps()]);
  }
}

/** What one batch may cost a packet thread, which forwards nothing meanwhile, in endpoints. */
const BATCH_COST_MAX = 1_000;
/** Cost of a service apart from its backends: a scan of the flow table, and a Maglev table at the next flow. */
const SERVICE_COST = 200;

/** The part of the data plane that takes changes of tables. */
type SyncedPlane = Pick<DataPlane, 'apply' | 'notify' | 'isServing'>;

/**
 * Keeps the data plane's tables as they are desired. Changes that come while others are applied are
 * gathered into one step, and a step of many changes is made in batches between which packets are served.
 */
export class TableSync {
  readonly #dataPlane: SyncedPlane;
  readonly #log: Log;
  readonly #changes: () => readonly DataPlaneCommand[];
  /** The newest run, which may have ended. */
  #run: Promise<void> = Promise.resolve();
  /** Whether that run looks once more at what is wanted before it ends. */
  #isRunning = false;
  #isWanted = false;
  /** Cost of the commands that have gone out since the packet threads last answered. */
  #unansweredCost = 0;

  /** @param changes - What has become different since its last call, in the order to apply it. */
  constructor(dataPlane: SyncedPlane, log: Log, changes: () => readonly DataPlaneCommand[]) {
    this.#dataPlane = dataPlane;
    this.#log = log;
    this.#changes = changes;
  }

  /**
   * Resolves when the tables are as they were desired at this moment, or newer. What the data plane refuses
   * is logged and left out: one entry must not keep all others from it.
   */
  async sync(): Promise<void> {
    if (this.#isRunning) this.#isWanted = true;
    else this.#run = this.#applyWanted(this.#changes());
    await this.#run;
  }

  /**
   * Resolves when the packet threads have got the changes, maybe before the changes are in effect. Changes that
   * together cost less than one batch need no answer.
   */
  async send(): Promise<void> {
    if (this.#isRunning) return await this.sync();
    const changes = this.#changes();
    const cost = changes.reduce((sum, change) => sum + costOf(change), this.#unansweredCost);
    if (cost > BATCH_COST_MAX) {
      this.#run = this.#applyWanted(changes);
      await this.#run;
    } else if (changes.length > 0) {
      this.#unansweredCost = cost;
      this.#dataPlane.notify(changes);
    }
  }

  async #applyWanted(first: readonly DataPlaneCommand[]): Promise<void> {
    this.#isRunning = true;
    try {
      await this.#applyChanges(first);
      while (this.#isWanted) {
        this.#isWanted = false;
        await this.#applyChanges(this.#changes());
      }
    } finally {
      // In the same turn as the last look: who calls later would else wait for a run that is over.
      this.#isRunning = false;
    }
  }

  async #applyChanges(changes: readonly DataPlaneCommand[]): Promise<void> {
    if (changes.length === 0 && this.#unansweredCost === 0) return;
    this.#unansweredCost = 0;
    const isCut = this.#dataPlane.isServing && changes.length > 0;
    for (const batch of isCut ? batches(changes) : [changes]) {
      // To set and to remove twice does no harm.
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

/** Cuts `changes` so that no batch costs too much, unless a single change does. */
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
