import type { Log } from '../../core/capabilities.ts';
import { StoreError } from '../../core/store-error.ts';
import { hostRoutes } from '../../io/host-facts.ts';
import { IpCommand } from '../../io/linux/ip-command.ts';
import { packageVersion } from '../../io/package-version.ts';
import type { TlsIdentity } from '../../io/pki/tls-identity.ts';
import { SYSTEM_CLOCK, SYSTEM_RANDOM, sha256, systemSchedule } from '../../io/system.ts';
import type { PortHolders } from '../../manager/api/api-context.ts';
import { Manager } from '../../manager/manager.ts';
import { managerAddress, managersOf } from '../../manager/objects/managers.ts';
import type { TaskLogs } from '../../manager/session/log-stream.ts';
import type { Invite } from '../../manager/session/session-api.ts';
import { UNLOCK_KEY } from '../../manager/state/record-keys.ts';
import type { CertificateMaker } from '../../pki/authority.ts';
import { HOST_DEVICE } from '../host-network/host-interface.ts';
import type { NodeRecovery } from '../node-recovery.ts';
import { ownRecords } from '../session/log-answers.ts';
import { hostFacts } from '../status.ts';
import { type ClusterStore, type Leader, type ManagerState, noLeader } from './cluster-store.ts';
import { LeaderElection } from './leader-election.ts';
import { LeaderProxy } from './leader-proxy.ts';
import type { ManagerPeer } from './manager-files.ts';

/** Interval at which a state is tried again that others may bring back. */
const RETRY_MS = 1_000;
/** Interval at which a damaged state is tried again: somebody may have repaired it. */
const REPAIR_RETRY_MS = 10_000;
/** How long a request waits for a manager that is about to have the state. */
const PATIENCE_MS = 10_000;
const STARTING = 'the manager is starting';

/** What a {@link ManagerLifecycle} works with. */
export interface ManagerLifecycleOptions {
  readonly source: ClusterStore;
  readonly log: Log;
  /** Makes a manager of the state. @throws {ManagerError} if it holds no cluster */
  readonly start: (state: ManagerState) => Promise<RunningManager>;
  /** There is a manager, which others may ask once {@link ManagerLifecycle.arrive} is called. */
  readonly onStarted: () => void;
  /** Returns what people can do about a damaged state; undefined if `error` says that it may pass. */
  readonly adviceFor: (error: unknown) => Promise<string | undefined>;
}

/**
 * Has the manager that works on the cluster's state, whenever the state can be had: opens it, lets go of it while it
 * changes place, and opens it anew when it is lost. There is never more than one such manager.
 */
export class ManagerLifecycle {
  readonly #options: ManagerLifecycleOptions;
  #running: RunningManager | undefined;
  /** Why there is no state yet, for people. */
  #absence = STARTING;
  /** Reason that the log has already, until the state is opened. */
  #reported = '';
  #isDamaged = false;
  #isHalted = false;
  readonly #retirement = new AbortController();
  #retry: NodeJS.Timeout | undefined;
  /** Of whoever opens the state, or has opened it. */
  #turn = 0;
  /** Settles when nobody is about to open it. Never rejects. */
  #opening: Promise<void> = Promise.resolve();
  /** Resolves when there is something that answers, or never will be. */
  #arrival = Promise.withResolvers<void>();

  constructor(options: ManagerLifecycleOptions) {
    this.#options = options;
  }

  /** Undefined while the state cannot be had. */
  get running(): RunningManager | undefined {
    return this.#running;
  }

  /** Why there is none, for people. */
  get absence(): string {
    return this.#absence;
  }

  /** True while the state is being opened, and no attempt has failed. */
  get isStarting(): boolean {
    return this.#running?.relay === undefined && this.#absence === STARTING;
  }

  /** True if the state of this host is missing or damaged. */
  get isDamaged(): boolean {
    return this.#isDamaged;
  }

