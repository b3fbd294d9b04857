// Entry point of the CNI plugin. A runtime starts the plugin for every container, also for those
// that do not use weft. The plugin therefore imports no npm package.
import { readFileSync, writeFileSync } from 'node:fs';
import { errorText } from '../../../core/coded-error.ts';
import {
  CNI_VERSIONS,
  decodeConfig,
  type Environment,
  readCommand,
  responseVersion,
} from '../calls/cni-call.ts';
import { CNI_CODES, CniError } from '../calls/cni-error.ts';
import type { JsonObject } from '../calls/json-fields.ts';
import { runNetavarkPlugin } from './netavark-plugin.ts';
import { PLUGIN_COMMANDS, type Warn } from './plugin-commands.ts';

export interface PluginOutcome {
  readonly exitCode: 0 | 1;
  /** Result or error for the standard output. */
  readonly output: JsonObject | undefined;
}

const [STDIN, STDOUT, STDERR] = [0, 1, 2] as const;

const ABOUT = `weft-cni attaches containers to weft networks. A container runtime runs it with CNI_COMMAND set.
CNI protocol versions supported: ${CNI_VERSIONS.join(', ')}
`;

/** Runs the command in `CNI_COMMAND` with the configuration that `read` returns. */
export async function runPlugin(
  env: Environment,
  read: () => string,
  warn: Warn,
): Promise<PluginOutcome> {
  let config: JsonObject = {};
  try {
    const input = read();
    if (env.CNI_COMMAND === 'VERSION') {
      const cniVersion = responseVersion(input.trim() === '' ? {} : decodeConfig(input));
      return { exitCode: 0, output: { cniVersion, supportedVersions: CNI_VERSIONS } };
    }
    const command = readCommand(env);
    config = decodeConfig(input);
    return { exitCode: 0, output: await PLUGIN_COMMANDS[command]({ env, config }, warn) };
  } catch (error) {
    if (!(error instanceof CniError)) throw error;
    if (env.CNI_COMMAND === 'DEL') {
      warn(error);
      return { exitCode: 0, output: undefined };
    }
    const code = CNI_CODES[error.detail.code];
    return {
      exitCode: 1,
      output: { cniVersion: responseVersion(config), code, msg: error.message },
    };
  }
}

/**
 * Runs the plugin with the standard streams of this process, and sets the exit code. Uses the
 * descriptors directly, because `process.stdin` and `process.stdout` are slow to load.
 */
export async function runProcess(args: readonly string[], env: Environment): Promise<void> {
  if (!env.CNI_COMMAND && (args[0] ?? '-').startsWith('-')) return writeFileSync(STDERR, ABOUT);
  const warn: Warn = ({ message }) => writeFileSync(STDERR, `weft-cni: warning: ${message}\n`);
  const { exitCode, output } = env.CNI_COMMAND
    ? await runPlugin(env, readInput, warn)
    : await runNetavarkPlugin(args, readInput, warn);
  if (output !== undefined) writeFileSync(STDOUT, `${JSON.stringify(output)}\n`);
  process.exitCode = exitCode;
}

function readInput(): string {
  try {
    return readFileSync(STDIN, 'utf8');
  } catch (cause) {
    const message = `Cannot read the configuration: ${errorText(cause)}`;
    throw new CniError(message, { code: 'ioFailure', cause });
  }
}
