import { parseBase64 } from '../../../core/base64.ts';
import { isStackName } from '../../../protocol/docker/namespace.ts';
import { isJob, type TaskSpec } from '../../../protocol/docker/service-spec.ts';
import { readProject } from '../compose/project.ts';
import { compareTexts, type Problem, StackError } from '../compose/stack-error.ts';
import { planStack } from '../compose/stack-plan.ts';
import { formatPath } from '../compose/tree.ts';
import { JOBS_PROFILE } from './compose-service.ts';
import {
  type ImportedService,
  type ImportedStack,
  importedStack,
  stackFile,
  standbyFile,
} from './imported-stack.ts';
import { lostFields } from './lost-fields.ts';
import { migrationSteps, stackPaths } from './migration-steps.ts';
import { portableService } from './portable-spec.ts';
import { configPath, contentNotes, isOverlay, networkNotes } from './shared-objects.ts';
import { type SwarmService, type SwarmState, stackOf } from './swarm-objects.ts';

/** Name of the file with the unconverted settings and the operator's commands. */
export const STEPS_FILE = 'steps.txt';

export interface ImportOptions {
  readonly services: readonly SwarmService[];
  /** Name of the stack for the services that belong to no stack. */
  readonly defaultStack: string;
}

export interface SwarmImport {
  /** Contents of the files to write, by relative path. */
  readonly files: ReadonlyMap<string, Uint8Array>;
  /** Settings that the import changed or could not convert, each with the name of its object. */
  readonly notes: readonly string[];
}

/** Converts services of a Docker Swarm to one stack file per stack, and plans their migration. */
export async function importSwarm(swarm: SwarmState, options: ImportOptions): Promise<SwarmImport> {
  const { services } = options;
  const isComplete = services.length === swarm.services.length;
  const stacks = groupByStack(swarm, options);
  const { networks, secrets, configs } = selectObjects(swarm, stacks, isComplete);
  const files = new Map(
    configs.map((config) => [
      configPath(config),
      parseBase64(config.Spec.Data ?? '') ?? new Uint8Array(),
    ]),
  );
  const notes = services
    .filter((service) => !runsContainers(service))
    .map(({ Spec }) => `service ${Spec.Name}: is not converted: it runs no containers`);
  for (const stack of stacks) {
    for (const service of stack.services) {
      const lost = await verify({ name: stack.name, service }, swarm, files);
      notes.push(...about(`service ${service.name}`, [...lost, ...serviceNotes(service)]));
    }
  }
  notes.push(
    ...networks.flatMap((one) => about(`network ${one.Name}`, networkNotes(one))),
    ...secrets.flatMap((one) => about(`secret ${one.Spec.Name}`, contentNotes(one))),
    ...configs.flatMap((one) => about(`config ${one.Spec.Name}`, contentNotes(one))),
    ...neighborNotes(swarm, services),
  );
  const steps = migrationSteps({
    stacks,
    notes,
    isComplete,
    secrets,
    nodes: swarm.nodes,
    networks: networks.filter(
      (one) =>
        isOverlay(one) &&
        !one.Ingress &&
        !isCreatedBy(stacks, stackOf(one.Labels), (task) => networkNames(task).includes(one.Name)),
    ),
    configs: configs.filter(
      ({ Spec }) =>
        !isCreatedBy(stacks, stackOf(Spec.Labels), (task) => configNames(task).includes(Spec.Name)),
    ),
  });
  for (const stack of stacks) {
    const { main, standby } = stackPaths(stack.name);
    files.set(main, encode(stackFile(stack, swarm)));
    if (stack.services.some(({ spec }) => !isJob(spec))) {
      files.set(standby, encode(standbyFile(stack)));
    }
  }
  return { files: files.set(STEPS_FILE, encode(steps)), notes };
}

/** Checks whether a service runs containers. Swarm also has services that install plugins. */
function runsContainers({ Spec }: SwarmService): boolean {
  return Spec.TaskTemplate.ContainerSpec !== undefined;
}

