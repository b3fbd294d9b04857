/** Output of `stack deploy --dry-run`. It omits data of secrets and configs, and values of variables. */

import { engineSpec } from '../../core/engine-spec.ts';
import { HTTP_OPTION } from '../../core/options/http-routes.ts';
import type * as Api from '../../core/service-spec.ts';
import { bindReferences, type ServiceSpec } from '../../stack/api-objects.ts';
import { compareTexts } from '../../stack/stack-error.ts';
import type { ObjectIds, StackChange } from './stack-changes.ts';

/** Describes a change in one line, followed by a line for each changed field of a service. */
export function previewChange(change: StackChange, ids: ObjectIds): string[] {
  if (change.action === 'remove') return [`Would remove service ${change.existing.Spec?.Name}`];
  const subject = `${change.kind} ${change.spec.Name}`;
  if (change.action === 'release') return [];
  if (change.action === 'create') {
    const routes = change.kind === 'service' && change.spec.Labels?.[HTTP_OPTION.label];
    return [
      `Would create ${subject}`,
      ...(routes ? [`  Labels.${HTTP_OPTION.label}: ${routes}`] : []),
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
    return `  ${path}: ${path.startsWith('Env.') ? verb : `${old ?? 'none'} -> ${now ?? 'none'}`}`;
  });
  return [`Would update ${subject}`, ...lines];
}

/** Flattens a spec into texts by path. Variables, files and networks are fields by name. */
function fieldsOf(spec: ServiceSpec, ids: ObjectIds): ReadonlyMap<string, string> {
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

function leavesOf(value: unknown, path: readonly string[]): [string, string][] {
  if (value === undefined || value === null) return [];
  if (typeof value !== 'object' || Array.isArray(value)) {
    return [[path.join('.'), typeof value === 'string' && value ? value : JSON.stringify(value)]];
  }
  return Object.entries(value).flatMap(([key, inner]) => leavesOf(inner, [...path, key]));
}
