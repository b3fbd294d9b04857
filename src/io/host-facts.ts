import { readFileSync } from 'node:fs';
import { arch, availableParallelism, cpus, platform, release, totalmem } from 'node:os';
import { operationFailed } from '../core/coded-error.ts';
import { cidrAround, formatIpCidr, isPrivate } from '../core/net/cidr.ts';
import { formatIp, isIpAddress, isLoopback, parseIp, parseIpv6 } from '../core/net/ip.ts';
import type { InterfaceState, KernelTables } from './routing/kernel-tables.ts';

/** Interface through which other nodes reach this host. */
export interface Underlay {
  readonly device: string;
  /** Address of the interface, and the source of this host's packets. */
  readonly address: string;
  /** Address that a router translates to `address`. Absent without NAT. */
  readonly outerAddress?: string;
  /** MTU of the interface, or the smallest MTU of its routes if that is lower. */
  readonly mtuBytes: number;
  /** True if no interface has the address any more. Name and MTU are the last known ones. */
  readonly isMissing?: true;
}

/** Returns the address at which other nodes reach an underlay. */
export function advertisedAddressOf({ address, outerAddress }: Underlay): string {
  return outerAddress ?? address;
}

/** Underlay address that this host has lost, with the rules for choosing a replacement. */
export interface LostUnderlay {
  readonly address: string;
  /** Preferred interface for a replacement underlay address. Empty if the interface is unknown. */
  readonly device: string;
  /**
   * True if a replacement underlay address may also come from the default route's interface. If no
   * interface is preferred and only one interface has an address, that interface also qualifies.
   */
  readonly anyDevice: boolean;
  /** Name of weft's own host interface (`weft0`), which is never chosen as the underlay. */
  readonly ignoredDevice: string;
  /** IP addresses that must not be chosen as the new underlay address. */
  readonly ignoredAddresses: ReadonlySet<string>;
}

/** Addresses that a host assigns itself when no DHCP server responds (RFC 3927). */
const LINK_LOCAL_PREFIX = '169.254.';

/** Interface that cannot be the underlay, because it is weft's own. A killed agent may leave it. */
const OWN_DEVICE = 'weft0';
const LOOPBACK_DEVICE = 'lo';
/** Names of all interfaces that weft creates. */
const OWN_DEVICES = /^(?:weft.*|wt[\da-f]{12})$/;
/** Names that the Docker Engine gives its bridges, which other hosts cannot reach. */
const DOCKER_BRIDGE = /^(?:docker0|docker_gwbridge|br-[\da-f]{12})$/;
/**
 * Maximum MTU of an underlay on the loopback interface, in bytes. Ethernet's MTU lets running tasks
 * keep their interfaces when the node moves to another address.
 */
const LOOPBACK_MTU_BYTES = 1_500;
/** Maximum number of routes per address family that {@link hostRoutes} lists one by one. */
const EXACT_ROUTES_MAX = 4_096;
/** Prefix length of the blocks that stand for further private routes, by address family. */
const SUMMARY_PREFIX = { 4: 16, 6: 20 } as const;

/**
 * Finds the interface through which other nodes reach this host. Prefers an interface's IPv4
 * address to its IPv6 address.
 *
 * @param wanted - Address or interface name. The default is the default route's interface, or else
 *   the only interface with an address, apart from the loopback and Docker's bridges.
 * @param refusal - Start of the error's message if the host lacks `wanted`.
 * @throws {Error} with the possible choices if no interface matches
 */
export async function findUnderlay(
  tables: KernelTables,
  wanted: string | undefined,
  refusal = `Cannot advertise ${JSON.stringify(wanted)}`,
): Promise<Underlay> {
  const interfaces = (await tables.interfaces()).filter(({ name }) => name !== OWN_DEVICE);
  if (wanted !== undefined) return await chooseWanted(tables, interfaces, wanted, refusal);
  const addressed = interfaces.filter(
    (link) => link.isUp && link.name !== LOOPBACK_DEVICE && addressOf(link) !== undefined,
  );
  const outward = addressed.filter(({ name }) => !DOCKER_BRIDGE.test(name));
  const chosen =
    (await withDefaultRoute(tables, 4, addressed)) ??
    (await withDefaultRoute(tables, 6, addressed)) ??
    (outward.length === 1 ? outward[0] : undefined) ??
    (addressed.length === 1 ? addressed[0] : undefined);
  if (chosen === undefined) {
    const known = addressed.map((link) => `${link.name} (${addressOf(link)})`).join(', ');
    throw operationFailed(
      `Cannot choose the address to advertise: there is no default route through an interface with an address; give --advertise-addr one of ${known || 'this host’s addresses (it has none yet)'}`,
    );
  }
  return await underlayOf(tables, chosen, addressOf(chosen) ?? '');
}

