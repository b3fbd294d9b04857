import { formatIp, parseIp } from '../../../../core/net/ip.ts';
import type { Labels } from '../../../../protocol/docker/docker-api.ts';
import {
  type PortRange,
  portRange,
  sizeOf,
  tooManyPorts,
} from '../../../../protocol/docker/port-form.ts';
import {
  formatPortRestrictions,
  formatRestriction,
  isRestricted,
  isSameMapping,
  joinRestrictions,
  PORTS_MAX,
  type PortRestriction,
  type PortRestrictions,
  PUBLISH_LABEL,
  restrictionKey,
  storedRestrictions,
  toRestriction,
} from '../../../../protocol/options/port-restrictions.ts';
import type { Port } from '../api-objects.ts';
import type { Section } from '../section.ts';

/**
 * Map from each ingress port of a stack, such as `80/tcp`, to the entry of `ports` that publishes
 * the port. The map is BOUNDED by PORTS_MAX per service.
 */
export type PortHolders = Map<string, Section>;

/** Extension fields of an entry of `ports`, which equal `from=` and `on=` of `--publish`. */
export const FROM_KEY = 'x-weft-from';
export const ON_KEY = 'x-weft-on';

export interface ConvertedPorts {
  readonly ports: Port[];
  /** Service label with the restrictions of the ports. Empty if `ports` restricts none. */
  readonly labels: Labels;
}

/** Entry of `ports`, before the expansion of its range. */
interface PortEntry {
  readonly section: Section;
  readonly port: Port;
  readonly published: PortRange | undefined;
  readonly restriction: PortRestriction;
}

/**
 * Converts a Compose service's `ports` to published ports, sorted by port number. Expands a range
 * into single ports.
 *
 * @param holders - Ingress ports of the earlier services. Receives the ports of this service.
 * @param labels - Labels under `deploy.labels`.
 */
export function convertPorts(
  service: Section,
  holders: PortHolders,
  labels: Labels,
): ConvertedPorts {
  const entries = service.sections('ports').flatMap(readEntry);
  const count = entries.reduce(
    (sum, { published }) => sum + (published ? sizeOf(published) : 1),
    0,
  );
  if (count > PORTS_MAX) {
    service.fail('ports', `has ${tooManyPorts(count)}`);
    return { ports: [], labels: {} };
  }
  const ports: Port[] = [];
  const restrictions = new Map<string, PortRestriction>(); // The map is BOUNDED by PORTS_MAX.
  for (const entry of entries) {
    for (const port of expand(entry)) {
      const key = restrictionKey(port);
      const earlier = restrictions.get(key);
      const joined = joinRestrictions(earlier, entry.restriction);
      restrictions.set(key, joined ?? entry.restriction);
      // `127.0.0.1:80:80` and `[::1]:80:80` are one port with two addresses.
      if (joined !== undefined && ports.some((other) => isSameMapping(other, port))) continue;
      ports.push(port);
      if (port.PublishMode === 'ingress' && port.PublishedPort) claim(port, entry.section, holders);
      else if (
        earlier !== undefined &&
        formatRestriction(earlier) !== formatRestriction(entry.restriction)
      ) {
        entry.section.failWhole(
          `port ${key} has two restrictions: expected the same for both entries`,
        );
      }
    }
  }
  return { ports: ports.sort(comparePorts), labels: labelOf(service, restrictions, labels) };
}

function expand({ port, published }: PortEntry): Port[] {
  if (published === undefined) return [port];
  return Array.from({ length: sizeOf(published) }, (_, index) => ({
    ...port,
    PublishedPort: published.first + index,
  }));
}

/**
 * Builds the label with a service's restrictions. A file for `docker stack deploy` also has the
 * label in `deploy.labels`, which must then agree with `ports`.
 */
function labelOf(service: Section, restrictions: PortRestrictions, labels: Labels): Labels {
  const text = formatPortRestrictions(restrictions);
  if (text === '') return {};
  if (labels[PUBLISH_LABEL] === undefined) return { [PUBLISH_LABEL]: text };
  const given = storedRestrictions({ Labels: labels });
  const agreed = new Map([...given].filter(([key]) => isRestricted(restrictions.get(key))));
  if (formatPortRestrictions(agreed) !== text) {
    service.fail(
      'ports',
      `contradicts the label ${PUBLISH_LABEL} in deploy.labels: expected ${JSON.stringify(text)} in the label`,
    );
  }
  return {};
}

/** Orders ports by target port, published port and protocol. */
export function comparePorts(a: Port, b: Port): number {
  return (
    a.TargetPort - b.TargetPort ||
    (a.PublishedPort ?? 0) - (b.PublishedPort ?? 0) ||
    (a.Protocol < b.Protocol ? -1 : 1)
  );
}

function readEntry(section: Section): PortEntry[] {
  const name = section.text('name');
  const protocol = section.choice('protocol', ['tcp', 'udp'], 'any-case') ?? 'tcp';
  const mode = section.choice('mode', ['ingress', 'host'], 'any-case') ?? 'ingress';
  const target = section.integer('target', 1, 65_535);
  const text = section.text('published') ?? '';
  const published = portRange(text);
  const restriction = readRestriction(section);
  if (text !== '' && text !== '0' && published === undefined) {
    section.fail('published', `${JSON.stringify(text)} is not a port or range`);
  }
  if (target === undefined) {
    if (!section.has('target')) section.fail('target', 'is missing: expected a port');
    return [];
  }
  const port = {
    ...(name === undefined ? {} : { Name: name }),
    Protocol: protocol,
    TargetPort: target,
    PublishMode: mode,
  };
  return [{ section, port, published, restriction }];
}

function readRestriction(section: Section): PortRestriction {
  const [from = [], on = []] = [FROM_KEY, ON_KEY].map((key) => {
    const values = section.parsedList(key, (texts) =>
      key === FROM_KEY ? toRestriction(texts, []).from : toRestriction([], texts).on,
    );
    const given = section.node.entries.get(key);
    if (
      given !== undefined &&
      (!section.has(key) || (given.kind === 'list' && given.items.length === 0))
    ) {
      section.fail(key, 'is empty: expected a value, or any');
    }
    return values;
  });
  const bound = section
    .parsedItems('host_ip', (text) => {
      // An unset variable must not open the port on every address.
      if (text === '')
        throw new RangeError('the address is empty: expected one, or 0.0.0.0 for all');
      return toRestriction([], [formatIp(parseIp(text.replace(/^\[(.*)\]$/, '$1')))]).on;
    })
    .flat();
  if (bound.length > 0 && on.length > 0) {
    section.fail(ON_KEY, `contradicts host_ip: expected the address in ${ON_KEY} instead`);
  }
  return { from, on: [...new Set([...on, ...bound])].sort() };
}

/** Records the entry that publishes an ingress port. Reports an error if another entry does so. */
function claim({ PublishedPort, Protocol }: Port, entry: Section, holders: PortHolders): void {
  const name = `${PublishedPort}/${Protocol}`;
  const holder = holders.get(name);
  if (holder === undefined) {
    holders.set(name, entry);
    return;
  }
  const { file, line } = holder.node.place;
  const [, service] = holder.path;
  entry.failWhole(
    service === entry.path[1]
      ? `${name} is published at ${file}:${line} as well: expected each port once, or "ports: !override" to replace the ports of an earlier file`
      : `${name} is published by the service ${service} as well, at ${file}:${line}`,
  );
}
