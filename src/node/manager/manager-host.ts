import { setTimeout as delay } from 'node:timers/promises';
import type { HistogramCounts } from '../../core/histogram.ts';
import { formatHostPort } from '../../core/ip.ts';
import { StoreError } from '../../core/store-error.ts';
import { serveTls, type TlsServer } from '../../io/http-server.ts';
import type { ManagerTrust } from '../../io/manager-client.ts';
import { certificateMaker } from '../../io/pki/certificate-maker.ts';
import type { TlsIdentity } from '../../io/pki/tls-identity.ts';
import { type Backup, readBackup } from '../../io/store/backup.ts';
import { SYSTEM_CLOCK, SYSTEM_RANDOM, sha256 } from '../../io/system.ts';
import type { ManagerSnapshot } from '../../manager/manager.ts';
import { type InitClusterOptions, initCluster } from '../../manager/objects/init-cluster.ts';
import { managerAddress, managersOf } from '../../manager/objects/managers.ts';
import { nodeWarnings } from '../../manager/objects/node-warnings.ts';
import type { RecoveredSide } from '../../manager/protocol/recovery.ts';
import type {
  CertificateRequest,
  CertificateResponse,
  JoinRequest,
  JoinResponse,
} from '../../manager/protocol/session-protocol.ts';
import type { SessionBindings } from '../../manager/session/session-api.ts';
import { ManagerError, preconditionFailed } from '../../manager/spec/manager-error.ts';
import { newId } from '../../manager/state/ids.ts';
import { ClusterStore, type ManagerState, noLeader } from './cluster-store.ts';
import { PULSE_PATH, pulses, requireNoLeader } from './leader-election.ts';
import { readBody } from './leader-proxy.ts';
import {
  isDamage,
  ManagerFiles,
  type ManagerPeer,
  restoreAdvice,
  type StateSettings,
} from './manager-files.ts';
import { type ManagerHostOptions, ManagerLifecycle, RunningManager } from './manager-lifecycle.ts';
import { ManagerRecovery } from './manager-recovery.ts';
import {
  backupFacts,
  type ManagerCondition,
  StoreMaintenance,
  type StoreReport,
  storeReport,
} from './store-maintenance.ts';

/** How long who makes a host a manager waits until it is one. */
const ENTRY_TIMEOUT_MS = 60_000;
/** How long a manager that goes on without the others waits until it leads. */
const LEAD_TIMEOUT_MS = 30_000;
const RECOVERY_PATH = '/weft/v1/recovery';

/** Where the state of a new cluster is to be, and what is to be in it. */
export interface StoreChoice {
  readonly settings: StateSettings;
  /** A backup of another one, which goes on with it. */
  readonly restored?: { readonly path: string; readonly secret?: string | undefined } | undefined;
}

/** What a cluster is made with; the rest is the host's to say. */
export type ClusterInitOptions = Omit<
  InitClusterOptions,
  'clock' | 'random' | 'sha256' | 'certificates'
>;

/**
 * The manager of this host: the address where nodes find it, and the API for the local socket. It is there before
 * the cluster's state is, which may take other managers, or an unlock key.
 */
export class ManagerHost {
  readonly recovery: ManagerRecovery;
  readonly #options: ManagerHostOptions;
  /** This host's node: the first one of a new cluster is known by this before it has joined. */
  readonly #nodeId: string;
  readonly #home: ManagerFiles;
  readonly #source: ClusterStore;
  readonly #upkeep: StoreMaintenance;
  readonly #certificates = certificateMaker();
  readonly #state: ManagerLifecycle;
  #server: TlsServer | undefined;
  #isLocked = false;
  /** True from a promotion until this manager has the state. */
  #isEntering = false;
  /** `host:port` of the managers that a restored backup names. */
  #formerManagers: readonly string[] = [];
  /** Resolves when it has stood for the leadership for the first time. */
  readonly #ready = Promise.withResolvers<void>();

