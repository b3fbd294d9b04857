import type { Clock, Log, Random, Schedule } from '../../core/capabilities.ts';
import type { EjectionLookup } from '../../core/ejection.ts';
import type { ScalingStatus } from '../../core/scaling-status.ts';
import type { PortName } from '../../core/service-spec.ts';
import type { UnconfirmedNode } from '../../core/unconfirmed-node.ts';
import type { HostRoute } from '../../ipam/address-space.ts';
import type { CertificateMaker } from '../../pki/authority.ts';
import type { AddressHolder } from '../../protocol/address-holders.ts';
import type { EventLog } from '../events/event-stream.ts';
import type { LogRelay } from '../session/log-relay.ts';
import type { TaskLogs } from '../session/log-stream.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import type { StateWriter } from '../state/state-writer.ts';
import type { JoinTokens, Sha256 } from '../trust/join-tokens.ts';
import type { HostFacts } from './system-objects.ts';

/**
 * Lookup of the processes that listen on the given ports of this host, such as `nginx (pid 123)`.
 * The result omits free ports and weft's own ports.
 */
export type PortHolders = (ports: readonly PortName[]) => Promise<ReadonlyMap<PortName, string>>;

/** Cluster state and host facilities that all API handlers share. */
export interface ApiContext {
  readonly state: ClusterState;
  readonly writer: Pick<StateWriter, 'write'>;
  readonly clock: Clock;
  readonly random: Random;
  readonly sha256: Sha256;
  readonly certificates: CertificateMaker;
  readonly log: Log;
  readonly schedule: Schedule;
  readonly events: EventLog;
  readonly joinTokens: () => JoinTokens;
  readonly local: LocalNode;
  readonly portHolders: PortHolders | undefined;
  /** Lists the holders of the floating addresses, as this host's gossip reports them. */
  readonly addressHolders?: (() => readonly AddressHolder[]) | undefined;
  readonly hostRoutes: (() => Promise<readonly HostRoute[]>) | undefined;
  /** Reader for the logs of this host's tasks. */
  readonly taskLogs: TaskLogs | undefined;
  /**
   * Returns the relay that fetches task logs from other nodes.
   *
   * @throws {ManagerError} UNAVAILABLE unless this manager is the leader
   */
  readonly logRelay: () => LogRelay;
  /**
   * Lists the autoscaled services.
   *
   * @throws {ManagerError} UNAVAILABLE unless this manager is the leader
   */
  readonly scaling: () => readonly ScalingStatus[];
  /**
   * Lists the nodes that have not confirmed the current traffic rules.
   *
   * @throws {ManagerError} UNAVAILABLE unless this manager is the leader
   */
  readonly unconfirmedRules: () => readonly UnconfirmedNode[];
}

/** Information about the host on which this manager runs. */
export interface LocalNode {
  /** Version of weft on this host. */
  readonly version: string;
  readonly host: HostFacts;
  /** Returns this host's node ID, or undefined until the agent has joined. */
  readonly nodeId: () => string | undefined;
  /** Returns the leader's node ID, or undefined while there is no leader. */
  readonly leaderId: () => string | undefined;
  /** Checks whether managers on other hosts can reach the cluster store. */
  readonly isStateShared: () => boolean;
  /**
   * Lists cluster problems that only this host can detect. Each warning names the command that
   * fixes the problem.
   */
  readonly warnings?: () => readonly string[];
  /** Returns a task's current ejection, which this host knows from gossip. */
  readonly ejectionOf?: EjectionLookup | undefined;
}
