import { ACCESS_LABELS } from '../../core/access-labels.ts';
import type { Labels } from '../../core/docker-api.ts';
import { ADDRESS_LABEL } from '../../core/floating-addresses.ts';
import { GRACE_SETTINGS } from '../../core/grace-times.ts';
import {
  HOST_CONFIG_LABELS,
  isHostConfigLabel,
  PRIVILEGED_SERVICES_LABEL,
} from '../../core/host-config-labels.ts';
import { NETWORK_OPTIONS } from '../../core/network-options.ts';
import { POLICY_LABELS, REBALANCE_LABEL } from '../../core/service-policies.ts';
import { MIGRATION_LABEL, MIGRATION_SOURCE_LABEL } from '../../core/swarm-migration.ts';
import { HOST_REACH_LABEL } from './cluster-spec.ts';
import { invalid } from './manager-error.ts';
import { checkMigrationLabel } from './migration-rules.ts';
import { RUNTIME_LABEL } from './runtimes.ts';

/** Label that marks a discovered service, which weft creates from the labels of containers. */
export const LABELLED_LABEL = 'weft.labelled';

/** Kind of an object that has labels. */
type Kind = 'cluster' | 'config' | 'container' | 'network' | 'node' | 'secret' | 'service';

/** Namespace of weft's own labels. */
const RESERVED = /^weft\./i;

/** Labels in the `weft.` namespace that each kind of object supports. */
const KNOWN_LABELS: Readonly<Partial<Record<Kind, readonly string[]>>> = {
  cluster: [
    HOST_REACH_LABEL,
    PRIVILEGED_SERVICES_LABEL,
    REBALANCE_LABEL,
    ...Object.values(GRACE_SETTINGS).map(({ label }) => label),
  ],
  container: [
    'weft.service',
    'weft.network',
    'weft.port',
    'weft.weight',
    ...Object.values(HOST_CONFIG_LABELS),
  ],
  service: [
    RUNTIME_LABEL,
    LABELLED_LABEL,
    MIGRATION_LABEL,
    MIGRATION_SOURCE_LABEL,
    ADDRESS_LABEL,
    ...ACCESS_LABELS,
    ...POLICY_LABELS,
  ],
};

/**
 * Validates the `weft.*` labels of an object, such as a service or node.
 *
 * @param stored - Existing labels of the object, which stay valid.
 * @throws {ManagerError} INVALID if this kind of object does not support a new `weft.*` label
 */
export function checkReservedLabels(kind: Kind, requested: Labels = {}, stored: Labels = {}): void {
  if (kind === 'service') checkMigrationLabel(requested);
  const unknown = Object.keys(requested).find(
    (name) =>
      RESERVED.test(name) && !KNOWN_LABELS[kind]?.includes(name) && !Object.hasOwn(stored, name),
  );
  if (unknown === undefined) return;
  const field = kind === 'container' ? 'TaskTemplate.ContainerSpec.Labels' : 'Labels';
  throw invalid(
    `Invalid ${field}[${JSON.stringify(unknown)}]: weft has no such label for a ${kind}, expected ${expectedFor(kind, unknown)}`,
    field,
  );
}

function expectedFor(kind: Kind, name: string): string {
  if (kind === 'network' && NETWORK_OPTIONS.includes(name)) {
    return 'a driver option of that name (--opt, or driver_opts)';
  }
  if (kind === 'container' && KNOWN_LABELS.service?.includes(name)) {
    return 'a service label of that name (--label, or deploy.labels)';
  }
  if (kind === 'service' && isHostConfigLabel(name)) {
    return 'a container label of that name (--container-label, or labels outside deploy)';
  }
  const other = 'a name that does not begin with "weft."';
  const known = KNOWN_LABELS[kind];
  return known === undefined ? other : `${known.join(', ')} or ${other}`;
}
