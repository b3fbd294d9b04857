import type { ConfigReference, SecretReference } from '../../core/container-spec.ts';
import type { ServiceSpec } from '../../core/service-spec.ts';
import type { ContentKind } from '../spec/content-spec.ts';
import { invalid } from '../spec/manager-error.ts';
import { filesOf } from '../spec/task-files.ts';
import type { StateView } from '../state/cluster-state.ts';
import { recordKey } from '../state/record-keys.ts';

/**
 * Checks that each secret and config has a target, and no two the same (swarmkit
 * `controlapi/service.go`: validateSecretRefsSpec, validateConfigRefsSpec).
 *
 * @throws {ManagerError} INVALID
 */
export function checkFileTargets(spec: ServiceSpec): void {
  const { Secrets = [], Configs = [] } = spec.TaskTemplate.ContainerSpec;
  for (const secret of Secrets) checkTarget('secret', secret, secret.SecretName);
  for (const config of Configs) {
    if (config.Runtime === undefined) checkTarget('config', config, config.ConfigName);
  }
  checkCredentialSpec(spec);
  const names = new Map<string, string>();
  for (const { kind, name, path } of filesOf(spec.TaskTemplate.ContainerSpec)) {
    const other = names.get(path);
    if (other !== undefined) {
      throw invalid(
        `${kind} references '${other}' and '${name}' have a conflicting target: '${path}'`,
        fieldOf(kind),
      );
    }
    names.set(path, name);
  }
}

function checkTarget(
  kind: ContentKind,
  { File }: SecretReference | ConfigReference,
  name: string,
): void {
  if (File === undefined) {
    throw invalid(`malformed ${kind} reference, no target provided for ${name}`, fieldOf(kind));
  }
  if (!File.Name) {
    throw invalid(
      `malformed file ${kind} reference, invalid target file name provided for ${name}`,
      fieldOf(kind),
    );
  }
}

function checkCredentialSpec({ TaskTemplate }: ServiceSpec): void {
  const { Configs = [], Privileges } = TaskTemplate.ContainerSpec;
  const wanted = Privileges?.CredentialSpec?.Config;
  if (!wanted) return;
  if (Configs.some(({ ConfigID, Runtime }) => Runtime !== undefined && ConfigID === wanted)) return;
  throw invalid(
    `CredentialSpec references config '${wanted}', but that config isn't in config references with RuntimeTarget`,
    'TaskTemplate.ContainerSpec.Privileges.CredentialSpec.Config',
  );
}

/**
 * Checks that the secrets and configs of a service exist, under the names that it knows them by.
 *
 * @throws {ManagerError} INVALID
 */
export function checkContents(view: StateView, spec: ServiceSpec): void {
  const { Secrets = [], Configs = [] } = spec.TaskTemplate.ContainerSpec;
  // Read one by one, as conditions: they must still exist when this is committed.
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

function fieldOf(kind: ContentKind): string {
  return `TaskTemplate.ContainerSpec.${kind === 'secret' ? 'Secrets' : 'Configs'}`;
}
