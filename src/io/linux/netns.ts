import { existsSync, readFileSync, statSync } from 'node:fs';
import { mkdir, readdir, stat } from 'node:fs/promises';
import { invariant } from '../../core/invariant.ts';
import { formatIpv4, formatMac, type Ipv4, type Mac } from '../../core/net/address.ts';
import type { Ipv6 } from '../../core/net/ip.ts';
import { type RunCommand, runCommand, withPrefix } from '../process.ts';
import { IpCommand } from '../routing/ip-command.ts';

/** Directory in which iproute2 keeps named network namespaces (ip-netns(8)). */
export const NETNS_DIRECTORY = '/run/netns';

/** Name prefix of weft's namespaces. weft never creates or deletes others. */
export const NETNS_PREFIX = 'weft-';

/** Returns the path of a named namespace. A path is returned unchanged. */
export function netnsPath(name: string): string {
  return name.includes('/') ? name : `${NETNS_DIRECTORY}/${name}`;
}

/** Runs commands in the namespace with this name or path. Their /sys still shows the host's. */
export function runInNetns(name: string, run: RunCommand = runCommand): RunCommand {
  return withPrefix(run, ['nsenter', `--net=${netnsPath(name)}`, '--']);
}

/** Kernel settings by path below /proc/sys, such as `net/ipv4/ip_forward`. */
export type Sysctls = Readonly<Record<string, string>>;

/** Sysctls for a task's network namespace that override the kernel's defaults. */
const TASK_SYSCTLS: Sysctls = {
  // The task has its own network stack, so its user may bind port 80 and ping, as in Docker.
  'net/ipv4/ip_unprivileged_port_start': '0',
  'net/ipv4/ping_group_range': '0 2147483647',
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

/**
 * Number of unanswered probes, one per second, after which an overlay interface gives up a known
 * neighbor. The agent answers the probes. With Linux's default of 3, a slow restart of the agent
 * would fail new connections with EHOSTUNREACH.
 */
export const NEIGHBOR_PROBES = 10;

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

/** Reads the setting at a path below /proc/sys. Throws a `CommandError` if there is none. */
export async function readSysctl(key: string, run: RunCommand = runCommand): Promise<string> {
  return (await run(['cat', `/proc/sys/${key}`])).trim();
}

/** Reads a setting of this thread's namespace without a process. Undefined if there is none. */
export function readOwnSysctl(key: string): string | undefined {
  try {
    // Read synchronously, because thread pool threads may be in another namespace.
    return readFileSync(`/proc/sys/${key}`, 'utf8').trim();
  } catch {
    return undefined;
  }
}

/** Skips settings that this kernel lacks, as with IPv6 disabled. Throws for a refused value. */
export async function writeSysctls(sysctls: Sysctls, run: RunCommand = runCommand): Promise<void> {
  const script =
    'while [ $# -gt 0 ]; do if [ -e "$1" ]; then printf %s "$2" >"$1" || exit; fi; shift 2; done';
  const pairs = Object.entries(sysctls).flatMap(([key, value]) => [`/proc/sys/${key}`, value]);
  await run(['sh', '-c', script, 'sysctl', ...pairs]);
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
  const ip = new IpCommand();
  if (!(await netnsExists(name))) {
    await mkdir(NETNS_DIRECTORY, { recursive: true });
    const isStale = await stat(netnsPath(name)).then(
      () => true,
      () => false,
    );
    if (isStale) await ip.command(['netns', 'delete', name]);
    await ip.command(['netns', 'add', name]);
  }
  await ip.batch(name, ['link set dev lo up']);
  await writeSysctls(TASK_SYSCTLS, runInNetns(name));
}

/**
 * Deletes a name that starts with {@link NETNS_PREFIX}, if it exists. The kernel frees the
 * namespace and its interfaces after the last process and descriptor are gone.
 */
export async function deleteNetns(name: string): Promise<void> {
  requireOwnName(name);
  if (!(await listNetns(name)).includes(name)) return;
  await new IpCommand().command(['netns', 'delete', name]);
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

/**
 * Lists the PIDs in a namespace, whatever their session. Empty if it does not exist. Omits this
 * process, which enters the namespaces of tasks for single system calls.
 */
export async function processesInNetns(name: string): Promise<readonly number[]> {
  if (!(await netnsExists(name))) return [];
  const wanted = await stat(netnsPath(name));
  const pids = (await readdir('/proc')).map(Number).filter((pid) => pid > 0 && pid !== process.pid);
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
 * @param netns - Name or path of the interface's namespace. Undefined selects the current
 *   namespace.
 * @throws {CommandError} if the interface does not exist, or `ip` refuses a value
 */
export async function configureInterface(
  netns: string | undefined,
  config: InterfaceConfig,
  ip: IpCommand = new IpCommand(),
): Promise<void> {
  const { ipv6 } = config;
  const dev = `dev ${config.name}`;
  const address = `${formatIpv4(config.address)}/${config.prefix}`;
  const address6 = ipv6 && `${ipv6.address}/${ipv6.prefix}`;
  const known = (await ip.interfaces(netns)).find((link) => link.name === config.name);
  if (config.hasManyQueues === true) await leaveOutQdisc(netns, config.name);
  const others = (config.keepsAddresses === true ? [] : (known?.addresses ?? []))
    .map((entry) => `${entry.address}/${entry.prefix}`)
    .filter((entry) => entry !== address && entry !== address6);
  const lines = others.map((other) => `addr del ${other} ${dev}`);
  const mac = config.mac === undefined ? known?.mac : formatMac(config.mac);
  // Setting a MAC address flushes the neighbor cache, even if the address is unchanged.
  if (mac !== known?.mac) lines.push(`link set ${dev} address ${mac}`);
  if (config.mtuBytes !== undefined) lines.push(`link set ${dev} mtu ${config.mtuBytes}`);
  if (config.gsoMaxBytes !== undefined) {
    lines.push(`link set ${dev} gso_max_size ${config.gsoMaxBytes}`);
  }
  lines.push(`addr replace ${address} ${dev}`);
  if (address6 !== undefined) lines.push(`addr replace ${address6} ${dev} nodad`);
  for (const table of ipv6 === undefined ? ['arp_cache'] : ['arp_cache', 'ndisc_cache']) {
    lines.push(`ntable change name ${table} ${dev} ucast_probes ${NEIGHBOR_PROBES}`);
  }
  lines.push(`link set ${dev} up`);
  if (config.gateway !== undefined) {
    lines.push(`route replace default via ${formatIpv4(config.gateway)} ${dev}`);
  }
  if (ipv6?.gateway !== undefined) lines.push(`route replace ::/0 via ${ipv6.gateway} ${dev}`);
  if (ipv6 !== undefined) {
    const run = netns === undefined ? runCommand : runInNetns(netns);
    await writeSysctls(ipv6Sysctls(config.name), run);
  }
  await ip.batch(netns, lines);
}

async function leaveOutQdisc(netns: string | undefined, name: string): Promise<void> {
  const run = netns === undefined ? runCommand : runInNetns(netns);
  await run(['tc', 'qdisc', 'replace', 'dev', name, 'root', 'noqueue']);
}
