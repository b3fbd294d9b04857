// Evaluation of traffic rules for people. The packet threads use rule-table.ts instead.

import { type IpCidr, ipCidrContains, parseCidrOrIp } from '../../core/net/cidr.ts';
import { GATEWAY_BRIDGE_CLIENT } from '../../core/net/client-stand-in.ts';
import type { PortRange } from '../../core/net/port-ranges.ts';
import type { RuleOutcome } from '../../protocol/messages/rule-messages.ts';
import { traitsOf } from '../../protocol/network-traits.ts';
import { formatRulePorts, type TrafficRule } from '../../protocol/options/traffic-rules.ts';
import {
  defaultRuleOf,
  type NamedRule,
  type RuleBook,
  type RuledNetwork,
  type RuledService,
  type RuleMode,
  subnetsOf,
} from './rule-book.ts';

/** Client whose flows are evaluated. */
export interface RuleClient {
  readonly kind: 'endpoint' | 'host' | 'outside';
  readonly service?: RuledService;
  /** True for the HTTP proxy, which is an outside client. */
  readonly isProxy?: true;
  /** Addresses of the client, each as a subnet of one address. Absent for any task of `service`. */
  readonly addresses?: readonly IpCidr[];
}

/** Client and service, with the networks on which the client can reach the service. */
export interface RulePair {
  readonly client: RuleClient;
  readonly server: RuledService;
  readonly networks: readonly RuledNetwork[];
  readonly traffic: Omit<TrafficRule, 'source'>;
}

/** Traffic that every rule matches either completely or not at all. */
interface Slice {
  readonly protocol: 'tcp' | 'udp' | 'ping' | 'other';
  readonly ports?: PortRange;
}

/** Text for the protocols that no rule can name. */
export const OTHER_PROTOCOLS = 'other protocols';
const ALL_PORTS: PortRange = [1, 65_535];

/** Evaluates a pair's traffic, and returns one outcome for each part with its own deciding rule. */
export function outcomesOf(book: RuleBook, pair: RulePair): RuleOutcome[] {
  const all = pair.networks.flatMap((network) => outcomesOn(book, pair, network));
  const alike = Map.groupBy(all, ({ networks: _networks, ...rest }) => JSON.stringify(rest));
  return [...alike.values()].flatMap((group) =>
    group
      .slice(0, 1)
      .map((one) => ({ ...one, networks: group.flatMap(({ networks }) => networks) })),
  );
}

function outcomesOn(book: RuleBook, pair: RulePair, network: RuledNetwork): RuleOutcome[] {
  const rulesIn = (mode: RuleMode): NamedRule[] =>
    [...book.rulesOf(pair.server, mode), defaultRuleOf(network, mode) ?? []]
      .flat()
      .filter((rule) => matchesClient(book, rule, pair.client, network));
  const [enforced, onTrial] = [rulesIn('enforced'), rulesIn('trial')];
  const parts = new Map<string, { slices: Slice[]; beats: Set<string>; verdict: Verdict }>();
  for (const slice of slicesOf(pair.traffic, [...enforced, ...onTrial])) {
    const [rule, ...beaten] = enforced.filter((one) => matchesTraffic(one, slice));
    const trial = verdictOf(onTrial.find((one) => matchesTraffic(one, slice)));
    const own = verdictOf(rule);
    const verdict = trial.isAllowed === own.isAllowed ? own : { ...own, trial };
    const key = JSON.stringify(verdict);
    const part = parts.get(key) ?? { slices: [], beats: new Set(), verdict };
    parts.set(key, part);
    part.slices.push(slice);
    for (const { name, entry } of beaten) if (entry !== undefined) part.beats.add(name);
  }
  return [...parts.values()].map(({ slices, beats, verdict }) => ({
    networks: [network.name],
    traffic: formatSlices(slices),
    ...verdict,
    beats: [...beats],
  }));
}

type Verdict = Pick<RuleOutcome, 'isAllowed' | 'rule' | 'trial'>;

function verdictOf(rule: NamedRule | undefined): Verdict {
  return rule === undefined ? { isAllowed: true } : { isAllowed: rule.allows, rule: rule.name };
}

