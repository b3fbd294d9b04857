import type { Log } from '../../core/capabilities.ts';
import type { EjectionLookup } from '../../core/ejection.ts';
import { errorText } from '../../core/error-text.ts';
import { StoreError } from '../../core/store-error.ts';
import { hostRoutes } from '../../io/host-facts.ts';
import { packageVersion } from '../../io/package-version.ts';
import type { TlsIdentity } from '../../io/pki/tls-identity.ts';
import { IpCommand } from '../../io/routing/ip-command.ts';
import { SYSTEM_CLOCK, SYSTEM_RANDOM, sha256, systemSchedule } from '../../io/system.ts';
import { probeHost } from '../../io/tcp-checks.ts';
import type { PortHolders } from '../../manager/api/api-context.ts';
import type { HostFacts } from '../../manager/api/system-objects.ts';
import { Manager } from '../../manager/manager.ts';
import { managerAddress, managersOf } from '../../manager/objects/managers.ts';
import type { TaskLogs } from '../../manager/session/log-stream.ts';
import type { Invite } from '../../manager/session/session-api.ts';
import { UNLOCK_KEY } from '../../manager/state/record-keys.ts';
import type { RecoveryLosses } from '../../node/files/identity.ts';
import { HOST_DEVICE } from '../../node/host-network/host-interface.ts';
import { ownRecords } from '../../node/session/log-answers.ts';
import type { RecoveryWatch } from '../../node/session/recovery-watch.ts';
import type { CertificateMaker } from '../../pki/authority.ts';
import type { AddressHolder } from '../../protocol/address-holders.ts';
import { type ClusterStore, type Leader, type ManagerState, noLeader } from './cluster-store.ts';
import { LeaderElection } from './leader-election.ts';
import { LeaderProxy } from './leader-proxy.ts';
import type { ManagerPeer } from './manager-files.ts';

/** Interval between attempts to open a cluster store that is temporarily unavailable. */
const RETRY_MS = 1_000;
/**
 * Interval between attempts to open a damaged cluster store, which an operator may have repaired.
 */
const REPAIR_RETRY_MS = 10_000;
/** Timeout for a request that waits while the manager opens the cluster store. */
const START_TIMEOUT_MS = 10_000;
const STARTING = 'the manager is starting';

export interface ManagerLifecycleOptions {
  readonly clusterStore: ClusterStore;
  readonly log: Log;
  /**
   * Starts a manager on an open cluster store.
   *
   * @throws {ManagerError} if the store holds no cluster
   */
  readonly start: (state: ManagerState) => Promise<RunningManager>;
  /**
   * Called when the manager has started. API requests keep waiting until
   * {@link ManagerLifecycle.markReady} is called.
   */
  readonly onStarted: () => void;
  /**
   * Returns advice for the operator if `error` means that the cluster store is damaged. Returns
   * undefined if the error may be temporary.
   */
  readonly adviceFor: (error: unknown) => Promise<string | undefined>;
}

/**
 * Interface through which a manager learns of cluster recoveries, and records the changes that a
 * recovery discarded.
 */
export interface HostRecovery {
  readonly watch: RecoveryWatch;
  /** Records tasks and changes that a cluster recovery discarded, for `weft status`. */
  recordLosses(losses: RecoveryLosses): Promise<void>;
}

/** Settings and callbacks that a host provides to its manager. */
export interface ManagerHostOptions {
  readonly log: Log;
  readonly hostname: string;
  /** Returns the facts about this host for `docker info` and `docker version`. */
  readonly hostFacts: () => HostFacts;
  /** State directory of the agent. The manager uses a subdirectory. */
  readonly stateDirectory: string;
  /** Directory for sockets and other files that last until the next reboot. */
  readonly runDirectory: string;
  /** Address on which the manager listens for connections from nodes. */
  readonly listen: { readonly host: string; readonly port: number };
  /** Address at which nodes reach this manager. */
  readonly advertiseAddress: string;
  /** Returns the ID of this host's node, or undefined until the node has joined. */
  readonly nodeId: () => string | undefined;
  readonly clusterId: () => string | undefined;
  /** Returns this host's current certificate, key and trusted CAs. */
  readonly trust: () => TlsIdentity;
  /** Returns the address that gossip reports for a live node. */
  readonly addressOf: (nodeId: string) => string | undefined;
  /**
   * Asks the leader to admit this host as a manager. Retries until `signal` aborts or a timeout
   * expires.
   */
  readonly invitation: (signal: AbortSignal) => Promise<unknown>;
  /**
   * Returns this host's tracker of cluster recoveries, or undefined until the host has joined a
   * cluster.
   */
  readonly recovery: () => HostRecovery | undefined;
  /**
   * Called when the manager's status (leading, following, …) may have changed, for example after an
   * election.
   */
  readonly onConditionChanged: () => void;
  readonly taskLogs: TaskLogs;
  readonly ejectionOf?: EjectionLookup;
  /** Returns the holders of the floating addresses. */
  readonly addressHolders?: () => readonly AddressHolder[];
  /** Returns the names of the processes that listen on given ports of this host. */
  readonly portHolders: PortHolders;
}

