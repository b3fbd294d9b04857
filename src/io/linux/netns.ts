import { existsSync, readFileSync, statSync } from 'node:fs';
import { mkdir, readdir, stat } from 'node:fs/promises';
import { invariant } from '../../core/invariant.ts';
import { formatMac, type Ipv4, type Mac } from '../../core/net/address.ts';
import type { Ipv6 } from '../../core/net/ip.ts';
import { runCommand } from '../process.ts';
import { deleteAddress, readAddresses, replaceAddress } from '../routing/link-addresses.ts';
import { requireLink, setLink } from '../routing/links.ts';
import { defaultVia, MAIN_TABLE, replaceRoute } from '../routing/route-changes.ts';
import { setNoqueue } from '../routing/tc-filters.ts';
import { prepareNetnsThread } from './netns-descriptors.ts';
import { type Sysctls, writeSysctls } from './sysctls.ts';

/** Directory in which iproute2 keeps named network namespaces (ip-netns(8)). */
export const NETNS_DIRECTORY = '/run/netns';

/** Name prefix of weft's namespaces. weft never creates or deletes others. */
export const NETNS_PREFIX = 'weft-';

/** Returns the path of a named namespace. A path is returned unchanged. */
export function netnsPath(name: string): string {
  return name.includes('/') ? name : `${NETNS_DIRECTORY}/${name}`;
}

/** Sysctls for a task's network namespace that override the kernel's defaults. */
const TASK_SYSCTLS: Sysctls = {
  // The task has its own network stack, so its user may bind port 80, as in Docker.
  'net/ipv4/ip_unprivileged_port_start': '0',
  // Disable reverse-path filtering: a task on several networks may receive a request on one
  // interface and reply on another. Set both `all` and `default`, because a new namespace inherits
  // the host's values. The kernel applies the higher of `all` and the interface's value.
  'net/ipv4/conf/all/rp_filter': '0',
  'net/ipv4/conf/default/rp_filter': '0',
  'net/ipv4/conf/all/forwarding': '0',
  'net/ipv6/conf/all/forwarding': '0',
  // Most networks are IPv4-only and need no router solicitations or duplicate address detection.
  // configureInterface() enables IPv6 on dual-stack networks.
  'net/ipv6/conf/default/disable_ipv6': '1',
};

/** Groups of this user namespace (user_namespaces(7)). A kernel without those lacks the file. */
const GROUP_MAP = '/proc/self/gid_map';
/** Highest group that `ping_group_range` takes in every kernel. */
const PING_GROUP_MAX = 2 ** 31 - 1;

/**
 * Number of unanswered probes, one per second, after which an overlay interface gives up a known
 * neighbor. The agent answers the probes. With Linux's default of 3, a slow restart of the agent
 * would fail new connections with EHOSTUNREACH.
 */
const NEIGHBOR_PROBES = 10;

/** RFC 8200 section 5. The kernel disables IPv6 on interfaces with a smaller MTU. */
const IPV6_MTU_MIN_BYTES = 1_280;

/**
 * Checks whether an interface with this MTU can use IPv6 on this host. The kernel may lack IPv6 or
 * have booted with `ipv6.disable=1`. The per-interface `disable_ipv6` sysctl does not matter.
 */
export async function canHaveIpv6(mtuBytes: number): Promise<boolean> {
  if (mtuBytes < IPV6_MTU_MIN_BYTES) return false;
  return existsSync('/proc/sys/net/ipv6');
}

/**
 * Returns the sysctls for static IPv6 on an overlay interface. Autoconfiguration is off, because
 * weft assigns the address. The interface gets no link-local address, because the overlay does not
 * use any.
 */
function ipv6Sysctls(device: string): Sysctls {
  const conf = `net/ipv6/conf/${device}`;
  return {
    [`${conf}/accept_ra`]: '0',
    [`${conf}/autoconf`]: '0',
    [`${conf}/router_solicitations`]: '0',
    [`${conf}/accept_dad`]: '0',
    [`${conf}/addr_gen_mode`]: '1', // 1 is IN6_ADDR_GEN_MODE_NONE (linux/if_link.h).
    [`${conf}/disable_ipv6`]: '0', // Enable IPv6 last, so that the other sysctls apply.
  };
}

