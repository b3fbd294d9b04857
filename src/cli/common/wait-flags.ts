import { flag, type Parsed } from './flags.ts';
import { duration } from './values.ts';

export const WAIT_FLAGS = [
  flag('-d, --detach', 'Exit immediately instead of waiting for the service to converge'),
  flag('-q, --quiet', 'Suppress progress output'),
  flag(
    '--wait-timeout <duration>',
    'Maximum time to wait for convergence; 0 for no limit (default: until 5m pass without progress)',
    duration,
  ),
];
/** Flag of the commands that can start a canary. */
export const WAIT_CANARY_FLAG = flag(
  '--wait-canary',
  'Wait until a canary is continued or rolled back, and fail after a rollback',
);
export type WaitFlags = Parsed<typeof WAIT_FLAGS> & { readonly waitCanary?: boolean };

export const DETACH_FLAG = flag(
  '-d, --detach',
  'Exit immediately instead of waiting for the nodes to confirm',
);
/** Flags of a command that only changes traffic rules. */
export const RULE_WAIT_FLAGS = [
  DETACH_FLAG,
  flag(
    '--wait-timeout <duration>',
    'Maximum time to wait for the nodes; 0 for no limit (default: 30s)',
    duration,
  ),
];
