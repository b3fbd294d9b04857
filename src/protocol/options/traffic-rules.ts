// The language of traffic rules (docs/reference/rules.md), and the labels and options that store them.

import {
  cidrOfOne,
  formatIpCidr,
  hostBitsOf,
  type IpCidr,
  parseIpCidr,
} from '../../core/net/cidr.ts';
import { formatIp, parseIp } from '../../core/net/ip.ts';
import { formatPortRange, type PortRange } from '../../core/net/port-ranges.ts';
import { NAMESPACE_LABEL } from '../docker/namespace.ts';

/** Service labels that hold the lists of rules. The trial lists only count. */
export const RULE_LABELS = {
  allowFrom: 'weft.allow-from',
  denyFrom: 'weft.deny-from',
  trialAllowFrom: 'weft.trial.allow-from',
  trialDenyFrom: 'weft.trial.deny-from',
} as const;
export type RuleList = keyof typeof RULE_LABELS;

/** Network option that refuses every flow that no rule allows. `trial` only counts such flows. */
export const DENY_BY_DEFAULT_OPTION = 'weft.deny-by-default';

/** Default of a network that is not open. */
export type DenyByDefault = 'enforced' | 'trial';

/** Maximum number of rules in one list. */
export const RULES_MAX = 256;

/** Clients that a rule applies to. `none` matches no client, and makes an allow list that is empty. */
export type RuleSource =
  | { readonly kind: 'service' | 'network'; readonly name: string }
  | { readonly kind: 'address'; readonly subnet: IpCidr }
  | { readonly kind: Keyword };

const KEYWORDS = ['any', 'outside', 'hosts', 'none'] as const;
type Keyword = (typeof KEYWORDS)[number];

/** One entry of an allow list or a deny list. */
export interface TrafficRule {
  readonly source: RuleSource;
  /** Absent for all protocols. With `ports`, absent for TCP and UDP. */
  readonly protocol?: 'tcp' | 'udp' | 'ping';
  /** Target ports, on which the tasks listen. Absent for all ports. */
  readonly ports?: PortRange;
}

/**
 * Rules of a service, as the values of its labels. An absent trial list equals the enforced list,
 * and an empty text is an empty list.
 */
export interface ServiceRules extends Readonly<Partial<Record<RuleList, string>>> {
  /** Stack of the service. A name in a rule means the stack's service or network, if that exists. */
  readonly stack?: string;
}

const NAME = /^[A-Za-z0-9][A-Za-z0-9_.-]{0,254}$/;
const PORTS = /^(\d+)(?:-(\d+))?(?:\/([A-Za-z]+))?$/;
/** Text that can only be meant as an IPv4 address or subnet. */
const IPV4_LIKE = /^\d+\.[\d.]*(\/.*)?$/;
const PORT_MAX = 65_535;

/** Returns the rules in a service's labels, without validation. Returns undefined if there are none. */
export function serviceRulesOf(
  labels: Readonly<Record<string, string>> = {},
): ServiceRules | undefined {
  const lists = Object.entries(RULE_LABELS).flatMap(([list, label]) =>
    labels[label] === undefined ? [] : [[list, labels[label]]],
  );
  if (lists.length === 0) return undefined;
  const stack = labels[NAMESPACE_LABEL];
  return { ...Object.fromEntries(lists), ...(stack === undefined ? {} : { stack }) };
}

/** Returns the default that a network's options select. Returns undefined for an open network. */
export function denyByDefaultOf(
  options: Readonly<Record<string, string>> = {},
): DenyByDefault | undefined {
  const value = options[DENY_BY_DEFAULT_OPTION];
  if (value === undefined || value === 'false') return undefined;
  return value === 'trial' ? 'trial' : 'enforced';
}

/**
 * Parses a stored list such as `web:5432,network:admin,10.8.0.0/16`, and omits repeated rules. A
 * blank text is an empty list. New input goes through `readRules` of `access-labels.ts`.
 *
 * @throws {RangeError} if a rule is invalid. The message quotes the rule and says what was expected.
 */
export function parseRules(text: string): TrafficRule[] {
  if (text.trim() === '') return [];
  const entries = text.split(',');
  if (entries.length > RULES_MAX) {
    throw new RangeError(`Cannot use ${entries.length} rules: expected at most ${RULES_MAX}`);
  }
  const rules = entries.map((entry) => parseRule(entry.trim()));
  if (rules.length > 1 && rules.some(({ source }) => source.kind === 'none')) {
    throw new RangeError('Cannot use "none" beside other rules: expected "none" alone');
  }
  return [...new Map(rules.map((rule) => [formatRule(rule), rule])).values()];
}

/**
 * Parses one rule: `SOURCE`, `SOURCE:PORTS`, or `PORTS` for any source.
 *
 * @throws {RangeError} if the rule is invalid
 */
export function parseRule(text: string): TrafficRule {
  const [sourceText, portsText] = splitRule(text);
  const source = parseSource(sourceText, text);
  if (portsText === undefined) return { source };
  if (source.kind === 'none') throw invalidRule(text, '"none" without a port');
  return { source, ...parseRulePorts(portsText, text) };
}

