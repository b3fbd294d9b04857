import { ipCidrsOverlap } from '../../core/net/cidr.ts';
import { shellCommand } from '../../core/shell-words.ts';
import type { RuleCheck, RuleOutcome } from '../../protocol/messages/rule-messages.ts';
import { traitsOf } from '../../protocol/network-traits.ts';
import {
  formatRule,
  formatRulePorts,
  type RuleSource,
} from '../../protocol/options/traffic-rules.ts';
import { routeRemarksOf } from './route-remarks.ts';
import { type NamedRule, type RuleBook, type RuledService, subnetsOf } from './rule-book.ts';
import {
  isTooWide,
  isWithin,
  OTHER_PROTOCOLS,
  outcomesOf,
  poolOf,
  type RulePair,
} from './rule-outcomes.ts';

/** Pair to explain, with the client as the user named it and as a new rule would name it. */
export interface ExplainedPair extends RulePair {
  readonly from: string;
  readonly source: RuleSource;
}

/** Entries to add to and remove from a service's lists, by the flag of `weft service update`. */
type Edit = Partial<
  Record<`${'allow' | 'deny'}-from-${'add' | 'rm'}` | 'network-add', readonly string[]>
>;

/** Clients that have their addresses from weft, and why a wider subnet does not match them. */
const UNMATCHED = {
  endpoint: 'tasks: its subnet is larger than their network',
  host: 'hosts at their overlay addresses: use "hosts"',
  outside: 'containers on docker_gwbridge: use their address alone, or "outside"',
};

/** Evaluates the rules for a pair, and explains the result. */
export function explainPair(book: RuleBook, pair: ExplainedPair): RuleCheck {
  if (pair.networks.length === 0) return unreachable(book, pair);
  const { from, server, traffic } = pair;
  const outcomes = outcomesOf(book, pair);
  const result = resultOf(outcomes);
  const ports = formatRulePorts(traffic);
  const to = ports === '' ? server.name : `${server.name}:${ports}`;
  const verdict = result === 'partly' ? 'partly allowed' : result;
  const edit = editFor(book, pair, outcomes);
  const explanation = [
    `Traffic from ${from} to ${to} is ${verdict}.`,
    ...(pair.client.isProxy ? ['Rules see the HTTP proxy as "outside", and not its clients.'] : []),
    ...sentencesOf(outcomes, pair),
    ...remarksOf(book, pair),
    ...routeRemarksOf(book, pair),
  ];
  return { result, outcomes, explanation, ...(edit && adviceFor(server, edit)) };
}

/** Words an edit as a command, and for a stack's service also as a change of its Compose file. */
function adviceFor(service: RuledService, edit: Edit): Pick<RuleCheck, 'command' | 'composeEdit'> {
  const flags = Object.entries(edit).flatMap(([flag, entries]) => [`--${flag}`, entries.join(',')]);
  const command = shellCommand(['weft', 'service', 'update', ...flags, service.name]);
  const { stack = service.rules?.stack, name } = service;
  if (stack === undefined) return { command };
  const inFile = (full: string): string =>
    full.startsWith(`${stack}_`) ? full.slice(stack.length + 1) : full;
  const steps = Object.entries(edit).map(([flag, entries]) => {
    const list = flag.slice(0, flag.lastIndexOf('-'));
    const path = `services.${inFile(name)}.${list === 'network' ? 'networks' : `x-weft-${list}`}`;
    const values = entries
      .map((one) => JSON.stringify(list === 'network' ? inFile(one) : one))
      .join(', ');
    return flag.endsWith('-add') ? `add ${values} to ${path}` : `remove ${values} from ${path}`;
  });
  const composeEdit = `In the Compose file of stack ${stack}, ${steps.join(' and ')}. Then deploy the stack.`;
  return { command, composeEdit };
}

function unreachable(book: RuleBook, pair: ExplainedPair): RuleCheck {
  const { from, server, client } = pair;
  const isProxy = client.service?.httpProxy !== undefined;
  const reason = isProxy ? 'the service has no HTTP route' : 'they share no network';
  const explanation = [
    `Traffic from ${from} cannot reach ${server.name}: ${reason}.`,
    ...routeRemarksOf(book, pair),
  ];
  const network = book.networksOf(server).find((one) => !traitsOf(one).reserved);
  if (network === undefined || client.service === undefined || isProxy) {
    return { result: 'unreachable', outcomes: [], explanation };
  }
  const advice = adviceFor(client.service, { 'network-add': [network.name] });
  return { result: 'unreachable', outcomes: [], explanation, ...advice };
}

function resultOf(outcomes: readonly RuleOutcome[]): 'allowed' | 'refused' | 'partly' {
  if (outcomes.every(({ isAllowed }) => isAllowed)) return 'allowed';
  return outcomes.some(({ isAllowed }) => isAllowed) ? 'partly' : 'refused';
}

