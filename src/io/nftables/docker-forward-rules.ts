import { readFileSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import { Serial } from '../../core/serial.ts';
import { close, getsockopt, socket } from '../linux/ffi.ts';
import { IPPROTO_RAW, SOCK_CLOEXEC, SOCK_RAW } from '../linux/kernel-constants.ts';
import { type RunCommand, runCommand } from '../process.ts';
import { BRIDGE_REPLIES_TABLE, renderBridgeReplies } from './bridge-client-rules.ts';
import { readNftRules } from './nft-reader.ts';
import { NftTable } from './nft-table.ts';
import { isForbiddenRule } from './packet-writes.ts';

/** Name of Docker's chain for the operator's rules (moby, libnetwork/firewall_linux.go). */
const DOCKER_USER = 'DOCKER-USER';
const FORWARD = 'FORWARD';
/** Bridge of an engine that this agent cannot ask. */
const DEFAULT_BRIDGE = 'docker0';
const DIRECTIONS = ['-i', '-o'];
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
const SO_GET_INFO = 64;
const SO_GET_ENTRIES = 65;
const TABLE_NAME_BYTES = 32;
const INFO_BYTES = 84;
const INFO_SIZE_AT = 80;
const INFO_FORWARD_START_AT = 44;
const INFO_FORWARD_POLICY_AT = 64;
const ENTRIES_HEADER_BYTES = 40;
const FAMILIES = {
  ip: { domain: 2, level: 0, names: '/proc/net/ip_tables_names', nextOffsetAt: 90 },
  ip6: {
    domain: 10,
    level: 41,
    names: '/proc/net/ip6_tables_names',
    nextOffsetAt: 142,
  },
} as const;

type Family = keyof typeof FAMILIES;

export interface DockerForwardDeps {
  /** Returns the names that the engine last reported for its bridges. Undefined if none has. */
  readonly engineBridges: () => readonly string[] | undefined;
  readonly run?: RunCommand;
}

/**
 * Rules that exempt one interface from the drop policy of Docker's backend for iptables. The rules
 * stay at the end of the chain `FORWARD`, where they override no other rule. The backend for
 * nftables has no such policy. With both, a table of weft lets replies reach Docker's bridges.
 */
export class DockerForwardRules {
  readonly #device: string;
  readonly #rules: readonly string[];
  /** Rules of released agents, which preceded the operator's rules. */
  readonly #outdated: readonly string[];
  readonly #run: RunCommand;
  readonly #engineBridges: DockerForwardDeps['engineBridges'];
  readonly #replies: NftTable;
  /** Ruleset that this agent last loaded into that table. */
  #loaded: string | undefined;
  /** Two changes at once would delete each other's rules. */
  readonly #changes = new Serial();

  /** The rules accept the forwarded packets of `device`. `file` is the input file for `nft`. */
  constructor(
    { engineBridges, run = runCommand }: DockerForwardDeps,
    { device, file }: { readonly device: string; readonly file: string },
  ) {
    this.#engineBridges = engineBridges;
    this.#device = device;
    // The comment tells weft's rules from equal rules of the operator.
    this.#rules = DIRECTIONS.map(
      (way) => `${FORWARD} ${way} ${device} -m comment --comment ${commentOf(device)} -j ACCEPT`,
    );
    this.#outdated = DIRECTIONS.flatMap((way) => [
      `${DOCKER_USER} ${way} ${device} -j ACCEPT`,
      `${FORWARD} ${way} ${device} -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT`,
    ]);
    this.#run = run;
    this.#replies = new NftTable(BRIDGE_REPLIES_TABLE, file, run);
  }

  /**
   * Adds the rules, or moves them to the end of the chain. Skips address families without
   * `DOCKER-USER`. That chain exists only with Docker, and for IPv6 only if Docker's
   * IPv6 support is enabled.
   *
   * @returns the chains whose policy no longer drops the packets, such as `ip filter FORWARD`
   */
  allowInterface(): Promise<readonly string[]> {
    return this.#changes.run(() => this.#allow());
  }

  async #allow(): Promise<readonly string[]> {
    const passed: string[] = [];
    for (const { program, family } of TOOLS) {
      const known = await this.#list(program);
      if (known === undefined) continue;
      const own = known.filter((rule) => this.#rules.includes(rule));
      if (!isDeepStrictEqual(known.slice(-this.#rules.length), this.#rules)) {
        // Append first, so that no packet meets the policy. A deletion takes the first equal rule.
        await this.#apply(program, '-A', this.#rules);
        await this.#apply(program, '-D', own);
      } else await this.#apply(program, '-D', own.slice(0, -this.#rules.length));
      // Once the current rules exist, a rule that looks outdated is the operator's.
      if (own.length === 0) await this.#apply(program, '-D', this.#outdatedIn(known));
      passed.push(`${family} filter FORWARD`);
    }
    await this.#passReplies(passed.length > 0);
    return passed;
  }

  async #passReplies(hasDockerChain: boolean): Promise<void> {
    const reported = this.#engineBridges();
    const isDamaged = (await this.#replies.difference([])) !== undefined;
    // Until the engine answers, the previous agent's table knows its bridges best.
    if (reported === undefined && !isDamaged && (await this.#replies.adopt())) return;
    const bridges = reported ?? (hasDockerChain ? [DEFAULT_BRIDGE] : undefined);
    if (bridges === undefined) {
      this.#loaded = undefined;
      if (isDamaged) await this.#replies.remove();
      return;
    }
    const ruleset = renderBridgeReplies(this.#device, bridges);
    if (ruleset === this.#loaded && !isDamaged) return;
    try {
      await this.#replies.load(ruleset);
    } catch (error) {
      // Only the clients on bridges depend on the table. The doctor reports their loss.
      if (!isForbiddenRule(error)) throw error;
    }
    this.#loaded = ruleset;
  }

  /** Reports each `FORWARD` chain of Docker that does not end with the rules. Runs no iptables. */
  async missing(): Promise<readonly string[]> {
    const found: string[] = [];
    for (const { family } of TOOLS) {
      const last = (await readDockerForward(family))?.slice(-this.#rules.length);
      const own = last?.filter((rule) => rule.includes(`${commentOf(this.#device)}\0`));
      if (own !== undefined && own.length < this.#rules.length) {
        found.push(
          `chain ${family} filter ${FORWARD} does not end with the rules for ${this.#device}`,
        );
      }
    }
    const difference = await this.#replies.difference([]);
    if (difference !== undefined) found.push(`table inet ${BRIDGE_REPLIES_TABLE} is ${difference}`);
    return found;
  }

  /** Deletes the interface's accept rules. */
  async remove(): Promise<void> {
    await this.#changes.idle;
    this.#loaded = undefined;
    await this.#replies.remove();
    for (const { program } of TOOLS) {
      const known = (await this.#list(program)) ?? [];
      const own = known.filter((rule) => this.#rules.includes(rule));
      await this.#apply(program, '-D', own.length > 0 ? own : this.#outdatedIn(known));
    }
  }

  #outdatedIn(known: readonly string[]): readonly string[] {
    return known.filter((rule) => this.#outdated.includes(rule));
  }

  async #apply(program: string, command: '-A' | '-D', rules: readonly string[]): Promise<void> {
    for (const rule of rules) await this.#run([program, ...WAIT, command, ...rule.split(' ')]);
  }

  /** Lists the rules of both chains. Returns undefined without `DOCKER-USER` or the program. */
  async #list(program: string): Promise<readonly string[] | undefined> {
    try {
      const list = async (chain: string) => await this.#run([program, ...WAIT, '-S', chain]);
      return `${await list(DOCKER_USER)}${await list(FORWARD)}`.match(/(?<=^-A ).*/gm) ?? [];
    } catch {
      return undefined;
    }
  }
}

function commentOf(device: string): string {
  return `${device}-after-all-rules`;
}

/** Checks whether Docker has set up iptables for a family. Starts no process. */
export async function hasDockerIptables(family: Family): Promise<boolean> {
  return (await readDockerForward(family)) !== undefined;
}

/** Checks whether iptables-legacy has loaded a table. A query would create a missing table. */
export function hasLegacyTable(family: Family, table: string): boolean {
  return linesOf(FAMILIES[family].names).includes(table);
}

/** Reads the raw rules of `FORWARD` from the backend that has `DOCKER-USER`, if there is one. */
async function readDockerForward(family: Family): Promise<readonly string[] | undefined> {
  if ((await readNftRules(family, 'filter', DOCKER_USER)) === undefined) return readLegacy(family);
  return (await readNftRules(family, 'filter', FORWARD)) ?? [];
}

/** Does the same as {@link readDockerForward} for iptables-legacy, which nftables cannot see. */
function readLegacy(family: Family): readonly string[] | undefined {
  const { domain, level, nextOffsetAt } = FAMILIES[family];
  if (!hasLegacyTable(family, 'filter')) return undefined;
  const fd = socket(domain, SOCK_RAW | SOCK_CLOEXEC, IPPROTO_RAW);
  if (fd < 0) return undefined;
  try {
    const info = Buffer.from(
      read(fd, level, SO_GET_INFO, INFO_BYTES) ?? new Uint8Array(INFO_BYTES),
    );
    const size = info.readUInt32LE(INFO_SIZE_AT);
    const table = read(fd, level, SO_GET_ENTRIES, ENTRIES_HEADER_BYTES + size, size);
    const entries = Buffer.from(table ?? []).subarray(ENTRIES_HEADER_BYTES);
    if (!entries.includes(`${DOCKER_USER}\0`)) return undefined;
    const rules: string[] = [];
    const end = info.readUInt32LE(INFO_FORWARD_POLICY_AT);
    for (let at = info.readUInt32LE(INFO_FORWARD_START_AT); at < end; ) {
      const next = at + (entries.readUInt16LE(at + nextOffsetAt) || end);
      rules.push(entries.toString('latin1', at, next));
      at = next;
    }
    return rules;
  } finally {
    close(fd);
  }
}

/** Reads the summary or the rules of the legacy `filter` table. Undefined if refused. */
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
