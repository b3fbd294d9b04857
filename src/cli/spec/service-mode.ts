import { isGlobal, type ModeName } from '../../protocol/docker/service-spec.ts';
import { refused, usageError } from '../common/cli-error.ts';
import type { ServiceSpec } from '../common/docker-types.ts';
import { fewestReplicas } from './policy-flags.ts';

export interface ModeFlags {
  readonly mode?: ModeName;
  /** Number of tasks, or a range such as `0..10`. */
  readonly replicas?: number | string;
  readonly maxConcurrent?: number;
  readonly replicasMaxPerNode?: number;
}

/** Returns the desired tasks of a replicated service, or the completions of a replicated job. */
export function replicasOf(spec: ServiceSpec | undefined): number {
  const job = spec?.Mode?.ReplicatedJob;
  if (job !== undefined) return job.TotalCompletions ?? job.MaxConcurrent ?? 1;
  return spec?.Mode?.Replicated?.Replicas ?? 1;
}

/** @throws {CliError} if the flags contradict each other */
export function toMode(flags: ModeFlags): NonNullable<ServiceSpec['Mode']> {
  const { mode = 'replicated', replicas, maxConcurrent } = flags;
  if (mode.startsWith('global')) {
    for (const [flag, value] of [
      ['--replicas', replicas],
      ['--replicas-max-per-node', flags.replicasMaxPerNode],
    ] as const) {
      if (value === undefined) continue;
      throw usageError(
        `Cannot use ${flag} ${value} with --mode ${mode}: expected --mode replicated`,
      );
    }
  }
  if (maxConcurrent !== undefined && mode !== 'replicated-job') {
    throw usageError(
      `Cannot use --max-concurrent ${maxConcurrent} with --mode ${mode}: ` +
        'expected --mode replicated-job',
    );
  }
  if (mode === 'global') return { Global: {} };
  if (mode === 'global-job') return { GlobalJob: {} };
  const count = fewestReplicas(replicas ?? 1);
  if (mode === 'replicated') return { Replicated: { Replicas: count } };
  return { ReplicatedJob: { MaxConcurrent: maxConcurrent ?? count, TotalCompletions: count } };
}

/** @throws {CliError} if the service is global */
export function withReplicas(spec: ServiceSpec, replicas: number): ServiceSpec {
  if (isGlobal(spec)) {
    throw refused(
      `Cannot set the replicas of service ${spec.Name}: it is global, expected a replicated one`,
    );
  }
  const job = spec.Mode?.ReplicatedJob;
  return job === undefined
    ? { ...spec, Mode: { Replicated: { ...spec.Mode?.Replicated, Replicas: replicas } } }
    : { ...spec, Mode: { ReplicatedJob: { ...job, TotalCompletions: replicas } } };
}