  /** @throws {StoreError} STORE_NO_QUORUM while the state cannot be had */
  required(): RunningManager {
    if (this.#running !== undefined) return this.#running;
    throw new StoreError({ code: 'STORE_NO_QUORUM', reason: this.#absence });
  }

  /** The manager, once it answers; undefined if that takes too long. */
  async arrived(): Promise<RunningManager | undefined> {
    if (this.#running?.relay === undefined) {
      const { promise: late, resolve } = Promise.withResolvers<void>();
      const timer = setTimeout(resolve, PATIENCE_MS);
      await Promise.race([this.#arrival.promise, late]);
      clearTimeout(timer);
    }
    return this.#running;
  }

  /** The manager answers from now on. */
  arrive(): void {
    this.#arrival.resolve();
  }

  /** Works on a state that this host has made. @throws {ManagerError} if it holds no cluster */
  async take(state: ManagerState): Promise<RunningManager> {
    return await this.#start(state, this.#nextTurn());
  }

  /**
   * Opens the state, and tries until that succeeds. This host's node works meanwhile.
   *
   * @param isOwn - Nobody else has the state. Resolves after the first attempt then, otherwise at once.
   */
  async open(isOwn: boolean): Promise<void> {
    const trying = this.#keepTrying(this.#nextTurn());
    if (isOwn) await trying;
  }

  /** Lets go of the state, and opens it again when `change` is done. */
  async pause(change: () => Promise<void>): Promise<void> {
    this.#isHalted = false;
    const turn = this.#nextTurn();
    await this.#letGo();
    try {
      await change();
    } finally {
      await this.#keepTrying(turn);
    }
  }

  /** Gives the state up until {@link ManagerLifecycle.pause} opens the state again. @param reason - For people. */
  async halt(reason: string): Promise<void> {
    this.#nextTurn();
    this.#absence = reason;
    this.#isHalted = true;
    const closed = this.#letGo();
    this.#arrival.resolve();
    await closed;
  }

  /** Opens the state anew: what there was of it is of no use. */
  async restart(error: unknown): Promise<void> {
    if (this.#isHalted) return;
    const { source, log } = this.#options;
    log.warn({ error: String(error) }, 'the cluster’s state is opened anew');
    const turn = this.#nextTurn();
    await this.#letGo();
    await source.close();
    if (!this.#isOver(turn)) await this.#keepTrying(turn);
  }

  /** Ends when nobody is to open the state any more. */
  get retirement(): AbortSignal {
    return this.#retirement.signal;
  }

  /** Nobody opens the state from now on. */
  retire(): void {
    this.#retirement.abort(new StoreError({ code: 'STORE_CLOSED' }));
    clearTimeout(this.#retry);
  }

  /** Lets go of the state for good; another manager leads at once if there is one. */
  async close(): Promise<void> {
    this.retire();
    this.#arrival.resolve();
    const running = this.#running;
    this.#running = undefined;
    await running?.close();
  }

  /** Resolves when nobody is about to open the state any more. */
  async settled(): Promise<void> {
    await this.#opening;
  }

  async #letGo(): Promise<void> {
    const running = this.#running;
    this.#running = undefined;
    this.#arrival = Promise.withResolvers();
    await running?.close();
  }

  /** Who is about to open the state: whoever was before gives up, or there would be two managers on this host. */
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
      this.#tell(error, advice);
      this.#arrival.resolve();
      const waitMs = this.#isDamaged ? REPAIR_RETRY_MS : RETRY_MS;
      this.#retry = setTimeout(() => void this.#keepTrying(turn), waitMs);
    }
  }

  #tell(error: unknown, advice: string | undefined): void {
    const message = error instanceof Error ? error.message : String(error);
    const absence = advice === undefined ? message : `${message}. ${advice}`;
    const { log } = this.#options;
    this.#absence = absence;
    if (absence === this.#reported) return;
    this.#reported = absence;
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
    const { source } = this.#options;
    try {
      const state = await source.open();
      if (this.#isOver(turn)) return await state.close();
      await this.#start(state, turn).catch(async (error: unknown) => {
        await state.close();
        throw error;
      });
    } finally {
      // It may have been opened after all was let go.
      if (this.#retirement.signal.aborted) await source.close();
    }
  }

  async #start(state: ManagerState, turn: number): Promise<RunningManager> {
    const running = await this.#options.start(state);
    if (this.#isOver(turn)) await running.close();
    else {
      this.#running = running;
      this.#isDamaged = false;
      this.#absence = STARTING;
      this.#reported = '';
      this.#options.onStarted();
    }
    return running;
  }
}

/** What a manager needs of its host. */
export interface ManagerHostOptions {
  readonly log: Log;
  readonly hostname: string;
  /** The agent's state directory: the manager's is below it. */
  readonly stateDirectory: string;
  /** What lasts as long as the machine runs: sockets are here. */
  readonly runDirectory: string;
  /** Where sessions of nodes are taken. */
  readonly listen: { readonly host: string; readonly port: number };
  /** Address by which the nodes reach this manager. */
  readonly advertiseAddress: string;
  /** This host's node; undefined until it has joined. */
  readonly nodeId: () => string | undefined;
  readonly clusterId: () => string | undefined;
  /** What this host proves itself with now. */
  readonly trust: () => TlsIdentity;
  /** Returns the address that gossip has for a live node. */
  readonly addressOf: (nodeId: string) => string | undefined;
  /** Asks the leading manager to let this host be one, until `signal` says that nobody waits for it. */
  readonly invitation: (signal: AbortSignal) => Promise<unknown>;
  /** Returns this host's part in recoveries; undefined until the host has joined. */
  readonly recovery: () => NodeRecovery | undefined;
  /** Called when the manager's standing may have changed. */
  readonly onStanding: () => void;
  readonly taskLogs: TaskLogs;
  /** Names the processes that listen on ports of this host. */
  readonly portHolders: PortHolders;
}

/** What a {@link RunningManager} tells its host. */
export interface RunningManagerEvents {
  /** Who the cluster's managers are, at the start and when that changes. */
  readonly managers: (peers: readonly ManagerPeer[]) => void;
  /** What managers lock their state key by; undefined: they do not. */
  readonly unlockKey: (key: string | undefined) => void;
  /** The state cannot be followed any more: another one is to take its place. */
  readonly lost: (error: unknown) => void;
  readonly invite: Invite;
}

/** What a {@link RunningManager} works with. */
export interface RunningManagerOptions extends ManagerHostOptions {
  readonly certificates: CertificateMaker;
}

/** A manager that has its cluster's state: it leads, or hands on to the one that does. */
export class RunningManager {
  readonly manager: Manager;
  readonly state: ManagerState;
  readonly #options: RunningManagerOptions;
  readonly #events: RunningManagerEvents;
  #terms: LeaderElection | undefined;
  #relay: LeaderProxy | undefined;
  #told = '';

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
        clock: SYSTEM_CLOCK,
        random: SYSTEM_RANDOM,
        schedule: systemSchedule,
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
        host: hostFacts(options),
        nodeId,
        leaderId: () => this.terms?.leader?.nodeId,
        isStateShared: () => state.isShared,
        warnings: () => (this.terms?.leader === undefined ? [noLeader(state)] : this.strangers),
      },
    );
  }

  /**
   * Begins to follow the cluster's state.
   *
   * @throws {ManagerError} UNAVAILABLE if it holds no cluster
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
    this.#tell();
    this.manager.state.subscribe(() => this.#tell());
  }

  /** Begins to stand for the leadership. */
  stand(own: Leader): LeaderElection {
    const { trust, log, onStanding: onChange } = this.#options;
    const { manager, state } = this;
    manager.follow(); // the manager that created the cluster has led without a term
    const terms = new LeaderElection({ manager, state, trust, log, onChange }, own);
    this.#terms = terms;
    this.#relay = new LeaderProxy({ manager, state, terms, trust, log });
    return terms;
  }

  /** Warnings about live nodes that follow this cluster, and that the cluster lacks since a recovery. */
  get strangers(): readonly string[] {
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

  get terms(): LeaderElection | undefined {
    return this.#terms;
  }

  /** Answers requests; undefined until it stands. */
  get relay(): LeaderProxy | undefined {
    return this.#relay;
  }

  /** Lets go of the state; another manager leads at once if there is one. */
  async close(): Promise<void> {
    this.manager.stop();
    this.#relay?.close();
    await this.#terms?.close();
    await this.state.close();
  }

  #tell(): void {
    const { state } = this.manager;
    const peers = managersOf(state).map((node) => ({
      nodeId: node.id,
      address: managerAddress(node),
    }));
    const unlockKey = state.get(UNLOCK_KEY);
    const told = JSON.stringify([peers, unlockKey]);
    if (told === this.#told) return;
    this.#told = told;
    this.#events.managers(peers);
    this.#events.unlockKey(unlockKey);
  }
}
