import type { Clock, Log, Random } from '../../core/capabilities.ts';
import type { PortName } from '../../core/service-spec.ts';
import type { HostRoute } from '../../ipam/address-space.ts';
import type { CertificateMaker } from '../../pki/authority.ts';
import type { EventLog } from '../events/event-stream.ts';
import type { JoinTokens, Sha256 } from '../objects/join-tokens.ts';
import type { Schedule } from '../orchestration/reconcile-pass.ts';
import type { LogRelay } from '../session/log-relay.ts';
import type { TaskLogs } from '../session/log-stream.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import type { StateWriter } from '../state/state-writer.ts';
import type { HostFacts } from './system-objects.ts';

/**
 * Names the processes that listen on the given ports of this host, such as `nginx (pid 123)`. Free ports,
 * and those that weft itself holds, are not in the result.
 */
export type PortHolders = (ports: readonly PortName[]) => Promise<ReadonlyMap<PortName, string>>;

/** What the handlers of the API work with. */
export interface ApiContext {
  readonly state: ClusterState;
  readonly writer: StateWriter;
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
  readonly hostRoutes: (() => Promise<readonly HostRoute[]>) | undefined;
  /** Logs on this host. */
  readonly taskLogs: TaskLogs | undefined;
  /** Logs on the other nodes. @throws {ManagerError} UNAVAILABLE unless this manager leads */
  readonly logRelay: () => LogRelay;
}

/** What the manager knows of the host that it runs on. */
export interface LocalNode {
  /** weft's own version. */
  readonly version: string;
  readonly host: HostFacts;
  /** Undefined until this host's agent has joined. */
  readonly nodeId: () => string | undefined;
  /** The node whose manager leads; undefined while none does. */
  readonly leaderId: () => string | undefined;
  /** Whether managers on other hosts can reach the cluster's state. */
  readonly isStateShared: () => boolean;
  /** Lists faults of the cluster that only this host knows, each with the command that helps. */
  readonly warnings?: () => readonly string[];
}
