import type { Command } from 'commander';
import { duration } from '../common/values.ts';

/** Flags of commands that wait for services to converge. */
export interface WaitFlags {
  readonly detach?: boolean;
  readonly quiet?: boolean;
  /** Maximum time to wait, in nanoseconds. 0 means no limit. */
  readonly waitTimeout?: number;
}

/** Adds `--detach`, `--quiet` and `--wait-timeout` to a command. */
export function addWaitFlags(command: Command): void {
  command
    .option('-d, --detach', 'Exit immediately instead of waiting for the service to converge')
    .option('-q, --quiet', 'Suppress progress output')
    .option(
      '--wait-timeout <duration>',
      'Maximum time to wait for convergence; 0 for no limit (default: until 5m pass without progress)',
      duration,
    );
}