/** Lists the addresses that other hosts may reach: none of the loopback, of Docker or of weft. */
export async function outwardAddresses(
  tables: KernelTables,
): Promise<readonly Pick<Underlay, 'device' | 'address'>[]> {
  return (await tables.interfaces())
    .filter(({ name, isUp }) => isUp && name !== LOOPBACK_DEVICE)
    .filter(({ name }) => !DOCKER_BRIDGE.test(name) && !OWN_DEVICES.test(name))
    .flatMap(({ name, addresses }) => addresses.map(({ address }) => ({ device: name, address })));
}

/** Finds the interface that has `address`. */
export async function underlayWith(
  tables: KernelTables,
  address: string,
): Promise<Underlay | undefined> {
  const link = (await tables.interfaces()).find(
    (one) => one.name !== OWN_DEVICE && hasAddress(one, address),
  );
  return link && (await underlayOf(tables, link, address));
}

export async function hostAddresses(tables: KernelTables): Promise<ReadonlySet<string>> {
  const links = await tables.interfaces();
  return new Set(links.flatMap(({ addresses }) => addresses.map(({ address }) => address)));
}

/** Chooses a replacement from the same address family, if there is a suitable one yet. */
export async function replaceUnderlay(
  tables: KernelTables,
  { address, device, anyDevice, ignoredDevice, ignoredAddresses }: LostUnderlay,
): Promise<Underlay | undefined> {
  const wasIpv6 = address.includes(':');
  const usable = (link: InterfaceState): string | undefined =>
    link.addresses
      .map((entry) => entry.address)
      .filter((one) => !ignoredAddresses.has(one))
      .find((one) => one.includes(':') === wasIpv6 && !one.startsWith(LINK_LOCAL_PREFIX));
  const links = (await tables.interfaces()).filter(
    (link) =>
      ![LOOPBACK_DEVICE, ignoredDevice].includes(link.name) &&
      link.isUp &&
      usable(link) !== undefined,
  );
  let chosen = links.find(({ name }) => name === device);
  if (chosen === undefined && anyDevice) {
    const only = device === '' && links.length === 1 ? links[0] : undefined;
    chosen = (await withDefaultRoute(tables, wasIpv6 ? 6 : 4, links)) ?? only;
  }
  return chosen && (await underlayOf(tables, chosen, usable(chosen) ?? ''));
}

async function chooseWanted(
  tables: KernelTables,
  interfaces: readonly InterfaceState[],
  given: string,
  refusal: string,
): Promise<Underlay> {
  const wanted = given.includes(':') ? canonical(given) : given;
  for (const link of interfaces) {
    const address = link.name === wanted ? addressOf(link) : undefined;
    if (address !== undefined) return await underlayOf(tables, link, address);
    if (hasAddress(link, wanted)) return await underlayOf(tables, link, wanted);
  }
  const known = interfaces
    .filter(({ name }) => name !== LOOPBACK_DEVICE)
    .map((link) => `${link.name} (${addressOf(link) ?? 'no address'})`);
  throw operationFailed(
    `${refusal}: expected an IP address or interface of this host, which has ${known.join(', ')}`,
  );
}

/** Returns an IPv6 address as `ip addr` prints it, and invalid input unchanged. */
function canonical(text: string): string {
  try {
    return parseIpv6(text);
  } catch {
    return text;
  }
}

/** Finds the first of `links` that is a next hop of a default route, in the order of the metrics. */
async function withDefaultRoute(
  tables: KernelTables,
  family: 4 | 6,
  links: readonly InterfaceState[],
): Promise<InterfaceState | undefined> {
  let found: InterfaceState | undefined;
  await tables.scanRoutes(family, ({ prefix, devices }) => {
    if (prefix > 0) return;
    for (const device of devices) found ??= links.find(({ name }) => name === device);
  });
  return found;
}