/** Checks whether a rule applies to every flow of a client on a network. */
function matchesClient(
  book: RuleBook,
  { source }: TrafficRule,
  client: RuleClient,
  network: RuledNetwork,
): boolean {
  const isEndpoint = client.kind === 'endpoint';
  switch (source.kind) {
    case 'service':
      return client.service?.name === source.name;
    case 'network': {
      const attached = client.service === undefined ? [] : book.networksOf(client.service);
      return isEndpoint && [network, ...attached].some(({ name }) => name === source.name);
    }
    case 'address': {
      const pool = poolOf(book, client, [network]);
      if (isTooWide(source.subnet, client, pool)) return false;
      const own = isEndpoint || client.isProxy ? (pool ?? []) : [];
      return (client.addresses ?? own).some((address) => isWithin(address, source.subnet));
    }
    case 'hosts':
      return client.kind === 'host';
    case 'outside':
      return !isEndpoint;
    default:
      return source.kind === 'any';
  }
}

/** Checks whether a subnet means other clients than those of `pool`. A /0 omits only endpoints. */
export function isTooWide(subnet: IpCidr, { kind }: RuleClient, pool?: readonly IpCidr[]): boolean {
  if (pool === undefined || (subnet.prefix === 0 && kind !== 'endpoint')) return false;
  return !pool.some((one) => isWithin(subnet, one));
}

/** Returns the subnets from which weft has given a client its address, unless that is its own. */
export function poolOf(
  book: RuleBook,
  { kind, addresses, isProxy }: RuleClient,
  networks: readonly RuledNetwork[],
): IpCidr[] | undefined {
  if (kind === 'endpoint') return networks.flatMap(subnetsOf);
  if (kind === 'host') return book.networks.filter(({ ingress }) => ingress).flatMap(subnetsOf);
  if (isProxy)
    return book.networks
      .filter((one) => traitsOf(one).hasOutsideClients)
      .map(({ subnet }) => parseCidrOrIp(subnet));
  const bridge = parseCidrOrIp(GATEWAY_BRIDGE_CLIENT);
  return addresses?.some((address) => isWithin(address, bridge)) ? [bridge] : undefined;
}

export function isWithin(inner: IpCidr, outer: IpCidr): boolean {
  return inner.prefix >= outer.prefix && ipCidrContains(outer, inner.address);
}

export function matchesTraffic({ protocol, ports }: RulePair['traffic'], slice: Slice): boolean {
  if (protocol !== undefined && protocol !== slice.protocol) return false;
  if (ports === undefined) return true;
  return slice.ports !== undefined && slice.ports[0] >= ports[0] && slice.ports[1] <= ports[1];
}

/** Cuts the traffic at every port where a rule begins or ends. */
function slicesOf(traffic: RulePair['traffic'], rules: readonly TrafficRule[]): Slice[] {
  const ranges = [ALL_PORTS, ...[traffic, ...rules].map(({ ports }) => ports ?? ALL_PORTS)];
  const cuts = [...new Set(ranges.flatMap(([first, last]) => [first, last + 1]))];
  cuts.sort((a, b) => a - b);
  const pieces = cuts.slice(1).map((next, index): PortRange => [cuts[index] ?? 1, next - 1]);
  const slices: Slice[] = [
    ...pieces.map((ports) => ({ protocol: 'tcp', ports }) as const),
    ...pieces.map((ports) => ({ protocol: 'udp', ports }) as const),
    { protocol: 'ping' },
    { protocol: 'other' },
  ];
  return slices.filter((slice) => matchesTraffic(traffic, slice));
}

/** Formats slices in the syntax of rules, and joins adjacent ranges of ports. */
function formatSlices(slices: readonly Slice[]): string[] {
  const joined: Slice[] = [];
  for (const slice of slices) {
    const { protocol, ports } = joined.at(-1) ?? {};
    if (protocol === slice.protocol && ports && ports[1] + 1 === slice.ports?.[0]) {
      joined.splice(-1, 1, { protocol, ports: [ports[0], slice.ports[1]] });
    } else joined.push(slice);
  }
  return joined.map(({ protocol, ports }) => {
    if (protocol === 'other') return OTHER_PROTOCOLS;
    const isAll = ports === undefined || (ports[0] === ALL_PORTS[0] && ports[1] === ALL_PORTS[1]);
    return isAll ? protocol : formatRulePorts({ protocol, ports });
  });
}
