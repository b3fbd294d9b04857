import { formatHostPort } from '../core/net/ip.ts';
import { Serial } from '../core/serial.ts';
import type { PacketThread } from '../dataplane/packet-thread.ts';
import { FileError } from '../io/file-error.ts';
import { hostRoutes, type Underlay } from '../io/host-facts.ts';
import { HttpError } from '../io/http-client.ts';
import { FdStore } from '../io/linux/fd-store.ts';
import type { TlsIdentity } from '../io/pki/tls-identity.ts';
import { readHostSubnets } from '../io/routing/host-subnets.ts';
import { IpCommand } from '../io/routing/ip-command.ts';
import { getLink } from '../io/routing/links.ts';
import { SYSTEM_CLOCK } from '../io/system.ts';
import { readClusterSpec } from '../manager/spec/cluster-spec.ts';
import { digestOfToken } from '../manager/trust/join-tokens.ts';
import { LocalApiError } from '../node/common/local-api-error.ts';
import { type ChosenAddresses, chooseAddresses } from '../node/common/swarm-addresses.ts';
import type {
  BackupRequest,
  InitRequest,
  InitState,
  JoinClusterRequest,
} from '../node/common/swarm-requests.ts';
import { flowFileProblem, nextGeneration } from '../node/files/flow-file.ts';
import type { AddressChoice, Identity } from '../node/files/identity.ts';
import type { NodeCertificate } from '../node/files/node-certificate.ts';
import { NodeFiles } from '../node/files/node-files.ts';
import { HOST_DEVICE } from '../node/host-network/host-interface.ts';
import type { Node } from '../node/node.ts';
import { requestJoin } from '../node/session/join-client.ts';
import { ManagerRequests } from '../node/session/manager-requests.ts';
import { ManagerError, malformed } from '../protocol/http/manager-error.ts';
import type { JoinResponse } from '../protocol/session-protocol.ts';
import { TaskStore } from '../runtime/task-store.ts';
import {
  AddressWatch,
  type ChosenUnderlay,
  findMemberUnderlay,
  identityAt,
  UnderlayFinder,
} from './advertised-address.ts';
import { ClusterMember, type ClusterMemberDeps, type MemberFacts } from './cluster-member.ts';
import { type HostJoinRequest, type HostOptions, newJoinRequest } from './host-options.ts';
import { clusterInitOptions, specOf, stateSettings } from './init-options.ts';
import type { ManagerHost } from './manager/manager-host.ts';
import type { ManagerCondition, StoreReport } from './manager/store-maintenance.ts';
import { leavingManager, loadManager, managerOptions, promotionText } from './manager-promotion.ts';
import type { RecoveryReport } from './node-recovery.ts';
import type { OrphanedState } from './orphaned-state.ts';
import { applySpec } from './recovered-spec.ts';
import { RequestGate } from './request-gate.ts';
import { seekManagers, untilReady } from './seek-managers.ts';

export interface ClusterLifecycleDeps
  extends Pick<ClusterMemberDeps, 'scope' | 'engine' | 'reconciler' | 'onFailure'> {
  /** Called with each node that this host has started. */
  readonly onNode?: (node: Node) => void;
}

interface Joining extends ChosenAddresses {
  /** Private key of the node's certificate. */
  readonly key: string;
  readonly managers: readonly string[];
  /** Manager of the new cluster, if this host created the cluster. */
  readonly manager?: ManagerHost;
}

type RecalledMember = Pick<MemberFacts, 'identity' | 'tls'> & ChosenUnderlay;

