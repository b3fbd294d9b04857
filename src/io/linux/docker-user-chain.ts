import { readFileSync } from 'node:fs';
import { type RunCommand, runCommand } from '../process.ts';
import { close, getsockopt, socket } from './ffi.ts';
import { readNftRules } from './nft-reader.ts';

/**
 * Name of Docker's chain for third-party rules, which survives engine restarts. Docker evaluates
 * the chain before it drops forwarded non-container traffic (moby, libnetwork/firewall_linux.go).
 */
const CHAIN = 'DOCKER-USER';
/**
 * Name of the chain whose policy drops the traffic. Docker deletes its jump to {@link CHAIN} for a
 * moment whenever it creates a network. Rules at the end of this chain then keep the open flows,
 * but admit none that an operator's rule in {@link CHAIN} forbids.
 */
const FORWARD = 'FORWARD';
const OPEN_FLOWS = ['-m', 'conntrack', '--ctstate', 'RELATED,ESTABLISHED'];
/**
 * Firewall programs that Docker uses, with the nftables family of each. Using the same programs
 * gives weft the same iptables backend as Docker: nftables or legacy.
 */
const TOOLS = [
  { program: 'iptables', family: 'ip' },
  { program: 'ip6tables', family: 'ip6' },
] as const;
/** Arguments to wait for the xtables lock, which another process may hold briefly. */
const WAIT = ['--wait', '5'];

// Constants from linux/netfilter_ipv4/ip_tables.h, linux/netfilter_ipv6/ip6_tables.h and
// sys/socket.h.
const SOCK_RAW_CLOEXEC = 0x8_0003;
const IPPROTO_RAW = 255;
const SO_GET_INFO = 64;
const SO_GET_ENTRIES = 65;
const TABLE_NAME_BYTES = 32;
const INFO_BYTES = 84;
const INFO_SIZE_AT = 80;
const ENTRIES_HEADER_BYTES = 40;
const FAMILIES = {
  ip: { domain: 2, level: 0, names: '/proc/net/ip_tables_names' },
  ip6: { domain: 10, level: 41, names: '/proc/net/ip6_tables_names' },
} as const;

/** Rules that allow forwarding through one interface, despite Docker's policy. */
export class DockerUserChain {
  readonly #device: string;
  readonly #rules: readonly (readonly string[])[];
  readonly #run: RunCommand;

  /** @param device - Name of the network interface whose forwarded packets the rules accept. */
  constructor(device: string, run: RunCommand = runCommand) {
    this.#device = device;
    this.#rules = ['-i', '-o'].flatMap((direction) => [
      [CHAIN, direction, device, '-j', 'ACCEPT'],
      [FORWARD, direction, device, ...OPEN_FLOWS, '-j', 'ACCEPT'],
    ]);
    this.#run = run;
  }

  /**
   * Adds the rules that accept packets from and to the interface. Skips address families without
   * `DOCKER-USER`. The chain exists only with Docker, and for IPv6 only if Docker's
   * IPv6 support is enabled.
   *
   * @returns the chains that no longer drop the packets, such as `ip filter FORWARD`
   */
  async allowInterface(): Promise<readonly string[]> {
    const passed: string[] = [];
    for (const { program, family } of TOOLS) {
      const known = await this.#list(program);
      if (known === undefined) continue;
      for (const rule of this.#rules) {
        if (!known.includes(`-A ${rule.join(' ')}`))
          await this.#run([program, ...WAIT, rule[0] === CHAIN ? '-I' : '-A', ...rule]);
      }
      passed.push(`${family} filter FORWARD`);
    }
    return passed;
  }

  /**
   * Returns a message for each `DOCKER-USER` chain that lacks the interface's accept rules. Queries
   * the kernel directly, without running iptables.
   *
   * @throws {SyscallError} if the kernel refuses to list rules
   */
  async missing(): Promise<readonly string[]> {
    const found: string[] = [];
    for (const { family } of TOOLS) {
      const rules = await readNftRules(family, 'filter', CHAIN);
      const all = rules?.concat((await readNftRules(family, 'filter', FORWARD)) ?? []);
      const own =
        all?.filter((rule) => rule.includes(`${this.#device}\0`)).length ??
        countLegacyRules(family, CHAIN, this.#device);
      if (own !== undefined && own < this.#rules.length) {
        found.push(`chain ${family} filter ${CHAIN} drops packets of ${this.#device}`);
      }
    }
    return found;
  }

  /** Deletes the interface's accept rules. */
  async remove(): Promise<void> {
    for (const { program } of TOOLS) {
      const known = await this.#list(program);
      for (const rule of this.#rules) {
        if (known?.includes(`-A ${rule.join(' ')}`))
          await this.#run([program, ...WAIT, '-D', ...rule]);
      }
    }
  }

  /** Lists the rules of both chains. Returns undefined without `DOCKER-USER` or the program. */
  async #list(program: string): Promise<readonly string[] | undefined> {
    try {
      const list = async (chain: string) => await this.#run([program, ...WAIT, '-S', chain]);
      return `${await list(CHAIN)}${await list(FORWARD)}`.split('\n');
    } catch {
      return undefined;
    }
  }
}

/**
 * Counts the rules that name an interface in the `filter` table of iptables-legacy, which nftables
 * cannot see.
 *
 * @param device - Name of the interface.
 * @returns undefined if the table is not loaded or does not contain `chain`
 */
function countLegacyRules(
  family: keyof typeof FAMILIES,
  chain: string,
  device: string,
): number | undefined {
  const { domain, level, names } = FAMILIES[family];
  // Check /proc first, because querying a missing iptables-legacy table would create the table.
  if (!linesOf(names).includes('filter')) return undefined;
  const fd = socket(domain, SOCK_RAW_CLOEXEC, IPPROTO_RAW);
  if (fd < 0) return undefined;
  try {
    const info = read(fd, level, SO_GET_INFO, INFO_BYTES);
    const size = info === undefined ? 0 : new DataView(info.buffer).getUint32(INFO_SIZE_AT, true);
    const entries = read(fd, level, SO_GET_ENTRIES, ENTRIES_HEADER_BYTES + size, size);
    const text = Buffer.from(entries ?? []).toString('latin1');
    return text.includes(`${chain}\0`) ? text.split(`${device}\0`).length - 1 : undefined;
  } finally {
    close(fd);
  }
}

/**
 * Reads the summary or the rules of the iptables-legacy `filter` table with getsockopt(2). Returns
 * undefined if the kernel refuses.
 */
function read(
  fd: number,
  level: number,
  option: number,
  bytes: number,
  size = 0,
): Uint8Array<ArrayBuffer> | undefined {
  const value = new Uint8Array(bytes);
  value.set(new TextEncoder().encode('filter'));
  new DataView(value.buffer).setUint32(TABLE_NAME_BYTES, size, true);
  const length = new Uint8Array(4);
  new DataView(length.buffer).setUint32(0, bytes, true);
  return getsockopt(fd, level, option, value, length) < 0 ? undefined : value;
}

function linesOf(path: string): readonly string[] {
  try {
    return readFileSync(path, 'utf8').split('\n');
  } catch {
    return []; // The kernel has no iptables-legacy support loaded.
  }
}
