import type { ContainerSpec, HealthConfig } from '../../core/container-spec.ts';
import type { TaskSpec } from '../../core/service-spec.ts';
import type {
  HealthCheckAssignment,
  LimitsAssignment,
  ResolverAssignment,
  TaskAssignment,
} from '../protocol/session-protocol.ts';
import { millisecondsOf } from '../spec/common-spec.ts';

/** What a health check is, unless it says otherwise (moby `daemon/health.go`). */
const HEALTH_DEFAULTS = {
  intervalMs: 30_000,
  timeoutMs: 30_000,
  startIntervalMs: 5_000,
  retries: 3,
} as const;
/** Runs command lines, as in Docker. */
const SHELL = ['/bin/sh', '-c'] as const;

/** How a task is checked and limited: what there is of it. */
export function settingsOf(
  spec: TaskSpec,
): Pick<TaskAssignment, 'healthCheck' | 'limits' | 'ulimits'> {
  const healthCheck = healthCheckOf(spec.ContainerSpec.HealthCheck ?? {});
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

/** How a task finds names; undefined if its service leaves that open. */
export function resolverOf({ DNSConfig = {} }: ContainerSpec): ResolverAssignment | undefined {
  const { Nameservers: nameservers = [], Search: search = [], Options: options = [] } = DNSConfig;
  if (nameservers.length + search.length + options.length === 0) return undefined;
  return { nameservers, search, options };
}

/** Undefined where there is no command to run, and where the image's would be run: a process has none. */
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

/** 0 stands for no limit. */
function limitsOf({ Resources }: TaskSpec): LimitsAssignment | undefined {
  const { NanoCPUs = 0, MemoryBytes = 0, Pids = 0 } = Resources?.Limits ?? {};
  if (NanoCPUs === 0 && MemoryBytes === 0 && Pids === 0) return undefined;
  return {
    ...(NanoCPUs === 0 ? {} : { nanoCpus: NanoCPUs }),
    ...(MemoryBytes === 0 ? {} : { memoryBytes: MemoryBytes }),
    ...(Pids === 0 ? {} : { pids: Pids }),
  };
}