/**
 * Callbacks through which a running manager reports changes of the manager list, the unlock key and
 * the cluster store.
 */
export interface RunningManagerEvents {
  /** Called with the IDs and addresses of all managers, at startup and after each change. */
  readonly managers: (peers: readonly ManagerPeer[]) => void;
  /** Called with the cluster's unlock key, or with undefined if autolock is off. */
  readonly unlockKey: (key: string | undefined) => void;
  /**
   * Called when the watch on the cluster store has failed permanently. The store must then be
   * reopened.
   */
  readonly lost: (error: unknown) => void;
  readonly invite: Invite;
}

export interface RunningManagerOptions extends ManagerHostOptions {
  readonly certificates: CertificateMaker;
}

/**
 * Runs this host's manager while the cluster store is reachable. Reopens the store after a
 * migration or a failure. At most one manager runs at a time.
 */
export class ManagerLifecycle {
  readonly #options: ManagerLifecycleOptions;
  #running: RunningManager | undefined;
  /** Message for the user that explains why the cluster store is not open. */
  #unavailableReason = STARTING;
  /**
   * Last logged reason why the cluster store did not open, kept so that retries do not log it
   * again. Cleared when the store opens.
   */
  #reported = '';
  #isDamaged = false;
  #isHalted = false;
  readonly #retirement = new AbortController();
  #retry: NodeJS.Timeout | undefined;
  /**
   * Sequence number of the latest attempt to open the cluster store. Attempts with a lower number
   * cancel themselves.
   */
  #turn = 0;
  /**
   * Promise that resolves when the current attempt to open the cluster store ends. Never rejects.
   */
  #opening: Promise<void> = Promise.resolve();
  /** Promise on which API requests wait until the manager is ready or has failed to start. */
  #readiness = Promise.withResolvers<void>();

  constructor(options: ManagerLifecycleOptions) {
    this.#options = options;
  }

  /** Running manager. Undefined while the cluster store is not open. */
  get running(): RunningManager | undefined {
    return this.#running;
  }

  /** Message for the user that explains why this host's manager is not running. */
  get unavailableReason(): string {
    return this.#unavailableReason;
  }

  /** True while the cluster store is being opened and no attempt has failed. */
  get isStarting(): boolean {
    return this.#running?.proxy === undefined && this.#unavailableReason === STARTING;
  }

  /** True if this host's cluster state is missing or damaged. */
  get isDamaged(): boolean {
    return this.#isDamaged;
  }

