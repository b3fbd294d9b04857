/** Output of `stack deploy --dry-run`. It masks every text that could hold a secret. */

import { MASK, SECRET_IMAGE_LABEL } from '../../../core/masking.ts';
import { engineSpec } from '../../../protocol/docker/engine-spec.ts';
import { IMAGE_LABEL } from '../../../protocol/docker/namespace.ts';
import type * as Api from '../../../protocol/docker/service-spec.ts';
import { HTTP_OPTION } from '../../../protocol/options/http-routes.ts';
import { OPTIONS } from '../../../protocol/options/option-tables.ts';
import { bindReferences, type ServiceSpec } from '../compose/api-objects.ts';
import { compareTexts } from '../compose/stack-error.ts';
import type { ObjectIds, StackChange } from './stack-changes.ts';
import type { VariableMask } from './variable-mask.ts';

/** Value of a field. A list is its JSON text. */
type Value = string | number | boolean;

/**
 * Fields of keywords, ports and the names of objects. All other text is masked, even if the files have
 * no variable there: nothing tells which parts of a stored spec came from one.
 */
const PLAIN_FIELD =
  /^(EndpointSpec|UpdateConfig|RollbackConfig|RestartPolicy|Secrets|Configs|StopSignal|CapabilityAdd|CapabilityDrop|Ulimits|LogDriver\.Name|Placement\.Platforms)(\.|$)/;
const OPTION_FIELDS: readonly string[] = OPTIONS.service.map(({ label }) => `Labels.${label}`);
const SECRET_FIELD = `ContainerLabels.${SECRET_IMAGE_LABEL}`;
const IMAGE_FIELDS: readonly string[] = ['Image', `Labels.${IMAGE_LABEL}`];

/** Describes a change in one line, followed by a line for each changed field of a service. */
export function previewChange(change: StackChange, ids: ObjectIds, mask: VariableMask): string[] {
  if (change.action === 'remove') return [`Would remove service ${change.existing.Spec?.Name}`];
  const subject = `${change.kind} ${change.spec.Name}`;
  if (change.action === 'release') return [];
  if (change.action === 'create') {
    const routes = change.kind === 'service' && change.spec.Labels?.[HTTP_OPTION.label];
    return [
      `Would create ${subject}`,
      ...(routes
        ? [`  Labels.${HTTP_OPTION.label}: ${mask.hasValue(routes) ? MASK : routes}`]
        : []),
    ];
  }
  if (change.kind !== 'service') return [`Would update the labels of ${subject}`];
  if (change.action === 'keep') return [`Service ${change.spec.Name} is up to date`];
  const before = fieldsOf(change.existing.Spec as ServiceSpec, ids);
  const after = fieldsOf(bindReferences(change.spec, ids), ids);
  const paths = [...new Set([...before.keys(), ...after.keys()])].sort(compareTexts);
  const lines = paths.flatMap((path) => {
    const [old, now] = [before.get(path), after.get(path)];
    if (old === now) return [];
    const verb = old === undefined ? 'added' : now === undefined ? 'removed' : 'changed';
    const isShown = IMAGE_FIELDS.includes(path)
      ? !before.has(SECRET_FIELD) && !after.has(SECRET_FIELD)
      : [old, now].every((value) => isPublic(path, value, mask)) && !losesPath(path, old, now);
    const values = [old, now].map((value) =>
      value === undefined ? 'none' : isShown ? value : MASK,
    );
    return `  ${mask.apply(path)}: ${path.startsWith('Env.') ? verb : values.join(' -> ')}`;
  });
  return [`Would update ${subject}`, ...lines];
}

function isPublic(path: string, value: Value | undefined, mask: VariableMask): boolean {
  if (typeof value !== 'string') return true;
  return (PLAIN_FIELD.test(path) || OPTION_FIELDS.includes(path)) && !mask.hasValue(value);
}

/** Checks whether a route's path leaves the files, which then cannot tell that it was a variable. */
function losesPath(field: string, old: Value = '', now: Value = ''): boolean {
  const paths = field === `Labels.${HTTP_OPTION.label}` ? String(old).match(/\/[^\s,:]+/g) : null;
  return paths?.some((path) => !String(now).includes(path)) === true;
}

/** Flattens a spec into values by path. Variables, files and networks are fields by name. */
function fieldsOf(spec: ServiceSpec, ids: ObjectIds): ReadonlyMap<string, Value> {
  const { TaskTemplate, ...service } = engineSpec(spec as Api.ServiceSpec);
  const { ContainerSpec, Networks = [], ...task } = TaskTemplate;
  const { Env = [], Secrets = [], Configs = [], Labels, ...container } = ContainerSpec;
  const networkName = (id: string) => [...ids.networks].find(([, one]) => one === id)?.[0] ?? id;
  const byName = {
    ContainerLabels: Labels,
    Env: keyed(Env, (line) => [line.split('=')[0], line]),
    Secrets: keyed(Secrets, ({ SecretName, File }) => [File?.Name, { ...File, Name: SecretName }]),
    Configs: keyed(Configs, ({ ConfigName, File }) => [File?.Name, { ...File, Name: ConfigName }]),
    Networks: keyed(Networks, ({ Target, ...rest }) => [networkName(Target), JSON.stringify(rest)]),
  };
  return new Map(leavesOf({ ...service, ...task, ...container, ...byName }, []));
}

function keyed<T>(items: readonly T[], entry: (item: T) => [string | undefined, unknown]): object {
  return Object.fromEntries(items.map(entry));
}

function leavesOf(value: unknown, path: readonly string[]): [string, Value][] {
  if (value === undefined || value === null) return [];
  if (typeof value === 'number' || typeof value === 'boolean') return [[path.join('.'), value]];
  if (typeof value !== 'object' || Array.isArray(value)) {
    return [[path.join('.'), typeof value === 'string' && value ? value : JSON.stringify(value)]];
  }
  return Object.entries(value).flatMap(([key, inner]) => leavesOf(inner, [...path, key]));
}
