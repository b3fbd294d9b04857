import { IDENTIFIER, IDENTIFIER_FORMAT } from './cni-call.ts';
import { invalidValue, unknownName } from './cni-error.ts';
import {
  type JsonObject,
  readList,
  readObject,
  readPositive,
  readString,
  valueAt,
} from './json-fields.ts';

/** Resolver settings in the form of the CNI specification. */
export interface CniDns {
  readonly nameservers?: readonly string[];
  readonly domain?: string;
  readonly search?: readonly string[];
  readonly options?: readonly string[];
}

/** Settings that every command needs in order to reach the configuration's attachments. */
export interface AgentTarget {
  /** `name` of the configuration. */
  readonly cniNetwork: string;
  readonly socketPath: string;
}

/** The plugin's object in a network configuration. */
export interface PluginConfig extends AgentTarget {
  /** Network of every container. Without this network, each container names its own networks. */
  readonly network: string | undefined;
  readonly timeoutMs: number;
  /** Settings that replace those of the agent in the result. */
  readonly dns: CniDns;
}

const SOCKET_PATH_DEFAULT = '/run/weft/weft.sock';
/** Pattern of a socket's path. `sun_path` of Linux holds 107 characters. */
const SOCKET_PATH = /^\/[^\0]{1,106}$/;
const TIMEOUT_SECONDS_DEFAULT = 30;
const TIMEOUT_SECONDS_MAX = 600;

const OWN_KEYS = ['network', 'labels', 'socket', 'timeoutSeconds', 'dns', 'capabilities', 'args'];
/** Keys that the specification defines, or that Multus adds. */
const PROTOCOL_KEYS = [
  ...['cniVersion', 'cniVersions', 'name', 'type', 'disableCheck', 'disableGC'],
  ...['runtimeConfig', 'prevResult', 'ipam', 'ipMasq', 'deviceID', 'pciBusID'],
];
const DNS_KEYS = ['nameservers', 'domain', 'search', 'options'];

/** Capability through which containerd and CRI-O pass the annotations of a pod. */
export const ANNOTATIONS_CAPABILITY = 'io.kubernetes.cri.pod-annotations';
const CAPABILITIES = ['portMappings', 'aliases', 'ips', ANNOTATIONS_CAPABILITY];

/** Checks whether the configuration attaches every container, rather than only those that ask. */
export function namesNetwork(config: JsonObject): boolean {
  return valueAt(config, 'network') !== undefined;
}

/**
 * Reads only the keys that lead to the attachments, so that DEL works despite other mistakes.
 *
 * @throws {CniError} if one of these keys is invalid
 */
export function readAgentTarget(config: JsonObject): AgentTarget {
  const { name } = config;
  if (typeof name !== 'string' || !IDENTIFIER.test(name)) {
    throw invalidValue('name', name, IDENTIFIER_FORMAT);
  }
  const socket = config.socket ?? SOCKET_PATH_DEFAULT;
  if (typeof socket !== 'string' || !SOCKET_PATH.test(socket)) {
    throw invalidValue('socket', socket, 'an absolute path of at most 107 characters');
  }
  return { cniNetwork: name, socketPath: socket };
}

/** @throws {CniError} if a key is unknown or has an invalid value */
export function readPluginConfig(config: JsonObject): PluginConfig {
  refuseUnsupported(config);
  const timeout = config.timeoutSeconds ?? TIMEOUT_SECONDS_DEFAULT;
  return {
    ...readAgentTarget(config),
    network: namesNetwork(config) ? readString('network', config.network) : undefined,
    timeoutMs: readPositive('timeoutSeconds', timeout, TIMEOUT_SECONDS_MAX) * 1_000,
    dns: readDns(readObject('dns', config.dns)),
  };
}

function refuseUnsupported(config: JsonObject): void {
  const keys = Object.entries(config).filter(
    ([key]) => !PROTOCOL_KEYS.includes(key) && !key.startsWith('cni.dev/'),
  );
  refuseUnknown('configuration key', keys, OWN_KEYS);
  const capabilities = Object.entries(readObject('capabilities', config.capabilities));
  const enabled = capabilities.filter(([, isEnabled]) => isEnabled !== false);
  refuseUnknown('capability', enabled, CAPABILITIES);
  // Go programs that rewrite a configuration add an empty `ipam`.
  if (Object.keys(readObject('ipam', config.ipam)).length > 0) {
    const expected = 'no such key, because weft allocates the addresses';
    throw invalidValue('ipam', config.ipam, expected, 'unsupportedField');
  }
  if ((config.ipMasq ?? false) !== false) {
    const expected = 'no such key, because the weft network decides on outbound traffic';
    throw invalidValue('ipMasq', config.ipMasq, expected, 'unsupportedField');
  }
}

function refuseUnknown(
  kind: string,
  entries: readonly (readonly [string, unknown])[],
  known: readonly string[],
): void {
  const unknown = entries.find(([name]) => !known.includes(name));
  if (unknown !== undefined) throw unknownName(kind, unknown, known);
}

function readDns(dns: JsonObject): CniDns {
  const entries = Object.entries(dns).filter(([, value]) => value !== null);
  refuseUnknown('dns key', entries, DNS_KEYS);
  return Object.fromEntries(
    entries.map(([key, value]) => [
      key,
      key === 'domain'
        ? readString('dns.domain', value)
        : readList(`dns.${key}`, value, readString),
    ]),
  );
}
