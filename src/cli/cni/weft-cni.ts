// Entry point of the CNI plugin. A runtime starts the plugin for every container, also for those
// that do not use weft. The plugin therefore imports no npm package.
import {
  CNI_VERSIONS,
  decodeConfig,
  type Environment,
  readCommand,
  responseVersion,
} from '../../cni/cni-call.ts';
import { CNI_CODES, CniError } from '../../cni/cni-error.ts';
import type { JsonObject } from '../../cni/json-fields.ts';
import { PLUGIN_COMMANDS, type Warn } from './plugin-commands.ts';

/** Output of one run of the plugin. */
export interface PluginOutcome {
  readonly exitCode: 0 | 1;
  /** Result or error for the standard output. */
  readonly output: JsonObject | undefined;
}

const ABOUT = `weft-cni attaches containers to weft networks. A container runtime runs it with CNI_COMMAND set.
CNI protocol versions supported: ${CNI_VERSIONS.join(', ')}
`;

/** Runs the command in `CNI_COMMAND` with the configuration `input`. */
export async function runPlugin(
  env: Environment,
  input: string,
  warn: Warn,
): Promise<PluginOutcome> {
  let config: JsonObject = {};
  try {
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

/** Runs the plugin with the standard streams of this process, and sets the exit code. */
export async function runProcess(_args: readonly string[], env: Environment): Promise<void> {
  if (!env.CNI_COMMAND) {
    process.stderr.write(ABOUT);
    return;
  }
  let input = '';
  for await (const chunk of process.stdin.setEncoding('utf8')) input += chunk;
  const { exitCode, output } = await runPlugin(env, input, ({ message }) =>
    process.stderr.write(`weft-cni: warning: ${message}\n`),
  );
  if (output !== undefined) process.stdout.write(`${JSON.stringify(output)}\n`);
  process.exitCode = exitCode;
}
