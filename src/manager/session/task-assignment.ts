import { millisecondsOf } from '../../protocol/common-spec.ts';
import type { ContainerSpec, HealthConfig } from '../../protocol/docker/container-spec.ts';
import { argvOf, type TaskSpec } from '../../protocol/docker/service-spec.ts';
import { parseSignal } from '../../protocol/docker/signals.ts';
import { PROXY_ADDRESS_VARIABLE } from '../../protocol/http-protocol.ts';
import { isHttpProxy } from '../../protocol/options/http-routes.ts';
import { runtimeOf } from '../../protocol/options/runtimes.ts';
import type {
  ContainerAssignment,
  HealthCheckAssignment,
  LimitsAssignment,
  PortAssignment,
  ResolverAssignment,
  TaskAssignment,
} from '../../protocol/session-protocol.ts';
import { stopGraceMsOf } from '../objects/task-stops.ts';
import { isArriving } from '../orchestration/task-moves.ts';
import { filesOf } from '../spec/task-files.ts';
import { taskName } from '../state/lookup.ts';
import type { TaskPortRecord, TaskRecord } from '../state/records.ts';
import { hostAssignment, resourceVariables } from './host-assignment.ts';

/** Docker's default stop signal. */
const STOP_SIGNAL = 'SIGTERM';

/** Default settings of a health check (moby `daemon/health.go`). */
const HEALTH_DEFAULTS = {
  intervalMs: 30_000,
  timeoutMs: 30_000,
  startIntervalMs: 5_000,
  retries: 3,
} as const;

/** Shell that runs `CMD-SHELL` health checks, as in Docker. */
const SHELL = ['/bin/sh', '-c'] as const;

/** Describes a task for its node. The caller has expanded the Go templates of the spec. */
export function taskAssignment(task: TaskRecord): TaskAssignment {
  const container = task.spec.ContainerSpec;
  const files = filesOf(container);
  const runtime = runtimeOf(task.serviceLabels);
  // A container on the host's network opens its ports itself, so the node forwards nothing.
  const hostPorts = hostAssignment(task)?.networkMode === 'host' ? [] : task.hostPorts;
  const { healthCheck, ...settings } = settingsOf(task.spec);
  const dns = runtime === 'process' ? resolverOf(container) : undefined;
  return {
    id: task.id,
    serviceId: task.serviceId,
    serviceName: task.serviceName,
    slot: task.slot,
    name: taskName(task),
    desiredState: assignedState(task),
    ...(task.isOneOff && { isOneOff: true }),
    ...(task.startsFirst && { startsFirst: true }),
    ...(isArriving(task) && { move: 'arriving' }),
    ...(task.movedTo !== undefined && { move: 'leaving' }),
    runtime,
    argv: argvOf(task.spec),
    env: [...(container.Env ?? []), ...resourceVariables(task), ...proxyVariables(task)],
    ...(container.Dir ? { directory: container.Dir } : {}),
    ...(container.User ? { user: container.User } : {}),
    ...(container.Hostname ? { hostname: container.Hostname } : {}),
    stopSignal: parseSignal(container.StopSignal ?? STOP_SIGNAL) ?? STOP_SIGNAL,
    stopGraceMs: stopGraceMsOf(container),
    attachments: task.attachments,
    ...settings,
    ...(files.length === 0 ? {} : { files }),
    ...(hostPorts.length === 0 ? {} : { hostPorts: hostPorts.map(portAssignment) }),
    ...(runtime === 'docker'
      ? { container: containerAssignment(task) }
      : {
          ...(healthCheck === undefined ? {} : { healthCheck }),
          ...(dns === undefined ? {} : { dns }),
        }),
  };
}

function proxyVariables({ serviceLabels, attachments: [first] }: TaskRecord): string[] {
  return first && isHttpProxy(serviceLabels) ? [`${PROXY_ADDRESS_VARIABLE}=${first.address}`] : [];
}

function assignedState({ desiredState }: TaskRecord): TaskAssignment['desiredState'] {
  return desiredState === 'shutdown' || desiredState === 'remove' ? desiredState : 'running';
}

export function portAssignment({
  Protocol,
  TargetPort,
  PublishedPort,
  restriction,
}: TaskPortRecord): PortAssignment {
  return {
    protocol: Protocol,
    targetPort: TargetPort,
    publishedPort: PublishedPort,
    ...(restriction && { restriction }),
  };
}

