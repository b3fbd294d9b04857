import { CommandError, type RunCommand, runCommand } from '../process.ts';
import type { ScanRoutes } from './route-scan.ts';

/** Scans the routes. Loads the native module on first use, because the CNI plugin needs none. */
const scanRoutes: ScanRoutes = async (family, take) =>
  await (await import('./route-scan.ts')).scanRoutes(family, take);

/** An address of an interface, as `ip -j addr` shows it. */
export interface InterfaceAddress {
  /** IP address as text: `a.b.c.d`, or IPv6 in the form of RFC 5952. */
  readonly address: string;
  readonly prefix: number;
}

/** Properties of a network interface that weft uses. */
export interface InterfaceState {
  readonly name: string;
  /** MAC address as `aa:bb:cc:dd:ee:ff`. */
  readonly mac: string;
  readonly mtuBytes: number;
  readonly isUp: boolean;
  readonly addresses: readonly InterfaceAddress[];
}

/** Command of an `ip -batch` run that failed, with its error message. */
export interface RefusedCommand {
  readonly command: string;
  readonly reason: string;
}

/** Wrapper for iproute2's `ip`. Failures throw a `CommandError` with the error output. */
export class IpCommand {
  /** Reader of this namespace's routes. Uses netlink, because the output of `ip route` has no bound. */
  readonly scanRoutes: ScanRoutes;
  readonly #run: RunCommand;

  /** @param run - Runs `ip`. To work in another namespace, it prepends `nsenter`. */
  constructor(run: RunCommand = runCommand, scan: ScanRoutes = scanRoutes) {
    this.#run = run;
    this.scanRoutes = scan;
  }

  /** Runs one `ip` command, and returns its standard output. */
  command(args: readonly string[]): Promise<string> {
    return this.#run(['ip', ...args]);
  }

  /**
   * Runs `ip -batch` in the namespace with this name or path, or else in the current one. Stops at
   * the first failure and names its line (`Command failed -:2`). Nothing is rolled back, so use
   * idempotent verbs (`replace`, `set`). Arguments must not contain spaces.
   */
  async batch(netns: string | undefined, lines: readonly string[], family?: 4 | 6): Promise<void> {
    const input = lines.map((line) => `${line}\n`).join('');
    const option = family === undefined ? [] : [`-${family}`];
    await this.#run([...ipIn(netns), ...option, '-batch', '-'], { input });
  }

  /** Runs commands as {@link batch} does, but continues after failures, and returns them. */
  async batchAll(lines: readonly string[], family: 4 | 6): Promise<readonly RefusedCommand[]> {
    const input = lines.map((line) => `${line}\n`).join('');
    try {
      await this.#run(['ip', '-force', `-${family}`, '-batch', '-'], { input });
      return [];
    } catch (error) {
      const detail = error instanceof CommandError ? error.detail : undefined;
      const text = detail?.code === 'COMMAND_FAILED' ? detail.stderr : '';
      const refused = refusedCommands(lines, text);
      if (refused.length === 0) throw error;
      return refused;
    }
  }

  /**
   * Lists the interfaces of this or another namespace with their stable addresses. Omits deprecated
   * addresses, and link-local and temporary IPv6 addresses.
   */
  async interfaces(netns?: string): Promise<readonly InterfaceState[]> {
    const text = await this.#run([...ipIn(netns), '-j', 'addr', 'show']);
    return parseInterfaces(text);
  }
}

/** Parses the lines `REASON` and `Command failed -:NUMBER` that `ip -force` prints. */
function refusedCommands(lines: readonly string[], text: string): readonly RefusedCommand[] {
  return Array.from(
    text.matchAll(/([^\n]*)\nCommand failed -:(\d+)/g),
    ([, reason = '', number]) => ({
      command: lines[Number(number) - 1] ?? '',
      reason,
    }),
  );
}

/** Returns the command that runs `ip` in a namespace: `ip -n` for a name, else `nsenter`. */
function ipIn(netns: string | undefined): readonly string[] {
  if (netns === undefined) return ['ip'];
  return netns.includes('/') ? ['nsenter', `--net=${netns}`, '--', 'ip'] : ['ip', '-n', netns];
}

/** Fields that weft reads from `ip -j addr show` (iproute2's `print_linkinfo`). */
interface IpAddrJson {
  readonly ifname: string;
  readonly address?: string;
  readonly mtu: number;
  readonly flags: readonly string[];
  readonly addr_info: readonly {
    readonly family: string;
    readonly local: string;
    readonly prefixlen: number;
    readonly scope?: string;
    /** True for a temporary IPv6 address (RFC 8981), which changes daily. */
    readonly temporary?: boolean;
    readonly deprecated?: boolean;
  }[];
}

/** Parses the output of `ip -j addr show`. Throws a SyntaxError if it is not JSON. */
export function parseInterfaces(text: string): readonly InterfaceState[] {
  // `ip -j` prints nothing at all, not `[]`, when there is nothing to show.
  const links = JSON.parse(text.trim() || '[]') as readonly IpAddrJson[];
  return links.map((link) => ({
    name: link.ifname,
    mac: link.address ?? '',
    mtuBytes: link.mtu,
    isUp: link.flags.includes('UP'),
    addresses: link.addr_info
      .filter(isLasting)
      .map((entry) => ({ address: entry.local, prefix: entry.prefixlen })),
  }));
}

function isLasting(entry: IpAddrJson['addr_info'][number]): boolean {
  if (entry.deprecated === true) return false;
  if (entry.family === 'inet') return true;
  const passes = entry.temporary === true || entry.scope === 'link';
  return entry.family === 'inet6' && !passes;
}
