import { escapeControls } from '../../../core/control-characters.ts';
import { shellCommand } from '../../../core/shell-words.ts';
import { isGlobal, isJob, replicasOf } from '../../../protocol/docker/service-spec.ts';
import { MIGRATION_LABEL } from '../../../protocol/options/swarm-migration.ts';
import { JOBS_PROFILE } from './compose-service.ts';
import { type ImportedService, type ImportedStack, STANDBY_CONSTRAINT } from './imported-stack.ts';
import { configPath, contentCommand, networkCommand, pairFlags } from './shared-objects.ts';
import type { SwarmContent, SwarmNetwork, SwarmNode } from './swarm-objects.ts';

/** Command as its arguments, or an instruction to the operator. */
type Line = readonly string[] | string;

/** Command that deploys a stack with the images that the Swarm runs, even if their tags have moved. */
const DEPLOY = ['weft', 'stack', 'deploy', '--resolve-image', 'never'] as const;

/** Objects that the operator creates, and the stacks that then move. */
export interface MigrationWork {
  readonly stacks: readonly ImportedStack[];
  readonly nodes: readonly SwarmNode[];
  readonly secrets: readonly SwarmContent[];
  /** Networks and configs that no imported stack creates for itself alone. */
  readonly networks: readonly SwarmNetwork[];
  readonly configs: readonly SwarmContent[];
  /** Settings that the import changed or could not convert. */
  readonly notes: readonly string[];
  /** True if the stacks hold all services of the Swarm. */
  readonly isComplete: boolean;
}

/** Returns the paths of a stack's Compose file and of its override file for the migration. */
export function stackPaths(stack: string): { readonly main: string; readonly standby: string } {
  return { main: `${stack}.yaml`, standby: `${stack}.standby.yaml` };
}

/** Returns the text that lists the unconverted settings and the commands of the migration. */
export function migrationSteps(work: MigrationWork): string {
  const { stacks, notes, isComplete } = work;
  const services = stacks.flatMap((stack) => stack.services).filter(({ spec }) => !isJob(spec));
  const sections: (readonly [string, readonly Line[]])[] = [
    ['Review what the import changed or could not convert', notes.map((note) => `- ${note}`)],
    ['Prepare the nodes', work.nodes.flatMap(nodeLines)],
    ['Create the secrets, and the objects that no single stack owns', objectLines(work)],
    ['Deploy the stacks in standby', standbyLines(stacks)],
    ...services
      .sort((a, b) => rankOf(a) - rankOf(b))
      .map((service) => [`Move ${service.name}`, moveLines(service)] as const),
    ['End the migration of the stacks', stacks.flatMap(finalLines)],
    [
      'Leave the Swarm',
      isComplete
        ? ['On every host, the managers last:', ['docker', 'swarm', 'leave', '--force']]
        : ['Only after all other services of the Swarm have moved.'],
    ],
  ];
  const texts = sections
    .filter(([, lines]) => lines.length > 0)
    .map(([title, lines], at) => [`${at + 1}. ${title}`, ...lines].map(formatLine).join('\n'));
  const intro = 'Run the commands in this directory, on a host that is a manager of both clusters.';
  return `${[intro, ...texts].join('\n\n')}\n`;
}

function nodeLines({ Spec: { Labels, Availability }, Description }: SwarmNode): Line[] {
  const flags = [
    ...pairFlags('--label-add', Labels ?? {}),
    ...(Availability && Availability !== 'active' ? ['--availability', Availability] : []),
  ];
  const hostname = Description?.Hostname;
  return flags.length === 0 || !hostname ? [] : [['weft', 'node', 'update', ...flags, hostname]];
}

function objectLines({ secrets, networks, configs }: MigrationWork): Line[] {
  const advice = [
    'Swarm reveals no secret. Put each value into a file secrets/NAME, and delete the file afterward.',
    'A container of the Swarm has its secrets in /run/secrets, unless the service names another path.',
  ];
  return [
    ...(secrets.length === 0 ? [] : advice),
    ...secrets.map((secret) => contentCommand('secret', secret, `secrets/${secret.Spec.Name}`)),
    ...configs.map((config) => contentCommand('config', config, configPath(config))),
    ...networks.map(networkCommand),
  ];
}

function standbyLines(stacks: readonly ImportedStack[]): Line[] {
  const commands = stacks
    .filter(({ services }) => services.some(({ spec }) => !isJob(spec)))
    .map(({ name }) => {
      const { main, standby } = stackPaths(name);
      return [...DEPLOY, '--detach', '-c', main, '-c', standby, name];
    });
  if (commands.length === 0) return [];
  return [
    'For images of a private registry, log in and add --with-registry-auth to every deployment.',
    ...commands,
    'Wait until "weft endpoints" lists the tasks of the Swarm. "weft status" shows the problems of a host.',
  ];
}

/** Orders the moves so that callers tend to precede the services that they call. */
function rankOf(service: ImportedService): number {
  if (writesData(service)) return 2;
  return service.spec.EndpointSpec?.Ports?.length ? 0 : 1;
}

/** Checks whether a service can write to files that outlive its tasks. */
function writesData({ spec }: ImportedService): boolean {
  return (spec.TaskTemplate.ContainerSpec.Mounts ?? []).some(
    ({ Type, Source, ReadOnly }) =>
      (Type === 'volume' || Type === 'bind') && Source && !ReadOnly && !Source.endsWith('.sock'),
  );
}

function moveLines(service: ImportedService): Line[] {
  const { name, newName, spec } = service;
  const start = isGlobal(spec)
    ? ['weft', 'service', 'update', '--constraint-rm', STANDBY_CONSTRAINT, newName]
    : ['weft', 'service', 'scale', `${newName}=${replicasOf(spec)}`];
  const phase = `${MIGRATION_LABEL}=takeover`;
  const takeOver = ['weft', 'service', 'update', '--label-add', phase, newName];
  const remove = ['docker', 'service', 'rm', name];
  const usesHostNetwork = spec.TaskTemplate.Networks?.some(({ Target }) => Target === 'host');
  if (!writesData(service) && !usesHostNetwork) return [start, takeOver, remove];
  return [
    `The service ${usesHostNetwork ? "uses the host's network" : 'writes to a mount'}, so its old tasks stop before its new tasks start.`,
    remove,
    `Wait until "docker ps" lists no container of ${name} on any host.`,
    takeOver,
    start,
  ];
}

function finalLines({ name, services }: ImportedStack): Line[] {
  const deploy = [...DEPLOY, '-c', stackPaths(name).main, name];
  const jobs = services.filter(({ spec }) => isJob(spec)).map((job) => job.name);
  if (jobs.length === 0) return [deploy];
  const advice = `To run the jobs ${jobs.join(', ')} again, deploy ${name} with --profile ${JOBS_PROFILE}.`;
  return jobs.length === services.length ? [advice] : [deploy, advice];
}

/** Formats a line of the steps. Commands are indented, and quoted for a shell. */
function formatLine(line: Line): string {
  return typeof line === 'string' ? escapeControls(line) : `    ${shellCommand(line)}`;
}
