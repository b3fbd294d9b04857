import type { Scope } from '../core/scope.ts';
import { tolerateDamage } from '../io/file-error.ts';
import { LEGACY_GOSSIP_SETTINGS } from '../protocol/release-0.1.0-gossip.ts';
import type { AssignmentSet } from '../protocol/session-protocol.ts';
import { NewestOnly } from './common/newest-only.ts';
import type { Feature } from './feature.ts';
import { AssignmentCache } from './files/assignment-cache.ts';
import { HOST_DEVICE } from './host-network/host-interface.ts';
import { fastPathPart } from './host-network/host-parts.ts';
import { Node, type NodeResources } from './node.ts';
import type { NodeDeps, NodeOptions } from './node-options.ts';
import { withKeptAccess, withKeptBans, withKeptEncryption } from './session/kept-access.ts';
import { plaintextWarning } from './underlay/plaintext-warning.ts';
import { UnderlayTransport } from './underlay/underlay.ts';

/** Order of a node's steps: its start, each set of assignments, its stop and its leave. */
export class NodeLifecycle {
  readonly node: Node;
  readonly #assignments: NewestOnly<AssignmentSet>;
  /** Owner of the reconciler's checks of the fast path. */
  readonly #fastPathWatch: Scope;
  /** Restoration that has waited for the leader's assignments. True if it has succeeded. */
  #lateRestore: Promise<boolean> | undefined;

  private constructor(
    deps: NodeDeps,
    options: NodeOptions,
    resources: Omit<NodeResources, 'assigned'>,
    features: readonly Feature[],
  ) {
    const { scope } = deps;
    const assigned = (assignments: AssignmentSet) => this.assign(assignments);
    const node = new Node(deps, options, { ...resources, assigned });
    this.node = node;
    this.#assignments = new NewestOnly((newest) =>
      node.inTurn('assignments', () => this.#assigned(newest())),
    );
    for (const feature of features) node.features.add(feature, feature.create(node, scope.child()));
    // These close first, from the bottom up, so that nothing calls a feature that has closed.
    scope.own(node.queries);
    scope.own(node.tasks);
    scope.defer(deps.reconciler.add(node.ports.hostPart));
    this.#fastPathWatch = scope.child();
    scope.defer(() => node.publishedPorts.endWatch());
    scope.defer(() => node.work.idle);
    scope.own(node.session);
  }

  /**
   * Starts a node, and adopts the tasks that kept running across an agent restart. Does not connect
   * to the leader yet.
   *
   * @throws {Error} if a port is in use or a file is unusable; all started parts then stop
   */
  static async start(
    deps: NodeDeps,
    options: NodeOptions,
    features: readonly Feature[],
  ): Promise<NodeLifecycle> {
    const { identity } = options;
    const { scope, random, io, onFailure } = deps;
    let started: NodeLifecycle | undefined;
    const onPortGone = (portId: number): void => {
      if (started !== undefined) started.#portGone(portId);
    };
    const transport = await UnderlayTransport.open(
      { scope, random, io, onFailure, onPortGone },
      options,
    ).catch(async (error: unknown) => {
      await io.close();
      throw error;
    });
    const known = new AssignmentCache(options.assignmentFile);
    const cached = await known.read().catch(() => undefined);
    // The settings that the leader sent last are newer than those of the join.
    const settings = cached?.gossip ?? identity.gossip ?? LEGACY_GOSSIP_SETTINGS;
    const resources = { known, transport, settings };
    started = new NodeLifecycle(deps, options, resources, features);
    try {
      await started.#begin();
      return started;
    } catch (error) {
      await transport.fastPath.abandon();
      await started.close();
      throw error;
    }
  }

