import { closeSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import type { HostSubnet } from '../core/net/host-subnet.ts';
import { formatHostPort, isIpAddress } from '../core/net/ip.ts';
import type { PortName } from '../core/service-spec.ts';
import { monotonicMs } from '../dataplane/capture/capture-memory.ts';
import type { DataPlane } from '../dataplane/data-plane.ts';
import type { PacketThread } from '../dataplane/packet-thread.ts';
import { NodeAddresses } from '../features/addresses/node-addresses.ts';
import { CniAttachments } from '../features/cni/cni-attachments.ts';
import { DockerIntegration } from '../features/containers/docker-integration.ts';
import { NodeJournal } from '../features/dashboard/node-journal.ts';
import { Diagnostics } from '../features/diagnostics/diagnostics.ts';
import { Doctor } from '../features/doctor/doctor.ts';
import { Flows } from '../features/flows/flows.ts';
import { LoadReporter } from '../features/load/load-reporter.ts';
import { NodeMulticast } from '../features/multicast/node-multicast.ts';
import { Outliers } from '../features/outliers/outliers.ts';
import { Recorder } from '../features/recorder/recorder.ts';
import { FdStore, openSpare } from '../io/linux/fd-store.ts';
import { portHolders, possiblyHeld } from '../io/linux/listeners.ts';
import { canHaveIpv6 } from '../io/linux/netns.ts';
import { TapOpener } from '../io/linux/tap-opener.ts';
import { MANAGER_PORT, splitHostPort } from '../io/manager-client.ts';
import { readHostSubnets } from '../io/routing/host-subnets.ts';
import { systemSchedule } from '../io/system.ts';
import { type GossipSettings, LEGACY_GOSSIP_SETTINGS } from '../protocol/gossip-protocol.ts';
import type { AssignmentSet, DiscoveredContainer } from '../protocol/session-protocol.ts';
import type { TaskExecutor } from '../runtime/task-executor.ts';
import type { LogOptions, LogRecord } from '../runtime/task-runtime.ts';
import { NewestOnly } from './common/newest-only.ts';
import { AssignmentCache } from './files/assignment-cache.ts';
import { flowFileIn, removeFlowFiles, watchRoom } from './files/flow-file.ts';
import type { NodeRules } from './forwarding/node-rules.ts';
import { NodeTables } from './forwarding/node-tables.ts';
import { RulesInForce } from './forwarding/rules-in-force.ts';
import type { ClusterGossip } from './gossip/cluster-gossip.ts';
import { type GossipKeys, NodeGossip } from './gossip/node-gossip.ts';
import { SlowStart } from './gossip/slow-start.ts';
import { HOST_DEVICE } from './host-network/host-interface.ts';
import { fastPathPart } from './host-network/host-parts.ts';
import { InterfaceNames } from './host-network/interface-names.ts';
import { ipv6MtuProblem } from './host-network/ipv6-mtu.ts';
import { PortPublisher } from './host-network/port-publisher.ts';
import { Names } from './names/names.ts';
import { isLookedUp } from './names/task-lookups.ts';
import type { NodeDeps, NodeOptions } from './node-options.ts';
import { ClusterQueries } from './queries/cluster-queries.ts';
import { AddressLeases } from './session/address-leases.ts';
import { withKeptAccess } from './session/kept-access.ts';
import { locateManagers, ManagerRequests } from './session/manager-requests.ts';
import { NetworkLookups } from './session/network-lookups.ts';
import { SessionClient } from './session/session-client.ts';
import { EndpointPorts } from './tasks/endpoint-ports.ts';
import { NodeTasks } from './tasks/node-tasks.ts';
import { type Encryption, encryptedPeers } from './underlay/encryption.ts';
import type { FastPath } from './underlay/fast-path.ts';
import type { PathMonitor } from './underlay/path-monitor.ts';
import { UnderlayTransport } from './underlay/underlay.ts';

/** Resources that are opened before a node is constructed and closed with the node. */
interface NodeResources {
  readonly fdStore: FdStore;
  readonly known: AssignmentCache;
  readonly transport: UnderlayTransport;
  /** Gossip settings, which stay fixed until the node restarts. */
  readonly settings: GossipSettings;
}

/**
 * This host as a node of a cluster. Ties together the data plane, gossip, the tasks and the
 * connection to the leader. Everything except that connection keeps working without a manager.
 */
export class Node {
  /** DNS service of this node. Undefined if DNS is off. */
  readonly names: Names | undefined;
  /** Component that makes the services' published ports reachable on this host. */
  readonly publishedPorts: PortPublisher;
  /** This node's part in the floating addresses. */
  readonly addresses: NodeAddresses;
  /** Integration with this host's Docker Engine. Undefined if the agent uses no engine. */
  readonly dockerIntegration: DockerIntegration | undefined;
  /** Containers that the CNI plugin has attached to networks. */
  readonly attachments: CniAttachments;
  /**
   * Network diagnostics for operators, such as packet captures and lists of tracked connections.
   */
  readonly diagnostics: Diagnostics;
  /** Records and statistics of the accepted and refused flows. */
  readonly flows: Flows;
  /** Detection of failing backends, and the counts of connections per backend. */
  readonly outliers: Outliers;
  readonly recorder: Recorder;
  readonly multicast: NodeMulticast;
  /** Queries between this node and the others. */
  readonly queries: ClusterQueries;
  /** Recent changes that this node has observed. */
  readonly journal: NodeJournal;
  /** This node's part of `weft doctor`. */
  readonly doctor: Doctor;
  readonly #deps: NodeDeps;
  readonly #options: NodeOptions;
  readonly #gossip: NodeGossip;
  readonly #fdStore: FdStore;
  readonly #endpointSpare: number;
  readonly #cache: AssignmentCache;
  readonly #transport: UnderlayTransport;
  readonly #opener: TapOpener;
  readonly #tables: NodeTables;
  readonly #rulesInForce: RulesInForce;
  readonly #ports: EndpointPorts;
  readonly #leases: AddressLeases;
  readonly #networkLookups: NetworkLookups;
  readonly #unwatchPorts: () => Promise<void>;
  readonly #tasks: NodeTasks;
  readonly #session: SessionClient;
  readonly #interfaces = new InterfaceNames();
  readonly #load: LoadReporter;
  #manager: string | undefined;
  #isAddressMissing: boolean;
  #nextPortId = 1;
  #hostSubnets: readonly HostSubnet[] | undefined;
  /** Stops the reconciler's checks of the fast path. */
  #endFastPathWatch: (() => Promise<void>) | undefined;
  /**
   * Task and network assignments from the leader that wait to be applied. Only the newest set is
   * kept: see {@link NewestOnly}.
   */
  readonly #assignments: NewestOnly<AssignmentSet>;
  /**
   * Promise of the node's last queued operation, such as applying assignments. Chaining onto this
   * promise runs operations one at a time.
   */
  #work: Promise<void> = Promise.resolve();
  /** Controller that aborts when the node is closed. */
  readonly #stopped = new AbortController();

  private constructor(deps: NodeDeps, options: NodeOptions, resources: NodeResources) {
    const { fdStore, known, transport, settings } = resources;
    const { log } = deps;
    this.#deps = deps;
    this.#options = options;
    this.#isAddressMissing = options.isAddressMissing;
    this.#fdStore = fdStore;
    this.#endpointSpare = openSpare(this.#fdStore, 'endpoints');
    this.#cache = known;
    this.#transport = transport;
    this.#opener = new TapOpener(fdStore);
    this.journal = new NodeJournal(deps.clock);
    this.#gossip = this.#makeGossip(settings);
    this.queries = new ClusterQueries({
      log,
      certificate: deps.certificate,
      members: () => this.peers.members(),
      assigned: () => this.assignments?.nodes ?? [],
    });
    this.#tables = new NodeTables({
      log,
      transport,
      known,
      peers: this.peers,
      taskPorts: () => this.publishedPorts.ofTasks,
    });
    this.multicast = this.#makeMulticast();
    this.names = this.#makeNames();
    this.publishedPorts = this.#makePublishedPorts();
    this.#rulesInForce = new RulesInForce(known, this.publishedPorts);
    this.addresses = this.#makeAddresses();
    const slowStart = new SlowStart({
      announce: (key, value) => this.peers.announce(key, value),
      durationMsOf: (id) => known.service(id)?.balancing?.slowStartMs,
      isRestoring: () => !this.#tables.isBalancing,
    });
    this.#ports = new EndpointPorts({
      dataPlane: transport.dataPlane,
      opener: this.#opener,
      log,
      announce: (key, value) => slowStart.announce(key, value),
      nextPortId: () => this.#nextPortId++,
      fastPath: transport.fastPath,
      onGone: ({ id, name }) => {
        if (this.attachments.interfaceGone(id)) return;
        log.warn({ task: name }, 'interface of a task is gone');
        this.#tasks.executor.cutOff(id);
      },
    });
    this.#unwatchPorts = deps.reconciler.add(this.#ports.hostPart);
    const requests = new ManagerRequests({
      trust: () => deps.certificate.identity,
      managers: () => this.likelyManagers,
    });
    this.#leases = this.#makeLeases(requests);
    this.#networkLookups = new NetworkLookups({
      request: (request) => requests.network(request),
      network: (id) => known.network(id),
    });
    this.attachments = this.#makeAttachments();
    this.dockerIntegration = this.#createDockerIntegration();
    this.#tasks = this.#makeTasks();
    this.#assignments = new NewestOnly((newest) =>
      this.#enqueue('assignments', async () => await this.#assigned(newest())),
    );
    this.#session = this.#makeSession();
    this.outliers = this.#makeOutliers();
    this.flows = this.#makeFlows();
    this.diagnostics = this.#createDiagnostics();
    this.recorder = this.#makeRecorder();
    this.#load = this.#makeLoadReporter();
    this.#interfaces.watch(() => this.#session.descriptionChanged());
    this.doctor = new Doctor({ ...deps, node: this }, options);
  }

  /**
   * Starts the node and adopts the tasks that kept running across an agent restart. Does not
   * connect to the leader yet.
   *
   * @param threads - Preloaded packet threads, if any. Their number must match
   *   `options.packetThreads`.
   * @throws {Error} if a port is in use or a file is damaged; all started components then stop
   */
  static async start(
    deps: NodeDeps,
    options: NodeOptions,
    threads?: readonly PacketThread[],
  ): Promise<Node> {
    const { identity, runDir } = options;
    const { clock, random, log, onFailure } = deps;
    const fdStore = await FdStore.open(log, runDir);
    let node: Node | undefined;
    const failed = (error: unknown, what: string): void => {
      if (node !== undefined) node.#failed(error, what);
    };
    const onPortGone = (portId: number): void => {
      if (node !== undefined) node.#portGone(portId);
    };
    const transport = await UnderlayTransport.open(
      { clock, random, log, fdStore, failed, onFailure, onPortGone },
      { ...options, flowFile: flowFileIn(runDir) },
      threads,
    );
    const known = new AssignmentCache(options.assignmentFile);
    const cached = await known.read().catch(() => undefined);
    // Prefer the gossip settings that the leader sent last, because they are newer than those
    // received when joining.
    const settings = cached?.gossip ?? identity.gossip ?? LEGACY_GOSSIP_SETTINGS;
    node = new Node(deps, options, { fdStore, known, transport, settings });
    try {
      await node.#start();
      return node;
    } catch (error) {
      await transport.fastPath.abandon();
      await node.close();
      throw error;
    }
  }

  get peers(): ClusterGossip {
    return this.#gossip.peers;
  }

  /** Keys that encrypt this node's gossip. */
  get gossipKeys(): GossipKeys {
    return this.#gossip.keys;
  }

  get rules(): NodeRules {
    return this.#tables.rules;
  }

  get dataPlane(): DataPlane {
    return this.#transport.dataPlane;
  }

  get fastPath(): FastPath {
    return this.#transport.fastPath;
  }

  /** Monitor of the underlay paths to the other nodes' VTEPs: round-trip time, loss and MTU. */
  get paths(): PathMonitor {
    return this.#transport.paths;
  }

  /** Encrypted data plane sessions with other nodes. */
  get encryption(): Encryption {
    return this.#transport.encryption;
  }

  /** MTU of task interfaces on unencrypted networks, in bytes. */
  get overlayMtuBytes(): number {
    return this.#transport.innerMtuBytes;
  }

  /** Description of what has no IPv6 on this node, because the overlay's MTU is too small. */
  get ipv6Problem(): string | undefined {
    const { assignments } = this;
    return assignments && ipv6MtuProblem(assignments, (one) => this.#transport.mtuBytesOn(one));
  }

  /** Tasks, networks and services that the leader last assigned to this node. */
  get assignments(): AssignmentSet | undefined {
    return this.#cache.current;
  }

  /**
   * Address (`host:port`) of the manager that this node is connected to. Undefined while
   * disconnected.
   */
  get manager(): string | undefined {
    return this.#manager;
  }

  get session(): SessionClient {
    return this.#session;
  }

  get tasks(): TaskExecutor {
    return this.#tasks.executor;
  }

  /** Returns a task's log, or undefined if this node does not know the task. */
  taskLogs(taskId: string, options: LogOptions): AsyncIterable<LogRecord> | undefined {
    return this.#tasks.logs(taskId, options);
  }

  /**
   * Returns the names of the processes that listen on `ports` of this host. Ignores weft's own DNS
   * sockets and the fast path port.
   */
  async portHolders(ports: readonly PortName[]): Promise<ReadonlyMap<PortName, string>> {
    return await portHolders(
      await possiblyHeld(ports.filter((port) => !this.fastPath.holds(port))),
      (listener) => this.names?.isOwn(listener) === true,
    );
  }

  /** True if no interface of this host has the advertised address. */
  get isAddressMissing(): boolean {
    return this.#isAddressMissing;
  }

  /** Reports to the leader that this host has lost or regained its advertised address. */
  addressMissing(isMissing: boolean): void {
    this.#isAddressMissing = isMissing;
    this.#session.descriptionChanged();
  }

  /**
   * Searches for the cluster's managers and gossip members at additional addresses.
   *
   * @param managers - Addresses as `HOST[:PORT]`.
   */
  seek(managers: readonly string[]): void {
    const hosts = managers.map((manager) => splitHostPort(manager, MANAGER_PORT).host);
    const { gossipPort } = this.#options.identity;
    this.peers.seek(hosts.filter(isIpAddress).map((host) => formatHostPort(host, gossipPort)));
    this.#session.seek(managers);
  }

  /** Reports the node's new certificate to the leader. */
  certificateChanged(): void {
    this.#session.descriptionChanged();
  }

  /** Stops all tasks and removes this host from the cluster's data plane. */
  async leave(): Promise<void> {
    await this.addresses.close();
    await this.#session.close();
    await this.#removeTasks();
    await this.attachments.removeAll();
    await this.dockerIntegration?.remove();
    await this.#leases.remove();
    await this.#work;
    await this.#tasks.forget();
    await this.recorder.failed.remove();
    await this.queries.close();
    await this.peers.leave();
    await this.publishedPorts.remove();
    await this.#endFastPathWatch?.();
    await this.fastPath.remove();
    await this.#cache.removeFile();
    await this.close();
    await this.#fdStore.end();
    await removeFlowFiles(this.#options.runDir);
  }

  /**
   * Removes all tasks of this node. If the Docker Engine is unreachable, stops waiting and leaves
   * the containers in place.
   */
  async #removeTasks(): Promise<void> {
    const removed = this.tasks.removeAll().then(() => 'removed');
    const lost = this.dockerIntegration?.whenLost();
    const outcome = await Promise.race(lost === undefined ? [removed] : [removed, lost]);
    if (outcome === 'removed') return;
    this.#deps.log.warn({}, 'task containers may keep running: the engine does not respond');
  }

  /**
   * Stops the node. Tasks keep running and keep their network interfaces, so that a restarted agent
   * can adopt them.
   */
  async close(): Promise<void> {
    if (this.#isClosed) return;
    this.#stopped.abort();
    this.#interfaces.close();
    await this.addresses.close();
    await this.attachments.close();
    await this.#session.close();
    await this.#work;
    await this.publishedPorts.endWatch();
    await this.#endFastPathWatch?.();
    await this.#unwatchPorts();
    await this.#tasks.close();
    await this.dockerIntegration?.close();
    await this.#leases.close();
    await this.queries.close();
    this.multicast.close();
    await this.peers.close();
    this.diagnostics.captures.close();
    await this.recorder.close();
    await this.#transport.close();
    await this.names?.close();
    this.publishedPorts.close();
    await this.#ports.detach();
    await this.#opener.close();
    closeSync(this.#endpointSpare);
    this.#fdStore.close();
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
        graceTimes: () => this.assignments?.liveness,
        onMember: (change, member) => this.journal.memberChanged(change, member),
        onSide: (nodeId, announced) => recoveries.receiveAnnouncement(nodeId, announced),
        onQuery: (socket) => this.queries.accept(socket),
        onAddresses: (nodeId, offer) => this.addresses.offerChanged(nodeId, offer),
        onDirect: (payload, from) => this.addresses.receive(payload, from),
        onChanged: () => this.#viewChanged(),
        onMoved: () => this.#session.managersMoved(),
        applied: () => this.#applied(),
        keysChanged: () => this.#session.gossipKeysChanged(),
        failed: (error, what) => this.#failed(error, what),
      },
      { ...this.#options, settings, spareFd: this.#endpointSpare },
    );
  }

  #makeMulticast(): NodeMulticast {
    const multicast = new NodeMulticast({
      clock: this.#deps.clock,
      log: this.#deps.log,
      schedule: systemSchedule,
      view: this.peers.view,
      announce: (key, value) => this.peers.announce(key, value),
      notify: (commands) => this.dataPlane.notify(commands),
    });
    this.dataPlane.onMembership = (event) => multicast.receive(event);
    return multicast;
  }

  #makeNames(): Names | undefined {
    const { clock, log } = this.#deps;
    const { names } = this.#options;
    if (names === undefined) return undefined;
    const announce = (key: string, value: true | undefined): void => {
      this.peers.announce(key, value);
      // A request for confirmation reaches a draining task's node sooner than gossip does.
      if (value) void this.peers.settled([]);
    };
    const { view } = this.peers;
    return new Names({ clock, log, view, schedule: systemSchedule, announce }, names);
  }

  #makePublishedPorts(): PortPublisher {
    const { identity, names, runDir } = this.#options;
    return new PortPublisher(
      {
        dataPlane: this.dataPlane,
        fastPath: this.fastPath,
        opener: this.#opener,
        log: this.#deps.log,
        known: this.#cache,
        tables: this.#tables,
        signal: this.#stopped.signal,
        reconciler: this.#deps.reconciler,
        hostChanged: () => this.#describeSubnets(),
        nextPortId: () => this.#nextPortId++,
        portHolders: (ports) => this.portHolders(ports),
        refused: (client) => this.flows.addRefusedClient(client),
        inTurn: (what, step) => this.#enqueue(what, step),
        failed: (error, what) => this.#failed(error, what),
      },
      {
        mtuBytes: this.overlayMtuBytes,
        encryptedMtuBytes: this.#transport.mtuBytesOn({ encrypted: true }),
        tunnelPort: identity.dataPathPort,
        ...(names?.stub && { stub: names.stub }),
        rulesetFile: `${runDir}/published-ports.nft`,
        forwardGuard: this.#options.forwardGuard ?? 'auto',
        forwardingFile: `${this.#options.stateDir}/forwarding.json`,
      },
    );
  }

  #makeAddresses(): NodeAddresses {
    return new NodeAddresses(
      {
        ...this.#deps,
        peers: this.peers,
        queries: this.queries,
        known: this.#cache,
        signal: this.#stopped.signal,
        flowTable: this.dataPlane.flowTable,
        apply: (commands) => this.dataPlane.apply(commands),
        forwarded: () => this.publishedPorts.floating,
        failed: (error, what) => this.#failed(error, what),
      },
      this.#options.identity.nodeId,
    );
  }

  #makeLeases(requests: ManagerRequests): AddressLeases {
    return new AddressLeases({
      log: this.#deps.log,
      random: this.#deps.random,
      file: `${this.#options.stateDir}/address-leases.json`,
      request: (request) => requests.addresses(request),
      network: (id) => this.#cache.network(id),
      recoveryId: () => this.assignments?.recovery?.id,
      alsoUsed: () => this.attachments.networkIds,
    });
  }

  #makeAttachments(): CniAttachments {
    return new CniAttachments(
      {
        log: this.#deps.log,
        random: this.#deps.random,
        known: this.#cache,
        leases: this.#leases,
        networkLookups: this.#networkLookups,
        ports: this.#ports,
        hostPorts: this.publishedPorts,
        names: this.names,
        mtuBytes: (network) => this.#transport.mtuBytesOn(network),
        reported: () => this.#session.labelsChanged(),
      },
      this.#options.runDir,
    );
  }

  #createDockerIntegration(): DockerIntegration | undefined {
    const { clock, random, log, engine } = this.#deps;
    if (engine === undefined) return undefined;
    return new DockerIntegration(
      {
        clock,
        random,
        log,
        engine,
        known: this.#cache,
        transport: this.#transport,
        ports: this.#ports,
        view: this.peers.view,
        signal: this.#stopped.signal,
        leases: this.#leases,
        networkLookups: this.#networkLookups,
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
        known: this.#cache,
        transport: this.#transport,
        ports: this.#ports,
        view: this.peers.view,
        signal: this.#stopped.signal,
        hostPorts: this.publishedPorts,
        docker: this.dockerIntegration?.docker,
        isLookedUp: (serviceId) => isLookedUp(this.peers.visible(), serviceId),
        servesNames: this.names !== undefined,
        settled: (nodes) => this.#settled(nodes),
        reported: (status) => {
          this.#session.taskChanged(status);
          this.recorder.taskChanged(status);
        },
        failed: (error, what) => this.#failed(error, what),
      },
      this.#options,
    );
  }

  /** Tells the leader which subnets this host needs, so that new networks avoid them. */
  async #describeSubnets(): Promise<void> {
    const subnets = await readHostSubnets(HOST_DEVICE);
    if (isDeepStrictEqual(subnets, this.#hostSubnets)) return;
    this.#hostSubnets = subnets;
    this.#session.descriptionChanged();
  }

  #makeSession(): SessionClient {
    const { identity, description } = this.#options;
    const { log, onRemoved, certificate, recoveries } = this.#deps;
    return new SessionClient(
      {
        trust: () => certificate.identity,
        log,
        description: () => {
          const subnets = this.#hostSubnets && { hostSubnets: this.#hostSubnets };
          const described = {
            ...description,
            ...subnets,
            ...this.#interfaces.described,
            tls: certificate.description,
          };
          return this.dockerIntegration?.describe(described) ?? described;
        },
        events: {
          assigned: (assignments) => {
            this.peers.judge(assignments);
            this.#assignments.offer(assignments);
          },
          connected: (manager) => this.#connected(manager),
          removed: onRemoved,
          recovered: (side) => void recoveries.follow(side),
          labelsRefused: (refusals) => {
            this.dockerIntegration?.labelsRefused(refusals);
            this.attachments.members.refused(refusals);
          },
        },
        advertised: () => ({
          address: identity.advertiseAddress,
          isMissing: this.#isAddressMissing,
        }),
        locate: (managers) => this.#locate(managers),
        allStatuses: () => this.tasks.statuses(),
        portConflicts: () => this.publishedPorts.conflicts,
        gossipKeys: () => this.gossipKeys.report,
        rules: () => this.#rulesInForce.report(),
        leases: () => this.#leases.ids,
        labelled: () => this.#labelReports(),
        taskLog: (taskId, logOptions) => this.taskLogs(taskId, logOptions),
        followed: () => recoveries.followed,
        managerState: this.#deps.managerState,
        assignedRecovery: () => this.assignments?.recovery,
      },
      identity.managers,
    );
  }

  /** Returns the containers that join services by label, or undefined while they are unknown. */
  #labelReports(): readonly DiscoveredContainer[] | undefined {
    const attached = this.attachments.members.reports;
    const ofEngine =
      this.dockerIntegration === undefined ? [] : this.dockerIntegration.labelReports;
    if (ofEngine === undefined && attached.length === 0) return undefined;
    return [...(ofEngine ?? []), ...attached];
  }

  #makeLoadReporter(): LoadReporter {
    return new LoadReporter({
      clock: this.#deps.clock,
      log: this.#deps.log,
      view: this.peers.view,
      known: this.#cache,
      waiting: this.dataPlane.waiting,
      results: this.outliers,
      flowTable: () => this.dataPlane.flowTable,
      send: (report) => this.#session.reportLoad(report),
      signal: this.#stopped.signal,
    });
  }

  #makeRecorder(): Recorder {
    return new Recorder(
      {
        clock: this.#deps.clock,
        log: this.#deps.log,
        schedule: systemSchedule,
        monotonicMs,
        queries: this.queries,
        rings: this.#transport.recorder?.rings,
        view: this.peers.view,
        assignments: () => this.assignments,
        ruleName: (rule) => this.rules.nameOf(rule),
      },
      this.#options.stateDir,
    );
  }

  #makeOutliers(): Outliers {
    return new Outliers({
      clock: this.#deps.clock,
      log: this.#deps.log,
      view: this.peers.view,
      known: this.#cache,
      queries: this.queries,
      connections: this.dataPlane.flows,
      signal: this.#stopped.signal,
      announce: (key, value) => this.peers.announce(key, value),
      onDoubt: () => this.#viewChanged(),
      inNetnsOf: async (id, work) => {
        const directory =
          this.tasks.processDirectory(id) ?? this.dockerIntegration?.processDirectory(id);
        return await (directory ? work(`${directory}/ns/net`) : this.attachments.inNetns(id, work));
      },
      onChange: (backend, isEjected) => this.journal.ejectionChanged(backend, isEjected),
      failed: (error, what) => this.#failed(error, what),
    });
  }

  #makeFlows(): Flows {
    const { identity, description } = this.#options;
    return new Flows({
      clock: this.#deps.clock,
      random: this.#deps.random,
      source: this.dataPlane.flows,
      view: this.peers.view,
      queries: this.queries,
      signal: this.#stopped.signal,
      self: { id: identity.nodeId, name: description.hostname },
      assignments: () => this.assignments,
      ruleName: (rule) => this.rules.nameOf(rule),
      ejectionOf: (serviceId, taskId) => this.outliers.board.find(serviceId, taskId),
      onEvent: (event) => {
        this.rules.count(event);
        this.outliers.observe(event);
      },
    });
  }

  #createDiagnostics(): Diagnostics {
    const { dataPlane, names, peers, publishedPorts } = this;
    return new Diagnostics({
      clock: this.#deps.clock,
      random: this.#deps.random,
      dataPlane,
      names,
      queries: this.queries,
      view: peers.view,
      slots: this.#tables.slots,
      rules: this.rules,
      flowRecords: this.flows,
      ejected: () => this.outliers.board.list(),
      assignments: () => this.assignments,
      ports: () => this.#ports.ports(),
      taskPorts: () => publishedPorts.ofTasks,
      hostInterfacePortId: () => publishedPorts.hostInterfacePortId,
      members: () => peers.members(),
      entries: () => peers.visible(),
      settled: (nodes) => this.#settled(nodes),
      fastPath: this.#transport.fastPath,
      tapEndpoints: () => this.#ports.tapsOnServedNetworks,
    });
  }

  /**
   * Restores the node's saved state after an agent restart, while packets queue in the kernel.
   *
   * Task endpoints are restored before the load balancing tables are built and gossip starts.
   * Tables without those endpoints would break the connections of running tasks.
   */
  async #start(): Promise<void> {
    void this.recorder.failed.loadSaved();
    await this.#gossip.loadSaved();
    await this.#tasks.loadSaved();
    const cached = await this.#cache.read();
    if (cached !== undefined) await this.#define(cached);
    await this.#leases.loadSaved();
    await this.attachments.loadSaved();
    await this.dockerIntegration?.loadSaved();
    await Promise.all([
      this.#tasks.restore(),
      this.dockerIntegration?.restore(),
      this.attachments.restore(),
      cached && this.publishedPorts.open(cached),
    ]);
    await this.#tables.balance();
    await this.#defineNames(cached); // DNS sockets must be open before forwarding starts.
    await this.dataPlane.serve();
    this.flows.run().catch((error: unknown) => this.#failed(error, 'flow records'));
    this.#followFastPathPort();
    this.#transport.fastPath.onChange(() => this.#followFastPathPort());
    await this.#ports.sweep();
    this.#fdStore.dropOffered();
    if (cached !== undefined) await this.publishedPorts.yieldFastPath(cached);
    await this.#gossip.start();
    this.peers.join(cached?.gossipSeeds ?? []);
    // The previous agent's routes and rules still apply, so their child processes can come last.
    if (cached !== undefined) await this.publishedPorts.publish(cached);
    this.#ports.startRefreshes();
    if (cached !== undefined) this.addresses.assign(cached);
    this.dockerIntegration?.start();
    this.attachments.start();
    watchRoom(this.#options.runDir, this.#deps.log, this.#stopped.signal).catch((error: unknown) =>
      this.#failed(error, 'run directory'),
    );
    if (!this.fastPath.report.isActive) return;
    this.#endFastPathWatch = this.#deps.reconciler.add(fastPathPart(this.fastPath));
  }

  /** Announces this node's fast path port. Only a node with a port sends to its peers' ports. */
  #followFastPathPort(): void {
    const { port } = this.#transport.fastPath;
    this.peers.announceFastPathPort(port);
    this.paths.useFastPath(port !== undefined);
  }

  /**
   * Waits until all live nodes have applied the endpoint changes gossiped by this node and by the
   * given nodes.
   *
   * @returns the names of the nodes that did not confirm in time
   */
  async #settled(nodes: readonly string[]): Promise<readonly string[]> {
    const [missing] = await Promise.all([this.peers.settled(nodes), this.#applied()]);
    return missing;
  }

  /** Waits until this node has applied all assignments and gossip updates received so far. */
  async #applied(): Promise<void> {
    await this.#work; // The node's work queue also holds pending changes to published ports.
    await this.#tables.apply();
  }

  #viewChanged(): void {
    if (this.#isClosed) return;
    this.#tasks.viewChanged();
    this.names?.viewChanged();
    this.multicast.follow();
    this.#tables.follow().catch((error: unknown) => this.#failed(error, 'tables'));
  }

  #connected(manager: string | undefined): void {
    this.#manager = manager;
    this.journal.sessionChanged(manager !== undefined);
    this.addresses.recount();
    if (manager === undefined) this.peers.judge(undefined);
    if (manager === undefined) return;
    this.#deps.log.info({ manager }, 'connected to a manager');
    void this.#leases.tend();
  }

  /** Addresses of the managers, with the connected manager first. */
  get likelyManagers(): readonly string[] {
    const { managers } = this.assignments ?? this.#options.identity;
    const likely = this.#locate(managers);
    return [...new Set(this.#manager === undefined ? likely : [this.#manager, ...likely])];
  }

  /**
   * Extends a list of manager addresses with the addresses that gossip currently reports for those
   * managers.
   */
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

  /**
   * Applies the leader's assignments to this node. Keeps gossip keys, secrets and configs out of
   * the copy that is cached on disk.
   */
  async #assigned({ gossipKeys, contents = [], ...given }: AssignmentSet): Promise<void> {
    if (this.#isClosed) return;
    const assignments = withKeptAccess(given, this.assignments);
    this.#deps.certificate.expect(assignments.certificate);
    await this.#deps.onAssigned(assignments, this.assignments);
    await this.#gossip.takeKeys(gossipKeys);
    this.#gossip.compareSettings(assignments.gossip);
    this.#rulesInForce.begin();
    // Save first, so that a crash cannot take back a rule. A failed write must not delay a rule.
    await this.#cache.write(assignments).catch((error) => this.#failed(error, 'saved assignments'));
    // Networks, DNS names and the host's `weft0` interface must exist before tasks start.
    await this.#define(assignments);
    void this.#leases.tend();
    await this.#defineNames(assignments);
    await this.publishedPorts.prepare(assignments);
    this.peers.join(assignments.gossipSeeds);
    await this.#tasks.assign(assignments.tasks, contents);
    await this.publishedPorts.publish(assignments);
    if (this.#rulesInForce.applied(assignments)) this.#session.rulesChanged();
    this.addresses.assign(assignments);
  }

  async #defineNames(assignments: AssignmentSet | undefined): Promise<void> {
    if (assignments === undefined) return;
    try {
      this.names?.define(assignments, await canHaveIpv6(this.overlayMtuBytes));
    } catch (error) {
      this.#failed(error, 'names'); // A DNS failure is not fatal, because networks and tasks work without DNS.
    }
  }

  async #define(assignments: AssignmentSet): Promise<void> {
    const hasOtherNodes = assignments.nodes !== this.#cache.current?.nodes;
    this.journal.servicesChanged(this.assignments?.services, assignments.services);
    this.#cache.current = assignments;
    if (hasOtherNodes) this.encryption.setPeers(encryptedPeers(assignments));
    this.multicast.define(assignments.networks);
    this.outliers.servicesChanged();
    await this.#tables.define();
    this.#networkLookups.networksChanged();
    this.dockerIntegration?.assignmentsChanged();
    this.attachments.assignmentsChanged();
    this.#load.assignmentsChanged();
  }

  /**
   * Handles a TAP interface that another process deleted. A task that lost its interface is
   * replaced. The host's `weft0` is recreated by the periodic network repair.
   */
  #portGone(portId: number): void {
    const { log } = this.#deps;
    if (portId === this.publishedPorts.hostInterfacePortId) {
      log.warn({ device: HOST_DEVICE }, 'interface of this host is gone');
      return;
    }
    this.#ports.tapGone(portId);
  }

  /** Queues an operation of the node to run after all earlier operations, and logs its failure. */
  #enqueue(what: string, step: () => Promise<void>): void {
    this.#work = this.#work.then(step).catch((error: unknown) => this.#failed(error, what));
  }

  #failed(error: unknown, what: string): void {
    if (!this.#isClosed) this.#deps.log.error({ what, error: String(error) }, 'a step failed');
  }
}