  /**
   * Returns this host's running manager.
   *
   * @throws {StoreError} STORE_NO_QUORUM if the cluster store is not open
   */
  required(): RunningManager {
    if (this.#running !== undefined) return this.#running;
    throw new StoreError({ code: 'STORE_NO_QUORUM', reason: this.#unavailableReason });
  }

  /**
   * Waits until the manager can serve API requests. Returns undefined if the cluster store is still
   * closed after a timeout or failure.
   */
  async waitUntilReady(): Promise<RunningManager | undefined> {
    if (this.#running?.proxy === undefined) {
      const { promise: late, resolve } = Promise.withResolvers<void>();
      const timer = setTimeout(resolve, START_TIMEOUT_MS);
      await Promise.race([this.#readiness.promise, late]);
      clearTimeout(timer);
    }
    return this.#running;
  }

  /** Unblocks the API requests that wait for the manager to start. */
  markReady(): void {
    this.#readiness.resolve();
  }

  /**
   * Starts the manager on a cluster store that this host has just created.
   *
   * @throws {ManagerError} if the store holds no cluster
   */
  async take(state: ManagerState): Promise<RunningManager> {
    return await this.#start(state, this.#nextTurn());
  }

  /**
   * Opens the cluster store, and retries in the background until that succeeds. This host's node
   * keeps running meanwhile.
   *
   * @param isOwn - True if only this host uses the store. The call then waits for the first
   *   attempt.
   */
  async open(isOwn: boolean): Promise<void> {
    const trying = this.#keepTrying(this.#nextTurn());
    if (isOwn) await trying;
  }

  /**
   * Stops the manager, runs an operation such as a store migration, and then reopens the cluster
   * store.
   */
  async pause(change: () => Promise<void>): Promise<void> {
    this.#isHalted = false;
    const turn = this.#nextTurn();
    await this.#closeRunning();
    try {
      await change();
    } finally {
      await this.#keepTrying(turn);
    }
  }

  /**
   * Stops the manager until {@link ManagerLifecycle.pause} reopens the cluster store.
   *
   * @param reason - Message for the user.
   */
  async halt(reason: string): Promise<void> {
    this.#nextTurn();
    this.#unavailableReason = reason;
    this.#isHalted = true;
    const closed = this.#closeRunning();
    this.#readiness.resolve();
    await closed;
  }

  /** Closes and reopens the cluster store after a fatal store error. */
  async restart(error: unknown): Promise<void> {
    if (this.#isHalted) return;
    const { clusterStore, log } = this.#options;
    log.warn({ error: String(error) }, 'reopening the cluster store');
    const turn = this.#nextTurn();
    await this.#closeRunning();
    await clusterStore.close();
    if (!this.#isOver(turn)) await this.#keepTrying(turn);
  }

  /**
   * Signal that aborts when this host's manager shuts down permanently. The cluster store is never
   * reopened afterward.
   */
  get retirement(): AbortSignal {
    return this.#retirement.signal;
  }

  /** Cancels all current and future attempts to open the cluster store. */
  retire(): void {
    this.#retirement.abort(new StoreError({ code: 'STORE_CLOSED' }));
    clearTimeout(this.#retry);
  }

  /** Stops the manager permanently. Another manager, if any, takes over immediately. */
  async close(): Promise<void> {
    this.retire();
    this.#readiness.resolve();
    const running = this.#running;
    this.#running = undefined;
    await running?.close();
  }

  /** Waits until no attempt to open the cluster store is in progress. */
  async settled(): Promise<void> {
    await this.#opening;
  }

  async #closeRunning(): Promise<void> {
    const running = this.#running;
    this.#running = undefined;
    this.#readiness = Promise.withResolvers();
    await running?.close();
  }

  /**
   * Cancels earlier attempts to open the cluster store, and returns the sequence number of a new
   * attempt. Overlapping attempts could start two managers on this host.
   */
  #nextTurn(): number {
    clearTimeout(this.#retry);
    this.#turn += 1;
    return this.#turn;
  }

  #isOver(turn: number): boolean {
    return this.#retirement.signal.aborted || turn !== this.#turn;
  }

  async #keepTrying(turn: number): Promise<void> {
    try {
      await this.#tryToOpen(turn);
    } catch (error) {
      const advice = await this.#options.adviceFor(error);
      if (this.#isOver(turn)) return;
      this.#isDamaged = advice !== undefined;
      this.#reportFailure(error, advice);
      this.#readiness.resolve();
      const waitMs = this.#isDamaged ? REPAIR_RETRY_MS : RETRY_MS;
      this.#retry = setTimeout(() => void this.#keepTrying(turn), waitMs);
    }
  }

  #reportFailure(error: unknown, advice: string | undefined): void {
    const message = errorText(error);
    const unavailableReason = advice === undefined ? message : `${message}. ${advice}`;
    const { log } = this.#options;
    this.#unavailableReason = unavailableReason;
    if (unavailableReason === this.#reported) return;
    this.#reported = unavailableReason;
    if (advice === undefined) {
      log.warn({ error: String(error) }, 'the cluster’s state cannot be opened yet');
    } else {
      log.error({ error: String(error), advice }, 'the cluster’s state cannot be used');
    }
  }

  async #tryToOpen(turn: number): Promise<void> {
    const opening = this.#openState(turn);
    this.#opening = opening.catch(() => {});
    await opening;
  }

  async #openState(turn: number): Promise<void> {
    const { clusterStore } = this.#options;
    try {
      const state = await clusterStore.open();
      if (this.#isOver(turn)) return await state.close();
      await this.#start(state, turn).catch(async (error: unknown) => {
        await state.close();
        throw error;
      });
    } finally {
      // The cluster store may have finished opening after the manager was shut down.
      if (this.#retirement.signal.aborted) await clusterStore.close();
    }
  }

  async #start(state: ManagerState, turn: number): Promise<RunningManager> {
    const running = await this.#options.start(state);
    if (this.#isOver(turn)) await running.close();
    else {
      this.#running = running;
      this.#isDamaged = false;
      this.#unavailableReason = STARTING;
      this.#reported = '';
      this.#options.onStarted();
    }
    return running;
  }
}

/** Manager with an open cluster store. Acts as the leader, or forwards requests to the leader. */
export class RunningManager {
  readonly manager: Manager;
  readonly state: ManagerState;
  readonly #options: RunningManagerOptions;
  readonly #events: RunningManagerEvents;
  #election: LeaderElection | undefined;
  #proxy: LeaderProxy | undefined;
  #notified = '';

  private constructor(
    options: RunningManagerOptions,
    state: ManagerState,
    events: RunningManagerEvents,
  ) {
    const { log, nodeId, taskLogs, portHolders, hostname, certificates } = options;
    const ip = new IpCommand();
    this.state = state;
    this.#options = options;
    this.#events = events;
    this.manager = new Manager(
      {
        store: state.store,
        log,
        sha256,
        portHolders,
        addressHolders: () => options.addressHolders?.() ?? [],
        clock: SYSTEM_CLOCK,
        random: SYSTEM_RANDOM,
        schedule: systemSchedule,
        probeHost,
        certificates,
        hostRoutes: () => hostRoutes(ip, HOST_DEVICE),
        taskLogs: (taskId, logOptions) => {
          const records = taskLogs(taskId, logOptions);
          return records && ownRecords(records, hostname);
        },
        onStateLost: events.lost,
        invite: events.invite,
      },
      {
        version: packageVersion(),
        host: options.hostFacts(),
        nodeId,
        leaderId: () => this.election?.leader?.nodeId,
        isStateShared: () => state.isShared,
        ejectionOf: options.ejectionOf,
        warnings: () =>
          this.election?.leader === undefined ? [noLeader(state)] : this.unknownNodeWarnings,
      },
    );
  }

  /**
   * Loads the cluster state and starts watching it for changes.
   *
   * @throws {ManagerError} UNAVAILABLE if the store holds no cluster
   */
  static async start(
    options: RunningManagerOptions,
    state: ManagerState,
    events: RunningManagerEvents,
  ): Promise<RunningManager> {
    const running = new RunningManager(options, state, events);
    await running.#begin();
    return running;
  }

  async #begin(): Promise<void> {
    await this.manager.start();
    this.#notify();
    this.manager.state.subscribe(() => this.#notify());
  }

  /** Enters this manager into the leader election and starts serving API requests. */
  stand(own: Leader): LeaderElection {
    const { trust, log, onConditionChanged: onChange } = this.#options;
    const { manager, state } = this;
    manager.follow(); // The first manager of a new cluster leads without an election. Give up that role before entering the election.
    const election = new LeaderElection({ manager, state, trust, log, onChange }, own);
    this.#election = election;
    this.#proxy = new LeaderProxy({ manager, state, election, trust, log });
    return election;
  }

  /**
   * Warnings about live nodes that belonged to the cluster before its recovery but are missing from
   * the recovered cluster state.
   */
  get unknownNodeWarnings(): readonly string[] {
    const { recovery, addressOf } = this.#options;
    return (recovery()?.watch.announcers ?? [])
      .filter((nodeId) => this.manager.state.find('nodes', nodeId) === undefined)
      .flatMap((nodeId) => addressOf(nodeId) ?? [])
      .map(
        (address) =>
          `The host at ${address} is a node of the earlier cluster, and unknown to this one. ` +
          'Run the command of "weft join-token worker" on it, or "weft leave"',
      );
  }

  get election(): LeaderElection | undefined {
    return this.#election;
  }

  /**
   * Handler that serves API requests or forwards them to the leader. Undefined until this manager
   * has entered the leader election.
   */
  get proxy(): LeaderProxy | undefined {
    return this.#proxy;
  }

  /**
   * Stops the manager and closes the cluster store. Another manager, if any, takes over
   * immediately.
   */
  async close(): Promise<void> {
    this.manager.stop();
    this.#proxy?.close();
    await this.#election?.close();
    await this.state.close();
  }

  #notify(): void {
    const { state } = this.manager;
    const peers = managersOf(state).map((node) => ({
      nodeId: node.id,
      address: managerAddress(node),
    }));
    const unlockKey = state.get(UNLOCK_KEY);
    const current = JSON.stringify([peers, unlockKey]);
    if (current === this.#notified) return;
    this.#notified = current;
    this.#events.managers(peers);
    this.#events.unlockKey(unlockKey);
  }
}
