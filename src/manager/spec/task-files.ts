import type { ContainerSpec, FileTarget } from '../../core/container-spec.ts';
import type { FileAssignment } from '../protocol/session-protocol.ts';

/** Where secrets are, unless they say otherwise (moby `daemon/container/container.go`). */
const SECRETS_DIRECTORY = '/run/secrets';
/** Read-only, as the docker CLI has it. */
const MODE = 0o444;
/** Permissions, and the set-user-id, set-group-id and sticky bits. */
const MODE_MASK = 0o7777;

/**
 * The files in which a task finds its secrets and configs. Names that are not absolute lie in
 * /run/secrets, or in / for configs. A config that is a credential spec is in none.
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
    mode: (target.Mode ?? MODE) & MODE_MASK,
  };
}
