import { setImmediate } from 'node:timers/promises';
import type { Log } from '../../core/capabilities.ts';
import type { RoundTripOf } from '../../core/distance.ts';
import { hostRoutes } from '../../io/host-facts.ts';
import { packageVersion } from '../../io/package-version.ts';
import type { TlsIdentity } from '../../io/pki/tls-identity.ts';
import type { Caller, Reach } from '../../io/pki/tls-options.ts';
import { KERNEL_TABLES } from '../../io/routing/kernel-tables.ts';
import { SYSTEM_CLOCK, SYSTEM_RANDOM, sha256, systemSchedule } from '../../io/system.ts';
import { probeHost } from '../../io/tcp-checks.ts';
import type { PortHolders } from '../../manager/api/api-context.ts';
import type { HostFacts } from '../../manager/api/system-objects.ts';
import { Manager } from '../../manager/manager.ts';
import type { ManagerPart } from '../../manager/manager-part.ts';
import { managerAddress, managersOf, type RequireFitEtcd } from '../../manager/objects/managers.ts';
import type { TaskLogs } from '../../manager/session/log-stream.ts';
import type { LeaderGossip } from '../../manager/session/reach-watch.ts';
import type { Invite } from '../../manager/session/session-api.ts';
import { clusterOf } from '../../manager/state/cluster.ts';
import { UNLOCK_KEY } from '../../manager/state/record-keys.ts';
import type { RecoveryLosses } from '../../node/files/identity.ts';
import { HOST_DEVICE } from '../../node/host-network/host-interface.ts';
import type { LeaderAccess } from '../../node/hosted-part.ts';
import { ownRecords } from '../../node/session/log-answers.ts';
import type { RecoveryWatch } from '../../node/session/recovery-watch.ts';
import type { AddressHolder } from '../../protocol/address-holders.ts';
import type { EjectionLookup } from '../../protocol/messages/ejection.ts';
import type { Invitation } from '../../protocol/messages/invitation.ts';
import type { CertificateMaker } from '../../protocol/pki/authority.ts';
import { LeaderElection } from './leader-election.ts';
import { LeaderProxy } from './leader-proxy.ts';
import type { ManagerPeer } from './manager-files.ts';
import { type Leader, type ManagerState, noLeader } from './store-connection.ts';

export interface HostRecovery {
  readonly watch: RecoveryWatch;
  /** Records tasks and changes that a cluster recovery discarded, for `weft status`. */
  recordLosses(losses: RecoveryLosses): Promise<void>;
}

export interface ManagerServerOptions {
  readonly log: Log;
  readonly hostname: string;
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
  readonly trust: () => TlsIdentity & Caller;
  readonly reach?: Reach;
  /** Returns the address that gossip reports for a live node. */
  readonly addressOf: (nodeId: string) => string | undefined;
  /** Returns the managers that this node's assignments name. */
  readonly assignedManagers: () => readonly ManagerPeer[];
  readonly gossip: LeaderGossip;
  readonly roundTripOf: RoundTripOf;
  /** Asks the leader to admit this host as a manager. Retries until `signal` or a timeout. */
  readonly invitation: (signal: AbortSignal) => Promise<Invitation>;
  /** Returns undefined until the host has joined a cluster. */
  readonly recovery: () => HostRecovery | undefined;
  /** Called when the manager's status may have changed, as after an election. */
  readonly onConditionChanged: () => void;
  readonly taskLogs: TaskLogs;
  readonly ejectionOf?: EjectionLookup;
  readonly addressHolders?: () => readonly AddressHolder[];
  /** Returns the names of the processes that listen on given ports of this host. */
  readonly portHolders: PortHolders;
  /** Asks a node for the versions of its etcd programs. Returns undefined without an answer. */
  readonly etcdVersionsOf: (nodeId: string) => Promise<readonly string[] | undefined>;
}

export interface LeaderOrFollowerEvents {
  /** Called with the IDs and addresses of all managers, at startup and after each change. */
  readonly managers: (peers: readonly ManagerPeer[]) => void;
  /** Called with the cluster's unlock key, or with undefined if autolock is off. */
  readonly unlockKey: (key: string | undefined) => void;
  /** Called when the watch on the store has failed for good. The store must be reopened. */
  readonly lost: (error: unknown) => void;
  readonly invite: Invite;
  readonly requireFitEtcd: RequireFitEtcd;
}

export interface LeaderOrFollowerOptions extends ManagerServerOptions {
  readonly certificates: CertificateMaker;
  readonly parts: readonly ManagerPart[];
}

/** Manager with an open cluster store. Acts as the leader, or forwards requests to the leader. */
export class LeaderOrFollower {
  readonly manager: Manager;
  readonly state: ManagerState;
  readonly #options: LeaderOrFollowerOptions;
  readonly #events: LeaderOrFollowerEvents;
  #election: LeaderElection | undefined;
  #proxy: LeaderProxy | undefined;
  #notified = '';

  private constructor(
    options: LeaderOrFollowerOptions,
    state: ManagerState,
    events: LeaderOrFollowerEvents,
  ) {
    const { log, nodeId, taskLogs, portHolders, hostname, certificates } = options;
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
        yieldTurn: () => setImmediate(),
        probeHost: (host, port) => probeHost(options.reach?.(host) ?? host, port),
        gossip: options.gossip,
        certificates,
        parts: options.parts,
        hostRoutes: () => hostRoutes(KERNEL_TABLES, HOST_DEVICE),
        taskLogs: (taskId, logOptions) => {
          const records = taskLogs(taskId, logOptions);
          return records && ownRecords(records, hostname);
        },
        onStateLost: events.lost,
        invite: events.invite,
        requireFitEtcd: events.requireFitEtcd,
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

  /** @throws {ManagerError} UNAVAILABLE if the store holds no cluster */
  static async start(
    options: LeaderOrFollowerOptions,
    state: ManagerState,
    events: LeaderOrFollowerEvents,
  ): Promise<LeaderOrFollower> {
    const running = new LeaderOrFollower(options, state, events);
    await running.manager.start();
    running.#notify();
    running.manager.state.subscribe(() => running.#notify());
    return running;
  }

  /** Enters this manager into the leader election and starts serving API requests. */
  stand(own: Leader): void {
    const { trust, log, roundTripOf, onConditionChanged: onChange } = this.#options;
    const { manager, state } = this;
    manager.follow(); // The first manager of a new cluster leads without an election. Give up that role before entering the election.
    const election = new LeaderElection({ manager, state, trust, log, roundTripOf, onChange }, own);
    this.#election = election;
    this.#proxy = new LeaderProxy({ manager, state, election, trust, roundTripOf });
  }

  /** Warnings about live nodes of the earlier cluster that the recovered state lacks. */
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

  /** Undefined until this manager has entered the leader election. */
  get proxy(): LeaderProxy | undefined {
    return this.#proxy;
  }

  /** Returns undefined until this manager, whose node is `ownId`, has entered the election. */
  leaderAccess(ownId: string): LeaderAccess | undefined {
    const proxy = this.#proxy;
    if (proxy === undefined) return undefined;
    const own = {
      nodeId: ownId,
      role: 'manager',
      clusterId: clusterOf(this.manager.state).id,
    } as const;
    return {
      nodeId: this.#election?.leader?.nodeId,
      send: (route, sent) => proxy.send(own, route, sent),
    };
  }

  /** Stops the manager and closes the store. Another manager takes over at once. */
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
