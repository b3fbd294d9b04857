import { InvalidArgumentError } from 'commander';
import { tooManyPorts } from '../../protocol/docker/port-form.ts';
import {
  formatPortRestrictions,
  formatRestriction,
  isRestricted,
  isSameMapping,
  joinRestrictions,
  PORTS_MAX,
  type PortRestriction,
  PUBLISH_LABEL,
  type PublishingSpec,
  restrictionKey,
  storedRestrictions,
  toRestriction,
} from '../../protocol/options/port-restrictions.ts';
import { usageError } from '../common/cli-error.ts';
import type { PortConfig } from '../common/docker-types.ts';
import { type Pair, PORT_MAX, rangeChecked } from '../common/values.ts';

const SHORT_FORM = /^(?:(\d+)(?:-(\d+))?:)?(\d+)(?:-(\d+))?(?:\/(\w+))?$/;
/** Pattern of a host address before the ports of the short syntax. */
const ADDRESS = /^(\[[^\]]*\]|\d+\.[\d.]*):(?::|(?=.*:))(.*)$/;
const RESTRICTING_FIELD = /^(from|on)=(.*)$/i;
const EXPECTED =
  'expected [published:]target[/tcp|udp] such as 8080:80, an address before that such as 127.0.0.1:8080:80, ' +
  'or target=80,published=8080,protocol=tcp,mode=ingress';

export interface PortFlag extends PortConfig {
  /** Absent if the flag has no address, `from` or `on`. Empty for `from=any`. */
  readonly restriction?: PortRestriction;
}

/**
 * Parses one `--publish` in Docker's short or long syntax, with the optional fields `from` and
 * `on`, into one entry per port. Without a published port, the cluster assigns one.
 */
export function publishedPorts(text: string): PortFlag[] {
  return parsePorts(text, PORTS_MAX);
}

function parsePorts(text: string, countMax: number): PortFlag[] {
  const {
    from = [],
    on = [],
    rest = [],
  } = Object.groupBy(
    text.split(','),
    (field) => RESTRICTING_FIELD.exec(field)?.[1]?.toLowerCase() ?? 'rest',
  );
  const [first = '', ...others] = rest;
  const [, address, mapping = first] = ADDRESS.exec(first) ?? [];
  const ports = first.includes('=')
    ? [longForm(rest)]
    : withMode(shortForm(mapping, countMax), others);
  if (address === undefined && from.length + on.length === 0) return ports;
  if (address !== undefined && on.length > 0) {
    throw new InvalidArgumentError(
      `expected either the address or on=, such as ${mapping},on=${address},${on}`,
    );
  }
  const values = (fields: string[]) => fields.map((field) => field.slice(field.indexOf('=') + 1));
  const restriction = rangeChecked(
    () => toRestriction(values(from), address === undefined ? values(on) : [address]),
    'whole',
  );
  return ports.map((port) => ({ ...port, restriction }));
}

/** Applies the field `mode`, which may follow the short syntax. */
function withMode(ports: PortConfig[], fields: readonly string[]): PortConfig[] {
  const unknown = fields.find((field, index) => index > 0 || !/^mode=/i.test(field));
  if (unknown !== undefined) {
    throw new InvalidArgumentError(
      `${JSON.stringify(unknown)} is not a field of a port: expected mode=, from= or on= before each value`,
    );
  }
  const PublishMode = toMode(fields[0]?.slice('mode='.length).toLowerCase());
  return ports.map((port) => ({ ...port, PublishMode }));
}

function shortForm(text: string, countMax: number): PortConfig[] {
  const match = SHORT_FORM.exec(text);
  if (match === null) throw new InvalidArgumentError(EXPECTED);
  const [, publishedFrom, publishedTo, targetFrom, targetTo, protocolText] = match;
  const protocol = toProtocol(protocolText ?? 'tcp');
  const targets = range(targetFrom, targetTo, countMax);
  const toConfig = (target: number, published = 0): PortConfig => ({
    Protocol: protocol,
    TargetPort: target,
    PublishedPort: published,
    PublishMode: 'ingress',
  });
  if (publishedFrom === undefined) return targets.map((target) => toConfig(target));
  const published = range(publishedFrom, publishedTo, countMax);
  if (targets.length > 1 && published.length !== targets.length) {
    throw new InvalidArgumentError(
      'expected as many published ports as target ports, or one target port',
    );
  }
  // Several published ports may map to one target port.
  return published.map((port, index) => toConfig(targets[index] ?? toPort(targetFrom), port));
}

