import type { ConfigReference, SecretReference } from '../../protocol/docker/container-spec.ts';
import type { ContentKind } from '../../protocol/docker/docker-api.ts';
import type { ServiceSpec } from '../../protocol/docker/service-spec.ts';
import { invalid } from '../../protocol/http/manager-error.ts';
import { fieldOf } from '../spec/task-files.ts';
import type { StateView } from '../state/cluster-state.ts';
import { recordKey } from '../state/record-keys.ts';

/** @throws {ManagerError} INVALID if a secret or config does not exist by that ID and name */
export function checkContents(view: StateView, spec: ServiceSpec): void {
  const { Secrets = [], Configs = [] } = spec.TaskTemplate.ContainerSpec;
  // Read by store key, so that a concurrent deletion makes this transaction fail.
  const isSecret = ({ SecretID, SecretName }: SecretReference): boolean =>
    view.get(recordKey('secrets', SecretID))?.spec.Name === SecretName;
  const isConfig = ({ ConfigID, ConfigName }: ConfigReference): boolean =>
    view.get(recordKey('configs', ConfigID))?.spec.Name === ConfigName;
  refuseMissing(
    'secret',
    Secrets.filter((one) => !isSecret(one)).map((one) => one.SecretName),
  );
  refuseMissing(
    'config',
    Configs.filter((one) => !isConfig(one)).map((one) => one.ConfigName),
  );
}

function refuseMissing(kind: ContentKind, names: readonly string[]): void {
  if (names.length === 0) return;
  throw invalid(
    `${kind}${names.length === 1 ? '' : 's'} not found: ${names.join(', ')}`,
    fieldOf(kind),
  );
}
