import { formatHostPort } from '../core/ip.ts';
import type { PacketThread } from '../dataplane/packet-thread.ts';
import { FileError } from '../io/file-error.ts';
import { hostRoutes, type Underlay } from '../io/host-facts.ts';
import { HttpError } from '../io/http-client.ts';
import { IpCommand } from '../io/linux/ip-command.ts';
import type { TlsIdentity } from '../io/pki/tls-identity.ts';
import { SYSTEM_CLOCK } from '../io/system.ts';
import { digestOfToken } from '../manager/objects/join-tokens.ts';
import type { JoinResponse } from '../manager/protocol/session-protocol.ts';
import { ManagerError, malformed } from '../manager/spec/manager-error.ts';
import {
  AddressWatch,
  type ChosenUnderlay,
  findMemberUnderlay,
  identityAt,
  UnderlayFinder,
} from './advertised-address.ts';
import { ClusterMember, type ClusterMemberDeps, type MemberFacts } from './cluster-member.ts';
import { LocalApiError } from './common/local-api-error.ts';
import { type ChosenAddresses, chooseAddresses } from './common/swarm-addresses.ts';
import type {
  BackupRequest,
  InitRequest,
  InitState,
  JoinClusterRequest,
} from './common/swarm-requests.ts';
import { flowFileProblem, nextGeneration } from './files/flow-file.ts';
import type { AddressChoice, Identity } from './files/identity.ts';
import type { NodeCertificate } from './files/node-certificate.ts';
import { NodeFiles } from './files/node-files.ts';
import { closedInterfaceProblems } from './host-network/closed-interfaces.ts';
import { HOST_DEVICE } from './host-network/host-interface.ts';
import { type HostJoinRequest, type HostOptions, newJoinRequest } from './host-options.ts';
import { clusterInitOptions, stateSettings } from './init-options.ts';
import type { ManagerHost } from './manager/manager-host.ts';
import {
  leavingManager,
  loadManager,
  managerOptions,
  promotionText,
} from './manager/manager-promotion.ts';
import type { ManagerCondition, StoreReport } from './manager/store-maintenance.ts';
import type { Node } from './node.ts';
import type { RecoveryReport } from './node-recovery.ts';
import type { OrphanedState } from './orphaned-state.ts';
import { RequestGate } from './request-gate.ts';
import { seekManagers, untilReady } from './seek-managers.ts';
import { requestJoin } from './session/join-client.ts';
import { ManagerRequests } from './session/manager-requests.ts';

/** What {@link ClusterLifecycle} works with. */
export type ClusterLifecycleDeps = Pick<
  ClusterMemberDeps,
  'log' | 'engine' | 'reconciler' | 'onFailure'
>;

/** How this host has got into a cluster. */
interface Joining extends ChosenAddresses {
  /** Of its certificate. */
  readonly key: string;
  readonly managers: readonly string[];
  /** Of a cluster that it creates. */
  readonly manager?: ManagerHost;
}

/** State that the last agent has left, and the node's present address. */
type RecalledMember = Pick<MemberFacts, 'identity' | 'tls'> & ChosenUnderlay;

/** Takes this host into a cluster and out of it, one change at a time. */
export class ClusterLifecycle {
  readonly #deps: ClusterLifecycleDeps;
  readonly #options: HostOptions;
  readonly #home: NodeFiles;
  readonly #ip = new IpCommand();
  /** Undefined while this host is in no cluster. */
  #member: ClusterMember | undefined;
  #changes: Promise<unknown> = Promise.resolve();
  /** Set while a host that is in no cluster yet gets its keys. */
  #writesKeys = false;
  #obstacle: string | undefined;
  /** What is left of the last agent, before anything is made of it. */
  #recalled: Promise<RecalledMember | undefined> = Promise.resolve(undefined);
  /** This host's identity while its node starts, or starts anew at another address. */
  #starting: Identity | undefined;
  readonly #gate = new RequestGate();
  #addressWatch: AddressWatch | undefined;
  /** Packet threads that have loaded their code, until the first node of this agent takes them. */
  #threads: readonly PacketThread[] | undefined;

  constructor(deps: ClusterLifecycleDeps, options: HostOptions) {
    this.#deps = deps;
    this.#options = options;
    this.#home = new NodeFiles(options.stateDirectory, deps.log);
  }

  /** Who this host is; undefined while it is in no cluster. */
  get identity(): Identity | undefined {
    return this.#member?.identity ?? this.#starting;
  }

  get node(): Node | undefined {
    return this.#member?.node;
  }

