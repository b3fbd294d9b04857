// Model of a netfilter ruleset, which predicts the fate of a packet without sending the packet.

import { ipBits, lastBitsOf, parseIpCidr } from '../../../core/net/cidr.ts';
import { isIpAddress, parseIp } from '../../../core/net/ip.ts';
import type { DroppingRule } from '../../../protocol/messages/doctor-examination.ts';

/** Maximum depth of jumps (NFT_JUMP_STACK_SIZE of Linux). */
const DEPTH_MAX = 16;

/** Packet that passes a firewall. An undefined field is unknown. */
export interface ModelPacket {
  readonly family: 'ip' | 'ip6';
  readonly protocol: 'tcp' | 'udp';
  readonly source: string | undefined;
  readonly destination: string | undefined;
  readonly sourcePort: number;
  readonly port: number;
  /** Name of the incoming interface. Empty for a packet of this host. */
  readonly inDevice: string | undefined;
  /** Name of the outgoing interface. Empty for a packet to this host. */
  readonly outDevice: string | undefined;
  readonly state: 'new' | 'established' | 'untracked';
  readonly isDnat: boolean;
  /** Size of the IP packet. */
  readonly bytes: number;
}

/** Result of a match. `sometimes` stands for random matches and rate limits. */
export type Truth = boolean | 'sometimes' | 'unknown';
export type Match = (packet: ModelPacket) => Truth;

export type Verdict =
  | { readonly kind: 'accept' | 'drop' | 'return' }
  | { readonly kind: 'jump' | 'goto'; readonly chain: string };

export interface ModelRule {
  /** Handle in nftables, or position in an iptables chain. */
  readonly number: number;
  readonly matches: readonly Match[];
  readonly verdict: Verdict;
}

export interface ModelChain {
  readonly name: string;
  /** Netfilter hook of a base chain, in lower case. */
  readonly hook?: string | undefined;
  /** Interfaces of an ingress or egress chain. */
  readonly devices?: readonly string[] | undefined;
  readonly dropsByDefault: boolean;
  readonly rules: ModelRule[];
}

export interface ModelTable extends Pick<DroppingRule, 'program' | 'family' | 'table' | 'owner'> {
  readonly chains: ReadonlyMap<string, ModelChain>;
}

/**
 * Rule that drops a packet:
 * - `always`: the packet certainly reaches the rule
 * - `likely`: an earlier rule that the model cannot evaluate may accept the packet
 * - `sometimes`: chance or a rate limit decides
 */
export interface PredictedDrop {
  readonly rule: DroppingRule;
  readonly when: 'always' | 'likely' | 'sometimes';
}

/** Returns the drops of a packet in all base chains of `hooks`. Each chain can drop on its own. */
export function predictDrops(
  tables: readonly ModelTable[],
  hooks: readonly string[],
  packet: ModelPacket,
): PredictedDrop[] {
  const device = packet.inDevice || packet.outDevice || '';
  return tables
    .filter(({ family }) => [packet.family, 'inet', 'netdev'].includes(family))
    .flatMap((table) =>
      [...table.chains.values()]
        .filter(
          ({ hook = '', devices }) => hooks.includes(hook) && devices?.includes(device) !== false,
        )
        .flatMap((base) => new ChainWalk(table, base, packet).drop() ?? []),
    );
}

/** Walk of one packet through a base chain and the chains to which that chain jumps. */
class ChainWalk {
  readonly #table: ModelTable;
  readonly #base: ModelChain;
  readonly #packet: ModelPacket;
  /** Certainty that the packet has come as far as the walk. */
  #when: PredictedDrop['when'] = 'always';
  #occasional: PredictedDrop | undefined;

  constructor(table: ModelTable, base: ModelChain, packet: ModelPacket) {
    this.#table = table;
    this.#base = base;
    this.#packet = packet;
  }

