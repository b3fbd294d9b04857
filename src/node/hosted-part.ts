import type { Scope } from '../core/scope.ts';
import type { Diversion, RequestHead } from '../io/docker/docker-proxy.ts';
import type { Upgrade } from '../io/http/upgrade.ts';
import type { ManagerPart } from '../manager/manager-part.ts';
import type { StateView } from '../manager/state/cluster-state.ts';
import type { PeerRoute, Sent } from '../protocol/route.ts';

/** Part of the manager that may also serve connections, which the manager itself never sees. */
export interface HostedPart extends ManagerPart {
  /** Runs on every manager before its store opens. The result outlives terms and restarts of the store. */
  serve?(manager: LocalManager): ConnectionHooks;
}

/** This host's manager as a part sees it, whether or not it leads. */
export interface LocalManager {
  readonly scope: Scope;
  readonly nodeId: string;
  /** Returns undefined while the cluster store is not open. */
  readonly state: () => StateView | undefined;
  /** Returns undefined until this manager has entered the election. */
  readonly leader: () => LeaderAccess | undefined;
}

export interface LeaderAccess {
  /** Undefined while no manager leads. */
  readonly nodeId: string | undefined;
  /** Calls a route of the leader as this manager. Throws UNAVAILABLE with the message of a refusal. */
  send<R extends PeerRoute>(route: R, sent: Sent<R>): Promise<void>;
}

export interface ConnectionHooks {
  /** Routes of the manager port that switch to another protocol. */
  readonly upgrades?: readonly Upgrade[];
  /**
   * Returns the handler of a request on the agent's socket that would otherwise go to the engine.
   *
   * @param isInEngine - Checks whether this host's engine has a container.
   */
  divert?(
    head: RequestHead,
    path: string,
    isInEngine: (container: string) => Promise<boolean>,
  ): Promise<Diversion | undefined>;
}
