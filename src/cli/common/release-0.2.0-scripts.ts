import { asksForCompat, COMPAT_VARIABLE, compatProblem } from '../../protocol/compat-setting.ts';
import { usageError } from './cli-error.ts';
import type { Terminal } from './terminal.ts';

/**
 * Checks whether the caller asks for the exit codes and listings of the release 0.2.0.
 *
 * @throws {CliError} if the setting is invalid
 */
export function isEarlierScript({ env }: Pick<Terminal, 'env'>): boolean {
  const problem = compatProblem(COMPAT_VARIABLE, env[COMPAT_VARIABLE]);
  if (problem !== undefined) throw usageError(problem);
  return asksForCompat(env[COMPAT_VARIABLE]);
}
