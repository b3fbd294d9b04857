import type { Log } from '../core/capabilities.ts';
import type { PacketThread } from '../dataplane/packet-thread.ts';
import type { Underlay } from '../io/host-facts.ts';
import type { TlsIdentity } from '../io/pki/tls-identity.ts';
import { SYSTEM_CLOCK, SYSTEM_RANDOM } from '../io/system.ts';
import type { AssignmentSet, ReportedManagerState } from '../manager/protocol/session-protocol.ts';
import type { HostEngine } from './common/shared-deps.ts';
import type { Identity } from './files/identity.ts';
import { NodeCertificate } from './files/node-certificate.ts';
import type { NodeFiles } from './files/node-files.ts';
import type { HostReconciler } from './host-network/host-reconciler.ts';
import { describeHost, type HostOptions } from './host-options.ts';
import type { ManagerHost } from './manager/manager-host.ts';
import type { ManagerHostOptions } from './manager/manager-lifecycle.ts';
import { followRole, loadManager, managerOptions } from './manager/manager-promotion.ts';
import type { ManagerCondition } from './manager/store-maintenance.ts';
import { Node } from './node.ts';
import { NodeRecovery } from './node-recovery.ts';
import { ManagerRequests } from './session/manager-requests.ts';

/** What a {@link ClusterMember} works with. */
export interface ClusterMemberDeps {
  readonly log: Log;
  /** This host's Docker engine; undefined if none is to be used. */
  readonly engine: HostEngine | undefined;
  readonly reconciler: HostReconciler;
  readonly home: NodeFiles;
  /** Told of a failure after which the agent is of no use. */
  readonly onFailure: (error: Error) => void;
  /** Makes a change when those before it are done: of a host's role, or of whether it is in a cluster. */
  readonly exclusively: (change: () => Promise<void>) => Promise<void>;
  /** The cluster has removed this host. */
  readonly onRemoved: () => void;
}

/** Before a role that could not be taken up is tried again. */
const ROLE_RETRY_MS = 1_000;

/** States that the leader gets, by the standing of this host's manager. */
const REPORTED_STATES: Readonly<Record<ManagerCondition['state'], ReportedManagerState>> = {
  leading: 'reachable',
  following: 'reachable',
  locked: 'locked',
  starting: 'starting',
  waiting: 'unreachable',
};

/** Who a host is in its cluster. */
export interface MemberFacts {
  readonly identity: Identity;
  readonly tls: TlsIdentity;
  /** The interface that other nodes reach it by. */
  readonly underlay: Underlay;
  /** Of a cluster that this host creates: it is there before the first node. */
  readonly manager?: ManagerHost;
}

/** This host in its cluster: what it proves itself with, its node, and its manager while it is one. */
export class ClusterMember {
  readonly certificate: NodeCertificate;
  readonly recovery: NodeRecovery;
  readonly underlay: Underlay;
  readonly #deps: ClusterMemberDeps;
  readonly #options: HostOptions;
  #identity: Identity;
  #node: Node | undefined;
  #manager: ManagerHost | undefined;
  /** Reason why the last attempt to become a manager failed. */
  #promotionFailure: string | undefined;
  #roleRetry: NodeJS.Timeout | undefined;
  /** Ends with this host's part in the cluster, and before whoever is in the way of that. */
  readonly #ending = new AbortController();

