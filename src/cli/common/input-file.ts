import { errorText } from '../../core/coded-error.ts';
import { refused } from './cli-error.ts';
import type { Cli } from './command.ts';
import type { Terminal } from './terminal.ts';

/** Resolves a path against the CLI's directory. */
export function absolutePath({ directory }: Pick<Terminal, 'directory'>, file: string): string {
  return file.startsWith('/') ? file : `${directory}/${file}`;
}

/** Resolves the path of a file that the agent opens. Throws for a relative path on another host. */
export function agentPath({ terminal, ssh }: Cli, file: string): string {
  if (ssh === undefined || file.startsWith('/')) return absolutePath(terminal, file);
  throw refused(`Cannot use ${file}: the file is on ${ssh.host}, expected an absolute path`);
}

/** Reads a file, or standard input for `-`. Throws if it is missing, unreadable or too large. */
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

/** Reads a certificate or key. Throws a `CliError` if the file contains no PEM block. */
export async function readPem(terminal: Terminal, file: string): Promise<string> {
  const text = new TextDecoder().decode(await readInputFile(terminal, file, PEM_BYTES_MAX));
  if (text.includes('-----BEGIN ')) return text;
  throw refused(`Cannot use ${file}: it has no "-----BEGIN", expected PEM`);
}

/** Prompts for a secret such as `unlock key`. Throws a `CliError` if the input is empty. */
export async function askFor(terminal: Terminal, what: string): Promise<string> {
  const secret = (await terminal.readSecret(`Please enter ${what}: `)).trim();
  if (secret !== '') return secret;
  throw refused(`Cannot continue without the ${what}: the input was empty`);
}

/** Prompts for a flag's value if it is `-`, which keeps the secret out of the process list. */
export async function secretOf(terminal: Terminal, given: string, what: string): Promise<string> {
  return given === '-' ? await askFor(terminal, what) : given;
}