  get manager(): ManagerHost | undefined {
    return this.#member?.manager;
  }

  /** What this host proves itself with; undefined while it is in no cluster. */
  get certificate(): NodeCertificate | undefined {
    return this.#member?.certificate;
  }

  /** State of this host's manager; undefined on a worker. */
  get standing(): ManagerCondition | undefined {
    return this.#member?.standing;
  }

  /** Last recovery of this host's cluster; undefined if the host knows of none. */
  get recovery(): RecoveryReport | undefined {
    return this.#member?.recovery.report;
  }

  /** Faults of this host's directories and interfaces, and of other nodes, with the command or event that ends them. */
  get problems(): readonly string[] {
    const room = flowFileProblem(this.#options.runDirectory);
    const hasPorts = this.node?.assignments?.services.some(({ ports }) => ports.length > 0);
    const closed = hasPorts === true ? closedInterfaceProblems() : [];
    const others = this.manager?.warnings ?? [];
    const clock = this.node?.session.clock.warning;
    return [this.#obstacle, this.#home.problem, room, clock, ...closed, ...others].filter(
      (problem) => problem !== undefined,
    );
  }

  /** Reason why this host is in no cluster, although it has files of one. */
  get obstacle(): string | undefined {
    return this.#obstacle;
  }

  /** Waits for the start, or for the move to another address. @returns false if that takes too long */
  async hasStarted(): Promise<boolean> {
    return await this.#gate.hasStarted();
  }

  /** Begins to look who this host was, and by which interface: {@link resume} goes on from there. */
  recall(): void {
    this.#recalled = this.#recall();
    this.#recalled.catch(() => {}); // it is thrown where it is waited for
  }

  async #recall(): Promise<RecalledMember | undefined> {
    const known = await this.#home.recall();
    if (known === undefined) return undefined;
    this.#starting = known.identity;
    const { advertiseAddress: flag } = this.#options;
    return {
      ...known,
      ...(await findMemberUnderlay(this.#ip, known.identity, flag, this.#deps.log)),
    };
  }

  /**
   * Takes up what {@link recall} has found: first the packets of an earlier agent's tasks, then the rest.
   *
   * @param threads - For the data plane; taken once this host is in a cluster.
   * If the files of the node are missing or damaged, this host is in no cluster, and {@link problems} says why.
   *
   * @throws {Error} if another file is damaged, or a port is taken
   */
  async resume(threads: readonly PacketThread[]): Promise<void> {
    this.#threads = threads;
    // Who asks for a new cluster meanwhile must not get it in place of this one.
    await this.#exclusively(async () => {
      const recalled = await this.#recalled.catch((error: unknown) => {
        if (!(error instanceof FileError)) throw error;
      });
      if (recalled === undefined) {
        this.#obstacle = await (await this.#orphan()).report();
        await this.#gate.open();
      } else await this.#resume(recalled);
    });
  }

  async #resume({ identity: known, tls, ...chosen }: RecalledMember): Promise<void> {
    const { runDirectory } = this.#options;
    const generation = await nextGeneration(runDirectory, known.generation, SYSTEM_CLOCK.epochMs());
    const identity = identityAt(known, chosen, generation);
    await this.#home.identity.keep(identity);
    const { underlay } = chosen;
    if (underlay.isMissing === true) {
      const { address } = underlay;
      this.#deps.log.error(
        { address },
        'no interface has the address of this node: nodes cannot reach it',
      );
    }
    const member = await this.#enter({ identity, tls, underlay });
    await member.resumeManager();
    member.connect();
    this.#starting = undefined;
    void this.#gate.open(member.manager);
  }

  /** Watches the address of a member from now on. */
  #watchAddress(member: ClusterMember): void {
    const { underlay, identity } = member;
    const finder = new UnderlayFinder(this.#ip, identity);
    this.#addressWatch = new AddressWatch({
      underlay,
      log: this.#deps.log,
      locate: (missingMs) => finder.locate(missingMs),
      onMissing: (isMissing) => member.node?.addressMissing(isMissing),
      onMoved: (found) => {
        this.#exclusively(() => this.#move(member, found)).catch(this.#deps.onFailure);
      },
    });
  }

  /** Starts the node anew at another address, as a new agent would: tasks and their connections go on. */
  async #move(member: ClusterMember, underlay: Underlay): Promise<void> {
    if (this.#member !== member) return;
    const { identity, certificate } = member;
    const { wanted, flag } = identity.addressChoice ?? {};
    this.#starting = identity;
    this.#gate.close();
    this.#member = undefined;
    await member.close();
    await this.#resume({
      identity,
      tls: certificate.identity,
      underlay,
      ...(wanted === undefined ? {} : { wanted }),
      ...(flag === undefined ? {} : { flag }),
    });
  }

  /**
   * Creates a cluster with this host as its manager.
   *
   * @returns the node's id
   * @throws {LocalApiError} if a field is wrong or the host is in a cluster; nothing stays then
   */
  async init(request: InitRequest): Promise<string> {
    return await this.#entering(async () => {
      const { Restore: restore, ForceNewCluster: isForced = false } = request;
      if (isForced && restore === undefined) return await this.#forceNewCluster();
      const wishes = clusterInitOptions(request);
      await this.#requireRoom(request);
      const addresses = await chooseAddresses(this.#ip, request, this.#options);
      const cluster = {
        dataPathPort: this.#options.dataPathPort,
        hostRoutes: await hostRoutes(this.#ip, HOST_DEVICE),
        ...wishes,
      };
      const { log } = this.#deps;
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
        await manager.untilLed();
        member.connect();
        await untilReady(member.node);
        return joined.nodeId;
      } catch (error) {
        await this.#abandon(manager);
        throw error;
      }
    });
  }

  /**
   * Makes this host a node of a cluster. One that is a node of it already, but whose certificate has expired, gets
   * another one and goes on. One that reaches no manager looks for managers at the given addresses.
   *
   * @throws {LocalApiError} if no manager takes this host in; nothing stays then
   * @throws {Error} if this host cannot serve as a node: the managers are told that it left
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
        // The managers have let it in already: a node that never was must not stay in their list as ready.
        await this.#tellManagers(request.RemoteAddrs, { ...joined, key });
        throw error;
      }
    });
  }

  /** Keeps a node that has joined, and that the managers cannot let in as one of them yet. */
  #postponePromotion(cause: HttpError): LocalApiError {
    this.#member?.retryRole();
    const message = `This node has joined, and becomes a manager by itself once this is resolved: ${cause.message}`;
    return new LocalApiError(503, message, { cause });
  }

  /**
   * Stops this host's tasks and takes it out of the cluster.
   *
   * @param force - Also if it is a manager; the cluster ends with the last one.
   */
  async leave(force: boolean): Promise<void> {
    if (force) this.#member?.stopWaiting();
    await this.#exclusively(async () => {
      if (this.#member === undefined && (await (await this.#orphan()).eraseOnPurpose(force))) {
        this.#obstacle = undefined;
        return;
      }
      const { manager, likelyManagers, certificate } = this.#requireMember();
      if (manager !== undefined && !force) throw leavingManager(manager);
      await this.#tellManagers(likelyManagers, certificate.identity);
      await this.#forget();
    });
  }

  /** Moves the cluster's state from a file of this manager to etcd. @throws {LocalApiError} if there is no manager */
  async moveState(state: InitState): Promise<void> {
    await this.#exclusively(() => this.#requireManager().moveState(stateSettings(state)));
  }

  /** Writes a backup of the cluster's state. @throws {LocalApiError} if this host is no manager */
  async backUp({ Path, Secret }: BackupRequest): Promise<void> {
    await this.#requireManager().backUp(Path, Secret);
  }

  /** Where the cluster's state is. @throws {LocalApiError} if this host is no manager */
  async store(): Promise<StoreReport> {
    return await this.#requireManager().store();
  }

  /** Opens the state of a manager that is locked. @throws {ManagerError} NOT_LOCKED; {StoreError} */
  async unlock(unlockKey: string): Promise<void> {
    const { manager } = this.#requireMember();
    if (manager?.isLocked !== true) {
      throw new ManagerError({ code: 'NOT_LOCKED' }, 'swarm is not locked');
    }
    await manager.unlock(unlockKey);
  }

  /** Lets go of everything; tasks and flows go on until the next agent. */
  async close(): Promise<void> {
    this.#addressWatch?.close();
    this.#member?.stopWaiting();
    await this.#changes;
    await this.#member?.close();
    this.#home.close();
  }

  #exclusively<Result>(change: () => Promise<Result>): Promise<Result> {
    const done = this.#changes.then(change);
    this.#changes = done.catch(() => {});
    return done;
  }

  /** A change that takes this host into a cluster. Where it fails, the keys that it has written are removed. */
  #entering<Result>(change: () => Promise<Result>): Promise<Result> {
    return this.#exclusively(async () => {
      try {
        return await change();
      } finally {
        if (this.#member === undefined && this.#writesKeys) await this.#home.removeKeys();
        this.#writesKeys = false;
      }
    });
  }

  /** Goes on with the state that this manager has, when too few others are left. */
  async #forceNewCluster(): Promise<string> {
    await this.#requireManager().forceNewCluster();
    return this.#requireMember().identity.nodeId;
  }

  #requireMember(): ClusterMember {
    if (this.#member !== undefined) return this.#member;
    throw new LocalApiError(503, 'This node is not part of a swarm');
  }

  #requireManager(): ManagerHost {
    if (this.manager !== undefined) return this.manager;
    throw new LocalApiError(
      503,
      promotionText(this.standing) ?? 'This node is not a swarm manager',
    );
  }

  async #orphan(): Promise<OrphanedState> {
    const { OrphanedState: Orphan } = await import('./orphaned-state.ts');
    return new Orphan(this.#home, this.#options, this.#deps.log);
  }

  /** Prepares for a new cluster. A backup may replace a damaged state. @throws {LocalApiError} */
  async #requireRoom({ Restore: restore }: InitRequest): Promise<void> {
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
    return await newJoinRequest(this.#options, addresses, await this.#home.encryptionKey.load());
  }

  /** Makes this host the node that the managers have let in. Keys are kept apart from who it is. */
  async #become(
    { gossipKeys, certificate, trust, ...joined }: JoinResponse,
    { key, underlay, wanted, listenAddress, managers, manager }: Joining,
  ): Promise<ClusterMember> {
    if (gossipKeys === undefined) await this.#home.gossipKeys.remove();
    else await this.#home.gossipKeys.write(gossipKeys);
    const tls = { certificate, trust, key };
    await this.#home.certificate.write(tls);
    const identity = {
      ...joined,
      listenAddress,
      managers: [...managers],
      advertiseAddress: underlay.address,
      addressChoice: this.#addressChoice(underlay, wanted),
      gossipPort: this.#options.gossipPort,
      generation: Date.now(),
    };
    await this.#home.identity.write(identity);
    try {
      return await this.#enter({ identity, tls, underlay, ...(manager && { manager }) });
    } catch (error) {
      await this.#home.identity.remove();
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
        home: this.#home,
        exclusively: (change) => this.#exclusively(change),
        onRemoved: () => {
          this.#exclusively(() => this.#forget()).catch(this.#deps.onFailure);
        },
      },
      this.#options,
      facts,
      threads,
    );
    this.#member = member;
    this.#obstacle = undefined;
    this.#addressWatch?.close();
    this.#watchAddress(member);
    return member;
  }

  /** Brings a node back to its cluster: after its certificate has expired, its managers have moved, or a recovery. */
  async #joinAgain(
    member: ClusterMember,
    request: JoinClusterRequest,
    digest: Uint8Array,
  ): Promise<void> {
    const { node, certificate, underlay, recovery } = member;
    const { RemoteAddrs: managers } = request;
    if (node === undefined) return this.#requireNoCluster();
    const ingressAddress = node.assignments?.ingressAddress;
    const isExpired = certificate.validity.notAfterMs <= SYSTEM_CLOCK.epochMs();
    if (!isExpired) {
      if (node.manager !== undefined) {
        if (!(await recovery.isManagedAt(managers))) return this.#requireNoCluster();
        if (!node.session.isOutdated) return; // the node has found the recovered cluster by itself
      }
      await seekManagers(node, managers, () => node.session.isUnknown);
    }
    if (isExpired || node.session.isUnknown) {
      await this.#certifyAgain(member, request, digest);
      await seekManagers(node, managers);
    }
    // A node takes its address on the ingress network at its start.
    if (node.assignments?.ingressAddress !== ingressAddress) await this.#move(member, underlay);
  }

  /** Gets a new certificate. The old one proves who the node is, and the token that the node may return. */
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

  async #tellManagers(managers: readonly string[], tls: TlsIdentity): Promise<void> {
    const requests = new ManagerRequests({ trust: () => tls, managers: () => managers });
    await requests.leave().catch((error: unknown) => {
      this.#deps.log.warn({ error: String(error) }, 'managers were not told of the leave');
    });
  }

  /** Ends a cluster that this host has not got into. */
  async #abandon(manager: ManagerHost): Promise<void> {
    this.#addressWatch?.close();
    await this.#home.identity.remove();
    await (this.#member ?? manager).leave();
    this.#member = undefined;
  }

  async #forget(): Promise<void> {
    this.#addressWatch?.close();
    await this.#member?.leave();
    this.#member = undefined;
  }
}