function sentencesOf(outcomes: readonly RuleOutcome[], pair: RulePair): string[] {
  const byRule = Map.groupBy(outcomes, ({ networks, rule }) => `${networks} ${rule}`);
  const enforced = [...byRule.values()].flatMap((group) => {
    const [{ rule, isAllowed } = { isAllowed: true }] = group;
    const what = describePart(group, outcomes, pair);
    if (rule === undefined) return `The open network allows ${what}, because no rule matches.`;
    const decision = `Rule ${rule} ${isAllowed ? 'allows' : 'refuses'} ${what}.`;
    const beaten = [...new Set(group.flatMap(({ beats }) => beats))].join(', ');
    return beaten === '' ? decision : [decision, `That rule takes precedence over ${beaten}.`];
  });
  const onTrial = outcomes.flatMap((outcome) => {
    if (outcome.trial === undefined) return [];
    const { rule, isAllowed } = outcome.trial;
    const what = `${isAllowed ? 'allow' : 'refuse'} ${describePart([outcome], outcomes, pair)}`;
    return `${rule === undefined ? 'The trial' : `On trial, rule ${rule}`} would ${what}.`;
  });
  return [...enforced, ...onTrial];
}

/** Names the traffic of some outcomes, all of which concern the same networks. */
function describePart(
  part: readonly RuleOutcome[],
  all: readonly RuleOutcome[],
  pair: RulePair,
): string {
  const networks = part[0]?.networks ?? [];
  const place = networks.length < pair.networks.length ? ` on network ${networks.join(', ')}` : '';
  const own = part.flatMap(({ traffic }) => traffic);
  const rest = all
    .filter((one) => !part.includes(one) && one.networks.some((name) => networks.includes(name)))
    .flatMap(({ traffic }) => traffic);
  if (rest.length === 0) return `this traffic${place}`;
  if (!own.includes(OTHER_PROTOCOLS)) return `${own.join(', ')}${place}`;
  return `all traffic except ${[...new Set(rest)].join(', ')}${place}`;
}

/** Describes the rules that a user may expect to match: those for single clients, or with a typo. */
function remarksOf(book: RuleBook, { client, server, networks }: RulePair): string[] {
  const pool = poolOf(book, client, networks);
  const own = networks.flatMap(subnetsOf);
  return book.rulesOf(server, 'enforced').flatMap((rule) => {
    const { source, name } = rule;
    if (!book.hasSource(rule))
      return `Rule ${name} matches nothing: no ${source.kind} has that name.`;
    if (book.namesProxy(rule)) return `Rule ${name} matches nothing: the HTTP proxy is "outside".`;
    if (source.kind !== 'address') return [];
    if (pool !== undefined && isTooWide(source.subnet, client, pool)) {
      if (client.isProxy)
        return `Rule ${name} matches no HTTP request: its subnet is not within the proxy's network.`;
      const overlaps = pool.some((subnet) => ipCidrsOverlap(subnet, source.subnet));
      return overlaps ? `Rule ${name} matches no ${UNMATCHED[client.kind]}.` : [];
    }
    const mayMatch =
      client.kind === 'endpoint' || client.isProxy
        ? pool?.some(
            (subnet) => isWithin(source.subnet, subnet) && !isWithin(subnet, source.subnet),
          )
        : client.kind === 'host' || !own.some((subnet) => isWithin(source.subnet, subnet));
    if (client.addresses !== undefined || !mayMatch) return [];
    return `Rule ${name} can change the result for some addresses: check an address instead.`;
  });
}

/** Finds the smallest change of the service's lists that reverses the result. */
function editFor(
  book: RuleBook,
  pair: ExplainedPair,
  outcomes: readonly RuleOutcome[],
): Edit | undefined {
  const { server, source, traffic } = pair;
  const wanted = resultOf(outcomes) === 'allowed' ? 'refused' : 'allowed';
  const rules = book.rulesOf(server, 'enforced');
  const entry = [formatRule({ source, ...traffic })];
  const obstacles = rules
    .filter(
      ({ name, allows }) =>
        allows === (wanted === 'refused') && outcomes.some(({ rule }) => rule === name),
    )
    .flatMap((rule) => rule.entry ?? []);
  // A first allow rule on an open network would lock out all other clients.
  const mayAdd =
    Boolean(server.rules?.allowFrom) ||
    pair.networks.some(({ denyByDefault }) => denyByDefault === 'enforced');
  const edits: Edit[] =
    wanted === 'refused'
      ? [{ 'deny-from-add': entry }, { 'deny-from-add': entry, 'allow-from-rm': obstacles }]
      : [
          ...(mayAdd ? [{ 'allow-from-add': entry }] : []),
          { 'deny-from-rm': obstacles },
          ...(mayAdd ? [{ 'allow-from-add': entry, 'deny-from-rm': obstacles }] : []),
        ];
  return edits.find((one) => {
    const changed = { ...server, rules: { ...server.rules, ...editedLists(rules, one) } };
    return resultOf(outcomesOf(book, { ...pair, server: changed })) === wanted;
  });
}

function editedLists(
  rules: readonly NamedRule[],
  edit: Edit,
): { allowFrom: string; denyFrom: string } {
  const edited = (list: 'allow' | 'deny'): string =>
    rules
      .flatMap(({ allows, entry }) => (allows === (list === 'allow') ? (entry ?? []) : []))
      .filter((entry) => edit[`${list}-from-rm`]?.includes(entry) !== true)
      .concat(edit[`${list}-from-add`] ?? [])
      .join(',');
  const hasAllowList = rules.some(({ entry }) => entry === undefined);
  return { allowFrom: edited('allow') || (hasAllowList ? 'none' : ''), denyFrom: edited('deny') };
}
