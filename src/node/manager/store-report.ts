import {
  type ManagerStatus,
  managerAddress,
  managerStatusOf,
  managersOf,
  reachabilityOf,
} from '../../manager/objects/managers.ts';
import type { StateSettings } from './manager-state.ts';
import type { RunningManager } from './running-manager.ts';

/** What a host's manager does. */
export type ManagerCondition =
  | { readonly state: 'leading' | 'following' }
  /** It needs an unlock key. */
  | { readonly state: 'locked' }
  /** The manager opens the state, or waits to be let in. `reason` is the last refusal. */
  | { readonly state: 'starting'; readonly reason?: string }
  /** There is no state, or nobody who may change it. */
  | { readonly state: 'waiting'; readonly reason: string };

/** Where a cluster's state is, and who its managers are: `GET /weft/store`. */
export interface StoreReport {
  readonly kind: StateSettings['kind'];
  /** Of etcd that others run. */
  readonly endpoints?: readonly string[];
  readonly prefix?: string;
  /** This host's. */
  readonly manager: ManagerCondition;
  /** As far as this host's manager knows. */
  readonly managers: readonly ManagerReport[];
}

export interface ManagerReport {
  readonly id: string;
  readonly hostname: string;
  /** `host:port`. */
  readonly address: string;
  readonly isLeader: boolean;
  /** As the leader sees it; unknown without one. */
  readonly reachability: 'reachable' | 'unreachable' | 'unknown';
  readonly state: ManagerStatus;
}

/** @param running - Undefined while the manager has no state. */
export function storeReport(
  settings: StateSettings,
  manager: ManagerCondition,
  running: RunningManager | undefined,
): StoreReport {
  const leaderId = running?.terms?.leader?.nodeId;
  const managers = running === undefined ? [] : managersOf(running.manager.state);
  return {
    kind: settings.kind,
    ...(settings.kind === 'etcd' && { endpoints: settings.endpoints, prefix: settings.prefix }),
    manager,
    managers: managers.map((node) => ({
      id: node.id,
      hostname: node.description.hostname,
      address: managerAddress(node),
      isLeader: node.id === leaderId,
      reachability: reachabilityOf(managerStatusOf(node, leaderId)),
      state: managerStatusOf(node, leaderId),
    })),
  };
}
