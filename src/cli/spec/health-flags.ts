import type { HealthConfig } from '../../protocol/docker/container-spec.ts';
import { usageError } from '../common/cli-error.ts';
import { definedFields } from '../common/defined-fields.ts';
import type { ContainerSpec } from '../common/docker-types.ts';
import { flag, type Parsed } from '../common/flags.ts';
import { duration, integer } from '../common/values.ts';

export const HEALTH_FLAGS = [
  flag(
    '--health-cmd <command line>',
    'Shell command that exits with 0 while a task is healthy; an empty value selects the HEALTHCHECK of the image',
  ),
  flag('--health-interval <duration>', 'Time between health checks (default: 30s)', duration),
  flag(
    '--health-timeout <duration>',
    'Maximum time to allow one check to run (default: 30s)',
    duration,
  ),
  flag(
    '--health-retries <n>',
    'Consecutive failures after which a task is unhealthy (default: 3)',
    integer(0),
  ),
  flag(
    '--health-start-period <duration>',
    'Start period during which failed checks do not count (default: 0s)',
    duration,
  ),
  flag(
    '--health-start-interval <duration>',
    'Time between health checks during the start period (default: 5s)',
    duration,
  ),
  flag('--no-healthcheck', 'Disable the health check, also the HEALTHCHECK of the image'),
];
export type HealthFlags = Parsed<typeof HEALTH_FLAGS>;

/** @throws {CliError} if `--no-healthcheck` is combined with another health check flag */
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
