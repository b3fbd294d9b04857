import { errorText } from '../../core/error-text.ts';
import { refused } from './cli-error.ts';
import type { Terminal } from './terminal.ts';

/**
 * Resolves a path against the CLI's working directory, so that another process, such as the agent,
 * finds the file.
 */
export function absolutePath({ directory }: Pick<Terminal, 'directory'>, file: string): string {
  return file.startsWith('/') ? file : `${directory}/${file}`;
}

/**
 * Reads a file named on the command line, or standard input for `-`.
 *
 * @throws {CliError} if the file is missing, unreadable, or larger than `bytesMax`
 */
export async function readInputFile(
  terminal: Terminal,
  file: string,
  bytesMax: number,
): Promise<Uint8Array> {
  let data: Uint8Array | undefined;
  try {
    data = await terminal.readFile(file === '-' ? file : absolutePath(terminal, file), bytesMax);
  } catch (error) {
    throw refused(errorText(error), { cause: error });
  }
  if (data === undefined) throw refused(`Cannot read ${file}: there is no such file`);
  return data;
}

/** Maximum size of a PEM file. Real certificates and keys are much smaller. */
const PEM_BYTES_MAX = 1024 * 1024;

/**
 * Reads a certificate or key in PEM format.
 *
 * @throws {CliError} if the file contains no PEM block
 */
export async function readPem(terminal: Terminal, file: string): Promise<string> {
  const text = new TextDecoder().decode(await readInputFile(terminal, file, PEM_BYTES_MAX));
  if (text.includes('-----BEGIN ')) return text;
  throw refused(`Cannot use ${file}: it has no "-----BEGIN", expected PEM`);
}

/**
 * Prompts the user for a secret.
 *
 * @param what - Name of the secret in the prompt, such as `unlock key`.
 * @throws {CliError} if the input is empty
 */
export async function askFor(terminal: Terminal, what: string): Promise<string> {
  const secret = (await terminal.readSecret(`Please enter ${what}: `)).trim();
  if (secret !== '') return secret;
  throw refused(`Cannot continue without the ${what}: the input was empty`);
}

/**
 * Returns the value of a flag such as `--passphrase`, or prompts for it if the value is `-`. A
 * prompt keeps the secret out of the host's process list.
 */
export async function secretOf(terminal: Terminal, given: string, what: string): Promise<string> {
  return given === '-' ? await askFor(terminal, what) : given;
}