  drop(): PredictedDrop | undefined {
    const base = this.#base;
    const end = this.#walk(base, 0);
    const byPolicy = end === 'return' && base.dropsByDefault ? this.#place(base) : undefined;
    const rule = typeof end === 'string' ? byPolicy : end;
    return rule === undefined ? this.#occasional : { rule, when: this.#when };
  }

  #walk(chain: ModelChain, depth: number): DroppingRule | 'accept' | 'return' {
    for (const rule of chain.rules) {
      const truth = allOf(rule.matches, this.#packet);
      if (truth === false) continue;
      const end = this.#follow(chain, rule, depth);
      if (end === undefined) continue;
      if (truth === true) return end;
      if (typeof end === 'string') {
        if (this.#when === 'always') this.#when = truth === 'sometimes' ? truth : 'likely';
      } else if (truth === 'sometimes') this.#occasional ??= { rule: end, when: truth };
    }
    return 'return';
  }

  /** Applies a rule's verdict. Returns undefined if the packet continues with the next rule. */
  #follow(
    chain: ModelChain,
    { number, verdict }: ModelRule,
    depth: number,
  ): DroppingRule | 'accept' | 'return' | undefined {
    if (!('chain' in verdict)) {
      return verdict.kind === 'drop' ? { ...this.#place(chain), number } : verdict.kind;
    }
    const target = this.#table.chains.get(verdict.chain);
    if (target === undefined || depth >= DEPTH_MAX) return undefined;
    const end = this.#walk(target, depth + 1);
    return end === 'return' && verdict.kind === 'jump' ? undefined : end;
  }

  #place({ name }: ModelChain): DroppingRule {
    const { program, family, table, owner } = this.#table;
    return { program, family, table, owner, chain: name, baseChain: this.#base.name };
  }
}

function allOf(matches: readonly Match[], packet: ModelPacket): Truth {
  let all: Truth = true;
  for (const match of matches) {
    const truth = match(packet);
    if (truth === false) return false;
    if (truth !== true && all !== 'unknown') all = truth;
  }
  return all;
}

/** Inverts a result. An uncertain result stays uncertain. */
export function negate(truth: Truth): Truth {
  return typeof truth === 'boolean' ? !truth : truth;
}

/** Inclusive range of numbers or addresses. */
export type Span = readonly [first: bigint, last: bigint];

/** Parses a number, an address or a subnet. Returns undefined for other text. */
export function parseSpan(text: string): Span | undefined {
  if (/^\d+$/.test(text)) return [BigInt(text), BigInt(text)];
  if (isIpAddress(text)) return [ipBits(parseIp(text)), ipBits(parseIp(text))];
  try {
    const cidr = parseIpCidr(text);
    return [ipBits(cidr.address), lastBitsOf(cidr)];
  } catch {
    return undefined; // The text is a name, or has a mask that is no prefix.
  }
}

/** Checks whether a number or an address lies in one of the spans. An undefined span is unknown. */
export function isInSpans(
  value: string | number | undefined,
  spans: readonly (Span | undefined)[],
): Truth {
  const [bits] = parseSpan(String(value)) ?? [];
  if (bits === undefined) return 'unknown';
  if (spans.some((span) => span !== undefined && span[0] <= bits && bits <= span[1])) return true;
  return spans.includes(undefined) ? 'unknown' : false;
}

/** Compares a name with a pattern, which may end with `wildcard`. */
export function matchesName(name: string | undefined, pattern: string, wildcard: string): Truth {
  if (name === undefined) return 'unknown';
  return pattern.endsWith(wildcard) ? name.startsWith(pattern.slice(0, -1)) : name === pattern;
}

/** Returns the TCP flags of a packet: the first or the second packet of a handshake. */
export function tcpFlagsOf({ state }: ModelPacket): readonly string[] {
  return state === 'established' ? ['syn', 'ack'] : ['syn'];
}

/** Returns the type of a packet's destination address, as a route lookup reports the type. */
export function destinationTypeOf({ outDevice }: ModelPacket): string {
  return outDevice === '' ? 'local' : 'unicast';
}