function containerAssignment(task: TaskRecord): ContainerAssignment {
  const { spec, registryAuthId } = task;
  const container = spec.ContainerSpec;
  return {
    image: container.Image ?? '',
    labels: container.Labels ?? {},
    ...defined({
      registryAuthId,
      command: unlessEmpty(container.Command),
      args: unlessEmpty(container.Args),
      stopSignal: parseSignal(container.StopSignal ?? ''),
      healthCheck: container.Healthcheck,
      groups: unlessEmpty(container.Groups),
      tty: container.TTY,
      openStdin: container.OpenStdin,
      readOnly: container.ReadOnly,
      mounts: unlessEmpty(container.Mounts),
      hosts: unlessEmpty(container.Hosts),
      dns: resolverOf(container),
      init: container.Init,
      isolation: container.Isolation || undefined,
      oomScoreAdj: container.OomScoreAdj,
      sysctls: container.Sysctls,
      capabilityAdd: unlessEmpty(container.CapabilityAdd),
      capabilityDrop: unlessEmpty(container.CapabilityDrop),
      privileges: container.Privileges,
      hostConfig: hostAssignment(task),
      ...loggingOf(spec),
      reservedMemoryBytes: spec.Resources?.Reservations?.MemoryBytes || undefined,
      swapBytes: spec.Resources?.SwapBytes,
      memorySwappiness: spec.Resources?.MemorySwappiness,
    }),
  };
}

function loggingOf({ LogDriver }: TaskSpec): Pick<ContainerAssignment, 'logDriver' | 'logOptions'> {
  const { Name: name = '', Options: options = {} } = LogDriver ?? {};
  if (name !== '') return { logDriver: { name, options } };
  return Object.keys(options).length === 0 ? {} : { logOptions: options };
}

/** Returns `fields` without the undefined values. */
function defined<T extends object>(fields: T): { [K in keyof T]?: Exclude<T[K], undefined> } {
  const kept = Object.entries(fields).filter(([, value]) => value !== undefined);
  return Object.fromEntries(kept) as { [K in keyof T]?: Exclude<T[K], undefined> };
}

function unlessEmpty<T>(items: readonly T[] | undefined): readonly T[] | undefined {
  return items === undefined || items.length === 0 ? undefined : items;
}

function settingsOf(spec: TaskSpec): Pick<TaskAssignment, 'healthCheck' | 'limits' | 'ulimits'> {
  const healthCheck = healthCheckOf(spec.ContainerSpec.Healthcheck ?? {});
  const limits = limitsOf(spec);
  const ulimits = (spec.ContainerSpec.Ulimits ?? []).map(({ Name, Soft, Hard }) => ({
    name: Name,
    soft: Soft,
    hard: Hard,
  }));
  return {
    ...(healthCheck === undefined ? {} : { healthCheck }),
    ...(limits === undefined ? {} : { limits }),
    ...(ulimits.length === 0 ? {} : { ulimits }),
  };
}

/** Returns a task's resolver configuration, or undefined if its service sets none. */
function resolverOf({ DNSConfig }: ContainerSpec): ResolverAssignment | undefined {
  const {
    Nameservers: nameservers = [],
    Search: search = [],
    Options: options = [],
  } = DNSConfig ?? {};
  if (nameservers.length + search.length + options.length === 0) return undefined;
  return { nameservers, search, options };
}

/** Adds defaults. Undefined if disabled or inherited, because a process has no image. */
function healthCheckOf(config: HealthConfig): HealthCheckAssignment | undefined {
  const [kind, ...command] = config.Test ?? [];
  if (kind !== 'CMD' && kind !== 'CMD-SHELL') return undefined;
  const { Interval, Timeout, StartInterval, StartPeriod, Retries } = config;
  return {
    argv: kind === 'CMD' ? command : [...SHELL, ...command],
    intervalMs: millisecondsOf(Interval ?? 0) || HEALTH_DEFAULTS.intervalMs,
    timeoutMs: millisecondsOf(Timeout ?? 0) || HEALTH_DEFAULTS.timeoutMs,
    startIntervalMs: millisecondsOf(StartInterval ?? 0) || HEALTH_DEFAULTS.startIntervalMs,
    startPeriodMs: millisecondsOf(StartPeriod ?? 0),
    retries: Retries || HEALTH_DEFAULTS.retries,
  };
}

/** Returns a task's resource limits. In the spec, 0 means no limit, and so does -1 for `Pids`. */
function limitsOf({ Resources }: TaskSpec): LimitsAssignment | undefined {
  const { NanoCPUs = 0, MemoryBytes = 0, Pids = 0 } = Resources?.Limits ?? {};
  if (NanoCPUs === 0 && MemoryBytes === 0 && Pids <= 0) return undefined;
  return {
    ...(NanoCPUs === 0 ? {} : { nanoCpus: NanoCPUs }),
    ...(MemoryBytes === 0 ? {} : { memoryBytes: MemoryBytes }),
    ...(Pids <= 0 ? {} : { pids: Pids }),
  };
}
