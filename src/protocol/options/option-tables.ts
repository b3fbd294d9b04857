import type { Labels } from '../docker/docker-api.ts';
import { ACCESS_OPTIONS } from './access-labels.ts';
import { CLUSTER_OPTIONS } from './cluster-labels.ts';
import { DISCOVERY_OPTIONS, LABELLED_OPTION } from './discovery-labels.ts';
import { ADDRESS_OPTION } from './floating-addresses.ts';
import { HOST_OPTIONS } from './host-config-labels.ts';
import { CERTIFICATE_OPTION, HTTP_OPTION, PROXY_OPTIONS } from './http-routes.ts';
import { NETWORK_OPTION_ROWS } from './network-options.ts';
import type { Gate, OptionRow } from './option.ts';
import { PROXY_SETTINGS } from './proxy-settings.ts';
import { RUNTIME_OPTION } from './runtimes.ts';
import { POLICY_ROWS } from './service-policies.ts';
import { SOCKET_OPTION } from './socket-option.ts';
import { MIGRATION_OPTIONS } from './swarm-migration.ts';
import { VOLUMES_OPTION } from './volume-labels.ts';

/** Object that stores an option. A network has driver options; the other objects have labels. */
export type OptionHolder = 'cluster' | 'container' | 'network' | 'secret' | 'service';

/** All options. Reserved labels, version gates, Compose keys and the reference derive from them. */
export const OPTIONS: Readonly<Record<OptionHolder, readonly OptionRow[]>> = {
  cluster: CLUSTER_OPTIONS,
  container: [...DISCOVERY_OPTIONS, ...Object.values(HOST_OPTIONS), SOCKET_OPTION],
  network: NETWORK_OPTION_ROWS,
  secret: [CERTIFICATE_OPTION],
  service: [
    RUNTIME_OPTION,
    LABELLED_OPTION,
    ...MIGRATION_OPTIONS,
    ...ACCESS_OPTIONS,
    ADDRESS_OPTION,
    HTTP_OPTION,
    ...Object.values(PROXY_OPTIONS),
    ...Object.values(PROXY_SETTINGS),
    VOLUMES_OPTION,
    ...POLICY_ROWS,
  ],
};

/** Lists the options whose values in `labels` an older node would ignore. */
export function gatedOptions<Row extends OptionRow>(
  rows: readonly Row[],
  labels: Labels = {},
): (Row & { readonly gate: Gate })[] {
  return rows.filter((row): row is Row & { readonly gate: Gate } => {
    const text = labels[row.label];
    return text !== undefined && row.gate !== undefined && (row.gate.isNeeded?.(text) ?? true);
  });
}