/** Checks whether an interface has an address. The loopback interface has all of 127.0.0.0/8. */
function hasAddress({ name, addresses }: InterfaceState, address: string): boolean {
  if (addresses.some((one) => one.address === address)) return true;
  const isIpv4 = isIpAddress(address) && !address.includes(':');
  return name === LOOPBACK_DEVICE && isIpv4 && isLoopback(parseIp(address));
}

function addressOf(link: InterfaceState): string | undefined {
  const [first] = link.addresses;
  return (link.addresses.find(({ address }) => address.includes('.')) ?? first)?.address;
}

async function underlayOf(
  tables: KernelTables,
  link: InterfaceState,
  address: string,
): Promise<Underlay> {
  let mtuBytes = Math.min(
    link.mtuBytes,
    link.name === LOOPBACK_DEVICE ? LOOPBACK_MTU_BYTES : Infinity,
  );
  await tables.scanRoutes(address.includes(':') ? 6 : 4, (route) => {
    if (route.devices.includes(link.name))
      mtuBytes = Math.min(mtuBytes, route.mtuBytes || mtuBytes);
  });
  return { device: link.name, address, mtuBytes };
}

/**
 * Lists the destinations of this host's routes, which an overlay must not overlap. Skips default
 * routes and IPv6 link-local routes, which no overlay uses. Beyond {@link EXACT_ROUTES_MAX}, lists
 * only connected subnets, and the blocks that contain private routes.
 *
 * @param ignoredDevice - The agent's host interface, whose routes lead into the overlay.
 */
export async function hostRoutes(
  tables: KernelTables,
  ignoredDevice: string,
): Promise<readonly { readonly destination: string; readonly holder: string }[]> {
  // The map is BOUNDED by EXACT_ROUTES_MAX, the host's addresses and the number of private blocks.
  const holders = new Map<string, string>();
  for (const family of [4, 6] as const) {
    const sizeMax = holders.size + EXACT_ROUTES_MAX;
    await tables.scanRoutes(family, (route) => {
      const { prefix, devices } = route;
      const address = route.address();
      if (prefix === 0 || devices.includes(ignoredDevice)) return;
      const isExact = route.isConnected || holders.size < sizeMax;
      if (isExact ? formatIp(address).startsWith('fe80:') : !isPrivate(address)) return;
      const block = cidrAround(
        address,
        isExact ? prefix : Math.min(prefix, SUMMARY_PREFIX[family]),
      );
      const destination = formatIpCidr(block);
      const holder = isExact ? (devices[0] ?? 'a route') : 'routes in that block';
      if (!holders.has(destination)) holders.set(destination, `this host (${holder})`);
    });
  }
  return Array.from(holders, ([destination, holder]) => ({ destination, holder }));
}

/** Returns the number of cores that this process may use, after CPU affinity and cgroup limits. */
export function usableCores(): number {
  return availableParallelism();
}

export function machineFacts(): {
  readonly platform: { readonly architecture: string; readonly os: string };
  readonly resources: { readonly nanoCpus: number; readonly memoryBytes: number };
} {
  const architecture = arch() === 'x64' ? 'x86_64' : arch() === 'arm64' ? 'aarch64' : arch();
  return {
    platform: { architecture, os: platform() },
    resources: { nanoCpus: cpus().length * 1_000_000_000, memoryBytes: totalmem() },
  };
}

/** File that identifies the Linux distribution (os-release(5)). */
const OS_RELEASE = '/etc/os-release';

/** Returns the kernel release and the distribution's display name. */
export function systemFacts(): {
  readonly kernelVersion: string;
  readonly operatingSystem: string;
} {
  return { kernelVersion: release(), operatingSystem: distribution() ?? platform() };
}

function distribution(): string | undefined {
  try {
    return /^PRETTY_NAME="?([^"\n]*)"?$/m.exec(readFileSync(OS_RELEASE, 'utf8'))?.[1];
  } catch {
    return undefined; // /etc/os-release is optional.
  }
}