/** Cluster membership of this host. Runs `init`, `join` and `leave`, one change at a time. */
export class ClusterLifecycle {
  readonly #deps: ClusterLifecycleDeps;
  readonly #options: HostOptions;
  readonly #files: NodeFiles;
  readonly #ip = new IpCommand();
  /** Undefined while the host is in no cluster. */
  #member: ClusterMember | undefined;
  readonly #changes = new Serial();
  /** True while `join` or `init` writes keys on a host that is in no cluster yet. */
  #writesKeys = false;
  #obstacle: string | undefined;
  /** Promise of the node identity and certificate, which the agent reads from disk at startup. */
  #recalled: Promise<RecalledMember | undefined> = Promise.resolve(undefined);
  /** Identity of this host while its node starts, or restarts at another address. */
  #starting: Identity | undefined;
  readonly #gate = new RequestGate();
  #addressWatch: AddressWatch | undefined;
  /** Preloaded threads, which the first data plane takes over. */
  #threads: readonly PacketThread[] | undefined;

  constructor(deps: ClusterLifecycleDeps, options: HostOptions) {
    this.#deps = deps;
    this.#options = options;
    this.#files = new NodeFiles(options.stateDirectory, deps.scope.log);
  }

  get identity(): Identity | undefined {
    return this.#member?.identity ?? this.#starting;
  }

  get node(): Node | undefined {
    return this.#member?.node;
  }

  get manager(): ManagerHost | undefined {
    return this.#member?.manager;
  }

  get certificate(): NodeCertificate | undefined {
    return this.#member?.certificate;
  }

  /** Status of this host's manager, such as leading, following or locked. Undefined on a worker. */
  get condition(): ManagerCondition | undefined {
    return this.#member?.condition;
  }

  get recovery(): RecoveryReport | undefined {
    return this.#member?.recovery.report;
  }

