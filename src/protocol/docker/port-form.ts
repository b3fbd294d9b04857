import { PORTS_MAX } from '../options/port-restrictions.ts';

const PORT_MAX = 65_535;
const PROTOCOLS: readonly string[] = ['tcp', 'udp', 'sctp'];
const SHORT_FORM = /^(?:(?:\[([^\]]+)\]|([^:]*)):)?(?:([\d-]*):)?(\d+(?:-\d+)?)(?:\/([a-z]+))?$/i;
const EXPECTED = 'expected [[address:]published:]target[/protocol], such as 8080:80';

/** Published port in Compose's long syntax. */
export interface LongPort {
  readonly hostIp?: string;
  /** Published port or port range. Absent if the manager chooses the port. */
  readonly published?: string;
  readonly target: number;
  readonly protocol: string;
}

/** Range of ports. Both bounds are inclusive. */
export interface PortRange {
  readonly first: number;
  readonly last: number;
}

/** Parses `8080` or `8000-8010`. Returns undefined for anything invalid. */
export function portRange(text: string): PortRange | undefined {
  const [, first, last = first] = /^(\d{1,5})(?:-(\d{1,5}))?$/.exec(text) ?? [];
  const range = { first: Number(first ?? 0), last: Number(last ?? 0) };
  return range.first >= 1 && range.last <= PORT_MAX && range.first <= range.last
    ? range
    : undefined;
}

export function sizeOf({ first, last }: PortRange): number {
  return last - first + 1;
}

/** Returns the end of the error message for a service with too many ports. */
export function tooManyPorts(count: number): string {
  return `${count} ports: expected ${PORTS_MAX} at most for a service`;
}

/**
 * Parses the short syntax of `ports` (docker/go-connections `nat.ParsePortSpec`). Examples: `80`,
 * `8080:80`, `127.0.0.1:8080:80/udp`, `8000-8010:80-90`.
 *
 * @returns one entry per target port, or an error message
 */
export function parseShortPort(text: string): LongPort[] | string {
  const match = splitShortPort(text);
  if (match === undefined) return `${JSON.stringify(text)} is not a port: ${EXPECTED}`;
  const { hostIp, target, protocol } = match;
  const published = match.published === '0' ? '' : match.published;
  const targets = portRange(target);
  if (targets === undefined) {
    return `${JSON.stringify(target)} is not a port or range: expected 1 to ${PORT_MAX}`;
  }
  if (!PROTOCOLS.includes(protocol)) {
    return `${JSON.stringify(protocol)} is not a protocol: expected tcp or udp`;
  }
  const sources = published === '' ? undefined : portRange(published);
  if (published !== '' && sources === undefined) {
    return `${JSON.stringify(published)} is not a port or range: expected 1 to ${PORT_MAX}`;
  }
  const count = sizeOf(targets);
  const largest = Math.max(count, sizeOf(sources ?? targets));
  if (largest > PORTS_MAX) return `${JSON.stringify(text)} has ${tooManyPorts(largest)}`;
  if (sources !== undefined && count > 1 && sizeOf(sources) !== count) {
    return `${JSON.stringify(text)}: expected as many published ports as target ports`;
  }
  return Array.from({ length: count }, (_, index) => ({
    ...(hostIp === undefined ? {} : { hostIp }),
    ...(sources === undefined
      ? {}
      : { published: count === 1 ? published : String(sources.first + index) }),
    target: targets.first + index,
    protocol,
  }));
}

function splitShortPort(text: string) {
  const [, bracketed, first, second, target, protocol = 'tcp'] = SHORT_FORM.exec(text) ?? [];
  if (target === undefined) return undefined;
  // The first field is the published port in `8080:80`, but the address in `127.0.0.1:8080:80`.
  const hasAddress = bracketed !== undefined || second !== undefined;
  const hostIp = hasAddress ? (bracketed ?? first) : undefined;
  const published = (hasAddress ? second : first) ?? '';
  return { hostIp, published, target, protocol: protocol.toLowerCase() };
}
