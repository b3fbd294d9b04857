import type { PortAssignment } from '../manager/protocol/session-protocol.ts';

/** What labels of a container say about the service that it is part of. */
export interface DiscoveredMembership {
  /** Of `weft.service`. */
  readonly service: string;
  /** Of `weft.network`: the name of a network of the cluster; absent: it follows from the rest. */
  readonly network?: string;
  /** Of `weft.port`; `publishedPort` is 0 where a port is not published. */
  readonly ports: readonly PortAssignment[];
  /** Of `weft.weight`. */
  readonly weight?: number;
}

/** The labels as they were read: what they say, or why they cannot be followed. */
export type ReadLabels =
  | { readonly membership: DiscoveredMembership }
  /** A sentence that names the label, what it says and what was expected. */
  | { readonly problem: string };

/** The label that joins a container to a service; the others mean nothing without it. */
export const SERVICE_LABEL = 'weft.service';
const NETWORK_LABEL = 'weft.network';
const PORT_LABEL = 'weft.port';
const WEIGHT_LABEL = 'weft.weight';

/** As the manager has it for names of services and networks: a DNS label. */
const NAME = /^[a-zA-Z0-9](?:[a-zA-Z0-9_-]{0,61}[a-zA-Z0-9])?$/;
const PORT = /^(?:([0-9]{1,5}):)?([0-9]{1,5})(?:\/(tcp|udp))?$/;
const WEIGHT = /^[0-9]{1,5}$/;
const PORT_MAX = 65_535;
const WEIGHT_MAX = 65_535;
/** Ports of one container. */
const PORTS_MAX = 64;
/** Of a value that is shown in a message. */
const SHOWN_CHARS_MAX = 80;

/**
 * Reads the labels of a container. Labels of weft that have no meaning are left alone: other parts may
 * have one for them.
 *
 * @returns undefined if no label names a service
 */
export function readContainerLabels(
  labels: Readonly<Record<string, string>>,
): ReadLabels | undefined {
  const service = labelOf(labels, SERVICE_LABEL);
  if (service === undefined) return undefined;
  const network = labelOf(labels, NETWORK_LABEL);
  const port = labelOf(labels, PORT_LABEL);
  const weight = labelOf(labels, WEIGHT_LABEL);
  for (const [label, value] of [
    [SERVICE_LABEL, service],
    [NETWORK_LABEL, network],
  ] as const) {
    if (value === undefined || NAME.test(value)) continue;
    return problem(label, value, 'a name of 1 to 63 letters, digits, "-" and "_"');
  }
  const ports = port === undefined ? [] : readPorts(port);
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
  return {
    membership: {
      service,
      ...(network === undefined ? {} : { network }),
      ports: ports ?? [],
      ...(weight === undefined ? {} : { weight: Number(weight) }),
    },
  };
}

function labelOf(labels: Readonly<Record<string, string>>, label: string): string | undefined {
  return Object.hasOwn(labels, label) ? labels[label]?.trim() : undefined;
}

/** @returns undefined if one of them is none, or a port is published twice */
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
