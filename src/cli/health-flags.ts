import type { Command } from 'commander';
import type { HealthConfig } from '../core/container-spec.ts';
import { usageError } from './cli-error.ts';
import { definedFields } from './defined-fields.ts';
import type { ContainerSpec } from './docker-types.ts';
import { duration, integer } from './values.ts';

/** How a task's health is checked, parsed. Durations are in nanoseconds. */
export interface HealthFlags {
  readonly healthCmd?: string;
  readonly healthInterval?: number;
  readonly healthTimeout?: number;
  readonly healthRetries?: number;
  readonly healthStartPeriod?: number;
  readonly healthStartInterval?: number;
  /** Commander's name for `--no-healthcheck`: false if that is given. */
  readonly healthcheck?: boolean;
}

/** Adds the flags of health checks. */
export function addHealthFlags(command: Command): void {
  command
    .option(
      '--health-cmd <command line>',
      "Command whose exit code 0 says healthy; '' for the image's",
    )
    .option('--health-interval <duration>', 'Pause between checks (default 30s)', duration)
    .option('--health-timeout <duration>', 'Longest time for a check (default 30s)', duration)
    .option('--health-retries <n>', 'Failures in a row that are too many (default 3)', integer(1))
    .option(
      '--health-start-period <duration>',
      'Time after the start in which failures do not count (default 0s)',
      duration,
    )
    .option(
      '--health-start-interval <duration>',
      'Pause between checks of that time (default 5s)',
      duration,
    )
    .option('--no-healthcheck', 'Do not check the health of tasks');
}

/**
 * A container's spec with the check that the flags ask for.
 *
 * @throws {CliError} if they contradict each other
 */
export function withHealth(container: ContainerSpec, flags: HealthFlags): ContainerSpec {
  const changes = definedFields<Required<HealthConfig>>({
    Test: toTest(flags.healthCmd),
    Interval: flags.healthInterval,
    Timeout: flags.healthTimeout,
    Retries: flags.healthRetries,
    StartPeriod: flags.healthStartPeriod,
    StartInterval: flags.healthStartInterval,
  });
  if (flags.healthcheck === false) {
    if (changes !== undefined) {
      throw usageError('Cannot use --health-… with --no-healthcheck: expected one or the other');
    }
    return { ...container, HealthCheck: { Test: ['NONE'] } };
  }
  if (changes === undefined) return container;
  const { Test, ...known } = container.HealthCheck ?? {};
  const kept = Test === undefined || Test[0] === 'NONE' ? {} : { Test };
  return { ...container, HealthCheck: { ...known, ...kept, ...changes } };
}

function toTest(command: string | undefined): readonly string[] | undefined {
  if (command === undefined) return undefined;
  return command === '' ? [] : ['CMD-SHELL', command];
}
