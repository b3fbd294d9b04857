// Commands of the plugin for podman's netavark, which passes the command as the first argument.

import { packageVersion } from '../../../io/package-version.ts';
import { decodeConfig } from '../calls/cni-call.ts';
import { CniError, invalidValue } from '../calls/cni-error.ts';
import type { JsonObject } from '../calls/json-fields.ts';
import { completeNetwork, setupCall, statusOf, teardownCall } from '../calls/netavark-call.ts';
import { PLUGIN_COMMANDS, type Warn } from './plugin-commands.ts';

const API_VERSION = '1.0.0';

/** Runs the command in `args` with the input that `read` returns. */
export async function runNetavarkPlugin(
  args: readonly string[],
  read: () => string,
  warn: Warn,
): Promise<{ readonly exitCode: 0 | 1; readonly output: JsonObject | undefined }> {
  try {
    return { exitCode: 0, output: await runCommand(args, () => decodeConfig(read()), warn) };
  } catch (error) {
    if (!(error instanceof CniError)) throw error;
    return { exitCode: 1, output: { error: error.message } };
  }
}

async function runCommand(
  [command, netnsPath]: readonly string[],
  read: () => JsonObject,
  warn: Warn,
): Promise<JsonObject | undefined> {
  switch (command) {
    case 'info':
      return { version: packageVersion(), api_version: API_VERSION };
    case 'create':
      return completeNetwork(read());
    case 'setup':
      return statusOf((await PLUGIN_COMMANDS.ADD(setupCall(read(), netnsPath), warn)) ?? {});
    case 'teardown':
      return await PLUGIN_COMMANDS.DEL(teardownCall(read(), netnsPath), warn);
    default:
      throw invalidValue('the command', command, "netavark's info, create, setup or teardown");
  }
}
