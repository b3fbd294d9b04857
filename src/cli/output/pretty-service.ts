/**
 * Output of `service inspect --pretty`. Scripts search this text, so each space and tab matches
 * Docker's layout.
 */

import { capitalize } from '../../core/phrases.ts';
import type { ScalingStatus } from '../../protocol/messages/service-messages.ts';
import { formatRoutes, readRoutes } from '../../protocol/options/http-routes.ts';
import { restrictionFinder } from '../../protocol/options/port-restrictions.ts';
import { POLICY_ROWS, readPolicy } from '../../protocol/options/service-policies.ts';
import { serviceRulesOf } from '../../protocol/options/traffic-rules.ts';
import type { ContainerSpec, Service, ServiceSpec, TaskSpec } from '../common/docker-types.ts';
import { binarySize, goDuration } from './go-values.ts';
import { age } from './output.ts';
import { entryLines, joinLines, type Lines, lineIfSet, section } from './pretty-objects.ts';

/** Formats a service as `docker service inspect --pretty` does. `networkNames` is by ID. */
export function prettyService(
  service: Service & { readonly Autoscaling?: ScalingStatus },
  networkNames: ReadonlyMap<string | undefined, string | undefined>,
  nowMs: number,
): string {
  const spec = service.Spec ?? {};
  const task = spec.TaskTemplate ?? {};
  const container = task.ContainerSpec ?? {};
  const networks = (task.Networks ?? []).map(({ Target }) => networkNames.get(Target) ?? Target);
  const floating = service.Endpoint?.FloatingAddresses ?? [];
  const restrictionOf = restrictionFinder(spec);
  const ports = (service.Endpoint?.Ports ?? []).flatMap((port) => [
    ` PublishedPort = ${port.PublishedPort ?? 0}`,
    `  Protocol = ${port.Protocol ?? ''}`,
    `  TargetPort = ${port.TargetPort ?? 0}`,
    `  PublishMode = ${port.PublishMode ?? ''}`,
    ...(restrictionOf(port)?.from ?? []).map((clients) => `  From = ${clients}`),
    ...(restrictionOf(port)?.on ?? []).map((place) => `  On = ${place}`),
  ]);
  return joinLines([
    '',
    `ID:\t\t${service.ID}`,
    `Name:\t\t${spec.Name}`,
    section('Labels:', entryLines(spec.Labels, ' ')),
    modeLines(spec),
    service.Autoscaling !== undefined && scalingLines(service.Autoscaling),
    updateStatusLines(service, nowMs),
    placementLines(task),
    rolloutLines('Update', spec.UpdateConfig),
    rolloutLines('Rollback', spec.RollbackConfig),
    containerLines(container),
    fileLines(container),
    logLines(task),
    resourceLines(task),
    lineIfSet('Networks: ', spaced(networks)),
    `Endpoint Mode:\t${spec.EndpointSpec?.Mode ?? ''}`,
    lineIfSet('Floating Addresses:\t', floating.join(', ')),
    section('Ports:', withFinalSpace(ports)),
    section(
      'HTTP Routes:',
      readRoutes(spec.Labels).map((route) => ` ${formatRoutes([route])}`),
    ),
    healthLines(container),
    ruleLines(spec),
    policyLines(spec),
    '',
  ]);
}

function ruleLines({ Labels }: ServiceSpec): Lines {
  const { allowFrom, denyFrom, trialAllowFrom, trialDenyFrom } = serviceRulesOf(Labels) ?? {};
  return section('Traffic Rules:', [
    lineIfSet(' Allow from:\t', allowFrom),
    lineIfSet(' Deny from:\t', denyFrom),
    trialAllowFrom !== undefined && ` On trial, allow from:\t${trialAllowFrom || 'any'}`,
    trialDenyFrom !== undefined && ` On trial, deny from:\t${trialDenyFrom || 'none'}`,
  ]);
}

function policyLines({ Labels = {} }: ServiceSpec): Lines {
  const rows = POLICY_ROWS.filter((row) => readPolicy(row, Labels) !== undefined);
  return section(
    'Policies:',
    rows.map(({ name, label }) => ` ${name}:\t${Labels[label]}`),
  );
}

function scalingLines(status: ScalingStatus): Lines {
  const { LastChange: last, SilentNodes: silent } = status;
  return section('Autoscaling:', [
    ` Range:\t\t${status.MinReplicas}..${status.MaxReplicas}`,
    ` Connections:\t${status.Connections} (target: ${status.TargetConnections} per task)`,
    ` Scale-down delay: ${goDuration(status.ScaleDownDelay)}`,
    silent.length > 0 && ` No report from:\t${silent.join(', ')}`,
    last !== undefined && ` Last change:\t${last.From} to ${last.To} at ${last.At}: ${last.Reason}`,
  ]);
}

function modeLines({ Mode: mode }: ServiceSpec): Lines {
  if (mode?.Global !== undefined) return ['Service Mode:\tGlobal'];
  if (mode?.Replicated === undefined) return ['Service Mode:'];
  const { Replicas } = mode.Replicated;
  return ['Service Mode:\tReplicated', Replicas !== undefined && ` Replicas:\t${Replicas}`];
}