  /** Queues assignments of the leader. They replace any that still wait. */
  assign(assignments: AssignmentSet): void {
    const { known, deps } = this.node;
    if (known.isLost) {
      known.isLost = false;
      this.#lateRestore = this.#restoreLate(assignments).catch((error: Error) => {
        deps.onFailure(error);
        return false;
      });
    }
    if (this.#lateRestore === undefined) this.#assignments.offer(assignments);
    else void this.#lateRestore.then((isDone) => isDone && this.#assignments.offer(assignments));
  }

  /** Stops the node. Tasks keep running and keep their interfaces, for the next agent to adopt. */
  async close(): Promise<void> {
    try {
      await this.#stopWaiting();
      await this.node.features.handOver();
    } finally {
      await this.node.scope.close();
    }
  }

  /** Stops all tasks, and removes this host from the cluster's data plane. */
  async leave(): Promise<void> {
    const { node } = this;
    await this.#stopWaiting();
    if (node.known.isLost) await this.#restore(undefined); // Only adopted tasks can be stopped.
    await node.features.handOver();
    await node.session.close();
    await node.tasks.removeAll();
    for (const one of node.features.all.toReversed()) await one.leave?.();
    await node.leader.leases.remove();
    await node.work.idle;
    await node.tasks.forget();
    await node.queries.close();
    await node.peers.leave();
    await this.#fastPathWatch.close(); // It would take the restored settings for damage.
    await node.publishedPorts.remove();
    await node.fastPath.remove();
    await node.known.removeFile();
    await node.scope.close();
    await node.transport.site.removeFile();
    await node.deps.io.host.fdStore.end();
    await node.deps.io.dataPlane.removeTables();
  }

  /** Lets a late restoration finish, or keeps it from beginning. */
  async #stopWaiting(): Promise<void> {
    if (this.node.known.isLost) await this.node.session.close();
    await this.#lateRestore;
  }

  /**
   * Restores the node, unless its assignments are lost. Without their networks and rules, it would
   * end its tasks or expose them. It then leaves the host as it is, until the leader answers.
   */
  async #begin(): Promise<void> {
    const { scope, gossip, transport, tasks, leader, known, view, claim, features } = this.node;
    for (const one of features.all) await one.open?.();
    await gossip.loadSaved();
    await transport.site.loadSaved();
    await tasks.loadSaved();
    await leader.leases.loadSaved();
    const cached = await known.read().catch((error: unknown) => {
      known.isLost = true;
      return tolerateDamage(scope.log, error);
    });
    // The peers' entries survive an agent restart, but neither a reboot nor a copy of the disk.
    if (cached !== undefined && [...view.vteps()].length === 0) claim.booted(cached);
    known.isLost ||= cached === undefined && (await tasks.store.hasRecords());
    if (known.isLost) scope.log.warn({}, 'the saved assignments are lost: waiting for a manager');
    else await this.#restore(cached);
  }

  async #restoreLate({ gossipKeys: _, contents: __, ...given }: AssignmentSet): Promise<true> {
    const { tasks, session } = this.node;
    await this.#restore(given);
    // The session's first report had no tasks or containers.
    for (const status of tasks.executor.statuses()) session.taskChanged(status);
    session.labelsChanged();
    return true;
  }

  /**
   * Restores the saved state while packets queue in the kernel. The endpoints come before load
   * balancing and gossip, because tables without them would break the connections of running tasks.
   */
  async #restore(cached: AssignmentSet | undefined): Promise<void> {
    const { node } = this;
    const { scope, gossip, tasks, ports, publishedPorts, fastPath } = node;
    const features = node.features.all;
    if (cached !== undefined) await this.#define(cached);
    for (const one of features) await one.loadSaved?.();
    await Promise.all([
      tasks.executor.restore(),
      ...features.map((one) => one.restore?.()),
      cached && publishedPorts.open(cached),
    ]);
    tasks.endpointsRestored();
    await node.tables.balance();
    // The DNS sockets must be open before forwarding starts.
    if (cached !== undefined) await this.#defineNames(cached);
    await node.dataPlane.serve();
    for (const one of features) one.forwarding?.();
    this.#followFastPathPort();
    fastPath.onChange(() => this.#followFastPathPort());
    await ports.sweep();
    node.deps.io.host.fdStore.dropOffered();
    if (cached !== undefined) await publishedPorts.yieldFastPath(cached);
    if (node.claim.hold === undefined) await gossip.start();
    node.peers.join(cached?.gossipSeeds ?? []);
    // The previous agent's routes and rules still apply, so their child processes can come last.
    if (cached !== undefined) await publishedPorts.publish(cached);
    ports.startRefreshes();
    if (cached !== undefined) for (const one of features) one.published?.(cached);
    for (const one of features) one.start?.();
    node.deps.io.dataPlane.watchRoom(scope);
    if (!fastPath.report.isActive) return;
    this.#fastPathWatch.defer(node.deps.reconciler.add(fastPathPart(fastPath)));
  }

  /** Announces this node's fast path port. Only a node with a port sends to its peers' ports. */
  #followFastPathPort(): void {
    const { fastPath, peers, paths } = this.node;
    peers.announceFastPathPort(fastPath.port);
    paths.useFastPath(fastPath.port !== undefined);
  }

  /** Applies assignments. Gossip keys, secrets and configs stay out of the copy on disk. */
  async #assigned({ gossipKeys, contents = [], ...given }: AssignmentSet): Promise<void> {
    const { node } = this;
    const { deps, scope, gossip, publishedPorts } = node;
    if (scope.isClosed) return;
    const assignments = withKeptEncryption(
      withKeptAccess(withKeptBans(given, node.assignments), node.assignments),
      node.assignments,
    );
    deps.certificate.expect(assignments.certificate);
    await deps.onAssigned(assignments, node.assignments);
    await gossip.takeKeys(gossipKeys);
    gossip.compareSettings(assignments.gossip);
    await node.revision.apply(assignments, async () => {
      // Save first, so that a crash cannot take back a rule. A failed write must not delay a rule.
      await node.known
        .write(assignments)
        .catch((error) => scope.failed('saved assignments', error));
      // Networks, DNS names and the host's `weft0` interface must exist before tasks start.
      await this.#define(assignments);
      void node.leader.leases.tend();
      await this.#defineNames(assignments);
      await publishedPorts.prepare(assignments);
      node.peers.join(assignments.gossipSeeds);
      await node.tasks.assign(assignments.tasks, contents);
      await publishedPorts.publish(assignments);
      for (const one of node.features.all) one.published?.(assignments);
    });
  }

  async #define(assignments: AssignmentSet): Promise<void> {
    const { known, features, tables, leader } = this.node;
    const before = known.current;
    known.current = assignments;
    this.#warnOfPlaintext(assignments, before);
    if (assignments.bannedNodeIds !== before?.bannedNodeIds)
      this.node.peers.ban(assignments.bannedNodeIds ?? []);
    const fields = ['nodes', 'encryption', 'liveness'] as const;
    if (fields.some((field) => assignments[field] !== before?.[field])) this.node.definePeers();
    for (const one of features.all) one.define?.(assignments, before);
    await tables.define();
    leader.networkLookups.networksChanged();
    for (const one of features.all) one.defined?.();
  }

  #warnOfPlaintext(assignments: AssignmentSet, before: AssignmentSet | undefined): void {
    const { options, scope } = this.node;
    const problem = plaintextWarning(options.identity, assignments);
    if (problem === undefined || problem === plaintextWarning(options.identity, before)) return;
    scope.log.warn({ problem }, 'traffic between nodes is not encrypted');
  }

  /** Never rejects, because networks and tasks work without DNS. */
  async #defineNames(assignments: AssignmentSet): Promise<void> {
    const { names, transport, scope, deps } = this.node;
    try {
      names?.define(assignments, await deps.io.host.canHaveIpv6(transport.innerMtuBytes));
    } catch (error) {
      scope.failed('names', error);
    }
  }

  /** Handles a TAP that another process deleted. A task is replaced; `weft0` gets repaired. */
  #portGone(portId: number): void {
    const { publishedPorts, ports, scope } = this.node;
    if (portId !== publishedPorts.hostInterfacePortId) ports.tapGone(portId);
    else scope.log.warn({ device: HOST_DEVICE }, 'interface of this host is gone');
  }
}
