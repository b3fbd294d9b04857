import type { Port } from './api-objects.ts';
import { PORTS_MAX, type PortRange, portRange, sizeOf, tooManyPorts } from './port-form.ts';
import type { Section } from './section.ts';
import { textOf } from './tree.ts';

/**
 * Map from each ingress port of a stack, such as `80/tcp`, to the entry of `ports` that publishes
 * the port. The map is BOUNDED by PORTS_MAX per service.
 */
export type PortHolders = Map<string, Section>;

/** Values of `host_ip` that mean all addresses of a host. */
const ALL_ADDRESSES: ReadonlySet<string> = new Set(['0.0.0.0', '::', '']);

/** Entry of `ports`, before the expansion of its range. */
interface PortEntry {
  readonly section: Section;
  readonly port: Port;
  readonly published: PortRange | undefined;
}

/**
 * Converts a Compose service's `ports` to published ports, sorted by port number. Expands a range
 * into single ports.
 *
 * @param holders - Ingress ports of the earlier services. Receives the ports of this service.
 */
export function convertPorts(service: Section, holders: PortHolders): Port[] {
  const entries = service.sections('ports').flatMap(readEntry);
  const count = entries.reduce(
    (sum, { published }) => sum + (published ? sizeOf(published) : 1),
    0,
  );
  if (count > PORTS_MAX) {
    service.fail('ports', `has ${tooManyPorts(count)}`);
    return [];
  }
  return entries
    .flatMap(({ section, port, published }) => {
      if (published === undefined) return [port];
      const ports = Array.from({ length: sizeOf(published) }, (_, index) => ({
        ...port,
        PublishedPort: published.first + index,
      }));
      if (port.PublishMode === 'ingress') for (const each of ports) claim(each, section, holders);
      return ports;
    })
    .sort(comparePorts);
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
  if (ALL_ADDRESSES.has(textOf(section.node.entries.get('host_ip')) ?? '')) section.skip('host_ip');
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
  return [{ section, port, published }];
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