function longForm(given: readonly string[]): PortConfig {
  const fields = new Map<string, string>(); // The map is BOUNDED by the four field names.
  for (const field of given) {
    const [, key, value] =
      /^(target|published|protocol|mode)=(.*)$/.exec(field.toLowerCase()) ?? [];
    if (key === undefined || value === undefined || fields.has(key)) {
      throw new InvalidArgumentError(
        `${JSON.stringify(field)} is not a field of a port: ${EXPECTED}`,
      );
    }
    fields.set(key, value);
  }
  const target = fields.get('target');
  if (target === undefined) throw new InvalidArgumentError(`target is missing: ${EXPECTED}`);
  const published = fields.get('published');
  return {
    Protocol: toProtocol(fields.get('protocol') ?? 'tcp'),
    TargetPort: toPort(target),
    PublishedPort: published === undefined || published === '0' ? 0 : toPort(published),
    PublishMode: toMode(fields.get('mode')),
  };
}

function toMode(mode = 'ingress'): 'ingress' | 'host' {
  if (mode === 'ingress' || mode === 'host') return mode;
  throw new InvalidArgumentError(`${JSON.stringify(mode)} is not a mode: expected ingress or host`);
}

function range(from: string | undefined, to: string | undefined, countMax: number): number[] {
  const first = toPort(from);
  const last = to === undefined ? first : toPort(to);
  if (last < first) {
    throw new InvalidArgumentError(`the range ${first}-${last} is empty: expected low-high`);
  }
  const length = last - first + 1;
  if (length > countMax) {
    throw new InvalidArgumentError(`the range ${first}-${last} has ${tooManyPorts(length)}`);
  }
  return Array.from({ length }, (_, index) => first + index);
}

function toPort(text: string | undefined): number {
  const value = /^\d+$/.test(text ?? '') ? Number(text) : 0;
  if (value < 1 || value > PORT_MAX) {
    throw new InvalidArgumentError(
      `${text} is not a port: expected a number from 1 to ${PORT_MAX}`,
    );
  }
  return value;
}

/** Parses a protocol name case-insensitively, as Docker's client does. */
function toProtocol(text: string): 'tcp' | 'udp' {
  const protocol = text.toLowerCase();
  if (protocol === 'tcp' || protocol === 'udp') return protocol;
  throw new InvalidArgumentError(`${JSON.stringify(text)} is not a protocol: expected tcp or udp`);
}

/**
 * Parsed `--publish-rm`. A bare port number selects the TCP ingress mappings with that target port.
 * If none exists, the number selects every mapping with that target port.
 */
export interface PortRemoval {
  readonly ports: readonly PortConfig[];
  /** True for more than a bare number. Protocol and publish mode must then match too. */
  readonly isExact: boolean;
}

/** Parses `--publish-rm`, such as `80`, `53/udp` or `8080:80`. The published port is ignored. */
export function removedPorts(text: string): PortRemoval {
  return { ports: parsePorts(text, PORT_MAX), isExact: /[/:=]/.test(text) };
}

/** An added port replaces only the mapping with the same published port and protocol. */
export function changePorts(
  current: readonly PortConfig[],
  added: readonly PortConfig[],
  removed: readonly PortRemoval[],
): PortConfig[] {
  const isReplaced = (port: PortConfig): boolean =>
    added.some(
      (other) =>
        (other.Protocol ?? 'tcp') === (port.Protocol ?? 'tcp') &&
        (other.PublishedPort ?? 0) === (port.PublishedPort ?? 0) &&
        // With port 0, which the cluster assigns, the target ports must be equal too.
        (other.PublishedPort !== 0 || isSameTarget(other, port)),
    );
  const gone = new Set(removed.flatMap((removal) => findRemoved(current, removal)));
  // A port that is added again keeps its position. Another order would replace host-mode tasks.
  const kept = current.filter(
    (port) =>
      added.some((other) => isSameMapping(other, port)) || !(gone.has(port) || isReplaced(port)),
  );
  return [...kept, ...added.filter((port) => !kept.some((other) => isSameMapping(other, port)))];
}

