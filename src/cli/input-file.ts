import { refused } from './cli-error.ts';
import type { Terminal } from './terminal.ts';

/** `file` as others find it, too: relative paths begin where the command runs. */
export function absolutePath({ directory }: Pick<Terminal, 'directory'>, file: string): string {
  return file.startsWith('/') ? file : `${directory}/${file}`;
}

/**
 * Reads a file that was named on the command line, or standard input for `-`.
 *
 * @throws {CliError} if it cannot be read, or has more than `bytesMax`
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
    throw refused(error instanceof Error ? error.message : String(error), { cause: error });
  }
  if (data === undefined) throw refused(`Cannot read ${file}: there is no such file`);
  return data;
}

/** Certificates and keys are shorter. */
const PEM_BYTES_MAX = 1024 * 1024;

/** Reads a certificate or a key. @throws {CliError} if the file has none */
export async function readPem(terminal: Terminal, file: string): Promise<string> {
  const text = new TextDecoder().decode(await readInputFile(terminal, file, PEM_BYTES_MAX));
  if (text.includes('-----BEGIN ')) return text;
  throw refused(`Cannot use ${file}: it has no "-----BEGIN", expected PEM`);
}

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
