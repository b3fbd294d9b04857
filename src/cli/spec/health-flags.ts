import type { Command } from 'commander';
import type { HealthConfig } from '../../core/container-spec.ts';
import { usageError } from '../common/cli-error.ts';
import { definedFields } from '../common/defined-fields.ts';
import type { ContainerSpec } from '../common/docker-types.ts';
import { duration, integer } from '../common/values.ts';

/** Parsed health check flags. Durations are in nanoseconds. */
export interface HealthFlags {
  readonly healthCmd?: string;
  readonly healthInterval?: number;
  readonly healthTimeout?: number;
  readonly healthRetries?: number;
  readonly healthStartPeriod?: number;
  readonly healthStartInterval?: number;
  /**
   * False if `--no-healthcheck` is set. The flag parser (commander) drops the `no-` prefix from the
   * field name.
   */
  readonly healthcheck?: boolean;
}

/** Adds the health check flags to a command. */
export function addHealthFlags(command: Command): void {
  command
    .option(
      '--health-cmd <command line>',
      "Command to run to check health; '' uses the image's command",
    )
    .option('--health-interval <duration>', 'Time between health checks (default: 30s)', duration)
    .option(
      '--health-timeout <duration>',
      'Maximum time to allow one check to run (default: 30s)',
      duration,
    )
    .option(
      '--health-retries <n>',
      'Consecutive failures after which a task is unhealthy (default: 3)',
      integer(0),
    )
    .option(
      '--health-start-period <duration>',
      'Start period during which failed checks do not count (default: 0s)',
      duration,
    )
    .option(
      '--health-start-interval <duration>',
      'Time between health checks during the start period (default: 5s)',
      duration,
    )
    .option('--no-healthcheck', 'Disable any container-specified HEALTHCHECK');
}

/**
 * Returns a container spec with the health check flags applied.
 *
 * @throws {CliError} if `--no-healthcheck` is combined with another health check flag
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
    return { ...container, Healthcheck: { Test: ['NONE'] } };
  }
  if (changes === undefined) return container;
  const { Test, ...known } = container.Healthcheck ?? {};
  const kept = Test === undefined || Test[0] === 'NONE' ? {} : { Test };
  return { ...container, Healthcheck: { ...known, ...kept, ...changes } };
}

function toTest(command: string | undefined): readonly string[] | undefined {
  if (command === undefined) return undefined;
  return command === '' ? [] : ['CMD-SHELL', command];
}