  private constructor(
    deps: ClusterMemberDeps,
    options: HostOptions,
    { identity, tls, underlay, manager }: MemberFacts,
  ) {
    const { log, home } = deps;
    this.#deps = deps;
    this.#options = options;
    this.#identity = identity;
    this.#manager = manager;
    this.underlay = underlay;
    this.certificate = new NodeCertificate(
      {
        clock: SYSTEM_CLOCK,
        random: SYSTEM_RANDOM,
        log,
        file: home.certificate,
        renew: async (request) =>
          (await this.#manager?.renewCertificate(request)) ??
          (await this.requests.renewCertificate(request)),
        changed: () => this.#certificateChanged(),
      },
      tls,
    );
    this.recovery = new NodeRecovery({
      log,
      trust: () => this.certificate.identity,
      identity: () => this.#identity,
      remember: (change) => this.#remember(change),
      node: () => this.#node,
      checkManager: async () => {
        await this.#manager?.recovery.check();
        if (this.#isPromotedAnew(this.#node?.session.assignments)) void this.#keepFollowingRole();
      },
    });
  }

  /**
   * Starts this host's node.
   *
   * @param threads - For the data plane, if they have been made already.
   * @throws {Error} if a port is taken or a file is damaged; nothing runs then
   */
  static async start(
    deps: ClusterMemberDeps,
    options: HostOptions,
    facts: MemberFacts,
    threads?: readonly PacketThread[],
  ): Promise<ClusterMember> {
    const member = new ClusterMember(deps, options, facts);
    try {
      await member.#startNode(threads);
      return member;
    } catch (error) {
      await member.certificate.close();
      throw error;
    }
  }

  get identity(): Identity {
    return this.#identity;
  }

  /** Undefined while it starts, and once it has ended. */
  get node(): Node | undefined {
    return this.#node;
  }

  get manager(): ManagerHost | undefined {
    return this.#manager;
  }

  /** State of this host's manager, from its promotion on; undefined on a worker. */
  get standing(): ManagerCondition | undefined {
    if (this.#manager !== undefined || this.#identity.role !== 'manager')
      return this.#manager?.standing;
    const reason = this.#promotionFailure;
    return { state: 'starting', ...(reason !== undefined && { reason }) };
  }

  /** What this host asks of managers by itself. */
  get requests(): ManagerRequests {
    return new ManagerRequests({
      trust: () => this.certificate.identity,
      managers: () => this.likelyManagers,
    });
  }

  /** Managers that may answer, the likeliest first; none while there is no node. */
  get likelyManagers(): readonly string[] {
    return this.#node?.likelyManagers ?? [];
  }

  /** Takes up the manager that this host had under the last agent, if it had one. */
  async resumeManager(): Promise<void> {
    const { role, nodeId } = this.#identity;
    if (role === 'manager') {
      const { ManagerHost } = await loadManager();
      const options = this.#managerOptions();
      // The last agent may have ended in the middle of a promotion.
      const hasOthers = (this.#node?.assignments?.managers.length ?? 0) > 1;
      if (hasOthers && !(await ManagerHost.hasState(options))) this.retryRole();
      else this.#manager = await ManagerHost.open(options, this.certificate.identity, nodeId);
    }
    if (role !== this.certificate.owner.role) this.retryRole();
  }

  /** Starts the session. Call it once this host's own manager listens, which the session may ask first. */
  connect(): void {
    this.#node?.session.start(this.likelyManagers);
  }

  /** Takes up the role of the certificate in the background, as soon as that is possible. */
  retryRole(): void {
    clearTimeout(this.#roleRetry);
    this.#roleRetry = setTimeout(() => void this.#keepFollowingRole(), ROLE_RETRY_MS).unref();
  }

  /**
   * Begins or ends to be a manager, as the certificate says. To be called {@link ClusterMemberDeps.exclusively}.
   *
   * @throws {Error} if the other managers cannot let it in yet
   */
  async followRole(): Promise<void> {
    if (this.#node === undefined) return;
    const { role } = this.certificate.owner;
    if (role !== this.#identity.role) await this.#remember({ role });
    if (this.#isPromotedAnew(this.#node.session.assignments)) {
      await this.#manager?.leave();
      this.#manager = undefined;
    }
    const { signal } = this.#ending;
    try {
      this.#manager = await followRole(
        this.#manager,
        this.#managerOptions(),
        this.#identity,
        signal,
      );
      this.#promotionFailure = undefined;
    } catch (error) {
      this.#promotionFailure = error instanceof Error ? error.message : String(error);
      throw error;
    }
    this.#node?.session.managerChanged();
  }

  /** This host is about to stop, or to leave: it does not wait any longer for others to let it be a manager. */
  stopWaiting(): void {
    this.#ending.abort(new Error('This host leaves its cluster, or stops'));
  }

  /**
   * Stops this host's tasks and ends its part in the cluster: nothing stays of it here.
   *
   * @param keepsState - Leaves the manager's state where it is.
   */
  async leave(keepsState = false): Promise<void> {
    const { home } = this.#deps;
    this.recovery.watch.close();
    await this.#node?.leave();
    this.#node = undefined;
    await this.#manager?.leave(keepsState);
    this.#manager = undefined;
    await home.identity.remove();
    await this.certificate.close();
    await home.removeKeys();
  }

  /** Lets go of everything; tasks and flows go on until the next agent. */
  async close(): Promise<void> {
    this.recovery.watch.close();
    await this.certificate.close();
    await this.#node?.close();
    this.#node = undefined;
    await this.#manager?.close();
  }

  async #startNode(threads: readonly PacketThread[] | undefined): Promise<void> {
    const { log, engine, reconciler, home, onFailure, onRemoved } = this.#deps;
    const { stateDirectory, runDirectory, netnsPrefix, packetThreads, dns } = this.#options;
    const { udpSegmentation } = this.#options;
    const encryptionKey = await home.encryptionKey.load();
    this.#node = await Node.start(
      {
        clock: SYSTEM_CLOCK,
        random: SYSTEM_RANDOM,
        log,
        engine,
        onFailure,
        onRemoved,
        reconciler,
        certificate: this.certificate,
        recoveries: this.recovery.watch,
        managerState: () => {
          const { standing } = this;
          return standing === undefined ? 'none' : REPORTED_STATES[standing.state];
        },
        onAssigned: (assignments, before) => this.#assigned(assignments, before),
        onPeerFailed: (nodeId) => this.#manager?.nodeSuspected(nodeId),
      },
      {
        identity: this.#identity,
        encryptionKey,
        packetThreads,
        netnsPrefix,
        udpSegmentation,
        description: describeHost(this.#options, encryptionKey),
        gossipKeyFile: home.gossipKeys,
        assignmentFile: home.assignments,
        stateDir: stateDirectory,
        runDir: runDirectory,
        underlayMtuBytes: this.underlay.mtuBytes,
        isAddressMissing: this.underlay.isMissing === true,
        ...(dns === undefined ? {} : { names: dns }),
      },
      threads,
    );
    this.recovery.resume();
  }

  async #assigned(assignments: AssignmentSet, before: AssignmentSet | undefined): Promise<void> {
    // The certificate of a superseded manager names the role already, so no renewal starts the promotion.
    if (this.#isPromotedAnew(assignments)) void this.#keepFollowingRole();
    await this.recovery.assigned(assignments, before);
  }

  /** Says if the recovered cluster wants this host as a manager, while the host still has a superseded state. */
  #isPromotedAnew(assignments: AssignmentSet | undefined): boolean {
    return (
      this.#manager?.recovery.isSuperseded === true &&
      assignments?.certificate.role === 'manager' &&
      assignments.recovery?.id === this.recovery.watch.followed?.recovery.id
    );
  }

  async #remember(change: Partial<Identity>): Promise<void> {
    this.#identity = { ...this.#identity, ...change };
    await this.#deps.home.identity.keep(this.#identity);
  }

  #managerOptions(): ManagerHostOptions {
    const addresses = { underlay: this.underlay, listenAddress: this.#identity.listenAddress };
    return managerOptions(this.#options, this.#deps.log, addresses, () => this);
  }

  #certificateChanged(): void {
    this.#manager?.setIdentity(this.certificate.identity);
    this.#node?.describeAnew();
    void this.#keepFollowingRole();
  }

  /** Never rejects. */
  async #keepFollowingRole(): Promise<void> {
    const { log, exclusively } = this.#deps;
    try {
      await exclusively(() => this.followRole());
    } catch (error) {
      if (this.#node === undefined || this.#ending.signal.aborted) return;
      log.warn({ error: String(error) }, 'cannot change over to the role of this node yet');
      this.retryRole();
    }
  }
}
