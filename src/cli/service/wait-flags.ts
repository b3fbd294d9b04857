import type { Command } from 'commander';
import { duration } from '../common/values.ts';

/** Flags of commands that wait for services to converge. */
export interface WaitFlags {
  readonly detach?: boolean;
  readonly quiet?: boolean;
  /** Maximum time to wait, in nanoseconds. 0 means no limit. */
  readonly waitTimeout?: number;
}

/** Adds `--detach` and `--wait-timeout` to a command that only changes traffic rules. */
export function addRuleWaitFlags(command: Command): Command {
  return command
    .option('-d, --detach', 'Exit immediately instead of waiting for the nodes to confirm')
    .option(
      '--wait-timeout <duration>',
      'Maximum time to wait for the nodes; 0 for no limit (default: 30s)',
      duration,
    );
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
