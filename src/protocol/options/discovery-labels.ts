// Labels by which a container that weft has not started joins a service.

import type { OptionRow } from './option.ts';

export const SERVICE_LABEL = 'weft.service';
export const NETWORK_LABEL = 'weft.network';
export const PORT_LABEL = 'weft.port';
export const WEIGHT_LABEL = 'weft.weight';
export const LABELLED_LABEL = 'weft.labelled';

export const WEIGHT_MAX = 65_535;

export const DISCOVERY_OPTIONS: readonly OptionRow[] = [
  {
    label: SERVICE_LABEL,
    expected: 'a name',
    help: 'Make a discovered container a backend of this service; the next three labels need it',
    gate: undefined,
  },
  {
    label: NETWORK_LABEL,
    expected: 'a name',
    help: "Cluster network, unless it is the container's only weft network or the service's first",
    gate: undefined,
  },
  {
    label: PORT_LABEL,
    expected: 'a list of [PUBLISHED:]TARGET[/tcp|/udp]',
    help: 'Ports of the service',
    gate: undefined,
  },
  {
    label: WEIGHT_LABEL,
    expected: `0 to ${WEIGHT_MAX}`,
    default: '1',
    help: "Container's relative share of new flows",
    gate: undefined,
  },
];

export const LABELLED_OPTION: OptionRow = {
  label: LABELLED_LABEL,
  expected: '"true"',
  help: 'Mark of a service that weft has created for discovered containers',
  gate: undefined,
};
