import type { Log } from '../../core/capabilities.ts';
import type { AssignmentCache } from '../files/assignment-cache.ts';
import type { ClusterGossip } from './cluster-gossip.ts';
import { DesiredTables } from './desired-tables.ts';
import type { PeerSlots } from './peer-slots.ts';
import { TableSync } from './table-sync.ts';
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
