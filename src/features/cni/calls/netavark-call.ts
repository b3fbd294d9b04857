// Conversions between netavark's plugin API 1.0.0 and CNI. podman 5 has netavark in place of CNI.
import { type CniCall, IDENTIFIER, IDENTIFIER_FORMAT, LATEST_VERSION } from './cni-call.ts';
import { invalidValue, unknownName } from './cni-error.ts';
import { readPreviousResult } from './cni-result.ts';
import {
  type JsonObject,
  readList,
  readObject,
  readPositive,
  readString,
  valueAt,
} from './json-fields.ts';
import { readPluginConfig } from './plugin-config.ts';
import { PORT_MAX } from './runtime-values.ts';
import { readWorkloadLabels } from './workload-labels.ts';

/** Options of a network other than labels. They mean the same as the keys of a CNI configuration. */
const SETTINGS: readonly string[] = ['network', 'socket', 'timeoutSeconds'];
/** Fields of a network that weft's own network decides, with their flags in podman. */
const REFUSED_FLAGS = {
  subnets: '--subnet',
  routes: '--route',
  internal: '--internal',
  ipv6_enabled: '--ipv6',
  network_dns_servers: '--dns',
  network_interface: '--interface-name',
};

/**
 * Validates a new network, and turns off podman's own IPAM and DNS for that network.
 *
 * @throws {CniError} if a field or an option is invalid
 */
export function completeNetwork(network: JsonObject): JsonObject {
  for (const [field, flag] of Object.entries(REFUSED_FLAGS)) {
    const value = network[field];
    if (Array.isArray(value) ? value.length === 0 : !value) continue;
    throw invalidValue(flag, value, 'no such flag, because the weft network has the settings');
  }
  const config = configOf(network);
  refuseUnknown(readObject('options', network.options), SETTINGS);
  readPluginConfig(config);
  readWorkloadLabels({ env: {}, config });
  return { ...network, dns_enabled: false, ipam_options: { driver: 'none' } };
}

/**
 * Converts the input of `teardown` into a DEL. The function reads no field that only `setup` needs.
 *
 * @throws {CniError} if the input is malformed
 */
export function teardownCall(input: JsonObject, netnsPath: string | undefined): CniCall {
  const ifName = valueAt(input, 'network_options', 'interface_name');
  return {
    env: {
      CNI_CONTAINERID: readString('container_id', input.container_id),
      CNI_IFNAME: readString('network_options.interface_name', ifName),
      CNI_NETNS: netnsPath,
    },
    config: configOf(readObject('network', input.network)),
  };
}

/**
 * Converts the input of `setup` into an ADD. The container's options become its labels.
 *
 * @throws {CniError} if the input is malformed
 */
export function setupCall(input: JsonObject, netnsPath: string | undefined): CniCall {
  const { env, config } = teardownCall(input, netnsPath);
  const name = readString('container_name', input.container_name);
  if (!IDENTIFIER.test(name)) throw invalidValue('container_name', name, IDENTIFIER_FORMAT);
  const {
    aliases,
    static_ips: ips,
    options,
  } = readObject('network_options', input.network_options);
  const labels = readObject('network_options.options', options);
  refuseUnknown(labels, []);
  const portMappings = readList('port_mappings', input.port_mappings, readPortRange).flat();
  return {
    env: { ...env, CNI_ARGS: `K8S_POD_NAME=${name}` },
    config: { ...config, args: { cni: labels }, runtimeConfig: { aliases, ips, portMappings } },
  };
}

/** Converts the result of an ADD into netavark's status block. */
export function statusOf(result: JsonObject): JsonObject {
  const { interfaces, ips, dns } = readPreviousResult({ prevResult: result });
  const entries = interfaces.map(({ name, mac }, index) => {
    const own = ips.filter((ip) => ip.interface === index);
    const subnets = own.map(({ address, gateway }) => ({ ipnet: address, gateway }));
    return [name, { mac_address: mac, subnets }];
  });
  return {
    dns_server_ips: dns.nameservers ?? [],
    dns_search_domains: dns.search ?? [],
    interfaces: Object.fromEntries(entries),
  };
}

/** Converts a network of podman into a CNI configuration. All options of podman are strings. */
function configOf({ name, options }: JsonObject): JsonObject {
  const given = readObject('options', options);
  const { network = name, socket, timeoutSeconds: timeout } = given;
  return {
    cniVersion: LATEST_VERSION,
    name,
    network,
    socket,
    timeoutSeconds:
      typeof timeout === 'string' && /^\d+$/.test(timeout) ? Number(timeout) : timeout,
    labels: Object.fromEntries(Object.entries(given).filter(([key]) => isLabel(key))),
  };
}

function isLabel(key: string): boolean {
  return key.startsWith('weft.');
}

function refuseUnknown(options: JsonObject, settings: readonly string[]): void {
  const unknown = Object.entries(options).find(([key]) => !isLabel(key) && !settings.includes(key));
  if (unknown !== undefined) throw unknownName('option', unknown, [...settings, 'weft.*']);
}

/** Expands a range of ports, which may have several protocols, into the port mappings of CNI. */
function readPortRange(field: string, value: unknown): JsonObject[] {
  const mapping = readObject(field, value);
  const number = (key: string) => readPositive(`${field}.${key}`, mapping[key], PORT_MAX);
  const [hostPort, containerPort] = [number('host_port'), number('container_port')];
  const length = mapping.range ? number('range') : 1;
  const protocols = new Set(readString(`${field}.protocol`, mapping.protocol).split(','));
  return [...protocols].flatMap((protocol) =>
    Array.from({ length }, (_, offset) => ({
      protocol,
      hostPort: hostPort + offset,
      containerPort: containerPort + offset,
      hostIP: mapping.host_ip,
    })),
  );
}
