import { refused } from './cli-error.ts';
import type { Terminal } from './terminal.ts';

/**
 * Asks for a secret.
 *
 * @param what - It is asked for: `unlock key`.
 * @throws {CliError} if nothing is given
 */
export async function askFor(terminal: Terminal, what: string): Promise<string> {
  const secret = (await terminal.readSecret(`Please enter ${what}: `)).trim();
  if (secret !== '') return secret;
  throw refused(`Cannot go on without the ${what}: nothing was given`);
}

/** The secret that a flag has, or that is asked for if it is `-`: the command line is seen by all of the host. */
export async function secretOf(terminal: Terminal, given: string, what: string): Promise<string> {
  return given === '-' ? await askFor(terminal, what) : given;
}
