import { hostBitsOf, type IpCidr, parseIpCidr } from '../../core/net/cidr.ts';
import type { HttpAssignment } from '../../protocol/http-protocol.ts';
import type { NetworkMarks } from '../../protocol/network-traits.ts';
import { HTTP_PROXY_NAME } from '../../protocol/options/http-routes.ts';
import {
  type DenyByDefault,
  formatRule,
  parseRules,
  type ServiceRules,
  type TrafficRule,
} from '../../protocol/options/traffic-rules.ts';

/** Service, as far as rules concern it. */
export interface RuledService {
  readonly id: string;
  readonly name: string;
  /** Networks to which the service is attached. */
  readonly names?: readonly { readonly networkId: string; readonly aliases?: readonly string[] }[];
  readonly vips?: readonly { readonly address: string; readonly address6?: string }[];
  /** VIPs of the service's published ports. */
  readonly ingressVip?: string;
  readonly ingressVip6?: string;
  readonly http?: Pick<HttpAssignment, 'vip'> & Partial<HttpAssignment>;
  /** Present for the HTTP proxy. */
  readonly httpProxy?: object;
  readonly rules?: ServiceRules;
  readonly stack?: string;
}

/** Network, as far as rules concern it. */
export interface RuledNetwork extends NetworkMarks {
  readonly id: string;
  readonly name: string;
  readonly vni: number;
  readonly subnet: string;
  readonly subnet6?: string;
  readonly hostReach?: boolean;
  readonly removed?: boolean;
  readonly denyByDefault?: DenyByDefault;
}

/** Set of rules: the rules that refuse flows, or the rules that only count. */
export type RuleMode = 'enforced' | 'trial';

/** Rule with its name and its effect. A service or network in `source` has its full name. */
export interface NamedRule extends TrafficRule {
  /** Name that flows, captures and metrics show, such as `db/allow-from=web:5432`. */
  readonly name: string;
  readonly allows: boolean;
  /** Entry of the list that states the rule. Absent for an implicit rule. */
  readonly entry?: string;
}

/** Number of ports of one protocol. */
const PORTS = 65_536;
/** Ranks of the kinds of sources. A subnet's rank is its number of host bits, 1 to 128. */
const SOURCE_RANKS = { service: 0.5, hosts: 0.5, network: 129, outside: 130, any: 131, none: 132 };

/** Traffic rules of a cluster at one moment, with their names resolved and in order of precedence. */
export class RuleBook {
  readonly services: readonly RuledService[];
  readonly networks: readonly RuledNetwork[];
  #serviceNames: ReadonlySet<string> | undefined;
  #networkNames: ReadonlySet<string> | undefined;

  constructor(services: readonly RuledService[], networks: readonly RuledNetwork[]) {
    this.services = services;
    this.networks = networks;
  }

  /**
   * Returns a service's rules, the most specific first. An allow list ends with an implicit rule that
   * refuses all other flows. A list that this weft cannot read refuses every flow.
   */
  rulesOf({ name, rules = {} }: RuledService, mode: RuleMode): NamedRule[] {
    const { allowFrom, denyFrom } = listsOf(rules, mode);
    const refuseAll = (why: string): NamedRule => ({
      source: { kind: 'any' },
      name: `${name}/${why}`,
      allows: false,
    });
    const named = (rule: TrafficRule, allows: boolean): NamedRule => {
      const entry = formatRule(rule);
      const list = allows ? 'allow-from' : 'deny-from';
      return {
        ...this.#resolve(rule, rules.stack),
        name: `${name}/${list}=${entry}`,
        allows,
        entry,
      };
    };
    try {
      const allowed = parseRules(allowFrom).map((rule) => named(rule, true));
      const denied = parseRules(denyFrom).map((rule) => named(rule, false));
      const stated = [...allowed, ...denied].filter(({ source }) => source.kind !== 'none');
      stated.sort(byPrecedence);
      return allowed.length === 0 ? stated : [...stated, refuseAll('not-in-allow-from')];
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
      return [refuseAll('invalid-rules')];
    }
  }