function updateStatusLines({ UpdateStatus: status }: Service, nowMs: number): Lines {
  if (!status?.State) return [];
  return [
    'UpdateStatus:',
    ` State:\t\t${status.State}`,
    lineIfSet(' Started:\t', capitalize(age(status.StartedAt, nowMs))),
    status.State === 'completed' &&
      lineIfSet(' Completed:\t', capitalize(age(status.CompletedAt, nowMs))),
    ` Message:\t${status.Message ?? ''}`,
  ];
}

function placementLines({ Placement: placement }: TaskSpec): Lines {
  const { Constraints = [], Preferences = [], MaxReplicas } = placement ?? {};
  const spreads = Preferences.map(({ Spread }) => `spread=${Spread?.SpreadDescriptor}`);
  return [
    'Placement:',
    Constraints.length > 0 && ` Constraints:\t[${Constraints.join(' ')}]`,
    spreads.length > 0 && ` Preferences:   [${spreads.join(' ')}]`,
    lineIfSet(' Max Replicas Per Node:   ', MaxReplicas),
  ];
}

function rolloutLines(kind: 'Update' | 'Rollback', config: ServiceSpec['UpdateConfig']): Lines {
  if (config === undefined) return [];
  return [
    `${kind}Config:`,
    ` Parallelism:\t${config.Parallelism ?? 0}`,
    lineIfSet(' Delay:\t\t', config.Delay && goDuration(config.Delay)),
    ` On failure:\t${config.FailureAction ?? ''}`,
    lineIfSet(' Monitoring Period: ', config.Monitor && goDuration(config.Monitor)),
    ` Max failure ratio: ${config.MaxFailureRatio ?? 0}`,
    ` ${`${kind} order:`.padEnd(19)}${config.Order ?? ''}`,
  ];
}

function containerLines(container: ContainerSpec): Lines {
  const ulimits = (container.Ulimits ?? []).map(({ Name, Soft = 0, Hard = 0 }) => [
    Name,
    `${Soft}:${Hard}`,
  ]);
  return [
    'ContainerSpec:',
    ` Image:\t\t${container.Image ?? ''}`,
    // A process has no image, so only this line names its program.
    !container.Image && lineIfSet(' Command:\t', spaced(container.Command)),
    lineIfSet(' Args:\t\t', spaced(container.Args)),
    lineIfSet(' Env:\t\t', spaced(container.Env)),
    lineIfSet(' Dir:\t\t', container.Dir),
    container.Init !== undefined && ` Init:\t\t${container.Init}`,
    lineIfSet(' User: ', container.User),
    section('Capabilities:', [
      lineIfSet(' Add: ', container.CapabilityAdd?.join(', ')),
      lineIfSet(' Drop: ', container.CapabilityDrop?.join(', ')),
    ]),
    section('SysCtls:', entryLines(container.Sysctls, ' ', ': ')),
    section('Ulimits:', entryLines(Object.fromEntries(ulimits), ' ', ': ')),
  ];
}

function fileLines({ Mounts = [], Configs = [], Secrets = [] }: ContainerSpec): Lines {
  const file = (target = '', source = '') => [` Target:\t${target}`, `  Source:\t${source}`];
  const mounts = Mounts.map(({ Target, Source, ReadOnly = false, Type = '' }) => [
    file(Target, Source),
    `  ReadOnly:\t${ReadOnly}`,
    `  Type:\t\t${Type}`,
  ]);
  const configs = Configs.map(({ File, ConfigName }) => file(File?.Name, ConfigName));
  const secrets = Secrets.map(({ File, SecretName }) => file(File?.Name, SecretName));
  return [section('Mounts:', mounts), section('Configs:', configs), section('Secrets:', secrets)];
}

function logLines({ LogDriver: driver }: TaskSpec): Lines {
  if (driver === undefined) return [];
  return [
    'Log Driver:',
    lineIfSet(' Name:\t\t', driver.Name),
    section(' LogOpts:', entryLines(driver.Options, '  ', ':       ')),
    '',
  ];
}

function resourceLines({ Resources: resources }: TaskSpec): Lines {
  if (resources === undefined) return [];
  const amounts = ({ NanoCPUs = 0, MemoryBytes = 0 } = {}): Lines => [
    lineIfSet('  CPU:\t\t', NanoCPUs / 1e9),
    lineIfSet('  Memory:\t', MemoryBytes && binarySize(MemoryBytes)),
  ];
  const { Reservations, Limits } = resources;
  return [
    'Resources:',
    section(' Reservations:', amounts(Reservations)),
    section(' Limits:', [amounts(Limits), lineIfSet('  PIDs:\t\t', Limits?.Pids)]),
  ];
}

function healthLines({ Healthcheck: check }: ContainerSpec): Lines {
  if (check === undefined) return [];
  return [
    ' Healthcheck:',
    `  Interval = ${goDuration(check.Interval ?? 0)}`,
    `  Retries = ${check.Retries ?? 0}`,
    `  StartPeriod =\t${goDuration(check.StartPeriod ?? 0)}`,
    `  Timeout =\t${goDuration(check.Timeout ?? 0)}`,
    section('  Tests:', withFinalSpace((check.Test ?? []).map((word) => `\t Test = ${word}`))),
  ];
}

/** Joins words, with a space after each. */
function spaced(words: readonly (string | undefined)[] = []): string {
  return words.map((word) => `${word} `).join('');
}

function withFinalSpace(lines: readonly string[]): Lines {
  return lines.map((line, index) => (index === lines.length - 1 ? `${line} ` : line));
}
