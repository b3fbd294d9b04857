import { closeSync, constants, openSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { release } from 'node:os';
import { findExecutable, runCommand, SYSTEM_PATH } from '../process.ts';
import { ENOSYS, errno, pidfdGetfd } from './ffi.ts';
import { isOlder, parseVersion, type Version } from './versions.ts';

/** Requirement that this host does not meet, with instructions for the operator. */
export interface MissingPrerequisite {
  /** Name of the missing prerequisite, such as `CAP_NET_ADMIN`, `/dev/net/tun` or `nft`. */
  readonly what: string;
  /** Reason why weft needs the missing prerequisite. */
  readonly why: string;
  /** Command that provides the missing prerequisite on Debian and its derivatives. */
  readonly fix: string;
}

/** Checks that {@link missingPrerequisites} runs. Tests replace them to simulate every result. */
export interface HostProbes {
  /** Returns this process's effective Linux capabilities as a bit set (capabilities(7)). */
  capabilities(): Promise<bigint>;
  /** Opens /dev/net/tun. Returns undefined on success, otherwise the errno's name. */
  openTun(): string | undefined;
  hasProgram(name: string): Promise<boolean>;
  /** Returns the kernel release, such as `6.1.0-38-amd64`. */
  kernelRelease(): string;
  /** Checks whether the kernel has `pidfd_getfd`. */
  hasPidfdGetfd(): boolean;
  /** Returns the output of `nft --version`, such as `nftables v1.0.6 (Lester Gooch #5)`. */
  nftVersion(): Promise<string>;
  /** Checks whether `nft` and the kernel accept the kind of rules that publish ports. */
  canPublishPorts(): Promise<boolean>;
}

// Constants from linux/capability.h.
const CAP_NET_ADMIN = 12n;
const CAP_SYS_ADMIN = 21n;

const PROGRAMS = [
  { name: 'ip', why: 'it makes network namespaces', package: 'iproute2' },
  { name: 'nft', why: 'it publishes ports', package: 'nftables' },
  { name: 'nsenter', why: 'it starts tasks in their network namespace', package: 'util-linux' },
  { name: 'setpriv', why: 'it starts tasks as their user', package: 'util-linux' },
  { name: 'prlimit', why: 'it limits what tasks may use', package: 'util-linux' },
  { name: 'timeout', why: 'it ends health checks', package: 'coreutils' },
] as const;

/** First Linux with `pidfd_getfd`. NAT in nftables `inet` tables needs only Linux 5.2. */
const KERNEL_MIN: Version = [5, 6];
/** First nftables in which one map can translate a port to an address and a port. */
const NFTABLES_MIN: Version = [0, 9, 5];
const DISTRIBUTIONS = 'Debian 11, Ubuntu 22.04, RHEL 9 and newer ones have it';

/** Sample of the rules that publish ports, for `nft --check`, which installs nothing. */
const PROBE_RULES = `table inet weft-probe {
  map targets { type inet_service : ipv4_addr . inet_service; }
  chain prerouting {
    type nat hook prerouting priority -100;
    fib daddr type local dnat ip addr . port to tcp dport map @targets;
  }
}`;

/**
 * Checks everything that an agent requires of its host. Empty if the agent can start.
 *
 * @param isRestart - True if an earlier agent has accepted the versions since the boot. Their check
 *   starts a program, for which the packets of running tasks would wait.
 */
export async function missingPrerequisites(
  probes: HostProbes = LINUX_PROBES,
  isRestart = false,
): Promise<readonly MissingPrerequisite[]> {
  const missing: MissingPrerequisite[] = [];
  const capabilities = await probes.capabilities();
  const lacks = (bit: bigint) => (capabilities & (1n << bit)) === 0n;
  if (lacks(CAP_NET_ADMIN)) {
    missing.push({
      what: 'CAP_NET_ADMIN',
      why: 'weft makes interfaces, routes and nftables rules',
      fix: 'run weft as root: sudo weft … (in a container: --cap-add NET_ADMIN)',
    });
  }
  if (lacks(CAP_SYS_ADMIN)) {
    missing.push({
      what: 'CAP_SYS_ADMIN',
      why: 'weft makes and enters network namespaces',
      fix: 'run weft as root: sudo weft … (in a container: --cap-add SYS_ADMIN)',
    });
  }
  const tunError = probes.openTun();
  if (tunError !== undefined) {
    missing.push({
      what: `/dev/net/tun (${tunError})`,
      why: 'every task is connected through a TAP device',
      fix: tunFix(tunError),
    });
  }
  const isThere = await Promise.all(PROGRAMS.map(({ name }) => probes.hasProgram(name)));
  for (const [index, program] of PROGRAMS.entries()) {
    if (isThere[index]) continue;
    missing.push({
      what: program.name,
      why: program.why,
      fix: `apt-get install ${program.package}`,
    });
  }
  const hasNft = isThere[PROGRAMS.findIndex(({ name }) => name === 'nft')] === true;
  return isRestart ? missing : [...missing, ...(await outdated(probes, hasNft))];
}

/** Some distributions backport features, so an old version fails only if one is missing. */
async function outdated(probes: HostProbes, hasNft: boolean): Promise<MissingPrerequisite[]> {
  const kernel = probes.kernelRelease();
  const nft = hasNft ? await probes.nftVersion() : undefined;
  const isKernelOld = isOlder(parseVersion(kernel) ?? [], KERNEL_MIN);
  const isNftOld = nft !== undefined && isOlder(parseVersion(nft) ?? [], NFTABLES_MIN);
  if (!isKernelOld && !isNftOld) return [];
  const canPublish = !hasNft || (await probes.canPublishPorts());
  const found: MissingPrerequisite[] = [];
  if (isKernelOld && !(canPublish && probes.hasPidfdGetfd())) {
    found.push({
      what: `Linux ${KERNEL_MIN.join('.')} or newer (this is ${kernel})`,
      why: 'a restarted agent takes over open sockets, and rules for IPv4 and IPv6 publish ports',
      fix: `install a newer kernel: ${DISTRIBUTIONS}`,
    });
  }
  if (isNftOld && !canPublish) {
    found.push({
      what: `nftables ${NFTABLES_MIN.join('.')} or newer (this is ${nft.trim()})`,
      why: 'one map leads each published port to an address and a port',
      fix: `install a newer nftables: ${DISTRIBUTIONS}`,
    });
  }
  return found;
}

function tunFix(code: string): string {
  // /dev/net/tun exists, but the tun driver is not loaded.
  if (code === 'ENODEV' || code === 'ENXIO') return 'modprobe tun';
  if (code === 'ENOENT') {
    return 'modprobe tun; mkdir -p /dev/net; mknod -m 666 /dev/net/tun c 10 200';
  }
  return 'run weft as root: sudo weft … (in a container: --device /dev/net/tun)';
}

export const LINUX_PROBES: HostProbes = {
  async capabilities() {
    const status = await readFile('/proc/self/status', 'utf8');
    return BigInt(`0x${/^CapEff:\s*([0-9a-f]+)/m.exec(status)?.[1] ?? '0'}`);
  },
  openTun() {
    try {
      closeSync(openSync('/dev/net/tun', constants.O_RDWR));
      return undefined;
    } catch (error) {
      return (error as NodeJS.ErrnoException).code ?? String(error);
    }
  },
  async hasProgram(name) {
    return (await findExecutable(name, SYSTEM_PATH, '/')).found;
  },
  kernelRelease: release,
  hasPidfdGetfd: () => pidfdGetfd(-1, 0) >= 0 || errno() !== ENOSYS,
  nftVersion: () => runCommand(['nft', '--version']).catch(() => 'an unknown version'),
  async canPublishPorts() {
    try {
      await runCommand(['nft', '--check', PROBE_RULES]);
      return true;
    } catch {
      return false; // The caller reports the kernel or nftables version as too old.
    }
  },
};