/** Returns the sysctls that give an overlay interface its {@link NEIGHBOR_PROBES}. */
export function neighborSysctls(device: string, hasIpv6: boolean): Sysctls {
  const families = hasIpv6 ? ['ipv4', 'ipv6'] : ['ipv4'];
  return Object.fromEntries(
    families.map((family) => [`net/${family}/neigh/${device}/ucast_solicit`, `${NEIGHBOR_PROBES}`]),
  );
}

/** A namespace file is a mount point, so a plain file left by a host crash does not count. */
export async function netnsExists(name: string): Promise<boolean> {
  const [file, directory] = await Promise.all([
    stat(netnsPath(name)).catch(() => undefined),
    stat(NETNS_DIRECTORY).catch(() => undefined),
  ]);
  return file !== undefined && directory !== undefined && file.dev !== directory.dev;
}

/**
 * Creates a task's namespace if it is missing, brings up its loopback, and sets the sysctls for
 * tasks. `name` starts with {@link NETNS_PREFIX}.
 */
export async function createNetns(name: string): Promise<void> {
  requireOwnName(name);
  prepareNetnsThread();
  if (!(await netnsExists(name))) {
    await mkdir(NETNS_DIRECTORY, { recursive: true });
    const isStale = await stat(netnsPath(name)).then(
      () => true,
      () => false,
    );
    if (isStale) await runCommand(['ip', 'netns', 'delete', name]);
    await runCommand(['ip', 'netns', 'add', name]);
  }
  await setLink('lo', { isUp: true }, netnsPath(name));
  const mayPing = { 'net/ipv4/ping_group_range': pingGroups() };
  await writeSysctls({ ...TASK_SYSCTLS, ...mayPing }, netnsPath(name));
}

/**
 * Returns the groups that may ping in a task: all, as in Docker. In a user namespace, the kernel
 * takes only a range that is mapped in one piece, so the largest piece must do.
 */
function pingGroups(): string {
  const map = existsSync(GROUP_MAP) ? readFileSync(GROUP_MAP, 'utf8') : '';
  const pieces = Array.from(map.matchAll(/(\d+) +\d+ +(\d+)/g), ([, first, count]) => ({
    first: Number(first),
    count: Number(count),
  }));
  const [{ first, count } = { first: 0, count: Infinity }] = pieces.sort(
    (a, b) => b.count - a.count,
  );
  return `${first} ${Math.min(first + count - 1, PING_GROUP_MAX)}`;
}

/**
 * Deletes a name that starts with {@link NETNS_PREFIX}, if it exists. The kernel frees the
 * namespace and its interfaces after the last process and descriptor are gone.
 */
export async function deleteNetns(name: string): Promise<void> {
  requireOwnName(name);
  if (!(await listNetns(name)).includes(name)) return;
  await runCommand(['ip', 'netns', 'delete', name]);
}

/** Lists the namespaces whose names start with `prefix`, including stale files. */
export async function listNetns(prefix: string = NETNS_PREFIX): Promise<readonly string[]> {
  const names = await readdir(NETNS_DIRECTORY).catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') return []; // Without /run/netns, no named namespace exists.
    throw error;
  });
  return names.filter((name) => name.startsWith(prefix)).sort();
}

/**
 * Deletes the namespaces that a killed agent left, except `keep`, and returns their names. `prefix`
 * starts with {@link NETNS_PREFIX}, and must differ between the agents of one host.
 */
export async function sweepNetns(
  prefix: string,
  keep: ReadonlySet<string>,
): Promise<readonly string[]> {
  requireOwnName(prefix);
  const leftovers = (await listNetns(prefix)).filter((name) => !keep.has(name));
  for (const name of leftovers) await deleteNetns(name);
  return leftovers;
}