/** Combines the flags for one port, such as `127.0.0.1:80:80` and `[::1]:80:80`. */
export function joinPorts(flags: readonly PortFlag[]): PortFlag[] {
  const ports: PortFlag[] = [];
  const places = new Map<string, number>(); // The map is BOUNDED by the flags.
  for (const port of flags) {
    const at = places.get(restrictionKey(port)) ?? ports.length;
    places.set(restrictionKey(port), at);
    const other = ports[at];
    if (other === undefined || !isRestricted(port.restriction ?? other.restriction)) {
      ports.push(port);
      continue;
    }
    const restriction = joinRestrictions(other.restriction, port.restriction);
    if (restriction === undefined || !isSameMapping(other, port)) {
      throw usageError(
        `Cannot publish port ${restrictionKey(port)} twice: expected one flag with all values of from and on`,
      );
    }
    ports[at] = { ...port, restriction };
  }
  if (ports.length > PORTS_MAX) throw usageError(`Cannot publish ${tooManyPorts(ports.length)}`);
  return ports;
}

/** Returns the port of a flag as the API expects it. */
export function withoutRestriction({ restriction: _, ...port }: PortFlag): PortConfig {
  return port;
}

/**
 * Returns the service label with the restrictions after a change of the ports. A port that is added
 * without `from`, `on` or an address keeps the restriction of its published number.
 *
 * @param ports - Ports of the service after the change.
 * @param labels - Labels from the same command line.
 * @returns no label if no restriction changes
 * @throws {CliError} if `labels` contradicts a port
 */
export function restrictionLabel(
  spec: PublishingSpec,
  ports: readonly PortConfig[],
  added: readonly PortFlag[],
  labels: readonly Pair[],
): Record<string, string> {
  const label = new Map(labels).get(PUBLISH_LABEL);
  if (label !== undefined) return extendLabel(label, added);
  const stored = storedRestrictions(spec);
  const before = formatPortRestrictions(stored);
  const given = new Map(added.map((port) => [restrictionKey(port), port.restriction]));
  const text = formatPortRestrictions(
    new Map(
      ports.flatMap((port) => {
        const key = restrictionKey(port);
        const restriction = given.get(key) ?? stored.get(key);
        return restriction === undefined ? [] : [[key, restriction]];
      }),
    ),
  );
  return text === before ? {} : { [PUBLISH_LABEL]: text };
}

/** Adds the restrictions of flags to a given label. Keeps every entry, so the manager checks them. */
function extendLabel(label: string, added: readonly PortFlag[]): Record<string, string> {
  const restrictions = new Map(storedRestrictions({ Labels: { [PUBLISH_LABEL]: label } }));
  // The manager judges a label that is empty or invalid.
  if (restrictions.size === 0 && added.every(({ restriction }) => !isRestricted(restriction)))
    return {};
  for (const { restriction, ...port } of added) {
    if (restriction === undefined) continue;
    const key = restrictionKey(port);
    const other = restrictions.get(key) ?? restriction;
    if (restrictions.size === 0 || formatRestriction(other) !== formatRestriction(restriction)) {
      throw usageError(
        `Cannot use the label ${PUBLISH_LABEL}=${label}: the flag for port ${key} contradicts it, expected one of them`,
      );
    }
    restrictions.set(key, restriction);
  }
  return { [PUBLISH_LABEL]: formatPortRestrictions(restrictions) };
}

function findRemoved(current: readonly PortConfig[], removal: PortRemoval): PortConfig[] {
  return removal.ports.flatMap((removed) => {
    const exact = current.filter((port) => isSameTarget(port, removed));
    if (exact.length > 0 || removal.isExact) return exact;
    return current.filter((port) => port.TargetPort === removed.TargetPort);
  });
}

function isSameTarget(a: PortConfig, b: PortConfig): boolean {
  return (
    a.TargetPort === b.TargetPort &&
    (a.Protocol ?? 'tcp') === (b.Protocol ?? 'tcp') &&
    (a.PublishMode ?? 'ingress') === (b.PublishMode ?? 'ingress')
  );
}
