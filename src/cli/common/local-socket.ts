import { existsSync } from 'node:fs';
import { SOCKET_DEFAULT, socketIn } from './agent-paths.ts';
import { isExpected } from './cli-error.ts';
import { readConfigFile } from './config-file.ts';
import type { Terminal } from './terminal.ts';

/** Pattern of a line that may move the socket. Only a file with such a line loads the YAML parser. */
const MOVES_SOCKET = /^[^#\n]*(?<![\w-])(socket|run-dir)["']?\s*:/m;

/**
 * Returns the path of the socket of this host's agent, which the configuration file may have moved.
 * Reads no file if `--host` or `WEFT_HOST` selects an agent.
 */
export async function localSocket(terminal: Terminal, host: string | undefined): Promise<string> {
  if (host !== undefined || terminal.env.WEFT_HOST) return SOCKET_DEFAULT;
  const moved = await configuredSocket(terminal).catch((error: unknown) => {
    // A mistake in the file must not cut the operator off from a running agent.
    if (!isExpected(error)) throw error;
  });
  if (moved === undefined || !moved.startsWith('/')) return SOCKET_DEFAULT;
  // An agent that started before the file changed still listens at the default path.
  return existsSync(moved) || !existsSync(SOCKET_DEFAULT) ? moved : SOCKET_DEFAULT;
}

async function configuredSocket(terminal: Terminal): Promise<string | undefined> {
  const file = await readConfigFile(terminal);
  if (file === undefined || !MOVES_SOCKET.test(file.text)) return undefined;
  const entries = (await import('./config-syntax.ts')).parseConfig(file);
  const [socket, runDirectory] = ['socket', 'run-dir'].map((wanted) => {
    const value = entries.find(({ name }) => name === wanted)?.value;
    return value?.kind === 'text' ? value.text : undefined;
  });
  return socket ?? (runDirectory && socketIn(runDirectory));
}
