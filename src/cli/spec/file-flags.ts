import { InvalidArgumentError } from 'commander';
import { shortId } from '../../core/phrases.ts';
import type { FileTarget } from '../../protocol/docker/container-spec.ts';
import type { ContentKind } from '../../protocol/docker/docker-api.ts';
import type { AgentClient } from '../common/agent-client.ts';
import { refused } from '../common/cli-error.ts';
import type { ContainerSpec } from '../common/docker-types.ts';
import { nonEmpty } from '../common/values.ts';

/** Parsed `--secret` or `--config`: its name, and its file's path, owner and mode. */
export interface FileFlag {
  readonly name: string;
  readonly target: string;
  readonly uid: string;
  readonly gid: string;
  readonly mode: number;
}

/** Secrets and configs to add to a service, and the names or IDs of those to remove. */
export interface FileFlags {
  readonly add: Readonly<Record<ContentKind, readonly FileFlag[]>>;
  readonly remove: Readonly<Record<ContentKind, readonly string[]>>;
}

/** Default file mode of a secret or config (docker/cli `opts/secret.go`). */
const MODE = 0o444;
const EXPECTED =
  'expected a name, or source=name,target=file with optional uid=n, gid=n and mode=0400';

/** Parses one `--secret` or `--config` in Docker's short or long syntax. */
export function fileFlag(text: string): FileFlag {
  if (!text.includes('=')) return toFlag(new Map([['source', nonEmpty(text)]]));
  const fields = new Map<string, string>(); // The map is BOUNDED by the valid field names.
  for (const field of text.split(',')) {
    const [, key, value] = /^(source|src|target|uid|gid|mode)=(.+)$/.exec(field) ?? [];
    const name = key === 'src' ? 'source' : key;
    if (name === undefined || value === undefined || fields.has(name)) {
      throw new InvalidArgumentError(`${JSON.stringify(field)} is not a valid field: ${EXPECTED}`);
    }
    fields.set(name, value);
  }
  return toFlag(fields);
}

function toFlag(fields: ReadonlyMap<string, string>): FileFlag {
  const name = fields.get('source');
  if (name === undefined) throw new InvalidArgumentError(`source is missing: ${EXPECTED}`);
  return {
    name,
    target: fields.get('target') ?? name,
    uid: userId(fields.get('uid') ?? '0'),
    gid: userId(fields.get('gid') ?? '0'),
    mode: toMode(fields.get('mode')),
  };
}

function userId(text: string): string {
  if (/^\d{1,10}$/.test(text)) return text;
  throw new InvalidArgumentError(`${JSON.stringify(text)} is not a UID or GID: expected a number`);
}

function toMode(text: string | undefined): number {
  if (text === undefined) return MODE;
  if (/^0?[0-7]{3,4}$/.test(text)) return Number.parseInt(text, 8);
  throw new InvalidArgumentError(
    `${JSON.stringify(text)} is not a file mode: expected an octal number such as 0400`,
  );
}

/** Adds and removes secrets and configs. An unknown name throws before anything is created. */
export async function withFiles(
  client: AgentClient,
  container: ContainerSpec,
  { add, remove }: FileFlags,
): Promise<ContainerSpec> {
  const secrets = await referencesTo(client, 'secret', add.secret);
  const configs = await referencesTo(client, 'config', add.config);
  const keptSecrets = (container.Secrets ?? []).filter(
    ({ SecretID, SecretName }) => !isNamed(remove.secret, SecretID, SecretName),
  );
  const keptConfigs = (container.Configs ?? []).filter(
    ({ ConfigID, ConfigName }) => !isNamed(remove.config, ConfigID, ConfigName),
  );
  const Secrets = [
    ...keptSecrets,
    ...secrets.map(({ id, name, File }) => ({ SecretID: id, SecretName: name, File })),
  ];
  const Configs = [
    ...keptConfigs,
    ...configs.map(({ id, name, File }) => ({ ConfigID: id, ConfigName: name, File })),
  ];
  const { Secrets: _, Configs: __, ...rest } = container;
  return {
    ...rest,
    ...(Secrets.length === 0 ? {} : { Secrets }),
    ...(Configs.length === 0 ? {} : { Configs }),
  };
}

function isNamed(references: readonly string[], id = '', name = ''): boolean {
  return [name, id, shortId(id)].some((each) => references.includes(each));
}

interface Reference {
  readonly id: string;
  readonly name: string;
  readonly File: FileTarget;
}

async function referencesTo(
  client: AgentClient,
  kind: ContentKind,
  flags: readonly FileFlag[],
): Promise<Reference[]> {
  if (flags.length === 0) return [];
  const names = flags.map((flag) => flag.name);
  const known = await client.contents(kind, { name: names });
  const ids = new Map(known.map(({ ID, Spec }) => [Spec?.Name, ID]));
  return flags.map(({ name, target, uid, gid, mode }) => {
    const id = ids.get(name);
    if (id === undefined) throw refused(`${kind} not found: ${name}`);
    return { id, name, File: { Name: target, UID: uid, GID: gid, Mode: mode } };
  });
}
