import type { DataSpec, NetworkRequest } from './api-objects.ts';
import { type External, readDefinitions } from './convert/convert-data.ts';
import { readVolume } from './convert/convert-mounts.ts';
import { networksOf, readNetworks } from './convert/convert-networks.ts';
import {
  convertService,
  hasNetworks,
  readRuntime,
  type ServicePlan,
  type StackObjects,
} from './convert/convert-service.ts';
import { extensionErrors, extensionWarnings } from './extension-keys.ts';
import { locateField, type PlannedKind } from './field-places.ts';
import type { Project } from './project.ts';
import { Section } from './section.ts';
import type { Referrer } from './source-files.ts';
import { type Problem, sortProblems } from './stack-error.ts';
import { type MapNode, textOf } from './tree.ts';
import { ignoredKeyWarnings, processRuntimeWarnings } from './unsupported-fields.ts';

/** Objects to deploy. They are validated against the Compose files, but not the cluster. */
export interface StackPlan {
  readonly name: string;
  readonly networks: readonly NetworkRequest[];
  readonly secrets: readonly DataSpec[];
  readonly configs: readonly DataSpec[];
  /** Objects with `external: true`, which must exist before the deployment creates anything. */
  readonly external: {
    readonly networks: readonly External[];
    readonly secrets: readonly External[];
    readonly configs: readonly External[];
  };
  readonly services: readonly ServicePlan[];
  /** Warnings about ignored Compose fields, unset variables and unused networks. */
  readonly warnings: readonly Problem[];
  /**
   * Finds the place in the Compose files that a manager's error is about.
   *
   * @param name - Name of the object in the cluster, such as `front_web`.
   * @param field - Field that the error names, such as `TaskTemplate.ContainerSpec.Image`.
   */
  readonly locate: (kind: PlannedKind, name: string, field?: string) => Referrer;
}

/** Cluster settings that affect the conversion of a Compose project. */
export interface PlanOptions {
  /** True if the cluster allows host options such as `privileged`. Otherwise they get a warning. */
  readonly allowsHostConfig?: boolean;
}

/**
 * Converts a Compose project to the networks, secrets, configs and services of a stack.
 *
 * @param stack - Name of the stack. It must pass {@link isStackName}.
 * @throws {StackError} if the Compose files are invalid; the error lists all problems
 */
export async function planStack(
  stack: string,
  project: Project,
  { allowsHostConfig = false }: PlanOptions = {},
): Promise<StackPlan> {
  const errors: Problem[] = [];
  const report = (problem: Problem) => errors.push(problem);
  const { model, files, lookup } = project;
  const root = new Section(model, [], report);
  const runtime = readRuntime(root);
  const settings = { project, runtime, allowsHostConfig };
  root.skip('include');
  root.skip('version');
  const sources = { stack, files, lookup };
  const secrets = await readDefinitions('secret', root.named('secrets'), sources);
  const configs = await readDefinitions('config', root.named('configs'), sources);
  const volumes = new Map(
    root.named('volumes').map(([key, section]) => [key, readVolume(section)]),
  );
  const sections = root.named('services');
  const used = new Set(
    sections.flatMap(([, section]) => (hasNetworks(section, settings) ? networksOf(section) : [])),
  );
  const networks = readNetworks(root.named('networks'), used, {
    stack,
    place: model.place,
    report,
  });
  const keys = new Set(sections.map(([key]) => key));
  const objects = { stack, services: keys, networks, secrets, configs, volumes, ports: new Map() };
  const services: ServicePlan[] = [];
  for (const [key, section] of sections) {
    services.push(await convertService(key, section, objects, settings));
  }
  if (textOf(model.entries.get('name')) === stack) root.skip('name');
  if (sections.length === 0)
    report({ place: model.place, path: ['services'], message: 'is empty' });
  errors.push(...extensionErrors(root));
  if (errors.length > 0) throw files.failure(errors);
  const processWarnings = services.flatMap((service, index) => {
    const section = sections[index]?.[1];
    return section === undefined || service.runtime !== 'process'
      ? []
      : processRuntimeWarnings(section);
  });
  return {
    name: stack,
    networks: networks.created,
    secrets: secrets.created,
    configs: configs.created,
    external: usedExternals(services, objects),
    services,
    warnings: sortProblems([
      ...files.warnings,
      ...networks.warnings,
      ...root.warnings(),
      ...ignoredKeyWarnings(root),
      ...extensionWarnings(root),
      ...processWarnings,
    ]),
    locate: locatorOf(model, services, objects),
  };
}

/** Lists the external objects that services use. Docker does not need the others to exist. */
function usedExternals(
  services: readonly ServicePlan[],
  { networks, secrets, configs }: StackObjects,
): StackPlan['external'] {
  const containers = services.map(({ spec }) => spec.TaskTemplate.ContainerSpec);
  const secretNames = new Set(
    containers.flatMap(({ Secrets = [] }) => Secrets.map((each) => each.SecretName)),
  );
  const configNames = new Set(
    containers.flatMap(({ Configs = [] }) => Configs.map((each) => each.ConfigName)),
  );
  return {
    networks: networks.external,
    secrets: secrets.external.filter(({ name }) => secretNames.has(name)),
    configs: configs.external.filter(({ name }) => configNames.has(name)),
  };
}

function locatorOf(
  model: MapNode,
  services: readonly ServicePlan[],
  { networks, secrets, configs }: StackObjects,
): StackPlan['locate'] {
  const names = {
    service: new Map(services.map(({ key, spec }) => [key, spec.Name])),
    network: networks.names,
    secret: secrets.names,
    config: configs.names,
  };
  return (kind, name, field) => {
    const key = [...names[kind]].find(([, each]) => each === name)?.[0] ?? name;
    const spec = kind === 'service' ? services.find((each) => each.key === key)?.spec : undefined;
    return locateField(model, { kind, key, spec, networks: networks.names }, field);
  };
}