/** Checks whether a rule is only a port or range, which applies to any source. */
export function isBarePort(text: string): boolean {
  return PORTS.test(text);
}

function splitRule(text: string): [source: string, ports: string | undefined] {
  if (isBarePort(text)) return ['any', text];
  const [, source, ports] =
    /^((?:service|network):[^:]*|\[[^\]]*\]|[^:]*)(?::([^:]*))?$/.exec(text) ?? [];
  // Only an IPv6 address has more colons.
  if (source === undefined || text.includes('::') !== source.includes('::'))
    return [text, undefined];
  return [source === '' && ports !== undefined ? 'any' : source, ports];
}

function parseSource(text: string, rule: string): RuleSource {
  const keyword = KEYWORDS.find((word) => word === text);
  if (keyword !== undefined) return { kind: keyword };
  const [, kind, name = text] = /^(service|network):(.*)$/.exec(text) ?? [];
  if (kind === undefined && (IPV4_LIKE.test(text) || /[:[]/.test(text))) {
    return { kind: 'address', subnet: parseSubnet(text.replace(/^\[(.*)\]$/, '$1'), rule) };
  }
  if (NAME.test(name)) return { kind: kind === 'network' ? 'network' : 'service', name };
  throw invalidRule(
    rule,
    'a service, network:NAME, an address, a subnet, outside, hosts, any or none, with an optional :PORT',
  );
}

function parseSubnet(text: string, rule: string): IpCidr {
  if (text.includes(':') && !/^[0-9a-f:.]+(\/\d+)?$/i.test(text)) {
    throw invalidRule(rule, 'SOURCE:PORT with one port or range, or [IPV6-ADDRESS]:PORT');
  }
  if (text.includes('/')) return parseIpCidr(text);
  const address = parseIp(text);
  return cidrOfOne(address);
}

/**
 * Parses the part of a rule behind the source: `80`, `8000-8100`, `53/udp`, `tcp`, `udp` or `ping`.
 *
 * @param rule - Text that the error message quotes.
 * @throws {RangeError} if `text` is none of these
 */
export function parseRulePorts(text: string, rule: string): Omit<TrafficRule, 'source'> {
  if (text === 'tcp' || text === 'udp' || text === 'ping') return { protocol: text };
  const [, firstText, lastText = firstText, protocol] = PORTS.exec(text) ?? [];
  if (firstText === undefined) {
    throw invalidRule(rule, 'a port such as 80, 8000-8100 or 53/udp, or tcp, udp or ping');
  }
  const ports = [Number(firstText), Number(lastText)] as const;
  if (ports[0] < 1 || ports[1] > PORT_MAX || ports[0] > ports[1]) {
    throw invalidRule(rule, `ports from 1 to ${PORT_MAX}, the lower port first`);
  }
  if (protocol === undefined) return { ports };
  if (protocol === 'tcp' || protocol === 'udp') return { protocol, ports };
  throw invalidRule(rule, 'the protocol tcp or udp');
}

/** Creates the error for a rule that cannot be read. */
export function invalidRule(rule: string, expected: string): RangeError {
  return new RangeError(`Cannot read the rule ${JSON.stringify(rule)}: expected ${expected}`);
}

/** Formats a list of rules as the value of a label. The inverse of {@link parseRules}. */
export function formatRules(rules: readonly TrafficRule[]): string {
  return rules.map(formatRule).join(',');
}

/** Formats a rule in its one canonical spelling. */
export function formatRule(rule: TrafficRule): string {
  const source = formatSource(rule.source);
  const ports = formatRulePorts(rule);
  if (ports === '') return source;
  const isIpv6 = rule.source.kind === 'address' && source.includes(':');
  return isIpv6 ? `[${source}]:${ports}` : `${source}:${ports}`;
}

/** Formats the ports and the protocol of a rule. Returns an empty text for all traffic. */
export function formatRulePorts({ protocol, ports }: Omit<TrafficRule, 'source'>): string {
  return [ports && formatPortRange(ports), protocol].filter(Boolean).join('/');
}

function formatSource(source: RuleSource): string {
  switch (source.kind) {
    case 'address':
      return hostBitsOf(source.subnet) === 0
        ? formatIp(source.subnet.address)
        : formatIpCidr(source.subnet);
    case 'network':
      return `network:${source.name}`;
    case 'service':
      return isAmbiguous(source.name) ? `service:${source.name}` : source.name;
    default:
      return source.kind;
  }
}

/** Finds the keyword that a name spells, in any case. */
export function keywordOf(name: string): Keyword | undefined {
  return KEYWORDS.find((word) => word === name.toLowerCase());
}

/** Checks whether a service's bare name would be read as something else. */
function isAmbiguous(name: string): boolean {
  return (
    keywordOf(name) !== undefined ||
    ['service', 'network'].includes(name) ||
    PORTS.test(name) ||
    IPV4_LIKE.test(name)
  );
}
