import { InvalidArgumentError } from 'commander';
import type { PortConfig } from '../common/docker-types.ts';
import { PORT_MAX } from '../common/values.ts';

const SHORT_FORM = /^(?:(\d+)(?:-(\d+))?:)?(\d+)(?:-(\d+))?(?:\/(\w+))?$/;
const EXPECTED =
  'expected [published:]target[/tcp|udp] such as 8080:80, ' +
  'or target=80,published=8080,protocol=tcp,mode=ingress';

/**
 * Parses one `--publish` in Docker's short or long syntax. Without a published port, the cluster
 * assigns one.
 *
 * @returns one entry per port of a range
 * @throws {InvalidArgumentError} if the value is invalid
 */
export function publishedPorts(text: string): PortConfig[] {
  return /target=/i.test(text) || text.includes(',') ? [longForm(text)] : shortForm(text);
}

function shortForm(text: string): PortConfig[] {
  const match = SHORT_FORM.exec(text);
  if (match === null) {
    throw new InvalidArgumentError(
      /^[\d.]+:\d+:\d+|^\[/.test(text)
        ? 'a host address is not supported here: expected [published:]target[/tcp|udp]'
        : EXPECTED,
    );
  }
  const [, publishedFrom, publishedTo, targetFrom, targetTo, protocolText] = match;
  const protocol = toProtocol(protocolText ?? 'tcp');
  const targets = range(targetFrom, targetTo);
  const toConfig = (target: number, published = 0): PortConfig => ({
    Protocol: protocol,
    TargetPort: target,
    PublishedPort: published,
    PublishMode: 'ingress',
  });
  if (publishedFrom === undefined) return targets.map((target) => toConfig(target));
  const published = range(publishedFrom, publishedTo);
  if (targets.length > 1 && published.length !== targets.length) {
    throw new InvalidArgumentError(
      'expected as many published ports as target ports, or one target port',
    );
  }
  // Several published ports may map to one target port.
  return published.map((port, index) => toConfig(targets[index] ?? toPort(targetFrom), port));
}

function longForm(text: string): PortConfig {
  const fields = new Map<string, string>(); // The map is BOUNDED by the four field names.
  for (const field of text.split(',')) {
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
  const mode = fields.get('mode') ?? 'ingress';
  if (mode !== 'ingress' && mode !== 'host') {
    throw new InvalidArgumentError(
      `${JSON.stringify(mode)} is not a mode: expected ingress or host`,
    );
  }
  return {
    Protocol: toProtocol(fields.get('protocol') ?? 'tcp'),
    TargetPort: toPort(target),
    PublishedPort: published === undefined || published === '0' ? 0 : toPort(published),
    PublishMode: mode,
  };
}

function range(from: string | undefined, to: string | undefined): number[] {
  const first = toPort(from);
  const last = to === undefined ? first : toPort(to);
  if (last < first) {
    throw new InvalidArgumentError(`the range ${first}-${last} is empty: expected low-high`);
  }
  return Array.from({ length: last - first + 1 }, (_, index) => first + index);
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
  /**
   * True if the `--publish-rm` value is more than a bare port number. Only port mappings with the
   * same protocol and publish mode are then removed.
   */
  readonly isExact: boolean;
}

/**
 * Parses one `--publish-rm`, such as `80`, `53/udp` or `8080:80`. The published port is ignored.
 */
export function removedPorts(text: string): PortRemoval {
  return { ports: publishedPorts(text), isExact: /[/:=]/.test(text) };
}

/**
 * Adds and removes a service's published ports. An added port replaces only the mapping with the
 * same published port and protocol.
 */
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
        // Published port 0 means that the cluster assigns the port. Two port mappings with port 0
        // match only if their target ports are equal.
        (other.PublishedPort !== 0 || isSameTarget(other, port)),
    );
  const gone = new Set(removed.flatMap((removal) => findRemoved(current, removal)));
  const isSame = (a: PortConfig, b: PortConfig): boolean =>
    isSameTarget(a, b) && (a.PublishedPort ?? 0) === (b.PublishedPort ?? 0);
  // A port that is added again keeps its position. Another order would replace host-mode tasks.
  const kept = current.filter(
    (port) => added.some((other) => isSame(other, port)) || !(gone.has(port) || isReplaced(port)),
  );
  return [...kept, ...added.filter((port) => !kept.some((other) => isSame(other, port)))];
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

/** Consecutive published ports that map to one target port or to consecutive target ports. */
interface PortRange {
  readonly protocol: string;
  readonly published: number;
  readonly target: number;
  readonly length: number;
  /**
   * Increment of the target port across a range of published ports: 0 or 1. Undefined for a range
   * of one port.
   */
  readonly step: number | undefined;
}

/**
 * Formats the ports of one publish mode for a table, such as `*:8080->80/tcp` or
 * `*:8080-8082->80-82/tcp`.
 */
export function formatPorts(ports: readonly PortConfig[], mode: 'ingress' | 'host'): string {
  const ranges: PortRange[] = []; // The list is BOUNDED by the number of published ports.
  const chosen = ports
    .filter((port) => (port.PublishMode ?? 'ingress') === mode)
    .map(
      ({ Protocol: protocol = 'tcp', PublishedPort: published = 0, TargetPort: target = 0 }) => ({
        protocol,
        published,
        target,
      }),
    )
    .sort((a, b) => a.protocol.localeCompare(b.protocol) || a.published - b.published);
  for (const { protocol, published, target } of chosen) {
    const last = ranges.at(-1);
    const step = last === undefined ? undefined : target - lastTarget(last);
    if (
      last?.protocol === protocol &&
      published === last.published + last.length &&
      (step === 0 || step === 1) &&
      step === (last.step ?? step)
    ) {
      ranges[ranges.length - 1] = { ...last, length: last.length + 1, step };
    } else {
      ranges.push({ protocol, published, target, length: 1, step: undefined });
    }
  }
  return ranges
    .map((range) => {
      const published = formatRange(range.published, range.published + range.length - 1);
      return `*:${published}->${formatRange(range.target, lastTarget(range))}/${range.protocol}`;
    })
    .join(', ');
}

function lastTarget({ target, length, step = 0 }: PortRange): number {
  return target + (length - 1) * step;
}

function formatRange(first: number, last: number): string {
  return first === last ? `${first}` : `${first}-${last}`;
}
