import { CommandError, type RunCommand, runCommand } from '../process.ts';
import type { ScanRoutes } from './route-scan.ts';

/** Scans the routes. Loads the native module on first use, because the CNI plugin needs none. */
const scanRoutes: ScanRoutes = async (family, take) =>
  await (await import('./route-scan.ts')).scanRoutes(family, take);

/** An address of an interface, as `ip -j addr` shows it. */
export interface InterfaceAddress {
  /** IP address as text: `a.b.c.d`, or IPv6 in the form of RFC 5952. */
  readonly address: string;
  /** Prefix length in bits. */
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

/**
 * Wrapper for iproute2's `ip` command. Failures throw a `CommandError` that contains the error
 * output.
 */
export class IpCommand {
  /** Reader of this namespace's routes. Uses netlink, because the output of `ip route` has no bound. */
  readonly scanRoutes: ScanRoutes;
  readonly #run: RunCommand;

  /**
   * @param run - Function that runs the `ip` program. To work in another namespace, pass a function
   *   that prepends `nsenter`.
   */
  constructor(run: RunCommand = runCommand, scan: ScanRoutes = scanRoutes) {
    this.#run = run;
    this.scanRoutes = scan;
  }

  /**
   * Runs one `ip` command.
   *
   * @param args - Arguments of `ip`.
   * @returns the standard output
   * @throws {CommandError} if `ip` is missing or fails
   */
  command(args: readonly string[]): Promise<string> {
    return this.#run(['ip', ...args]);
  }

  /**
   * Runs several `ip` commands in one process, in order, and stops at the first failure. Earlier
   * commands are not rolled back, so use idempotent verbs (`replace`, `set`).
   *
   * @param netns - Name or path of the network namespace. Undefined selects the current namespace.
   * @param lines - One command per line, as for `ip -batch`. Arguments must not contain spaces.
   * @param family - Address family, for commands that do not imply a family.
   * @throws {CommandError} naming the line that failed (`Command failed -:2`)
   */
  async batch(netns: string | undefined, lines: readonly string[], family?: 4 | 6): Promise<void> {
    const input = lines.map((line) => `${line}\n`).join('');
    const option = family === undefined ? [] : [`-${family}`];
    await this.#run([...ipIn(netns), ...option, '-batch', '-'], { input });
  }

  /**
   * Runs several `ip` commands in one process, in order, and continues after failures.
   *
   * @param lines - See {@link IpCommand.batch}.
   * @param family - Address family, for commands that do not imply a family.
   * @returns the failed commands, with their error messages
   * @throws {CommandError} if `ip` is missing
   */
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
   * Lists interfaces with their stable addresses. Omits deprecated addresses, and link-local and
   * temporary IPv6 addresses.
   *
   * @param netns - Name or path of the network namespace. Undefined selects the current namespace.
   */
  async interfaces(netns?: string): Promise<readonly InterfaceState[]> {
    const text = await this.#run([...ipIn(netns), '-j', 'addr', 'show']);
    return parseInterfaces(text);
  }
}

/**
 * Parses the lines `REASON` and `Command failed -:NUMBER` that `ip -force` prints for each failed
 * command.
 */
function refusedCommands(lines: readonly string[], text: string): readonly RefusedCommand[] {
  return Array.from(
    text.matchAll(/([^\n]*)\nCommand failed -:(\d+)/g),
    ([, reason = '', number]) => ({
      command: lines[Number(number) - 1] ?? '',
      reason,
    }),
  );
}

/**
 * Returns the command prefix that runs `ip` in a namespace: `ip -n` for a name, `nsenter` for a
 * path.
 */
function ipIn(netns: string | undefined): readonly string[] {
  if (netns === undefined) return ['ip'];
  return netns.includes('/') ? ['nsenter', `--net=${netns}`, '--', 'ip'] : ['ip', '-n', netns];
}

/**
 * Fields of one interface in the output of `ip -j addr show` (iproute2's `print_linkinfo`), limited
 * to those that weft reads.
 */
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

/**
 * Parses the output of `ip -j addr show`.
 *
 * @throws {SyntaxError} if the output is not JSON
 */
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
