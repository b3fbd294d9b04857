// Restrictions of published ports. A service label stores them, because Docker's clients drop the
// fields of a port that they do not know.

import { formatIpCidr, hostBitsOf, ipBits, parseIpCidr } from '../../core/net/cidr.ts';
import { formatIp, isIpAddress, parseIp } from '../../core/net/ip.ts';
import { formatPortRange, portRanges } from '../../core/net/port-ranges.ts';

/** Service label with entries such as `8080/tcp,from=10.0.0.0/8,on=eth1`, separated by spaces. */
export const PUBLISH_LABEL = 'weft.publish';

/** Clients that may use a published port. A client must match both lists. */
export interface PortRestriction {
  /** Addresses and subnets of the clients. Empty for all clients. */
  readonly from: readonly string[];
  /** Interfaces on which packets arrive, and addresses that clients call. Empty for all. */
  readonly on: readonly string[];
}

/** Restrictions by {@link restrictionKey}. The map is BOUNDED by PORTS_MAX. */
export type PortRestrictions = ReadonlyMap<string, PortRestriction>;

/** Published port in any client's spelling. */
export interface KeyedPort {
  readonly Protocol?: string;
  readonly TargetPort?: number;
  readonly PublishedPort?: number;
  readonly PublishMode?: string;
}

/** Parts of a service spec that define its restricted ports. */
export interface PublishingSpec {
  readonly Labels?: Readonly<Record<string, string>> | undefined;
  readonly EndpointSpec?: { readonly Ports?: readonly KeyedPort[] | undefined } | undefined;
}

/** Maximum number of published ports of a service, and so of its restricted ports. */
export const PORTS_MAX = 1_000;
const VALUES_MAX = 256;
const PORT_MAX = 65_535;
const ANY = 'any';
/** Pattern of interface names: at most IFNAMSIZ - 1 characters, none with a meaning in nft(8). */
const INTERFACE = /^\w[\w.-]{0,14}$/;
/** Pattern of the interfaces that come and go with tasks, containers and virtual machines. */
const GUEST_INTERFACE = /^(?:weft|veth|cali|lxc|tap|vnet)/;
export const INTERFACES_MAX = 256;
const PORTS = /^(0:)?(\d{1,5})(?:-(\d{1,5}))?(?:\/(tcp|udp))?$/;

/** Returns `8080/tcp`, or `0:80/tcp` for a port whose published number weft chooses. */
export function restrictionKey({ Protocol, TargetPort, PublishedPort }: KeyedPort): string {
  return `${PublishedPort || `0:${TargetPort}`}/${Protocol || 'tcp'}`;
}

/** Checks whether two ports have the same numbers, protocol and mode. */
export function isSameMapping(a: KeyedPort, b: KeyedPort): boolean {
  return (
    restrictionKey(a) === restrictionKey(b) &&
    a.TargetPort === b.TargetPort &&
    (a.PublishMode || 'ingress') === (b.PublishMode || 'ingress')
  );
}

export function isRestricted(
  restriction: PortRestriction | undefined,
): restriction is PortRestriction {
  return restriction !== undefined && restriction.from.length + restriction.on.length > 0;
}

/** Returns the values in canonical spelling and order. Throws a RangeError for an invalid one. */
export function toRestriction(from: readonly string[], on: readonly string[]): PortRestriction {
  return { from: readValues('from', from, readClients), on: readValues('on', on, readPlace) };
}

function readValues(field: string, texts: readonly string[], read: (text: string) => string) {
  const values = [...new Set(texts.map((text) => read(text.replace(/^\[(.*)\]$/, '$1'))))].sort();
  if (values.length > VALUES_MAX) {
    throw new RangeError(
      `Cannot use ${values.length} values of ${field}: expected ${VALUES_MAX} at most`,
    );
  }
  if (!values.includes(ANY)) return values;
  if (values.length === 1) return [];
  throw new RangeError(`Cannot use ${field}=any beside other values: expected "any" alone`);
}

function readClients(text: string): string {
  if (text === ANY) return ANY;
  const [address = ''] = text.split('/');
  if (!isIpAddress(address)) {
    throw new RangeError(
      `Cannot use from=${JSON.stringify(text)}: expected an address, a subnet such as 10.0.0.0/8, or any`,
    );
  }
  if (address === text) return formatIp(parseIp(text));
  const subnet = parseIpCidr(text);
  return hostBitsOf(subnet) === 0 ? formatIp(subnet.address) : formatIpCidr(subnet);
}

function readPlace(text: string): string {
  if (isIpAddress(text)) return ipBits(parseIp(text)) === 0n ? ANY : formatIp(parseIp(text));
  if (isInterfaceName(text)) return text;
  throw new RangeError(
    `Cannot use on=${JSON.stringify(text)}: expected an interface such as eth1, an address of the host, or any`,
  );
}

