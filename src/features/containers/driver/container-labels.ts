import {
  accessLabelsOf,
  emptyAccessLabels,
  invalidAccessLabel,
  misdirectedDenial,
  misnamedAccessLabel,
  protectiveNameOf,
} from '../../../protocol/options/access-labels.ts';
import {
  NETWORK_LABEL,
  PORT_LABEL,
  SERVICE_LABEL,
  WEIGHT_LABEL,
  WEIGHT_MAX,
} from '../../../protocol/options/discovery-labels.ts';
import type { PortAssignment } from '../../../protocol/session-protocol.ts';

/** Service membership that a container declares with its `weft.*` labels. */
export interface DiscoveredMembership {
  /** Service name from the label `weft.service`. */
  readonly service: string;
  /** Cluster network from the label `weft.network`. Without the label, the agent infers it. */
  readonly network?: string;
  /** Ports from the label `weft.port`. An unpublished port has a `publishedPort` of 0. */
  readonly ports: readonly PortAssignment[];
  /** Load-balancing weight from the label `weft.weight`. */
  readonly weight?: number;
  /** Labels for traffic rules and port restrictions, such as `weft.allow-from`. Absent if none. */
  readonly access?: Readonly<Record<string, string>>;
}

/** Result of parsing a container's `weft.*` labels: a service membership or an error message. */
export type ReadLabels =
  | { readonly membership: DiscoveredMembership }
  /** Error message that names the invalid container label, its value and the expected format. */
  | { readonly problem: string };

/** Pattern of service and network names: a DNS label, as the manager requires. */
const NAME = /^[a-zA-Z0-9](?:[a-zA-Z0-9_-]{0,61}[a-zA-Z0-9])?$/;
const PORT = /^(?:([0-9]{1,5}):)?([0-9]{1,5})(?:\/(tcp|udp))?$/;
const WEIGHT = /^[0-9]{1,5}$/;
const PORT_MAX = 65_535;
/** Maximum number of ports in a container's `weft.port` label. */
const PORTS_MAX = 64;
/** Maximum length of a label value in an error message. */
const SHOWN_CHARS_MAX = 80;

/** Checks whether a label asks weft for a service, or for its protection. */
export function isRequestLabel(name: string): boolean {
  return name === SERVICE_LABEL || (/weft/i.test(name) && protectiveNameOf(name) !== undefined);
}

/**
 * Parses the `weft.*` labels of a container. Ignores unknown labels, because other components may
 * use them, unless they resemble a protective setting.
 *
 * @param stored - Access labels that are in effect. These values keep their meaning.
 * @returns undefined if no label asks for a service or its protection
 */
export function readContainerLabels(
  labels: Readonly<Record<string, string>>,
  stored: Readonly<Record<string, string>> = {},
): ReadLabels | undefined {
  const request = Object.keys(labels).find(isRequestLabel);
  if (request === undefined) return undefined;
  const port = labelOf(labels, PORT_LABEL);
  const ports = port === undefined ? [] : readPorts(port);
  const wrong =
    misnamedAccessLabel(labels) ??
    invalidAccessLabel(labels, stored) ??
    misdirectedDenial(ports ?? [], labels, stored) ??
    emptyAccessLabels(labels, stored)[0];
  if (wrong !== undefined) {
    return { problem: `Invalid label ${wrong.name.slice(0, SHOWN_CHARS_MAX)}: ${wrong.reason}` };
  }
  const service = labelOf(labels, SERVICE_LABEL);
  if (service === undefined) {
    return problem(request, labels[request] ?? '', `${SERVICE_LABEL} as well`);
  }
  const network = labelOf(labels, NETWORK_LABEL);
  const weight = labelOf(labels, WEIGHT_LABEL);
  for (const [label, value] of [
    [SERVICE_LABEL, service],
    [NETWORK_LABEL, network],
  ] as const) {
    if (value === undefined || NAME.test(value)) continue;
    return problem(label, value, 'a name of 1 to 63 letters, digits, "-" and "_"');
  }
  if (port !== undefined && ports === undefined) {
    return problem(
      PORT_LABEL,
      port,
      `[PUBLISHED:]TARGET[/tcp|/udp], up to ${PORTS_MAX} of them with commas between, each published port once`,
    );
  }
  if (weight !== undefined && !(WEIGHT.test(weight) && Number(weight) <= WEIGHT_MAX)) {
    return problem(WEIGHT_LABEL, weight, `a whole number from 0 to ${WEIGHT_MAX}`);
  }
  const access = accessLabelsOf(labels);
  return {
    membership: {
      service,
      ...(network === undefined ? {} : { network }),
      ports: ports ?? [],
      ...(weight === undefined ? {} : { weight: Number(weight) }),
      ...(Object.keys(access).length === 0 ? {} : { access }),
    },
  };
}

function labelOf(labels: Readonly<Record<string, string>>, label: string): string | undefined {
  return Object.hasOwn(labels, label) ? labels[label]?.trim() : undefined;
}

/** Returns undefined if a port is invalid or published twice, or if there are too many. */
function readPorts(text: string): readonly PortAssignment[] | undefined {
  const ports: PortAssignment[] = [];
  const published = new Set<string>();
  const parts = text.split(',');
  if (parts.length > PORTS_MAX) return undefined;
  for (const part of parts) {
    const port = readPort(part.trim());
    if (port === undefined) return undefined;
    const name = `${port.publishedPort}/${port.protocol}`;
    if (port.publishedPort > 0 && published.has(name)) return undefined;
    published.add(name);
    ports.push(port);
  }
  return ports;
}

function readPort(text: string): PortAssignment | undefined {
  const [, published, target, protocol] = PORT.exec(text) ?? [];
  if (target === undefined || !isPort(target)) return undefined;
  if (published !== undefined && !isPort(published)) return undefined;
  return {
    protocol: protocol === 'udp' ? 'udp' : 'tcp',
    targetPort: Number(target),
    publishedPort: Number(published ?? 0),
  };
}

function isPort(digits: string): boolean {
  return Number(digits) >= 1 && Number(digits) <= PORT_MAX;
}

function problem(label: string, value: string, expected: string): ReadLabels {
  const shown = value.length > SHOWN_CHARS_MAX ? `${value.slice(0, SHOWN_CHARS_MAX)}…` : value;
  return {
    problem: `Cannot use ${JSON.stringify(shown)} as the label ${label}: expected ${expected}`,
  };
}