  /** Problems of this host and with other nodes. Each message names the remedy. */
  get problems(): readonly string[] {
    const room = flowFileProblem(this.#options.runDirectory);
    const { warnings = [], problems = [] } = this.manager ?? {};
    const others = [...(this.node?.problems ?? []), ...warnings, ...problems];
    return [
      this.#obstacle,
      this.#files.problem,
      room,
      ...others,
      ...this.#deps.scope.problems,
    ].filter((problem) => problem !== undefined);
  }

  /** Reason why this host is in no cluster, although it still has the files of one. */
  get obstacle(): string | undefined {
    return this.#obstacle;
  }

  /** Waits until the node has started or moved. Returns false after a timeout. */
  async hasStarted(): Promise<boolean> {
    return await this.#gate.hasStarted();
  }

  /** Starts reading the saved identity and finding its underlay, for {@link resume}. */
  loadSaved(): void {
    this.#recalled = this.#loadSaved();
    this.#recalled.catch(() => {}); // `resume` reports a failure to read the saved identity.
  }

  async #loadSaved(): Promise<RecalledMember | undefined> {
    const known = await this.#files.loadSaved();
    if (known === undefined) return undefined;
    this.#starting = known.identity;
    const { advertiseAddress: flag } = this.#options;
    return {
      ...known,
      ...(await findMemberUnderlay(this.#ip, known.identity, flag, this.#deps.scope.log)),
    };
  }

  /**
   * Restarts the node from its saved identity, forwarding first. With a missing or damaged identity
   * or certificate, the host stays outside, and {@link problems} explains why.
   *
   * @throws {Error} if any other saved file is damaged, or a port is in use
   */
  async resume(threads: readonly PacketThread[]): Promise<void> {
    this.#threads = threads;
    // A concurrent `weft init` must not create a new cluster meanwhile.
    await this.#changes.run(async () => {
      const recalled = await this.#recalled.catch((error: unknown) => {
        if (!(error instanceof FileError)) throw error;
      });
      if (recalled === undefined) {
        this.#obstacle = await (await this.#orphan()).report();
        await this.#gate.open();
      } else await this.#resume(recalled);
    });
  }

  /**
   * Stops everything that an earlier agent left running, as a reboot would, and keeps the
   * membership. Call this method instead of {@link resume}. No manager starts or is contacted.
   *
   * @throws {Error} if a saved file is unusable, a port is in use, or the state directory is wrong
   */
  async cleanUp(): Promise<void> {
    const recalled = await this.#recalled.catch(async (error: unknown) => {
      if (error instanceof FileError) await (await this.#orphan()).endProcesses();
      throw error;
    });
    if (recalled === undefined) return await this.#cleanUpWithoutNode();
    // Keep the records, so that the next agent reports the tasks as ended, and reruns none.
    const tasks = new TaskStore(this.#deps.scope, `${this.#options.stateDirectory}/assigned-tasks`);
    const records = await tasks.list();
    await (await this.#enterAgain(recalled)).removeNode();
    for (const record of records) await tasks.save(record);
    await (await this.#orphan()).endProcesses();
  }

  /**
   * Ends the fd store that a failed `init` or `join` left. Any tasks and interfaces on this host
   * belong to an agent with another state directory, and stay.
   */
  async #cleanUpWithoutNode(): Promise<void> {
    const { stateDirectory, runDirectory } = this.#options;
    if (!(await FdStore.hasKeeper(runDirectory))) return;
    if ((await getLink(HOST_DEVICE)) !== undefined) {
      throw new Error(
        `Cannot clean up: a node has run in ${runDirectory}, but ${stateDirectory} has no node, expected the --state-dir of its agent`,
      );
    }
    await (await FdStore.open(this.#deps.scope.log, runDirectory)).end();
  }

  async #resume(recalled: RecalledMember): Promise<void> {
    const member = await this.#enterAgain(recalled);
    await member.resumeManager();
    member.connect();
    this.#starting = undefined;
    void this.#gate.open(member.manager);
  }

  async #enterAgain({ identity: known, tls, ...chosen }: RecalledMember): Promise<ClusterMember> {
    const { runDirectory } = this.#options;
    const generation = await nextGeneration(runDirectory, known.generation, SYSTEM_CLOCK.epochMs());
    const identity = identityAt(known, chosen, generation);
    await this.#files.identity.keep(identity);
    const { underlay } = chosen;
    if (underlay.isMissing === true) {
      const { address } = underlay;
      this.#deps.scope.log.error(
        { address },
        'no interface has the address of this node: nodes cannot reach it',
      );
    }
    return await this.#enter({ identity, tls, underlay });
  }

  #watchAddress(member: ClusterMember): void {
    const { underlay, identity } = member;
    const finder = new UnderlayFinder(this.#ip, identity);
    this.#addressWatch = new AddressWatch({
      underlay,
      scope: this.#deps.scope,
      locate: (missingMs) => finder.locate(missingMs),
      onMissing: (isMissing) => member.node?.leader.addressMissing(isMissing),
      onMoved: (found) => {
        this.#changes.run(() => this.#move(member, found)).catch(this.#deps.onFailure);
      },
    });
  }

  /** Restarts the node at another address. Tasks and their connections survive. */
  async #move(member: ClusterMember, underlay: Underlay): Promise<void> {
    if (this.#member !== member) return;
    const { identity, certificate } = member;
    const { wanted, flag } = identity.addressChoice ?? {};
    this.#starting = identity;
    this.#gate.close();
    this.#member = undefined;
    await member.close(underlay.address);
    await this.#resume({
      identity,
      tls: certificate.identity,
      underlay,
      ...(wanted === undefined ? {} : { wanted }),
      ...(flag === undefined ? {} : { flag }),
    });
  }

  /**
   * Creates or recovers a cluster, and returns the node's ID. As in Docker, `ForceNewCluster`
   * creates a cluster on a host that is in none.
   *
   * @throws {LocalApiError} for an invalid field or a host in a cluster, which stays unchanged
   */
  async init(request: InitRequest): Promise<string> {
    const spec = specOf(request);
    readClusterSpec(spec); // Refuse invalid settings before a recovery changes the cluster.
    return await this.#entering(async () => {
      const { Restore: restore, ForceNewCluster: isForced = false } = request;
      const recovers = restore !== undefined || (isForced && this.#member !== undefined);
      if (recovers && restore === undefined) await this.#requireManager().forceNewCluster();
      else await this.#create(request);
      if (recovers) await applySpec(this.#requireManager().api, spec);
      return this.#requireMember().identity.nodeId;
    });
  }

  /** Creates a cluster, or restores one from a backup, and makes this host its first node. */
  async #create(request: InitRequest): Promise<void> {
    const { Restore: restore, ForceNewCluster: isForced = false } = request;
    const requested = clusterInitOptions(request);
    await this.#prepareInit(request);
    const addresses = await chooseAddresses(this.#ip, request, this.#options);
    const cluster = {
      dataPathPort: this.#options.dataPathPort,
      hostRoutes: [
        ...(await hostRoutes(this.#ip, HOST_DEVICE)),
        ...(await readHostSubnets(HOST_DEVICE)).filter(({ isRouted }) => isRouted !== true),
      ],
      ...requested,
    };
    const { log } = this.#deps.scope;
    const options = managerOptions(this.#options, log, addresses, () => this.#member);
    const { ManagerHost } = await loadManager();
    const manager = await ManagerHost.create(options, cluster, {
      settings: stateSettings(request.State),
      restored: restore && { path: restore.Path, secret: restore.Secret },
    });
    try {
      const { key, ...joining } = await this.#joinRequest(addresses);
      const availability = request.Availability || 'active';
      const joined = await manager.join({ ...joining, availability });
      if (!isForced) await manager.requireNoLeader({ ...joined, key });
      const managers = [formatHostPort(addresses.underlay.address, joining.managerPort)];
      const member = await this.#become(joined, { ...addresses, key, managers, manager });
      await manager.serve(member.certificate.identity);
      await manager.waitForLeader();
      member.connect();
      await untilReady(member.node);
    } catch (error) {
      await this.#abandon(manager);
      throw error;
    }
  }

  /**
   * Joins a cluster. A node can join again, to replace an expired certificate or find managers.
   *
   * @throws {LocalApiError} if no manager admits this host; the host is then unchanged
   * @throws {Error} if the node cannot start; the host then tells the managers that it has left
   */
  async join(request: JoinClusterRequest): Promise<void> {
    await this.#entering(async () => {
      const digest = digestOfToken(request.JoinToken);
      if (digest === undefined) throw malformed('invalid join token', 'JoinToken');
      if (this.#member !== undefined) return await this.#joinAgain(this.#member, request, digest);
      await (await this.#orphan()).requireNone();
      const addresses = await chooseAddresses(this.#ip, request, this.#options);
      const { key, ...joining } = await this.#joinRequest(addresses);
      const availability = request.Availability || 'active';
      const joined = await requestJoin(request.RemoteAddrs, digest, {
        ...joining,
        availability,
        token: request.JoinToken,
      });
      try {
        const managers = request.RemoteAddrs;
        const member = await this.#become(joined, { ...addresses, key, managers });
        member.connect();
        await untilReady(member.node);
        await member.followRole();
      } catch (error) {
        if (error instanceof HttpError) throw this.#postponePromotion(error);
        // The managers have admitted the node, which must not stay listed as ready.
        await this.#reportLeave(request.RemoteAddrs, { ...joined, key });
        throw error;
      }
    });
  }

  /** Plans another attempt to promote a node that has joined, and returns the join's 503. */
  #postponePromotion(cause: HttpError): LocalApiError {
    this.#member?.retryRole();
    const message = `This node has joined, and becomes a manager automatically once this is resolved: ${cause.message}`;
    return new LocalApiError(503, message, { cause });
  }

  /** Stops the tasks and leaves; a manager needs `force`. A cluster ends with its last manager. */
  async leave(force: boolean): Promise<void> {
    if (force) this.#member?.stopWaiting();
    await this.#changes.run(async () => {
      if (this.#member === undefined && (await (await this.#orphan()).eraseOnPurpose(force))) {
        this.#obstacle = undefined;
        return;
      }
      const { manager, likelyManagers, certificate } = this.#requireMember();
      if (manager !== undefined && !force) throw leavingManager(manager);
      await this.#reportLeave(likelyManagers, certificate.identity);
      await this.#forget();
    });
  }

  async moveState(state: InitState): Promise<void> {
    await this.#changes.run(() => this.#requireManager().moveState(stateSettings(state)));
  }

  async backUp({ Path, Secret }: BackupRequest): Promise<void> {
    await this.#requireManager().backUp(Path, Secret);
  }

  async store(): Promise<StoreReport> {
    return await this.#requireManager().store();
  }

  /** Throws NOT_LOCKED without a locked manager, and a `StoreError` for a wrong key. */
  async unlock(unlockKey: string): Promise<void> {
    const { manager } = this.#requireMember();
    if (manager?.isLocked !== true) {
      throw new ManagerError({ code: 'NOT_LOCKED' }, 'swarm is not locked');
    }
    await manager.unlock(unlockKey);
  }

  /** Stops node and manager. Tasks keep running, and their flows stay for the next agent. */
  async close(): Promise<void> {
    this.#member?.stopWaiting();
    await this.#changes.idle;
    await this.#member?.close();
    this.#files.close();
  }

  /** Runs `init` or `join` exclusively. Deletes new keys if the host ends up outside a cluster. */
  #entering<Result>(change: () => Promise<Result>): Promise<Result> {
    return this.#changes.run(async () => {
      try {
        return await change();
      } finally {
        if (this.#member === undefined && this.#writesKeys) await this.#files.removeKeys();
        this.#writesKeys = false;
      }
    });
  }

  #requireMember(): ClusterMember {
    if (this.#member !== undefined) return this.#member;
    throw new LocalApiError(503, 'This node is not part of a swarm');
  }

  #requireManager(): ManagerHost {
    if (this.manager !== undefined) return this.manager;
    throw new LocalApiError(
      503,
      promotionText(this.condition) ?? 'This node is not a swarm manager',
    );
  }

  async #orphan(): Promise<OrphanedState> {
    const { OrphanedState: Orphan } = await import('./orphaned-state.ts');
    return new Orphan(this.#files, this.#options, this.#deps.scope.log);
  }

  /**
   * Throws a `LocalApiError` if this host is in a cluster, or has a cluster state on disk. If a
   * backup is to replace a damaged state, the host first leaves the damaged cluster.
   */
  async #prepareInit({ Restore: restore }: InitRequest): Promise<void> {
    if (restore !== undefined && this.manager?.isDamaged === true) {
      const { readBackup } = await import('../io/store/backup.ts');
      await readBackup(restore.Path, restore.Secret);
      await this.#member?.leave(true);
      this.#member = undefined;
    }
    this.#requireNoCluster();
    await (await this.#orphan()).requireNone(restore !== undefined);
  }

  #requireNoCluster(): void {
    if (this.#member === undefined) return;
    throw new LocalApiError(
      503,
      'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.',
    );
  }

  async #joinRequest(addresses: ChosenAddresses): Promise<HostJoinRequest> {
    this.#writesKeys = this.#member === undefined;
    return await newJoinRequest(this.#options, addresses, await this.#files.encryptionKey.load());
  }

  /** Saves a join response, with the keys in separate files, and starts the node. */
  async #become(
    { gossipKeys, certificate, trust, ...joined }: JoinResponse,
    { key, underlay, wanted, listenAddress, managers, manager }: Joining,
  ): Promise<ClusterMember> {
    if (gossipKeys === undefined) await this.#files.gossipKeys.remove();
    else await this.#files.gossipKeys.write(gossipKeys);
    const tls = { certificate, trust, key };
    await this.#files.certificate.write(tls);
    const identity = {
      ...joined,
      listenAddress,
      managers: [...managers],
      advertiseAddress: underlay.address,
      addressChoice: this.#addressChoice(underlay, wanted),
      gossipPort: this.#options.gossipPort,
      generation: Date.now(),
    };
    await this.#files.identity.write(identity);
    try {
      return await this.#enter({ identity, tls, underlay, ...(manager && { manager }) });
    } catch (error) {
      await this.#files.identity.remove();
      throw error;
    }
  }

  #addressChoice({ device, mtuBytes }: Underlay, wanted: string | undefined): AddressChoice {
    const { advertiseAddress: flag } = this.#options;
    return {
      device,
      mtuBytes,
      ...(wanted === undefined ? {} : { wanted }),
      ...(flag === undefined ? {} : { flag }),
    };
  }

  async #enter(facts: MemberFacts): Promise<ClusterMember> {
    const threads = this.#threads;
    this.#threads = undefined;
    const member = await ClusterMember.start(
      {
        ...this.#deps,
        files: this.#files,
        exclusively: (change) => this.#changes.run(change),
        onRemoved: () => {
          this.#changes.run(() => this.#forget()).catch(this.#deps.onFailure);
        },
      },
      this.#options,
      facts,
      threads,
    );
    this.#member = member;
    if (member.node !== undefined) this.#deps.onNode?.(member.node);
    this.#obstacle = undefined;
    this.#addressWatch?.close();
    this.#watchAddress(member);
    return member;
  }

  /** Reconnects after an expired certificate, a move of the managers, or a recovery. */
  async #joinAgain(
    member: ClusterMember,
    request: JoinClusterRequest,
    digest: Uint8Array,
  ): Promise<void> {
    const { node, certificate, recovery } = member;
    const { RemoteAddrs: managers } = request;
    if (node === undefined) return this.#requireNoCluster();
    const isExpired = certificate.validity.notAfterMs <= SYSTEM_CLOCK.epochMs();
    if (!isExpired) {
      if (node.leader.manager !== undefined) {
        if (!(await recovery.isManagedAt(managers))) return this.#requireNoCluster();
        if (!node.session.isOutdated) return; // The node has already reconnected to the recovered cluster.
      }
      await seekManagers(node, managers, () => node.session.isUnknown);
    }
    if (isExpired || node.session.isUnknown) {
      await this.#certifyAgain(member, request, digest);
      await seekManagers(node, managers);
    }
  }

  /** Renews for a rejoin. The old certificate identifies the node, and the token authorizes. */
  async #certifyAgain(
    { certificate, underlay, identity }: ClusterMember,
    request: JoinClusterRequest,
    digest: Uint8Array,
  ): Promise<void> {
    const { listenAddress } = identity;
    const { key, ...joining } = await this.#joinRequest({ underlay, listenAddress });
    const joined = await requestJoin(
      request.RemoteAddrs,
      digest,
      { ...joining, availability: request.Availability || 'active', token: request.JoinToken },
      certificate.identity,
    );
    await certificate.replace({ certificate: joined.certificate, trust: joined.trust, key });
  }

  async #reportLeave(managers: readonly string[], tls: TlsIdentity): Promise<void> {
    const requests = new ManagerRequests({ trust: () => tls, managers: () => managers });
    await requests.leave().catch((error: unknown) => {
      this.#deps.scope.log.warn({ error: String(error) }, 'cannot report the leave to a manager');
    });
  }

  /** Deletes a newly created cluster after this host failed to become its first node. */
  async #abandon(manager: ManagerHost): Promise<void> {
    this.#addressWatch?.close();
    await this.#files.identity.remove();
    await (this.#member ?? manager).leave();
    this.#member = undefined;
  }

  async #forget(): Promise<void> {
    this.#addressWatch?.close();
    await this.#member?.leave();
    this.#member = undefined;
  }
}
