import type { Labels } from '../../../protocol/docker/docker-api.ts';
import { dataNameProblem } from '../../../protocol/docker/namespace.ts';
import { NETWORK_OPTIONS, VNI_OPTION } from '../../../protocol/options/network-options.ts';
import { lostFields } from './lost-fields.ts';
import { ownLabels, type SwarmContent, type SwarmNetwork } from './swarm-objects.ts';

/** Network option with the VNI that Swarm allocated. weft allocates its own. */

/** Fields of a network that the import converts, or that only describe the network's state. */
const KNOWN_NETWORK_FIELDS: ReadonlySet<string> = new Set([
  ...['Name', 'Driver', 'EnableIPv6', 'Internal', 'Attachable', 'Ingress', 'Labels'],
  ...['Id', 'Created', 'Scope', 'Containers', 'Peers', 'Services', 'Status', 'EnableIPv4'],
]);

/** Checks whether a network is an overlay, the only kind that weft creates. */
export function isOverlay({ Driver }: SwarmNetwork): boolean {
  return Driver === 'overlay';
}

/** Returns the driver options of a network that apply to weft's network, too. */
export function portableOptions({ Options }: SwarmNetwork): Labels {
  return Object.fromEntries(
    Object.entries(Options ?? {}).filter(
      ([name]) => name !== VNI_OPTION && NETWORK_OPTIONS.includes(name.toLowerCase()),
    ),
  );
}

/** Lists the settings of a network that weft's network of the same name lacks. */
export function networkNotes(network: SwarmNetwork): string[] {
  const { Name, Driver, IPAM, Options, Ingress, Attachable } = network;
  if (Name === 'host' || Name === 'bridge') return [];
  if (!isOverlay(network)) {
    return [`is not converted: weft has no driver ${Driver}, so change the services that use it`];
  }
  const { Config, ...ipam } = IPAM ?? {};
  const unknown = Object.entries(network).filter(([name]) => !KNOWN_NETWORK_FIELDS.has(name));
  const lost = lostFields(
    { ...Object.fromEntries(unknown), IPAM: ipam, Options },
    {
      IPAM: { Driver: 'default' },
      Options: {
        ...(Ingress ? {} : portableOptions(network)),
        [VNI_OPTION]: Options?.[VNI_OPTION],
      },
    },
  );
  if (Ingress) return lost;
  const subnets = (Config ?? []).flatMap(({ Subnet }) => Subnet ?? []).join(', ');
  return [
    ...lost,
    ...(subnets === '' ? [] : [`gets other addresses than ${subnets}, which Swarm still uses`]),
    ...(Attachable ? ['is attachable: standalone containers on it do not move'] : []),
  ];
}

/** Lists the settings of a secret or config that the import does not convert, such as a driver. */
export function contentNotes({ Spec }: SwarmContent): string[] {
  const { Name, Labels, Data, Templating } = Spec;
  return lostFields(Spec, { Name, Labels, Data, Templating: { Name: Templating?.Name } });
}

/** Returns the path of a config's data, relative to the stack files. */
export function configPath({ ID, Spec: { Name } }: SwarmContent): string {
  return `configs/${dataNameProblem(Name) === undefined ? Name : `_${encodeURIComponent(ID)}`}`;
}

/** Returns the command that creates a network like a network of the Swarm. */
export function networkCommand(network: SwarmNetwork): string[] {
  return [
    ...['weft', 'network', 'create'],
    ...(network.Attachable ? ['--attachable'] : []),
    ...(network.Internal ? ['--internal'] : []),
    ...(network.EnableIPv6 ? ['--ipv6'] : []),
    ...pairFlags('--opt', portableOptions(network)),
    ...pairFlags('--label', ownLabels(network.Labels)),
    network.Name,
  ];
}

/** Returns the command that creates a secret or config from the file `path`. */
export function contentCommand(
  kind: 'secret' | 'config',
  { Spec: { Name, Labels, Templating } }: SwarmContent,
  path: string,
): string[] {
  return [
    ...['weft', kind, 'create'],
    ...(Templating?.Name ? ['--template-driver', Templating.Name] : []),
    ...pairFlags('--label', ownLabels(Labels)),
    ...[Name, path],
  ];
}

/** Returns one flag with the value `NAME=VALUE` for each pair. */
export function pairFlags(flag: string, pairs: Labels): string[] {
  return Object.entries(pairs).flatMap(([name, value]) => [flag, `${name}=${value}`]);
}
