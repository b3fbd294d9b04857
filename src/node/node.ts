import { formatHostPort, isIpAddress } from '../core/ip.ts';
import type { PortName } from '../core/service-spec.ts';
import type { DataPlane } from '../dataplane/data-plane.ts';
import type { PacketThread } from '../dataplane/packet-thread.ts';
import { removeFile } from '../io/json-file.ts';
import { FdStore } from '../io/linux/fd-store.ts';
import { portHolders, possiblyHeld } from '../io/linux/listeners.ts';
import { canHaveIpv6 } from '../io/linux/netns.ts';
import { TapOpener } from '../io/linux/tap-opener.ts';
import { MANAGER_PORT, splitHostPort } from '../io/manager-client.ts';
import { systemSchedule } from '../io/system.ts';
import {
  GOSSIP_SETTINGS_BEFORE,
  type GossipSettings,
} from '../manager/protocol/gossip-protocol.ts';
import type { AssignmentSet } from '../manager/protocol/session-protocol.ts';
import type { TaskExecutor } from '../runtime/task-executor.ts';
import type { LogOptions, LogRecord } from '../runtime/task-runtime.ts';
import { NewestOnly } from './common/newest-only.ts';
import { DockerIntegration } from './containers/docker-integration.ts';
import { Diagnostics } from './diagnostics/diagnostics.ts';
import { AssignmentCache } from './files/assignment-cache.ts';
import { flowFileIn } from './files/flow-file.ts';
import { HOST_DEVICE } from './host-network/host-interface.ts';
import { PortPublisher } from './host-network/port-publisher.ts';
import { Names } from './names/names.ts';
import type { NodeDeps, NodeOptions } from './node-options.ts';
import { locateManagers, ManagerRequests } from './session/manager-requests.ts';
import { SessionClient } from './session/session-client.ts';
import type { ClusterGossip } from './tables/cluster-gossip.ts';
import { type Encryption, encryptedPeers } from './tables/encryption.ts';
import { type GossipKeys, NodeGossip } from './tables/node-gossip.ts';
import { NodeTables } from './tables/node-tables.ts';
import type { PathMonitor } from './tables/path-monitor.ts';
import { UnderlayTransport } from './tables/underlay.ts';
import { EndpointPorts } from './tasks/endpoint-ports.ts';
import { NodeTasks } from './tasks/node-tasks.ts';

/** What a node is made of that is there before it, and goes after it. */
interface Ground {
  readonly keeper: FdStore;
  readonly known: AssignmentCache;
  readonly tunnels: UnderlayTransport;
  /** By which this node gossips until it is started anew. */
  readonly settings: GossipSettings;
}

/**
 * This host as a node of a cluster: data plane, gossip, tasks and the session with a manager, and how
 * what one says reaches the others. Everything but the session goes on without a manager.
 */
export class Node {
  /** Undefined if this node answers for none. */
  readonly names: Names | undefined;
  /** The ports of this host that lead into the cluster. */
  readonly publishedPorts: PortPublisher;
  /** What this node has to do with its host's engine; undefined if none is to be used. */
  readonly engineSide: DockerIntegration | undefined;
  /** What operators look into. */
  readonly insight: Diagnostics;
  readonly #deps: NodeDeps;
  readonly #options: NodeOptions;
  readonly #gossip: NodeGossip;
  readonly #keeper: FdStore;
  readonly #known: AssignmentCache;
  readonly #tunnels: UnderlayTransport;
  readonly #opener: TapOpener;
  readonly #tables: NodeTables;
  readonly #ports: EndpointPorts;
  readonly #tasks: NodeTasks;
  readonly #session: SessionClient;
  #manager: string | undefined;
  #isAddressMissing: boolean;
  #nextPortId = 1;
  /** Assignments that came since the last step began; see {@link NewestOnly}. */
  readonly #assignments: NewestOnly<AssignmentSet>;
  /** What is worked off one after the other. */
  #work: Promise<void> = Promise.resolve();
  /** Aborted when the node is closed. */
  readonly #stopped = new AbortController();

