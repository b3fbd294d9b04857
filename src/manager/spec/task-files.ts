import type {
  ConfigReference,
  ContainerSpec,
  FileTarget,
  SecretReference,
} from '../../protocol/docker/container-spec.ts';
import type { ContentKind } from '../../protocol/docker/docker-api.ts';
import { FILE_MODE } from '../../protocol/docker/engine-spec.ts';
import type { ServiceSpec } from '../../protocol/docker/service-spec.ts';
import { invalid } from '../../protocol/http/manager-error.ts';
import type { FileAssignment } from '../../protocol/session-protocol.ts';

/** Default directory of a task's secrets (moby `daemon/container/container.go`). */
const SECRETS_DIRECTORY = '/run/secrets';
/** Mask of the permission, set-user-ID, set-group-ID and sticky bits. */
const MODE_MASK = 0o7777;

/**
 * Lists the files that hold a task's secrets and configs. Relative names resolve against
 * /run/secrets for secrets, and against / for configs. A config used as a credential spec has no
 * file.
 */
export function filesOf({ Secrets = [], Configs = [] }: ContainerSpec): FileAssignment[] {
  return [
    ...Secrets.map(({ SecretID, SecretName, File = {} }): FileAssignment => {
      const what = { kind: 'secret', contentId: SecretID, name: SecretName } as const;
      return { ...what, ...placeOf(File, SecretName, SECRETS_DIRECTORY) };
    }),
    ...Configs.filter(({ Runtime }) => Runtime === undefined).map(
      ({ ConfigID, ConfigName, File = {} }): FileAssignment => {
        const what = { kind: 'config', contentId: ConfigID, name: ConfigName } as const;
        return { ...what, ...placeOf(File, ConfigName, '') };
      },
    ),
  ];
}

function placeOf(
  target: FileTarget,
  name: string,
  directory: string,
): Pick<FileAssignment, 'path' | 'uid' | 'gid' | 'mode'> {
  const file = target.Name || name;
  return {
    path: file.startsWith('/') ? file : `${directory}/${file}`,
    uid: Number(target.UID || 0),
    gid: Number(target.GID || 0),
    mode: (target.Mode ?? FILE_MODE) & MODE_MASK,
  };
}

/**
 * Refuses a target path that is invalid or used twice (swarmkit `controlapi/service.go`:
 * validateSecretRefsSpec, validateConfigRefsSpec).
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

export function fieldOf(kind: ContentKind): string {
  return `TaskTemplate.ContainerSpec.${kind === 'secret' ? 'Secrets' : 'Configs'}`;
}