  private constructor(options: ManagerHostOptions, nodeId: string) {
    const { log, runDirectory, trust, addressOf, invitation } = options;
    this.#options = options;
    this.#nodeId = nodeId;
    this.#home = new ManagerFiles(options.stateDirectory);
    this.#source = new ClusterStore(
      this.#home,
      {
        log,
        runDirectory,
        trust,
        addressOf,
        invitation: () => invitation(this.#state.retirement),
        onLost: (error) => void this.#state.restart(error),
      },
      nodeId,
    );
    this.#state = new ManagerLifecycle({
      source: this.#source,
      log,
      start: (state) => this.#start(state),
      onStarted: () => this.#stand(),
      adviceFor: async (error) => (isDamage(error) ? await restoreAdvice(this.#home) : undefined),
    });
    this.#upkeep = new StoreMaintenance(this.#source, () => this.#state.running, log);
    this.recovery = new ManagerRecovery({
      options,
      home: this.#home,
      source: this.#source,
      state: this.#state,
    });
  }

  /**
   * Creates a cluster. Who calls this {@link ManagerHost.join}s it next, and lets it {@link ManagerHost.serve}. A state
   * that is on this host is moved aside; where a new one cannot be made, it is moved back.
   *
   * @throws {ManagerError} if an address pool cannot be used; nothing stays then
   * @throws {StoreError} if the state cannot be where it is to be
   * @throws {BackupError} if the backup cannot be used
   */
  static async create(
    options: ManagerHostOptions,
    cluster: ClusterInitOptions,
    { settings, restored }: StoreChoice,
  ): Promise<ManagerHost> {
    const host = new ManagerHost(options, newId(SYSTEM_RANDOM));
    const backup = restored && (await readBackup(restored.path, restored.secret));
    const aside = await host.#source.makeRoom();
    try {
      if (backup === undefined) {
        const state = await host.#source.create(settings);
        const machine = { clock: SYSTEM_CLOCK, random: SYSTEM_RANDOM, sha256 };
        await initCluster(state.store, {
          ...machine,
          certificates: host.#certificates,
          ...cluster,
        });
        (await host.#state.take(state)).manager.lead();
      } else {
        await host.#restore(settings, backup);
      }
      return host;
    } catch (error) {
      await host.close();
      await host.#source.erase();
      if (aside !== undefined) await host.#home.putBack(aside);
      throw error;
    }
  }

  /**
   * Goes on to manage the cluster that this host has managed before. Where its state is damaged, {@link standing} says
   * so: the host's node works without a manager.
   *
   * @throws {Error} if the TCP address is taken
   */
  static async open(
    options: ManagerHostOptions,
    identity: TlsIdentity,
    nodeId: string,
  ): Promise<ManagerHost> {
    const host = new ManagerHost(options, nodeId);
    try {
      await host.serve(identity);
      // A damaged file is reported by whoever opens the state.
      await host.#source.prepare().catch(() => {});
      const stateKey = await host.#home.stateKey.read().catch(() => undefined);
      host.#isLocked = stateKey?.kind === 'locked';
      if (!host.#isLocked) await host.#open();
      return host;
    } catch (error) {
      await host.close();
      throw error;
    }
  }

  /** Says if this host has files of a cluster's state. */
  static async hasState({ stateDirectory }: ManagerHostOptions): Promise<boolean> {
    return await new ManagerFiles(stateDirectory).hasState();
  }

  /**
   * Makes this host one more manager of its cluster, which the leading manager has to let it be.
   *
   * @param ending - There is no use any more in waiting for the others.
   * @throws {Error} if they do not let it in, or `ending` ends before
   */
  static async enter(
    options: ManagerHostOptions,
    nodeId: string,
    ending: AbortSignal,
  ): Promise<ManagerHost> {
    const host = new ManagerHost(options, nodeId);
    host.#isEntering = true;
    try {
      await host.serve(options.trust());
      await host.#source.accept(await options.invitation(ending));
      await host.#open();
      // Until it has a vote the cluster is no better off for it.
      const late = delay(ENTRY_TIMEOUT_MS, undefined, { ref: false, signal: ending });
      await Promise.race([host.#ready.promise, late]);
      return host;
    } catch (error) {
      await host.close();
      throw error;
    }
  }

  async #restore(settings: StateSettings, backup: Backup): Promise<void> {
    const state = await this.#source.restore(settings, backup);
    const { manager } = await this.#state.take(state);
    this.#formerManagers = managersOf(manager.state).map(managerAddress);
    const { hostname } = this.#options;
    await manager.recover({ kind: 'restore', hostname, revision: backup.revision });
    manager.lead();
  }

  /** Makes sure that nobody manages a restored cluster any more. @throws {LocalApiError} */
  async requireNoLeader(trust: ManagerTrust): Promise<void> {
    await requireNoLeader(this.#formerManagers, trust);
  }

  /** Makes this host the first node of the cluster that it has created. */
  async join(request: Omit<JoinRequest, 'token'>): Promise<JoinResponse> {
    const { manager } = this.#state.required();
    const token = manager.joinTokens().manager;
    return await manager.join({ ...request, token }, this.#nodeId);
  }

  /** Takes sessions of nodes from now on. @throws {Error} if the TCP address is taken */
  async serve(identity: TlsIdentity): Promise<void> {
    await this.#home.setComplete();
    this.#server = await serveTls(
      (request, bindings) => this.#session(request, bindings),
      this.#options.listen,
      identity,
      (_, socket, peer) => this.#source.takeOver(socket, peer),
    );
    this.#stand();
  }

  /** The certificate of this host has changed. */
  setIdentity(identity: TlsIdentity): void {
    this.#server?.setIdentity(identity);
  }

  /**
   * Gives this host's node its next certificate if this manager leads. It cannot ask itself for one by a connection
   * when the last one has expired, as after a long time without power.
   */
  async renewCertificate(request: CertificateRequest): Promise<CertificateResponse | undefined> {
    const manager = this.#state.running?.manager;
    const node = manager?.state.find('nodes', this.#nodeId);
    if (manager?.isLeading !== true || node === undefined) return undefined;
    return await manager.renew(node, request);
  }

  /** Whether an unlock key is needed. */
  get isLocked(): boolean {
    return this.#isLocked;
  }

  /** Resolves when the manager has had the cluster's state for the first time. */
  get whenReady(): Promise<void> {
    return this.#ready.promise;
  }

  /** True once this host has begun to give up its manager. */
  get isLeaving(): boolean {
    return this.#state.retirement.aborted;
  }

  /** Whether it has the cluster's state. */
  get isReady(): boolean {
    return this.#state.running?.relay !== undefined;
  }

  /** Opens the state. @throws {StoreError} if that is not the unlock key */
  async unlock(unlockKey: string): Promise<void> {
    await this.#source.unlock(unlockKey);
    this.#isLocked = false;
    await this.#open();
  }

  /**
   * Moves the cluster's state while everything runs: what is asked of this manager meanwhile waits.
   *
   * @throws {ManagerError} PRECONDITION if other managers use it where it is; {StoreError}
   */
  async moveState(settings: StateSettings): Promise<void> {
    this.#requireUnlocked();
    if (this.managers > 1) {
      throw preconditionFailed('The state of a cluster with several managers stays where it is');
    }
    await this.#state.pause(() => this.#source.move(settings));
  }

  /**
   * Goes on without managers that are lost: they are workers, if they ever return. A manager that was superseded by a
   * recovered cluster supersedes that cluster now.
   */
  async forceNewCluster(): Promise<void> {
    this.#requireUnlocked();
    const side = await this.recovery.force(this.#nodeId).finally(() => this.#stand());
    void this.#options.recovery()?.watch.follow(side);
    await this.untilLed();
  }

  /** Waits until a manager leads. @throws {StoreError} STORE_NO_QUORUM */
  async untilLed(): Promise<void> {
    await this.#state.required().terms?.whoLeads(LEAD_TIMEOUT_MS);
  }

  /** Writes a backup of the cluster's state to a file of this host. @param secret - What opens it. */
  async backUp(path: string, secret?: string): Promise<void> {
    this.#requireUnlocked();
    const { manager, state } = this.#state.required();
    await this.#source.backUp(path, state, backupFacts(manager.state, secret));
  }

  /** Answers the Docker Engine API. */
  readonly api = async (request: Request): Promise<Response> => {
    const relay = (await this.#state.arrived())?.relay;
    return relay === undefined ? this.#refusal() : await relay.api(request);
  };

  /** Tells that gossip has lost a node: its tasks need not wait for its heartbeat to be missed. */
  nodeSuspected(nodeId: string): void {
    this.#state.running?.manager.nodeSuspected(nodeId);
  }

  /** What this manager does, or waits for. */
  get standing(): ManagerCondition {
    if (this.#isLocked) return { state: 'locked' };
    if (this.#state.isStarting) return { state: 'starting' };
    if (this.#state.running === undefined) return { state: 'waiting', reason: this.#state.absence };
    if (this.#state.running.manager.isLeading) return { state: 'leading' };
    const isLed = this.#state.running.terms?.leader !== undefined;
    return isLed
      ? { state: 'following' }
      : { state: 'waiting', reason: noLeader(this.#state.running.state) };
  }

  /** Where the cluster's state is, and who the managers are. */
  async store(): Promise<StoreReport> {
    return storeReport(await this.#home.settings(), this.standing, this.#state.running);
  }

  /** Warnings about other nodes, each with the command that helps. */
  get warnings(): readonly string[] {
    const { running } = this.#state;
    return running === undefined
      ? []
      : [...running.strangers, ...nodeWarnings(running.manager.state)];
  }

  /** How many managers the cluster has; 0 while that is not known. */
  get managers(): number {
    const state = this.#state.running?.manager.state;
    return state === undefined ? 0 : managersOf(state).length;
  }

  /** The cluster's objects, counted; undefined while they are not known. */
  snapshot(): ManagerSnapshot | undefined {
    return this.#state.running?.manager.snapshot();
  }

  /** How long reconciliation passes took; undefined unless this manager leads. */
  get reconcileSeconds(): HistogramCounts | undefined {
    return this.#state.running?.manager.reconcileSeconds;
  }

  /** True if the state of this host is missing or damaged, and no other manager has it. */
  get isDamaged(): boolean {
    return this.#state.isDamaged;
  }

  /**
   * Ends this host's part in the cluster's state, and deletes what is here of it.
   *
   * @param keepsState - Leaves the files of the state where they are.
   */
  async leave(keepsState = false): Promise<void> {
    const { rival } = this.recovery;
    this.#state.retire();
    this.#upkeep.stop();
    if (rival !== undefined && !keepsState) return await this.#leaveOutdated(rival);
    await this.#state.running?.terms?.resign();
    await this.#source.depart().catch((error: unknown) => {
      this.#options.log.warn(
        { error: String(error) },
        'the other managers cannot do without this one',
      );
    });
    await this.close();
    if (!keepsState) await this.#source.erase();
  }

  /** Removes the files of an outdated state once a backup has all of it. Otherwise they are moved aside. */
  async #leaveOutdated(side: RecoveredSide): Promise<void> {
    const isSaved = await this.recovery.supersede(side);
    await this.close();
    if (isSaved) await this.#source.erase();
    else await this.#source.setAside();
  }

  /** Ends all sessions and lets go of the state; another manager leads at once if there is one. */
  async close(): Promise<void> {
    this.#upkeep.stop();
    await this.#state.close();
    await this.#server?.close();
    await this.recovery.settled();
    await this.#source.close();
    await this.#state.settled();
  }

  /** Waits for the state if it is this host's alone; else what is missing may come at any time. */
  async #open(): Promise<void> {
    if (await this.recovery.recall()) return;
    const { kind } = await this.#home.settings().catch(() => ({ kind: 'file' }));
    await this.#state.open(kind === 'file');
  }

  async #start(state: ManagerState): Promise<RunningManager> {
    const options = { ...this.#options, certificates: this.#certificates };
    const events = {
      managers: (peers: readonly ManagerPeer[]) => void this.#setPeers(peers),
      unlockKey: (key: string | undefined) => void this.#lock(key),
      lost: (error: unknown) => void this.#state.restart(error),
      invite: (nodeId: string) =>
        this.#source.invite(nodeId, managersOf(this.#state.required().manager.state)),
    };
    return await RunningManager.start(options, state, events).catch((error: unknown) => {
      const isEmpty = error instanceof ManagerError && error.detail.code === 'UNAVAILABLE';
      if (!isEmpty || state.isShared) throw error;
      const { stateFile: path } = this.#home;
      const detail = { code: 'STORE_CORRUPT', path, reason: 'it holds no cluster' } as const;
      throw new StoreError(detail, { cause: error });
    });
  }

  async #setPeers(peers: readonly ManagerPeer[]): Promise<void> {
    if (this.#state.retirement.aborted) return;
    // Until the recovery is written, the state still lists the managers that the force gives up.
    const kept = peers.filter(({ nodeId }) => !this.recovery.isForcing || nodeId === this.#nodeId);
    await this.#source.setPeers(kept).catch((error: unknown) => {
      this.#options.log.error({ error: String(error) }, 'cannot note who the managers are');
    });
  }

  /** Once there are a state, and an address to be found at. */
  #stand(): void {
    const { advertiseAddress } = this.#options;
    const { running } = this.#state;
    if (this.#server === undefined || running === undefined || this.recovery.isForcing) return;
    if (running.terms !== undefined) return;
    if (this.recovery.rival !== undefined) {
      void this.recovery.check();
      return;
    }
    const address = formatHostPort(advertiseAddress, this.#server.port);
    running.stand({ nodeId: this.#nodeId, address });
    this.#isEntering = false;
    this.#state.arrive();
    this.#ready.resolve();
    this.#upkeep.start();
  }

  #requireUnlocked(): void {
    if (this.#isLocked) throw new StoreError({ code: 'STORE_LOCKED' });
  }

  #refusal(): Response {
    const isStarting = this.standing.state === 'starting';
    const message = this.#isLocked
      ? 'the manager is locked: "weft unlock" on its host opens it'
      : this.#state.absence;
    return Response.json(
      { message },
      { status: 503, headers: isStarting ? { 'retry-after': '1' } : {} },
    );
  }

  /** Keeps this host's copy of the state key as the cluster wants it: locked, or not. */
  async #lock(unlockKey: string | undefined): Promise<void> {
    const { stateKey } = this.#home;
    try {
      if (unlockKey === undefined) await stateKey.removeLock();
      else await stateKey.lock(unlockKey);
    } catch (error) {
      this.#options.log.error({ error: String(error) }, 'the state key cannot be written');
    }
  }

  async #session(request: Request, bindings: SessionBindings): Promise<Response> {
    const { pathname } = new URL(request.url);
    if (pathname === PULSE_PATH || (pathname === RECOVERY_PATH && request.method === 'POST')) {
      const { peer } = bindings;
      const isManager = peer.kind === 'node' && peer.identity.role === 'manager';
      const isOurs = isManager && peer.identity.clusterId === this.#options.clusterId();
      if (!isOurs) return Response.json({ message: 'for managers alone' }, { status: 403 });
      return pathname === PULSE_PATH
        ? this.#pulse()
        : await this.#hear(peer.identity.nodeId, request);
    }
    // The node has other managers to ask, and must not wait for this one.
    if (this.#isLocked || this.#isEntering) return this.#refusal();
    const relay = (await this.#state.arrived())?.relay;
    return relay === undefined ? this.#refusal() : await relay.session(request, bindings);
  }

  /** Takes the announcement of a recovery, also without the state: this manager may be locked or lack a quorum. */
  async #hear(nodeId: string, request: Request): Promise<Response> {
    const body = await readBody(request);
    const text = body instanceof Uint8Array ? Buffer.from(body).toString() : '';
    try {
      this.#options.recovery()?.watch.hear(nodeId, JSON.parse(text));
      return new Response(null, { status: 204 });
    } catch {
      return Response.json({ message: 'expected a recovery in JSON' }, { status: 400 });
    }
  }

  /** Shows other managers that this one leads. */
  #pulse(): Response {
    const { terms, manager } = this.#state.running ?? {};
    if (terms === undefined || manager?.isLeading !== true) {
      return Response.json({ message: 'this manager does not lead' }, { status: 503 });
    }
    return new Response(pulses(terms.term));
  }
}
