import { findPredefined } from '../../../../protocol/docker/engine-networks.ts';
import { dnsNameProblem, scopedName, stackLabels } from '../../../../protocol/docker/namespace.ts';
import type { NetworkAttachment } from '../../../../protocol/docker/service-spec.ts';
import {
  ENCRYPTED_OPTION,
  ENCRYPTED_VALUES,
  isMistypedOption,
  MTU_OPTION,
  NETWORK_OPTIONS,
  networkOptionProblem,
} from '../../../../protocol/options/network-options.ts';
import type { NetworkRequest } from '../api-objects.ts';
import { present } from '../present.ts';
import { type Report, Section } from '../section.ts';
import type { Problem } from '../stack-error.ts';
import { map, type Place, textOf } from '../tree.ts';
import type { External } from './convert-data.ts';

/** Network of the services that list none (Compose specification, 06-networks). */
export const DEFAULT_NETWORK = 'default';

/** Networks that a Compose file declares at its top level. */
export interface Networks {
  /** Map from each network's name in the Compose file to its name in the cluster. */
  readonly names: ReadonlyMap<string, string>;
  readonly created: readonly NetworkRequest[];
  readonly external: readonly External[];
  /** Warnings about networks that no service uses. */
  readonly warnings: readonly Problem[];
}

/**
 * Reads the top-level `networks` of a Compose file. Networks that no service uses are not created.
 *
 * @param used - Names of the networks that services use, as written in the Compose file.
 * @param options.place - File and line to cite in errors about the implicit `default` network.
 */
export function readNetworks(
  sections: readonly (readonly [string, Section])[],
  used: ReadonlySet<string>,
  options: { readonly stack: string; readonly place: Place; readonly report: Report },
): Networks {
  const { stack, place, report } = options;
  const names = new Map<string, string>();
  const created: NetworkRequest[] = [];
  const external: External[] = [];
  const warnings: Problem[] = [];
  const all = new Map(sections);
  if (used.has(DEFAULT_NETWORK) && !all.has(DEFAULT_NETWORK)) {
    const path = ['networks', DEFAULT_NETWORK];
    all.set(DEFAULT_NETWORK, new Section(map([], place), path, report));
  }
  for (const [key, section] of all) {
    const isExternal = section.flag('external') === true;
    const name = section.text('name') ?? (isExternal ? key : scopedName(stack, key));
    names.set(key, name);
    const problem = dnsNameProblem(name);
    if (problem !== undefined && used.has(key)) section.fail('name', problem);
    const request = isExternal ? undefined : convertNetwork(section, name, stack);
    const { place: own } = section.node;
    if (!used.has(key)) {
      const message = 'is used by no service, and is not created';
      warnings.push({ place: own, path: section.path, message });
    } else if (request === undefined) {
      if (findPredefined(name) === undefined)
        external.push({ name, place: own, path: section.path });
    } else {
      created.push({ ...request, Options: supportedOptions(section, request.Options) });
    }
  }
  return { names, created, external, warnings };
}

function convertNetwork(section: Section, name: string, stack: string): NetworkRequest {
  // Stack networks are overlays with IPv4. Other values are ignored with a warning.
  skipIf(section, 'driver', 'overlay');
  skipIf(section, 'enable_ipv4', 'true');
  const ipam = section.section('ipam');
  if (ipam !== undefined) skipIf(ipam, 'driver', 'default');
  return {
    Name: name,
    Driver: 'overlay',
    EnableIPv6: section.flag('enable_ipv6') === true,
    Internal: section.flag('internal') === true,
    Attachable: section.flag('attachable') === true,
    Ingress: false,
    IPAM: {
      Driver: 'default',
      Config: (ipam?.sections('config') ?? []).map((config) =>
        present({
          Subnet: config.text('subnet'),
          IPRange: config.text('ip_range'),
          Gateway: config.text('gateway'),
          AuxiliaryAddresses: config.pairs('aux_addresses'),
        }),
      ),
    },
    Options: section.pairs('driver_opts'),
    Labels: stackLabels(stack, section.pairs('labels')),
  };
}

/**
 * Returns the `driver_opts` of a Compose network that weft supports. Warns about other options of
 * Docker, and reports an error for an invalid option of weft.
 */
function supportedOptions(
  network: Section,
  options: NetworkRequest['Options'],
): NetworkRequest['Options'] {
  const supported: Record<string, string> = {};
  const expected = `expected one of ${NETWORK_OPTIONS.join(', ')}`;
  const lowered = Object.fromEntries(
    Object.entries(options).map(([name, value]) => [name.toLowerCase(), value]),
  );
  for (const [given, value] of Object.entries(options)) {
    const name = given.toLowerCase();
    const shown = JSON.stringify(value);
    const warn = (message: string) => network.warn(['driver_opts', given], message);
    const problem = networkOptionProblem(name, value, lowered);
    if (problem !== undefined) {
      network.fail('driver_opts', `${given} is ${shown}: ${problem}`);
    } else if (name === ENCRYPTED_OPTION && !ENCRYPTED_VALUES.includes(value)) {
      warn(`is ${shown}, but any value turns encryption on: remove the option to turn it off`);
      supported[name] = 'true';
    } else if (NETWORK_OPTIONS.includes(name)) {
      supported[name] = value;
    } else if (isMistypedOption(name)) {
      network.fail('driver_opts', `${given} is not supported: ${expected}`);
    } else {
      warn(
        `is not honoured: ${name === MTU_OPTION ? 'weft discovers the MTU of each path' : expected}`,
      );
    }
  }
  return supported;
}

function skipIf(section: Section, key: string, text: string): void {
  if (textOf(section.node.entries.get(key)) === text) section.skip(key);
}

/** Returns the names under which a service lists its networks, or `default` without any. */
export function networksOf(service: Section): string[] {
  const value = service.node.entries.get('networks');
  const names = value?.kind === 'map' ? [...value.entries.keys()] : [];
  return names.length === 0 ? [DEFAULT_NETWORK] : names;
}

/**
 * Converts a Compose service's `networks` to network attachments, sorted by name. Adds the
 * service's name in the Compose file as an alias on each overlay.
 */
export function convertAttachments(
  service: Section,
  name: string,
  networks: Networks,
): NetworkAttachment[] {
  const sections = new Map(service.named('networks'));
  return networksOf(service)
    .flatMap((key): NetworkAttachment[] => {
      const section = sections.get(key);
      const target = networks.names.get(key);
      if (target === undefined) {
        section?.failWhole(`there is no network ${key} at the top level`);
        return [];
      }
      if (findPredefined(target) !== undefined) {
        if (section?.has('aliases'))
          section.ignore('aliases', `the network ${target} has no names`);
        return [{ Target: target }];
      }
      const aliases = new Set([...(section?.texts('aliases') ?? []), name]);
      const options = section?.pairs('driver_opts') ?? {};
      return [{ Target: target, Aliases: [...aliases], ...present({ DriverOpts: options }) }];
    })
    .sort((a, b) => (a.Target < b.Target ? -1 : 1));
}
