import type { Log } from '../../core/capabilities.ts';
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
import { LeaderElection } from './leader-election.ts';
import { LeaderProxy } from './leader-proxy.ts';
import type { ManagerPeer } from './manager-peers.ts';
import { type Leader, type ManagerState, noLeader } from './manager-state.ts';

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
        ...{ store: state.store, log, sha256, portHolders },
        ...{ clock: SYSTEM_CLOCK, random: SYSTEM_RANDOM, schedule: systemSchedule },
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