  private constructor(deps: NodeDeps, options: NodeOptions, ground: Ground) {
    const { keeper, known, tunnels, settings } = ground;
    const { log } = deps;
    this.#deps = deps;
    this.#options = options;
    this.#isAddressMissing = options.isAddressMissing;
    this.#keeper = keeper;
    this.#known = known;
    this.#tunnels = tunnels;
    this.#opener = new TapOpener(keeper);
    this.#gossip = this.#makeGossip(settings);
    this.#tables = new NodeTables({
      log,
      tunnels,
      known,
      peers: this.peers,
      taskPorts: () => this.publishedPorts.ofTasks,
    });
    this.names = this.#makeNames();
    this.publishedPorts = this.#makePublishedPorts();
    this.#ports = new EndpointPorts({
      dataPlane: tunnels.dataPlane,
      opener: this.#opener,
      log,
      announce: (key, value) => this.peers.announce(key, value),
      nextPortId: () => this.#nextPortId++,
    });
    this.engineSide = this.#makeEngineSide();
    this.#tasks = this.#makeTasks();
    this.#assignments = new NewestOnly((newest) =>
      this.#inTurn('assignments', async () => await this.#assigned(newest())),
    );
    this.#session = this.#makeSession();
    this.insight = this.#makeInsight();
  }

  /**
   * Starts the node: what ran under an earlier agent is taken over. The caller starts the session.
   *
   * @param threads - For the data plane, if they have been made already: as many as there are to be.
   * @throws {Error} if a port is taken or a file is damaged; nothing runs then
   */
  static async start(
    deps: NodeDeps,
    options: NodeOptions,
    threads?: readonly PacketThread[],
  ): Promise<Node> {
    const { identity, runDir } = options;
    const { clock, random, log, onFailure } = deps;
    const keeper = await FdStore.open(log, runDir);
    let node: Node | undefined;
    const failed = (error: unknown, what: string): void => {
      if (node !== undefined) node.#failed(error, what);
    };
    const onPortGone = (portId: number): void => {
      if (node !== undefined) node.#portGone(portId);
    };
    const tunnels = await UnderlayTransport.open(
      { clock, random, log, keeper, failed, onFailure, onPortGone },
      { ...options, flowFile: flowFileIn(runDir) },
      threads,
    );
    const known = new AssignmentCache(options.assignmentFile);
    const told = await known.read().catch(() => undefined);
    // What a manager has said since is newer than what was said at the join.
    const settings = told?.gossip ?? identity.gossip ?? GOSSIP_SETTINGS_BEFORE;
    node = new Node(deps, options, { keeper, known, tunnels, settings });
    try {
      await node.#start();
      return node;
    } catch (error) {
      await node.close();
      throw error;
    }
  }

  get peers(): ClusterGossip {
    return this.#gossip.peers;
  }

  /** The keys that this node gossips by. */
  get gossipKeys(): GossipKeys {
    return this.#gossip.keys;
  }

  get dataPlane(): DataPlane {
    return this.#tunnels.dataPlane;
  }

  /** Paths to the other nodes' VTEPs. */
  get paths(): PathMonitor {
    return this.#tunnels.paths;
  }

  /** Encrypted channels to the other nodes. */
  get encryption(): Encryption {
    return this.#tunnels.encryption;
  }

  /** MTU of the tasks' interfaces on networks that are not encrypted, in bytes. */
  get overlayMtuBytes(): number {
    return this.#tunnels.innerMtuBytes;
  }

  /** What the managers said last. */
  get assignments(): AssignmentSet | undefined {
    return this.#known.current;
  }

  /** The manager that answers, as `host:port`. */
  get manager(): string | undefined {
    return this.#manager;
  }

  get session(): SessionClient {
    return this.#session;
  }

  get tasks(): TaskExecutor {
    return this.#tasks.executor;
  }

  /** What a task wrote; undefined if this node does not know the task. */
  taskLogs(taskId: string, options: LogOptions): AsyncIterable<LogRecord> | undefined {
    return this.#tasks.logs(taskId, options);
  }

  /** Names what listens on ports of this host, except the sockets of weft's own name servers. */
  async portHolders(ports: readonly PortName[]): Promise<ReadonlyMap<PortName, string>> {
    return await portHolders(
      await possiblyHeld(ports),
      (listener) => this.names?.isOwn(listener) === true,
    );
  }

  /** True if no interface of this host has the advertised address. */
  get isAddressMissing(): boolean {
    return this.#isAddressMissing;
  }

  /** Reports to the managers that this host has lost its advertised address, or has it again. */
  addressMissing(isMissing: boolean): void {
    this.#isAddressMissing = isMissing;
    this.#session.descriptionChanged();
  }

  /**
   * Looks for the cluster at other addresses than those that this node knows.
   *
   * @param managers - `HOST[:PORT]`.
   */
  seek(managers: readonly string[]): void {
    const hosts = managers.map((manager) => splitHostPort(manager, MANAGER_PORT).host);
    const { gossipPort } = this.#options.identity;
    this.peers.seek(hosts.filter(isIpAddress).map((host) => formatHostPort(host, gossipPort)));
    this.#session.seek(managers);
  }

  /** The managers are to hear of another certificate. */
  describeAnew(): void {
    this.#session.descriptionChanged();
  }

  /** Stops all tasks and takes this host out of the cluster's data plane. */
  async leave(): Promise<void> {
    await this.#session.close();
    await this.#removeTasks();
    await this.engineSide?.remove();
    await this.#work;
    await this.#tasks.forget();
    await this.peers.leave();
    await this.publishedPorts.remove();
    await this.#known.removeFile();
    await this.close();
    await this.#keeper.end();
    await removeFile(flowFileIn(this.#options.runDir));
  }

  /** Containers of an engine that does not answer cannot be ended: they are left to it. */
  async #removeTasks(): Promise<void> {
    const removed = this.tasks.removeAll().then(() => 'removed');
    const lost = this.engineSide?.whenLost();
    const outcome = await Promise.race(lost === undefined ? [removed] : [removed, lost]);
    if (outcome === 'removed') return;
    this.#deps.log.warn({}, 'containers of tasks may stay: their engine does not answer');
  }

  /** Lets go of everything: tasks keep running, with their interfaces, for the next agent. */
  async close(): Promise<void> {
    if (this.#isClosed) return;
    this.#stopped.abort();
    await this.#session.close();
    await this.#work;
    await this.publishedPorts.endWatch();
    await this.#tasks.close();
    await this.engineSide?.close();
    await this.peers.close();
    this.insight.captures.close();
    await this.#tunnels.close();
    await this.names?.close();
    this.publishedPorts.close();
    this.#ports.letGo();
    await this.#opener.close();
    this.#keeper.close();
  }

  get #isClosed(): boolean {
    return this.#stopped.signal.aborted;
  }

  #makeGossip(settings: GossipSettings): NodeGossip {
    const { clock, random, log, onPeerFailed, recoveries } = this.#deps;
    return new NodeGossip(
      {
        clock,
        random,
        log,
        onFailed: onPeerFailed,
        onSide: (nodeId, announced) => recoveries.hear(nodeId, announced),
        onChanged: () => this.#viewChanged(),
        onMoved: () => this.#session.managersMoved(),
        applied: () => this.#applied(),
        keysChanged: () => this.#session.gossipKeysChanged(),
        failed: (error, what) => this.#failed(error, what),
      },
      { ...this.#options, settings },
    );
  }

  #makeNames(): Names | undefined {
    const { clock, log } = this.#deps;
    const { names } = this.#options;
    if (names === undefined) return undefined;
    return new Names({ clock, log, view: this.peers.view, schedule: systemSchedule }, names);
  }

  #makePublishedPorts(): PortPublisher {
    const { identity, names, runDir } = this.#options;
    return new PortPublisher(
      {
        dataPlane: this.dataPlane,
        opener: this.#opener,
        log: this.#deps.log,
        known: this.#known,
        tables: this.#tables,
        signal: this.#stopped.signal,
        reconciler: this.#deps.reconciler,
        nextPortId: () => this.#nextPortId++,
        portHolders: (ports) => this.portHolders(ports),
        inTurn: (what, step) => this.#inTurn(what, step),
        failed: (error, what) => this.#failed(error, what),
      },
      {
        mtuBytes: this.overlayMtuBytes,
        encryptedMtuBytes: this.#tunnels.mtuBytesOn({ encrypted: true }),
        tunnelPort: identity.dataPathPort,
        ...(names?.stub && { stub: names.stub }),
        rulesetFile: `${runDir}/published-ports.nft`,
      },
    );
  }

  #makeEngineSide(): DockerIntegration | undefined {
    const { clock, random, log, engine } = this.#deps;
    if (engine === undefined) return undefined;
    return new DockerIntegration(
      {
        clock,
        random,
        log,
        engine,
        known: this.#known,
        tunnels: this.#tunnels,
        ports: this.#ports,
        view: this.peers.view,
        signal: this.#stopped.signal,
        requests: new ManagerRequests({
          trust: () => this.#deps.certificate.identity,
          managers: () => this.likelyManagers,
        }),
        tasks: () => this.#tasks,
        names: this.names,
        events: {
          connected: () => this.publishedPorts.passEngine(),
          described: () => this.#session.descriptionChanged(),
          labelled: () => this.#session.labelsChanged(),
        },
      },
      this.#options,
    );
  }

  #makeTasks(): NodeTasks {
    const { clock, log } = this.#deps;
    return new NodeTasks(
      {
        clock,
        log,
        known: this.#known,
        tunnels: this.#tunnels,
        ports: this.#ports,
        view: this.peers.view,
        signal: this.#stopped.signal,
        hostPorts: this.publishedPorts,
        docker: this.engineSide?.docker,
        servesNames: this.names !== undefined,
        settled: (nodes) => this.#settled(nodes),
        reported: (status) => this.#session.taskChanged(status),
        failed: (error, what) => this.#failed(error, what),
      },
      this.#options,
    );
  }

  #makeSession(): SessionClient {
    const { identity, description } = this.#options;
    const { log, onRemoved, certificate, recoveries } = this.#deps;
    return new SessionClient(
      {
        trust: () => certificate.identity,
        log,
        description: () => {
          const described = { ...description, tls: certificate.description };
          return this.engineSide?.describe(described) ?? described;
        },
        events: {
          assigned: (assignments) => this.#assignments.offer(assignments),
          connected: (manager) => this.#connected(manager),
          removed: onRemoved,
          recovered: (side) => void recoveries.follow(side),
          labelsRefused: (refusals) => this.engineSide?.labelsRefused(refusals),
        },
        advertised: () => ({
          address: identity.advertiseAddress,
          isMissing: this.#isAddressMissing,
        }),
        locate: (managers) => this.#locate(managers),
        allStatuses: () => this.tasks.statuses(),
        portConflicts: () => this.publishedPorts.conflicts,
        gossipKeys: () => this.gossipKeys.report,
        leases: () => this.engineSide?.leases,
        labelled: () => this.engineSide?.labelReports,
        taskLog: (taskId, logOptions) => this.taskLogs(taskId, logOptions),
        followed: () => recoveries.followed,
        managerState: this.#deps.managerState,
        assignedRecovery: () => this.assignments?.recovery,
      },
      identity.managers,
    );
  }

  #makeInsight(): Diagnostics {
    const { dataPlane, names, peers, publishedPorts } = this;
    return new Diagnostics({
      clock: this.#deps.clock,
      dataPlane,
      names,
      view: peers.view,
      flowFile: flowFileIn(this.#options.runDir),
      slots: this.#tables.slots,
      assignments: () => this.assignments,
      ports: () => this.#ports.ports(),
      taskPorts: () => publishedPorts.ofTasks,
      hostPortId: () => publishedPorts.hostPortId,
      members: () => peers.members(),
      entries: () => peers.visible(),
      settled: (nodes) => this.#settled(nodes),
    });
  }

  /**
   * Packets wait in the kernel until all is as the last agent had it. Other nodes hear of this one when
   * it has its endpoints again, and services are balanced from then on: a table without them would end
   * the flows of tasks that never stopped.
   */
  async #start(): Promise<void> {
    await this.#gossip.recall();
    await this.#tasks.recall();
    const told = await this.#known.read();
    if (told !== undefined) await this.#know(told);
    await this.engineSide?.recall();
    await Promise.all([
      this.#tasks.restore(),
      this.engineSide?.restore(),
      told && this.publishedPorts.open(told),
    ]);
    await this.#tables.balance();
    await this.#answerNames(told); // before the first packet: what asks then waits at a socket
    await this.dataPlane.serve();
    this.#keeper.dropOffered();
    if (told !== undefined) await this.publishedPorts.publish(told);
    await this.#gossip.start();
    this.peers.join(told?.gossipSeeds ?? []);
    this.engineSide?.start();
  }

  /** See {@link DrainingDeps.settled}. */
  async #settled(nodes: readonly string[]): Promise<readonly string[]> {
    const [missing] = await Promise.all([this.peers.settled(nodes), this.#applied()]);
    return missing;
  }

  /** Resolves when this node does what the managers and the nodes have said until now. */
  async #applied(): Promise<void> {
    await this.#work; // published ports are part of it
    await this.#tables.apply();
  }

  #viewChanged(): void {
    if (this.#isClosed) return;
    this.#tasks.viewChanged();
    this.names?.viewChanged();
    this.#tables.follow().catch((error: unknown) => this.#failed(error, 'tables'));
  }

  #connected(manager: string | undefined): void {
    this.#manager = manager;
    if (manager === undefined) return;
    this.#deps.log.info({ manager }, 'connected to a manager');
    this.engineSide?.managerAnswers();
  }

  /** Managers that may answer, the one that does first. */
  get likelyManagers(): readonly string[] {
    const { managers } = this.assignments ?? this.#options.identity;
    const likely = this.#locate(managers);
    return [...new Set(this.#manager === undefined ? likely : [this.#manager, ...likely])];
  }

  /** Adds the addresses that managers have by now. */
  #locate(managers: readonly string[]): readonly string[] {
    const { nodeId, advertiseAddress } = this.#options.identity;
    const loopback = advertiseAddress.includes(':') ? '::1' : '127.0.0.1';
    return locateManagers(managers, {
      nodes: this.assignments?.nodes ?? [],
      addressOf: (id) => {
        if (id === nodeId) return this.#isAddressMissing ? loopback : advertiseAddress;
        return this.peers.addressOf(id);
      },
    });
  }

  /** @param told - Its keys and contents are secrets, and go no further. */
  async #assigned({ gossipKeys, contents = [], ...assignments }: AssignmentSet): Promise<void> {
    if (this.#isClosed) return;
    this.#deps.certificate.expect(assignments.certificate);
    await this.#deps.onAssigned(assignments, this.assignments);
    await this.#gossip.takeKeys(gossipKeys);
    this.#gossip.compareSettings(assignments.gossip);
    // Networks, names and this host's own port are there before tasks need them.
    await this.#know(assignments);
    await this.#answerNames(assignments);
    await this.publishedPorts.prepare(assignments);
    this.peers.join(assignments.gossipSeeds);
    await this.#known.write(assignments);
    await this.#tasks.assign(assignments.tasks, contents);
    await this.publishedPorts.publish(assignments);
  }

  async #answerNames(assignments: AssignmentSet | undefined): Promise<void> {
    if (assignments === undefined) return;
    try {
      this.names?.define(assignments, await canHaveIpv6(this.overlayMtuBytes));
    } catch (error) {
      this.#failed(error, 'names'); // networks and tasks do not depend on them
    }
  }

  async #know(assignments: AssignmentSet): Promise<void> {
    const hasOtherNodes = assignments.nodes !== this.#known.current?.nodes;
    this.#known.current = assignments;
    if (hasOtherNodes) this.encryption.setPeers(encryptedPeers(assignments));
    await this.#tables.define();
    this.engineSide?.assignmentsChanged();
  }

  /** Handles an interface that somebody has deleted. The host's own one is made anew, and a task is replaced. */
  #portGone(portId: number): void {
    const { log } = this.#deps;
    if (portId === this.publishedPorts.hostPortId) {
      log.warn({ device: HOST_DEVICE }, 'interface of this host is gone');
      return;
    }
    const { id, name } = this.#ports.ports().find((port) => port.portId === portId) ?? {};
    log.warn({ portId, task: name }, 'interface of a task is gone');
    if (id !== undefined) this.#tasks.executor.cutOff(id);
  }

  /** Does a step when those before it are done. */
  #inTurn(what: string, step: () => Promise<void>): void {
    this.#work = this.#work.then(step).catch((error: unknown) => this.#failed(error, what));
  }

  #failed(error: unknown, what: string): void {
    if (!this.#isClosed) this.#deps.log.error({ what, error: String(error) }, 'a step failed');
  }
}