function groupByStack(swarm: SwarmState, options: ImportOptions): ImportedStack[] {
  const sorted = options.services
    .filter(runsContainers)
    .sort((a, b) => compareTexts(a.Spec.Name, b.Spec.Name));
  const groups = Map.groupBy(sorted, ({ Spec }) => {
    const stack = stackOf(Spec.Labels);
    return stack !== undefined && isStackName(stack) ? stack : options.defaultStack;
  });
  return [...groups].map(([name, services]) =>
    importedStack(
      name,
      services.map((service) => portableService(service, swarm)),
    ),
  );
}

/** Selects the objects that the stacks use. A complete import also selects the unused objects. */
function selectObjects(
  swarm: SwarmState,
  stacks: readonly ImportedStack[],
  isComplete: boolean,
): Pick<SwarmState, 'networks' | 'secrets' | 'configs'> {
  if (isComplete) return swarm;
  const tasks = stacks.flatMap(({ services }) => services.map(({ spec }) => spec.TaskTemplate));
  const secrets = tasks.flatMap(({ ContainerSpec }) => ContainerSpec.Secrets ?? []);
  return {
    networks: swarm.networks.filter(({ Name }) => tasks.flatMap(networkNames).includes(Name)),
    secrets: swarm.secrets.filter(({ Spec }) => secrets.some((s) => s.SecretName === Spec.Name)),
    configs: swarm.configs.filter(({ Spec }) => tasks.flatMap(configNames).includes(Spec.Name)),
  };
}

/** Checks whether the stack that owns an object is imported and uses it, and therefore creates it. */
function isCreatedBy(
  stacks: readonly ImportedStack[],
  owner: string | undefined,
  uses: (task: TaskSpec) => boolean,
): boolean {
  const services = stacks.find(({ name }) => name === owner)?.services ?? [];
  return services.some(({ spec }) => uses(spec.TaskTemplate));
}

function networkNames({ Networks = [] }: TaskSpec): string[] {
  return Networks.map(({ Target }) => Target);
}

function configNames({ ContainerSpec: { Configs = [] } }: TaskSpec): string[] {
  return Configs.map(({ ConfigName }) => ConfigName);
}

/** Lists the services that stay in the Swarm but share a network with an imported service. */
function neighborNotes(swarm: SwarmState, imported: readonly SwarmService[]): string[] {
  const used = new Set(imported.flatMap(({ Spec }) => networkNames(Spec.TaskTemplate)));
  return swarm.services
    .filter((service) => !imported.includes(service))
    .filter(({ Spec }) => networkNames(Spec.TaskTemplate).some((id) => used.has(id)))
    .map(
      ({ Spec }) =>
        `service ${Spec.Name}: is not imported, so it loses the moved services on its networks`,
    );
}

function serviceNotes({ name, newName, notes }: ImportedService): readonly string[] {
  const renamed = `becomes ${newName}, and keeps its old name on its networks`;
  return name === newName ? notes : [renamed, ...notes];
}

/**
 * Reads a service back from a stack file, as `weft stack deploy` does. Lists all differences from
 * the Swarm's spec, so no field is lost silently, not even a field that weft does not know.
 */
async function verify(
  { name, service }: { readonly name: string; readonly service: ImportedService },
  swarm: SwarmState,
  files: ReadonlyMap<string, Uint8Array>,
): Promise<string[]> {
  const path = `/${stackPaths(name).main}`;
  const text = encode(stackFile({ name, services: [service] }, swarm));
  const describe = (problem: Problem) => `${formatPath(problem.path)}: ${problem.message}`;
  try {
    const project = await readProject({
      paths: [path],
      workingDirectory: '/',
      envFiles: [],
      profiles: [JOBS_PROFILE],
      environment: {},
      readFile: async (asked) => (asked === path ? text : files.get(asked.slice(1))),
    });
    const { services, warnings } = await planStack(name, project);
    return [...lostFields(service.spec, services[0]?.spec), ...warnings.map(describe)];
  } catch (error) {
    if (!(error instanceof StackError)) throw error;
    return [
      ...error.detail.problems.map((problem) => `cannot be deployed: ${describe(problem)}`),
      'was not compared with its spec in the Swarm: correct the stack file, and compare both',
    ];
  }
}

function about(subject: string, notes: readonly string[]): string[] {
  return notes.map((note) => `${subject}: ${note}`);
}

function encode(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}