  /** Returns a service's networks, in order. Without its own, it is on the proxy's or the ingress network. */
  networksOf({ names = [], http, httpProxy }: RuledService): RuledNetwork[] {
    const own = names.flatMap(({ networkId }) =>
      this.networks.filter(({ id }) => id === networkId),
    );
    if (httpProxy !== undefined || (http !== undefined && names.length === 0)) {
      return [...this.networks.filter(({ isHttp, removed }) => isHttp && !removed), ...own];
    }
    return names.length === 0 ? this.networks.filter(({ ingress }) => ingress) : own;
  }

  /** Checks whether a rule names the HTTP proxy or its network, although its flows are `outside`. */
  namesProxy({ source }: TrafficRule): boolean {
    if (!('name' in source) || source.name !== HTTP_PROXY_NAME) return false;
    if (source.kind === 'network') return this.networks.some(({ isHttp }) => isHttp);
    return this.services.some(({ httpProxy, names = [] }) => httpProxy && names.length === 0);
  }

  /** Checks whether the service or network that a rule names exists. Other sources always exist. */
  hasSource({ source }: TrafficRule): boolean {
    this.#serviceNames ??= new Set(this.services.map(({ name }) => name));
    this.#networkNames ??= new Set(this.networks.map(({ name }) => name));
    if (source.kind === 'service') return this.#serviceNames.has(source.name);
    return source.kind !== 'network' || this.#networkNames.has(source.name);
  }

  /** Replaces a name with that of the stack's service or network, as DNS does. */
  #resolve(rule: TrafficRule, stack: string | undefined): TrafficRule {
    const { source } = rule;
    if (stack === undefined || !('name' in source)) return rule;
    const inStack = { ...rule, source: { ...source, name: `${stack}_${source.name}` } };
    return this.hasSource(inStack) ? inStack : rule;
  }
}

/** Returns the texts of a service's two lists. An absent trial list equals the enforced list. */
export function listsOf(
  { allowFrom = '', denyFrom = '', trialAllowFrom, trialDenyFrom }: ServiceRules,
  mode: RuleMode,
): { allowFrom: string; denyFrom: string } {
  if (mode === 'enforced') return { allowFrom, denyFrom };
  return { allowFrom: trialAllowFrom ?? allowFrom, denyFrom: trialDenyFrom ?? denyFrom };
}

export function hasTrial({ rules }: RuledService): boolean {
  return (rules?.trialAllowFrom ?? rules?.trialDenyFrom) !== undefined;
}

/** Returns the rule that a network applies after a service's rules. An open network has none. */
export function defaultRuleOf(network: RuledNetwork, mode: RuleMode): NamedRule | undefined {
  if (network.denyByDefault !== 'enforced' && network.denyByDefault !== mode) return undefined;
  return { source: { kind: 'any' }, name: `${network.name}/deny-by-default`, allows: false };
}

/** Returns a network's subnets, IPv4 first. */
export function subnetsOf({ subnet, subnet6 }: RuledNetwork): IpCidr[] {
  return (subnet6 === undefined ? [subnet] : [subnet, subnet6]).map(parseIpCidr);
}

/** Orders rules: the narrower source, then the fewer ports, then deny before allow, then by name. */
function byPrecedence(a: NamedRule, b: NamedRule): number {
  return (
    sourceRank(a) - sourceRank(b) ||
    portCount(a) - portCount(b) ||
    Number(a.allows) - Number(b.allows) ||
    (a.name < b.name ? -1 : 1)
  );
}

function sourceRank({ source }: TrafficRule): number {
  return source.kind === 'address' ? hostBitsOf(source.subnet) : SOURCE_RANKS[source.kind];
}

/** Counts the ports that a rule covers, in all its protocols. */
function portCount({ protocol, ports }: TrafficRule): number {
  if (ports !== undefined) return (ports[1] - ports[0] + 1) * (protocol === undefined ? 2 : 1);
  if (protocol === undefined) return Number.MAX_SAFE_INTEGER;
  return protocol === 'ping' ? 1 : PORTS;
}
