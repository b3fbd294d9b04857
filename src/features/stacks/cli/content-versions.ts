/**
 * Versions of a stack's secrets and configs. Their data cannot change, so other data becomes
 * `NAME-2`, `NAME-3` and so on. Names and labels reveal nothing about the data.
 */

import { type AgentClient, REQUESTS_AT_ONCE } from '../../../cli/common/agent-client.ts';
import type { Content, Task } from '../../../cli/common/docker-types.ts';
import { compareNames } from '../../../core/natural-order.ts';
import { mapConcurrently } from '../../../core/promises.ts';
import type { ContentKind } from '../../../protocol/docker/docker-api.ts';
import {
  DATA_NAME_LENGTH_MAX,
  NAMESPACE_LABEL,
  scopedName,
} from '../../../protocol/docker/namespace.ts';
import { readRoutes, renamedSecrets } from '../../../protocol/options/http-routes.ts';
import type { DataSpec, ServiceSpec } from '../compose/api-objects.ts';
import type { Problem } from '../compose/stack-error.ts';
import type { StackPlan } from '../compose/stack-plan.ts';
import type { StackChange } from './stack-changes.ts';
import type { Found } from './stack-checks.ts';
import { findSecretWith } from './stack-dry-run.ts';

/** Label of a later version, with the name that the Compose files give the secret or config. */
const VERSION_LABEL = 'weft.version-of';
const KINDS = ['secret', 'config'] as const;

/** Stored secret or config. */
export interface Version {
  readonly kind: ContentKind;
  readonly content: Content;
}

export interface VersionedPlan {
  /** Plan in which secrets, configs and their references have the names of their versions. */
  readonly plan: StackPlan;
  /** Objects of the cluster, in which a secret has its data if that equals the plan's. */
  readonly found: Found;
  /** Versions that the stack owns, and that the Compose files no longer describe. */
  readonly superseded: readonly Version[];
  readonly warnings: readonly Problem[];
}

/** Chooses for each secret and config the version that has its data, or else a new version. */
export async function withVersions(
  client: AgentClient,
  plan: StackPlan,
  found: Found,
): Promise<VersionedPlan> {
  const names = { secret: new Map<string, string>(), config: new Map<string, string>() };
  const specs: Record<ContentKind, DataSpec[]> = { secret: [], config: [] };
  const secrets = new Map(found.secrets);
  const superseded: Version[] = [];
  const warnings: Problem[] = [];
  for (const kind of KINDS) {
    const stored = found[`${kind}s`];
    const matches = await mapConcurrently(plan[`${kind}s`], REQUESTS_AT_ONCE, async (spec) => {
      const versions = versionsOf(plan.name, spec.Name, stored);
      return { spec, versions, ...(await findVersion(client, kind, versions, spec)) };
    });
    const planned = new Set(plan[`${kind}s`].map(({ Name }) => Name));
    for (const { spec, versions, same, Data } of matches) {
      const isTaken = (name: string): boolean =>
        stored.has(name) || (name !== spec.Name && planned.has(name));
      const Name = same?.Spec?.Name ?? nextName(spec.Name, versions, isTaken);
      planned.add(Name);
      names[kind].set(spec.Name, Name);
      const label = Name === spec.Name ? {} : { [VERSION_LABEL]: spec.Name };
      specs[kind].push({ ...spec, Name, Labels: { ...spec.Labels, ...label } });
      if (same && Data && kind === 'secret')
        secrets.set(Name, { ...same, Spec: { ...same.Spec, Data } });
      const others = versions.filter((version) => version !== same);
      for (const content of others) {
        if (isRemovable(plan.name, content)) superseded.push({ kind, content });
      }
      const outsiders = same ? [] : foreignUsers(plan.name, others, found);
      if (outsiders.length === 0) continue;
      const message = `becomes ${Name}, and services outside the stack keep the old data: ${outsiders.join(', ')}`;
      warnings.push({ ...plan.locate(kind, spec.Name), message });
    }
  }
  const locate: StackPlan['locate'] = (kind, name, field) => {
    const renamed = kind === 'secret' || kind === 'config' ? [...names[kind]] : [];
    return plan.locate(kind, renamed.find(([, version]) => version === name)?.[0] ?? name, field);
  };
  const services = plan.services.map((one) => ({ ...one, spec: withNames(one.spec, names) }));
  const versioned = { ...plan, secrets: specs.secret, configs: specs.config, services, locate };
  return { plan: versioned, found: { ...found, secrets }, superseded, warnings };
}

/** Lists the object called `name`, whoever owns it, and the stack's later versions, in order. */
function versionsOf(stack: string, name: string, stored: Found['secrets']): Content[] {
  return [...stored.values()]
    .filter(({ Spec: { Name, Labels } = {} }) =>
      Labels?.[VERSION_LABEL] === undefined
        ? Name === name
        : Labels[VERSION_LABEL] === name && Labels[NAMESPACE_LABEL] === stack,
    )
    .sort((a, b) => compareNames(a.Spec?.Name ?? '', b.Spec?.Name ?? ''));
}

