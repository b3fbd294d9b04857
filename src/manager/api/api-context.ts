import type { HostRoute } from '../../ipam/address-space.ts';
import type { AddressHolder } from '../../protocol/address-holders.ts';
import type { PortName } from '../../protocol/docker/service-spec.ts';
import type { EjectionLookup } from '../../protocol/messages/ejection.ts';
import type { EventLog } from '../events/event-stream.ts';
import type { RequireFitEtcd } from '../objects/managers.ts';
import type { LogRelay } from '../session/log-relay.ts';
import type { TaskLogs } from '../session/log-stream.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { ManagerContext } from '../state/manager-context.ts';
import type { ServiceRecord } from '../state/records.ts';
import type { JoinTokens } from '../trust/join-tokens.ts';
import type { HostFacts } from './system-objects.ts';

/** Names the listeners on this host's ports, such as `nginx (pid 123)`. Omits weft's own. */
export type PortHolders = (ports: readonly PortName[]) => Promise<ReadonlyMap<PortName, string>>;

/** Facilities of the manager's host. A check that needs an absent one is skipped. */
export interface HostFacilities {
  readonly portHolders?: PortHolders;
  /** Refuses a new manager whose etcd cannot run a member of the cluster's store. */
  readonly requireFitEtcd?: RequireFitEtcd;
  /** Returns this host's routes, which a new subnet must not overlap. */
  readonly hostRoutes?: () => Promise<readonly HostRoute[]>;
  /** Reads the logs of this host's tasks. If absent, the leader fetches them over the session. */
  readonly taskLogs?: TaskLogs;
  /** Lists the holders of the floating addresses, as this host's gossip reports them. */
  readonly addressHolders?: () => readonly AddressHolder[];
  /** Lets waiting I/O and timers run. A long listing calls it between its slices. */
  readonly yieldTurn?: () => Promise<void>;
}

export interface ApiContext extends ManagerContext, HostFacilities {
  readonly events: EventLog;
  readonly joinTokens: () => JoinTokens;
  readonly local: LocalNode;
  /** @throws {ManagerError} UNAVAILABLE unless this manager is the leader */
  readonly logRelay: () => LogRelay;
  /** Returns the warnings of the optional parts about a new or updated service. */
  readonly partWarnings: (
    view: StateView,
    service: ServiceRecord,
    before?: ServiceRecord,
  ) => string[];
}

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
  /** Lists the problems that only this host can detect, each with its remedy. */
  readonly warnings?: () => readonly string[];
  /** Returns a task's current ejection, which this host knows from gossip. */
  readonly ejectionOf?: EjectionLookup | undefined;
}
