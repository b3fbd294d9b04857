import type { ContentKind } from '../../../../protocol/docker/docker-api.ts';
import { dataNameProblem, scopedName, stackLabels } from '../../../../protocol/docker/namespace.ts';
import type { ConfigReference, DataSpec, FileTarget, SecretReference } from '../api-objects.ts';
import type { Lookup } from '../interpolation.ts';
import type { Section } from '../section.ts';
import type { SourceFiles } from '../source-files.ts';
import { type Place, type TreePath, textOf } from '../tree.ts';
import { fileMode } from './convert-mounts.ts';

/**
 * Maximum size of a secret or config, exclusive (swarmkit `api/validation/secrets.go`,
 * `manager/controlapi/config.go`).
 */
const BYTES_LIMIT: Readonly<Record<ContentKind, number>> = {
  secret: 500 * 1024,
  config: 1000 * 1024,
};
const FILE_MODE_DEFAULT = 0o444;

/** Network, secret or config with `external: true`, and the place of its declaration. */
export interface External {
  readonly name: string;
  readonly place: Place;
  readonly path: TreePath;
}

/** Secrets or configs that a Compose file declares at its top level. */
export interface Definitions {
  /** Map from the name of each secret or config in the Compose file to its name in the cluster. */
  readonly names: ReadonlyMap<string, string>;
  readonly created: readonly DataSpec[];
  readonly external: readonly External[];
}

/** Stack name, files and variables needed to load secrets and configs. */
export interface DataSources {
  readonly stack: string;
  readonly files: SourceFiles;
  readonly lookup: Lookup;
}

/** Reads the top-level `secrets` or `configs` with their data. Throws for an unreadable file. */
export async function readDefinitions(
  kind: ContentKind,
  sections: readonly (readonly [string, Section])[],
  sources: DataSources,
): Promise<Definitions> {
  const names = new Map<string, string>();
  const created: DataSpec[] = [];
  const external: External[] = [];
  for (const [key, section] of sections) {
    const isExternal = section.flag('external') === true;
    const name = section.text('name') ?? (isExternal ? key : scopedName(sources.stack, key));
    names.set(key, name);
    const problem = dataNameProblem(name);
    if (problem !== undefined) section.fail('name', problem);
    if (isExternal) {
      ignoreContent(section);
      external.push({ name, place: section.node.place, path: section.path });
      continue;
    }
    const data = await contentOf(kind, section, sources);
    if (data === undefined) continue;
    created.push({
      Name: name,
      Labels: stackLabels(sources.stack, section.pairs('labels')),
      Data: data,
      ...templatingOf(section),
    });
  }
  return { names, created, external };
}

const CONTENT_KEYS = ['file', 'environment', 'content'] as const;

function ignoreContent(section: Section): void {
  for (const key of [...CONTENT_KEYS, 'driver', 'template_driver', 'labels']) {
    if (section.has(key)) section.ignore(key, 'an external object is used as it is');
  }
}

/** Converts `template_driver`. Another driver than `golang` stays unread, and causes a warning. */
function templatingOf(section: Section): Pick<DataSpec, 'Templating'> {
  if (textOf(section.node.entries.get('template_driver')) !== 'golang') return {};
  section.skip('template_driver');
  return { Templating: { Name: 'golang' } };
}

/** Loads the data. Reports a problem and returns undefined if it is missing or invalid. */
async function contentOf(
  kind: ContentKind,
  section: Section,
  sources: DataSources,
): Promise<Uint8Array | undefined> {
  const given = CONTENT_KEYS.filter((key) => section.has(key));
  const [key] = given;
  if (key === undefined || given.length > 1) {
    const choices = kind === 'secret' ? 'file or environment' : 'file, environment or content';
    const expected = `expected one of ${choices}, or external: true`;
    const driver = key === undefined ? section.text('driver') : undefined;
    if (driver === undefined) section.fail(key ?? 'file', expected);
    else
      section.fail(
        'driver',
        `secret drivers such as ${JSON.stringify(driver)} are not supported: ${expected}`,
      );
    return undefined;
  }
  const text = section.text(key) ?? '';
  const data = await readContent(key, text, section, sources);
  if (data === undefined) return undefined;
  if (data.length === 0 || data.length >= BYTES_LIMIT[kind]) {
    const expected = `1 to ${BYTES_LIMIT[kind] - 1}`;
    section.fail(key, `the ${kind} has ${data.length} bytes, expected ${expected}`);
    return undefined;
  }
  return data;
}

async function readContent(
  key: (typeof CONTENT_KEYS)[number],
  text: string,
  section: Section,
  { files, lookup }: DataSources,
): Promise<Uint8Array | undefined> {
  if (key === 'content') return new TextEncoder().encode(text);
  if (key === 'file') {
    const place = section.node.entries.get(key)?.place ?? section.node.place;
    return files.bytes(text, { place, path: [...section.path, key] });
  }
  const value = lookup(text);
  if (value === undefined) section.fail(key, `the variable ${text} is not set, expected a value`);
  return value === undefined ? undefined : new TextEncoder().encode(value);
}

/** Converts `secrets`, sorted by name, so that their order in the file does not change the spec. */
export function convertSecrets(service: Section, definitions: Definitions): SecretReference[] {
  return references('secrets', service, definitions).map(({ name, file }) => ({
    SecretName: name,
    File: file,
  }));
}

/** Converts a Compose service's `configs` to config references, sorted by name. */
export function convertConfigs(service: Section, definitions: Definitions): ConfigReference[] {
  return references('configs', service, definitions).map(({ name, file }) => ({
    ConfigName: name,
    File: file,
  }));
}

function references(
  kind: 'secrets' | 'configs',
  service: Section,
  { names }: Definitions,
): { readonly name: string; readonly file: FileTarget }[] {
  return service
    .sections(kind)
    .flatMap((section) => {
      const source = section.text('source') ?? '';
      const name = names.get(source);
      const file = {
        Name: section.text('target') ?? source,
        UID: numericId(section, 'uid'),
        GID: numericId(section, 'gid'),
        Mode: fileMode(section, 'mode') ?? FILE_MODE_DEFAULT,
      };
      if (name !== undefined) return [{ name, file }];
      section.fail('source', `there is no ${JSON.stringify(source)} in ${kind} at the top level`);
      return [];
    })
    .sort((a, b) => (a.name < b.name ? -1 : a.name > b.name ? 1 : 0));
}

function numericId(section: Section, key: string): string {
  const text = section.text(key) ?? '0';
  if (!/^\d{1,10}$/.test(text)) section.fail(key, `${JSON.stringify(text)} is not a number`);
  return text;
}