/** Finds the version that has the data of `spec`. Returns the data only if that is certain. */
async function findVersion(
  client: AgentClient,
  kind: ContentKind,
  versions: readonly Content[],
  spec: DataSpec,
): Promise<{ readonly same: Content | undefined; readonly Data?: string }> {
  const Data = spec.Data.toBase64();
  const same =
    kind === 'config'
      ? versions.findLast(({ Spec }) => Spec?.Data === Data)
      : await findSecretWith(client, versions, Data);
  // Without a comparison, the deployment sends the data, and the manager refuses other data.
  return same === 'unknown' ? { same: versions.at(-1) } : { same, Data };
}

/** Returns a free name whose number is above those of all versions. The first has no number. */
function nextName(
  base: string,
  versions: readonly Content[],
  isTaken: (name: string) => boolean,
): string {
  const numbers = versions.map(({ Spec: { Name = '' } = {} }) =>
    Name === base ? 1 : Number(/-(\d{1,9})$/.exec(Name)?.[1] ?? 1),
  );
  for (let number = Math.max(0, ...numbers) + 1; ; number += 1) {
    const suffix = number === 1 ? '' : `-${number}`;
    const name = base.slice(0, DATA_NAME_LENGTH_MAX - suffix.length) + suffix;
    if (!isTaken(name)) return name;
  }
}

/** An object with a name of the user's choice stays, because other Compose files may name it. */
function isRemovable(stack: string, { Spec: { Name = '', Labels } = {} }: Content): boolean {
  const isPrivate = Labels?.[VERSION_LABEL] !== undefined || Name.startsWith(scopedName(stack, ''));
  return isPrivate && Labels?.[NAMESPACE_LABEL] === stack;
}

/** Names the services outside a stack that use one of `versions`. */
function foreignUsers(stack: string, versions: readonly Content[], { services }: Found): string[] {
  return [...services].flatMap(([name, { Spec }]) => {
    const used = contentIdsOf(Spec?.TaskTemplate);
    const isUser = versions.some(({ ID }) => used.includes(ID));
    return isUser && Spec?.Labels?.[NAMESPACE_LABEL] !== stack ? name : [];
  });
}

function contentIdsOf(spec: Task['Spec']): (string | undefined)[] {
  const { Secrets, Configs } = spec?.ContainerSpec ?? {};
  return [
    ...(Secrets ?? []).map(({ SecretID }) => SecretID),
    ...(Configs ?? []).map(({ ConfigID }) => ConfigID),
  ];
}

/** Renames the references of a service. The paths inside its tasks stay the same. */
function withNames(
  spec: ServiceSpec,
  { secret, config }: Readonly<Record<ContentKind, ReadonlyMap<string, string>>>,
): ServiceSpec {
  const { ContainerSpec: container } = spec.TaskTemplate;
  const Secrets = container.Secrets?.map((one) => ({
    ...one,
    SecretName: secret.get(one.SecretName) ?? one.SecretName,
  }));
  const Configs = container.Configs?.map((one) => ({
    ...one,
    ConfigName: config.get(one.ConfigName) ?? one.ConfigName,
  }));
  const ContainerSpec = { ...container, ...(Secrets && { Secrets }), ...(Configs && { Configs }) };
  const Labels = { ...spec.Labels, ...renamedSecrets(spec.Labels, secret) };
  return { ...spec, Labels, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } };
}

/** Selects the versions that no service, rollback or task needs once `changes` are applied. */
export async function unusedVersions(
  client: AgentClient,
  { superseded, found }: VersionedPlan,
  changes: readonly StackChange[],
): Promise<Version[]> {
  if (superseded.length === 0) return [];
  const updated = changes.flatMap((one) => (one.action === 'update' ? one.existing.ID : []));
  const needed = [...found.services.values()].flatMap(
    ({ ID, Spec, PreviousSpec, UpdateStatus }) => {
      // An update makes the current spec the previous one, except during a canary.
      const losesPrevious = updated.includes(ID) && UpdateStatus?.Canary === undefined;
      return [Spec, losesPrevious ? undefined : PreviousSpec];
    },
  );
  const tasks = await client.tasks({ 'desired-state': ['ready', 'running'] });
  const used = new Set(
    [...needed.map((spec) => spec?.TaskTemplate), ...tasks.map(({ Spec }) => Spec)].flatMap(
      contentIdsOf,
    ),
  );
  for (const { auth = '' } of needed.flatMap((spec) => readRoutes(spec?.Labels)))
    used.add(found.secrets.get(auth)?.ID);
  return superseded.filter(({ content }) => !used.has(content.ID));
}
