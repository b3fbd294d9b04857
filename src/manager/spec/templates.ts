import { quoted } from '../../core/go-template/format.ts';
import { TemplateError } from '../../core/go-template/syntax.ts';
import type { ContainerSpec, Mount } from '../../protocol/docker/container-spec.ts';
import { explained, type TemplateExpander } from './template-expander.ts';

/**
 * Maximum number of characters that templates may add to one field of a container spec. Linux has
 * the same limit for one environment variable (`MAX_ARG_STRLEN`).
 */
const GROWTH_MAX = 128 * 1024;

/** Fields of a container spec that may hold Go templates, in the order in which Docker reads them. */
export const TEMPLATE_FIELDS = ['Env', 'Mounts', 'Hostname'] as const;
export type TemplateField = (typeof TEMPLATE_FIELDS)[number];

/** Pattern of the actions that managers of every version expand: one field, or one label. */
const PLAIN_ACTION =
  /\{\{\s*(?:\.(?:Service\.(?:ID|Name|Labels\.\w+)|Node\.(?:ID|Hostname|Platform\.(?:Architecture|OS))|Task\.(?:ID|Name|Slot))|index\s+\.Service\.Labels\s+"[^"\\}]*")\s*\}\}/g;

type Expand = (text: string) => string;

/** Expands Go templates (swarmkit `template/expand.go`), or throws Docker's message. */
export function expandContainer(
  container: ContainerSpec,
  expander: TemplateExpander,
): ContainerSpec {
  return TEMPLATE_FIELDS.reduce((spec, field) => expandField(spec, field, expander), container);
}

export function expandField(
  container: ContainerSpec,
  field: TemplateField,
  expander: TemplateExpander,
): ContainerSpec {
  let growth = 0;
  const expand: Expand = (text) => {
    const result = expander.field(text);
    growth += result.length - text.length;
    if (growth <= GROWTH_MAX) return result;
    throw new TemplateError(`the templates add more than ${GROWTH_MAX} characters`);
  };
  return explained(
    () => `expanding ${field.toLowerCase()} failed`,
    () => mapField(container, field, expand),
  );
}

/** Lists the texts of a container spec that hold a Go template. */
export function templatesOf(container: ContainerSpec): string[] {
  const texts: string[] = []; // The list is BOUNDED by the size of the spec.
  for (const field of TEMPLATE_FIELDS) {
    mapField(container, field, (text) => {
      if (text.includes('{{')) texts.push(text);
      return text;
    });
  }
  return texts;
}

/** Checks whether a container spec has templates that a manager of an older weft cannot expand. */
export function hasFullTemplates(container: ContainerSpec): boolean {
  return templatesOf(container).some((text) => text.replace(PLAIN_ACTION, ' ').includes('{{'));
}

function mapField(container: ContainerSpec, field: TemplateField, expand: Expand): ContainerSpec {
  const { Env, Mounts, Hostname } = container;
  if (field === 'Env' && Env) {
    return { ...container, Env: Env.map((line) => mapVariable(line, expand)) };
  }
  if (field === 'Mounts' && Mounts) {
    return { ...container, Mounts: Mounts.map((mount) => mapMount(mount, expand)) };
  }
  return field === 'Hostname' && Hostname
    ? { ...container, Hostname: expand(Hostname) }
    : container;
}

/** Expands the value of an environment variable, given as `NAME=value`. */
function mapVariable(line: string, expand: Expand): string {
  const at = line.indexOf('=') + 1;
  return (
    line.slice(0, at) +
    explained(
      () => `expanding env ${quoted(line)}`,
      () => expand(line.slice(at)),
    )
  );
}

function mapMount(mount: Mount, expand: Expand): Mount {
  const path = (name: string, text: string): string =>
    explained(
      () => `expanding mount ${name} ${quoted(text)}`,
      () => expand(text),
    );
  const { Source, Target, VolumeOptions } = mount;
  return {
    ...mount,
    ...(Source && { Source: path('source', Source) }),
    ...(Target && { Target: path('target', Target) }),
    ...(VolumeOptions && { VolumeOptions: mapVolume(VolumeOptions, expand) }),
  };
}

type VolumeOptions = NonNullable<Mount['VolumeOptions']>;

function mapVolume(volume: VolumeOptions, expand: Expand): VolumeOptions {
  const values = (name: string, texts: Readonly<Record<string, string>>) =>
    Object.fromEntries(
      Object.entries(texts).map(([key, text]) => {
        const describe = () =>
          `expanding volume ${name}: expanding map entry ${quoted(key)}=${quoted(text)}`;
        return [key, explained(describe, () => expand(text))];
      }),
    );
  const { Labels, DriverConfig: driver } = volume;
  return {
    ...volume,
    ...(Labels && { Labels: values('labels', Labels) }),
    ...(driver?.Options && {
      DriverConfig: { ...driver, Options: values('driver config', driver.Options) },
    }),
  };
}