export function isInterfaceName(text: string): boolean {
  return INTERFACE.test(text) && !/^[\d.]+$/.test(text);
}

/** Checks for an interface that nodes do not report, because each report changes the cluster state. */
export function isGuestInterface(name: string): boolean {
  return GUEST_INTERFACE.test(name);
}

/**
 * Joins two restrictions of one port, such as those of `127.0.0.1:80:80` and `[::1]:80:80`.
 *
 * @returns undefined if no single restriction admits exactly the clients of both
 */
export function joinRestrictions(
  a: PortRestriction | undefined,
  b: PortRestriction | undefined,
): PortRestriction | undefined {
  if (!isRestricted(a) || !isRestricted(b)) return undefined;
  const differing = (['from', 'on'] as const).filter((field) => `${a[field]}` !== `${b[field]}`);
  if (differing.length > 1) return undefined;
  if (differing.some((field) => a[field].length === 0 || b[field].length === 0)) return undefined;
  return toRestriction([...a.from, ...b.from], [...a.on, ...b.on]);
}

/** Formats a restriction as fields of `--publish`, such as `from=10.0.0.0/8,on=eth1`. */
export function formatRestriction({ from, on }: PortRestriction): string {
  return [...from.map((one) => `from=${one}`), ...on.map((one) => `on=${one}`)].join(',');
}

/** Parses {@link PUBLISH_LABEL}. Throws a RangeError for an invalid entry or a repeated port. */
export function parsePortRestrictions(text: string): PortRestrictions {
  const restrictions = new Map<string, PortRestriction>();
  for (const entry of text.split(/\s+/).filter(Boolean)) {
    const [ports = '', ...fields] = entry.split(',');
    const values = (name: string): string[] =>
      fields.flatMap((field) => (field.startsWith(name) ? [field.slice(name.length)] : []));
    const [from, on] = [values('from='), values('on=')];
    const keys = keysOf(ports);
    if (keys.length === 0 || fields.length === 0 || from.length + on.length < fields.length) {
      throw new RangeError(
        `Cannot read ${JSON.stringify(entry)}: expected a published port with from= or on=, such as 8080/tcp,from=10.0.0.0/8,on=eth1`,
      );
    }
    const restriction = toRestriction(from, on);
    for (const key of keys) {
      if (restrictions.has(key)) {
        throw new RangeError(`Cannot restrict port ${key} twice: expected one entry per port`);
      }
      restrictions.set(key, restriction);
    }
    if (restrictions.size > PORTS_MAX) {
      throw new RangeError(
        `Cannot restrict ${restrictions.size} ports: expected ${PORTS_MAX} at most`,
      );
    }
  }
  return new Map([...restrictions].filter(([, restriction]) => isRestricted(restriction)));
}

/** Lists the keys of a port or range, such as `8000-8010/udp`. Invalid text has no keys. */
function keysOf(text: string): string[] {
  const [, prefix = '', firstText, lastText = firstText, protocol = 'tcp'] = PORTS.exec(text) ?? [];
  const [first, last] = [Number(firstText), Number(lastText)];
  if (!(first >= 1 && last <= PORT_MAX)) return [];
  return Array.from({ length: last - first + 1 }, (_, at) => `${prefix}${first + at}/${protocol}`);
}

/** Formats the value of {@link PUBLISH_LABEL}. Consecutive ports become a range. */
export function formatPortRestrictions(restrictions: PortRestrictions): string {
  const entries = [...restrictions]
    .filter(([, restriction]) => isRestricted(restriction))
    .map(([key, restriction]) => {
      const [, prefix = '', port, , protocol] = PORTS.exec(key) ?? [];
      return { prefix, port: Number(port), rest: `/${protocol},${formatRestriction(restriction)}` };
    });
  return [...Map.groupBy(entries, ({ prefix, rest }) => prefix + rest).values()]
    .flatMap((group) =>
      portRanges(group.map(({ port }) => port)).map(
        (range) => `${group[0]?.prefix}${formatPortRange(range)}${group[0]?.rest}`,
      ),
    )
    .sort()
    .join(' ');
}

/** Returns the restrictions in a spec's label. An invalid label from an older version has none. */
export function storedRestrictions({ Labels }: PublishingSpec): PortRestrictions {
  try {
    return parsePortRestrictions(Labels?.[PUBLISH_LABEL] ?? '');
  } catch {
    return new Map();
  }
}

/** Returns a lookup by port. The port may already have the published number that weft chose. */
export function restrictionFinder(
  spec: PublishingSpec,
): (port: KeyedPort) => PortRestriction | undefined {
  const restrictions = storedRestrictions(spec);
  if (restrictions.size === 0) return () => undefined;
  const keys = new Set(spec.EndpointSpec?.Ports?.map(restrictionKey));
  return (port) => {
    const key = restrictionKey(port);
    return restrictions.get(keys.has(key) ? key : restrictionKey({ ...port, PublishedPort: 0 }));
  };
}
