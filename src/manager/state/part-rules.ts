import type { Random } from '../../core/capabilities.ts';
import type { ContentSpec } from '../../protocol/docker/docker-api.ts';
import type { ServiceSpec } from '../../protocol/docker/service-spec.ts';
import type { NodeFeature } from '../../protocol/options/version-gates.ts';
import type { CertificateMaker } from '../../protocol/pki/authority.ts';
import type { StateView } from './cluster-state.ts';
import type { SecretRecord, ServiceRecord } from './records.ts';
import type { Draft } from './state-writer.ts';

/** Circumstances under which a service gets a spec. */
export interface ServiceChange {
  readonly id: string;
  readonly isDiscovered: boolean;
  /** True for a new service or an update. False for a rollback or a change of discovered containers. */
  readonly isRequested: boolean;
  /** Earlier state that a rollback restores. */
  readonly restored?: ServiceRecord['previous'];
  readonly random: Random;
  readonly nowMs: number;
}

/** Result of a part's admission of a service. */
export interface ServiceGrant {
  /** Fields of the record. One that no part grants again is removed. */
  readonly fields?: Pick<ServiceRecord, 'addresses' | 'routes'>;
  /** Network to which the tasks attach before their own ones. */
  readonly taskNetworkId?: string;
  /** Further network on which the service gets a VIP. */
  readonly vipNetworkId?: string;
}

/** Use of a feature that older nodes lack, which every manager must therefore have. */
export interface FeatureUse {
  readonly feature: NodeFeature;
  /** Completes "a cluster with", such as `service web`. */
  readonly user: string;
  /** Present if workers need the feature too. Completes "Cannot join a cluster". */
  readonly joinRefusal?: string;
}

/** Creation, relabeling or removal of a secret. */
export interface SecretChange {
  readonly before?: SecretRecord;
  readonly after?: SecretRecord;
  /** True if nothing of a removed secret may stay in use. */
  readonly isFinal?: boolean;
  readonly nowMs: number;
}

/** Rules of a part for the cluster state. They run in transactions, so they have no side effects. */
export interface PartRules {
  /**
   * Checks a service's new spec, and allocates what it needs. A refusal by any part undoes all writes.
   *
   * @param before - Current record. Undefined for a new service.
   * @throws {ManagerError} to refuse the change
   */
  admit?(
    draft: Draft,
    spec: ServiceSpec,
    before: ServiceRecord | undefined,
    change: ServiceChange,
  ): ServiceGrant;
  /** Checks an admitted service once it has its ports and networks. Throws like `admit`. */
  verify?(
    view: StateView,
    service: Pick<ServiceRecord, 'spec' | 'ports' | 'networkIds'> & ServiceGrant['fields'],
  ): void;
  /**
   * Checks a new or relabeled secret, and returns fields of its record. Throws like `admit`.
   *
   * @param before - Current record. Undefined for a new secret.
   */
  admitSecret?(
    view: StateView,
    spec: ContentSpec,
    certificates: CertificateMaker,
    before?: SecretRecord,
  ): Pick<SecretRecord, 'certificate'>;
  /** Follows a change that `draft` already has. Returns warnings for the user, in ASCII. */
  secretChanged?(draft: Draft, change: SecretChange): string[];
  /** Lists the features of nodes that the part's records need. */
  inUse?(view: StateView): Iterable<FeatureUse>;
}
