import { errorText } from '../../../core/coded-error.ts';
import { CniError, invalidValue } from './cni-error.ts';
import { isJsonObject, type JsonObject } from './json-fields.ts';

export const LATEST_VERSION = '1.1.0';
/** Versions of the CNI specification that the plugin supports, oldest first. */
export const CNI_VERSIONS: readonly string[] = ['0.3.0', '0.3.1', '0.4.0', '1.0.0', LATEST_VERSION];

/** Commands that take a configuration, each with the first supported version that has it. */
const FIRST_VERSIONS = { ADD: '0.3.0', DEL: '0.3.0', CHECK: '0.4.0', GC: '1.1.0', STATUS: '1.1.0' };

export type CniCommand = keyof typeof FIRST_VERSIONS;
export type Environment = Readonly<Record<string, string | undefined>>;

/** Input of one run of the plugin, before any validation. */
export interface CniCall {
  readonly env: Environment;
  /** Configuration from the standard input. */
  readonly config: JsonObject;
}

/** Identity of an attachment, as the runtime knows it. */
export interface RuntimeKey {
  readonly containerId: string;
  /** Value of `CNI_IFNAME`. In a chain, the interface belongs to an earlier plugin. */
  readonly ifName: string;
}

/** Pattern of container IDs and configuration names (CNI specification, sections 1 and 2). */
export const IDENTIFIER: RegExp = /^[a-zA-Z0-9][\w.-]*$/;
export const IDENTIFIER_FORMAT = 'a letter or digit, followed by letters, digits, "_", "." and "-"';
/** Pattern of interface names, as in `dev_valid_name` of Linux. */
const INTERFACE_NAME = /^(?!\.\.?$)[^\s/:]{1,15}$/;
/** Maximum nesting of the configuration. `JSON.stringify` overflows the stack at some thousand. */
const DEPTH_MAX = 64;

/** @throws {CniError} if `CNI_COMMAND` is not a command that takes a configuration */
export function readCommand({ CNI_COMMAND: command }: Environment): CniCommand {
  if (command !== undefined && Object.hasOwn(FIRST_VERSIONS, command)) return command as CniCommand;
  const expected = `${Object.keys(FIRST_VERSIONS).join(', ')} or VERSION`;
  throw invalidValue('CNI_COMMAND', command, expected, 'invalidEnvironment');
}

/** @throws {CniError} if the text is not a JSON object */
export function decodeConfig(text: string): JsonObject {
  let config: unknown;
  try {
    config = JSON.parse(text);
  } catch (cause) {
    const message = `Cannot decode the configuration: ${errorText(cause)}`;
    throw new CniError(message, { code: 'undecodable', cause });
  }
  if (isJsonObject(config) && isShallow(config, DEPTH_MAX)) return config;
  throw new CniError(
    `Cannot decode the configuration: expected a JSON object with at most ${DEPTH_MAX} levels`,
    { code: 'undecodable' },
  );
}

function isShallow(value: unknown, levels: number): boolean {
  if (typeof value !== 'object' || value === null) return true;
  return levels > 0 && Object.values(value).every((child) => isShallow(child, levels - 1));
}

/** Returns the version to state in a response, which repeats the version of the request. */
export function responseVersion({ cniVersion }: JsonObject): string {
  return typeof cniVersion === 'string' && cniVersion !== '' ? cniVersion : LATEST_VERSION;
}

/** Checks whether a supported version is `first` or a later one. */
export function isAtLeast(version: string, first: string): boolean {
  return CNI_VERSIONS.indexOf(version) >= CNI_VERSIONS.indexOf(first);
}

/** @throws {CniError} if the configuration's version is unsupported or lacks the command */
export function readVersion({ cniVersion }: JsonObject, command: CniCommand): string {
  const versions = CNI_VERSIONS.filter((version) => isAtLeast(version, FIRST_VERSIONS[command]));
  if (typeof cniVersion === 'string' && versions.includes(cniVersion)) return cniVersion;
  const expected = `${versions.join(' or ')} for ${command}`;
  throw invalidValue('cniVersion', cniVersion, expected, 'incompatibleVersion');
}

/** @throws {CniError} if `CNI_CONTAINERID` or `CNI_IFNAME` is invalid */
export function readRuntimeKey(env: Environment): RuntimeKey {
  return {
    containerId: readVariable(env, 'CNI_CONTAINERID', IDENTIFIER, IDENTIFIER_FORMAT),
    ifName: readVariable(
      env,
      'CNI_IFNAME',
      INTERFACE_NAME,
      '1 to 15 characters other than "/", ":" and spaces',
    ),
  };
}

/** @throws {CniError} if `CNI_NETNS` is invalid */
export function readNetnsPath(env: Environment): string {
  return readVariable(env, 'CNI_NETNS', /^\//, 'the absolute path of a network namespace');
}

function readVariable(env: Environment, name: string, pattern: RegExp, expected: string): string {
  const value = env[name] || undefined;
  if (value !== undefined && pattern.test(value)) return value;
  throw invalidValue(name, value, expected, 'invalidEnvironment');
}

/**
 * Parses `CNI_ARGS`, which all plugins of a chain share, so it accepts any text. An argument
 * without "=" has an undefined value.
 */
export function cniArguments(env: Environment): ReadonlyMap<string, string | undefined> {
  return new Map(
    (env.CNI_ARGS ?? '').split(';').map((pair) => {
      const [name = '', ...value] = pair.split('=');
      return [name.trim(), value.length === 0 ? undefined : value.join('=')];
    }),
  );
}
