import { CONFIG_PATH_DEFAULT } from './agent-paths.ts';
import { refused } from './cli-error.ts';
import { absolutePath } from './input-file.ts';
import type { Terminal } from './terminal.ts';

/** Maximum size of the configuration file. Real files have a few kilobytes. */
const CONFIG_BYTES_MAX = 1024 * 1024;

export interface ConfigFile {
  readonly path: string;
  /** Content without a byte order mark. Lines end with a line feed. */
  readonly text: string;
}

/**
 * Reads the file that `--config` or else `WEFT_CONFIG` names, or else the default file.
 *
 * @returns undefined if the name is `none`, or if the default file is missing
 * @throws {CliError} if a named file is missing, or the file is unreadable or not UTF-8
 */
export async function readConfigFile(
  terminal: Terminal,
  flag?: string,
): Promise<ConfigFile | undefined> {
  const named = flag ?? (terminal.env.WEFT_CONFIG || undefined);
  if (named === 'none') return undefined;
  const path = absolutePath(terminal, named ?? CONFIG_PATH_DEFAULT);
  const bytes = await terminal.readFile(path, CONFIG_BYTES_MAX).catch((cause: Error) => {
    throw refused(cause.message, { cause });
  });
  if (bytes === undefined) {
    if (named === undefined) return undefined;
    throw refused(`Cannot read ${path}: there is no such file`);
  }
  const text = new TextDecoder().decode(bytes);
  if (/[\0\ufffd]/.test(text)) throw refused(`Cannot read ${path}: expected text in UTF-8`);
  return { path, text: text.replace(/\r\n?/g, '\n') };
}