function requireOwnName(name: string): void {
  invariant(
    /^weft-[A-Za-z0-9_.-]*$/.test(name),
    `network namespaces of weft are named ${NETNS_PREFIX}<word>, not ${JSON.stringify(name)}`,
  );
}

/** Lists the PIDs in a namespace, whatever their session. Empty if it does not exist. */
export async function processesInNetns(name: string): Promise<readonly number[]> {
  if (!(await netnsExists(name))) return [];
  const wanted = await stat(netnsPath(name));
  const pids = (await readdir('/proc')).map(Number).filter((pid) => pid > 0);
  return pids.filter((pid) => {
    try {
      // procfs answers from memory, faster than this thread could pass the call to the pool.
      const { ino, dev } = statSync(`/proc/${pid}/ns/net`);
      return ino === wanted.ino && dev === wanted.dev;
    } catch {
      return false; // The process has exited. A zombie has no network namespace either.
    }
  });
}

export interface InterfaceConfig {
  /** Name of an existing interface, such as `eth0`. */
  readonly name: string;
  readonly address: Ipv4;
  readonly prefix: number;
  readonly mac?: Mac;
  readonly mtuBytes?: number;
  /** Maximum size of a GSO packet from the network stack, including headers. */
  readonly gsoMaxBytes?: number;
  /**
   * True for a multiqueue TAP, whose qdisc weft sets to `noqueue`. Otherwise Linux would allocate a
   * qdisc for each of 256 possible queues, which takes megabytes. The TAP's own queues already drop
   * excess packets.
   */
  readonly hasManyQueues?: boolean;
  /** True if the caller removes the interface's other addresses itself. */
  readonly keepsAddresses?: boolean;
  /** Next hop of a default route through this interface. */
  readonly gateway?: Ipv4;
  /** Set only on a dual-stack network, and only if {@link canHaveIpv6}. */
  readonly ipv6?: InterfaceIpv6;
}

export interface InterfaceIpv6 {
  readonly address: Ipv6;
  readonly prefix: number;
  /** Next hop of the IPv6 default route. */
  readonly gateway?: Ipv6;
}

/**
 * Assigns addresses to an interface and brings it up. Idempotent: keeps correct addresses and
 * removes other stable addresses. Leaves the IPv6 sysctls and routes unchanged without
 * `config.ipv6`.
 *
 * @param path - Path of the interface's namespace. Undefined selects the current namespace.
 * @throws {Error} if the interface does not exist, or the kernel refuses a value
 */
export async function configureInterface(
  path: string | undefined,
  config: InterfaceConfig,
): Promise<void> {
  const { name, ipv6, mtuBytes, gsoMaxBytes } = config;
  const { index, mac: knownMac } = await requireLink(name, path);
  const families = ipv6 === undefined ? [config] : [config, ipv6];
  const known = config.keepsAddresses === true ? [] : await readAddresses(index, path);
  if (config.hasManyQueues === true) await setNoqueue(index, path);
  if (ipv6 !== undefined) await writeSysctls(ipv6Sysctls(name), path);
  for (const one of known.filter(({ isStable }) => isStable)) {
    if (families.some(({ address, prefix }) => address === one.address && prefix === one.prefix))
      continue;
    await deleteAddress(one, path);
  }
  const mac = config.mac === undefined ? knownMac : formatMac(config.mac);
  await setLink(index, { ...(mac !== knownMac && { mac }), mtuBytes, gsoMaxBytes }, path);
  for (const { address, prefix } of families)
    await replaceAddress({ index, address, prefix }, path);
  await writeSysctls(neighborSysctls(name, ipv6 !== undefined), path);
  await setLink(index, { isUp: true }, path);
  for (const { gateway } of families) {
    if (gateway === undefined) continue;
    await replaceRoute({ ...defaultVia(gateway), index, table: MAIN_TABLE }, path);
  }
}
