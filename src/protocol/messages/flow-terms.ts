// Defines the terms that select flow records, for `weft flows` and the dashboard's search field.

import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import { nearestName } from '../../core/nearest-name.ts';
import { AddressWords } from '../../core/net/address-words.ts';
import { type IpCidr, parseCidrOrIp } from '../../core/net/cidr.ts';
import { parseIp } from '../../core/net/ip.ts';
import { isInRanges, type PortRange } from '../../core/net/port-ranges.ts';
import { SubnetMap } from '../../core/net/subnet-map.ts';
import { parseDurationNs } from '../../core/units.ts';
import type { FlowParty, PartyNames, RecordedFlow } from './flow-record.ts';
import { FLOW_ENDS, isFailure } from './recorded-flow.ts';

/** Terms that take values. `with` selects either side of a flow. */
export const VALUE_TERMS = [
  'from',
  'to',
  'with',
  'node',
  'network',
  'port',
  'protocol',
  'end',
  'rule',
  'id',
  'since',
] as const;
/** Terms without a value. A flow matches if it has any of the given outcomes. */
export const OUTCOME_TERMS = ['accepted', 'refused', 'failed', 'trial'] as const;

export type ValueTerm = (typeof VALUE_TERMS)[number];
export type OutcomeTerm = (typeof OUTCOME_TERMS)[number];

/** Validated terms. A flow must match one value of each given term. */
export type FlowTerms = { readonly [Term in ValueTerm]?: readonly string[] } & {
  readonly outcomes?: readonly OutcomeTerm[];
};

const VALUES_MAX = 64;
const PROTOCOLS: readonly string[] = ['tcp', 'udp', 'icmp'];
const PORT_MAX = 65_535;

/**
 * Parses terms such as `from:web to:db,cache port:5432 refused`. Also accepts the spelling of the
 * command line (`--from web`, `--from=web`, `--refused`). Any other word selects either side.
 *
 * @throws {RangeError} if a term is unknown or has an invalid value
 */
export function parseFlowTerms(text: string): FlowTerms {
  const words = text.split(/\s+/).filter((word) => word !== '');
  let terms: FlowTerms = {};
  for (let word = words.shift(); word !== undefined; word = words.shift()) {
    const outcome = OUTCOME_TERMS.find((name) => name === word.replace(/^--/, ''));
    if (outcome !== undefined) {
      terms = { ...terms, outcomes: [...new Set([...(terms.outcomes ?? []), outcome])] };
      continue;
    }
    const [term, value = words.shift() ?? ''] = splitWord(word);
    terms = { ...terms, [term]: parseTermValues(term, value, terms[term]) };
  }
  return terms;
}

/** Splits a word into a term and its value. `--from` has no value, because the next word has it. */
function splitWord(word: string): readonly [ValueTerm, string?] {
  const match = /^--([^=:]*)(?:[=:](.*))?$/.exec(word) ?? /^([a-z]+)[=:](.*)$/.exec(word);
  const [, name = '', value] = match ?? [];
  const term = VALUE_TERMS.find((known) => known === name);
  if (term !== undefined) return value === undefined ? [term] : [term, value];
  if (match === null || /^(host|[a-f]{1,4}):/.test(word)) return ['with', word];
  const known = [...VALUE_TERMS, ...OUTCOME_TERMS];
  const nearest = nearestName(name, known);
  const hint = nearest === undefined ? `expected ${known.join(', ')}` : `did you mean ${nearest}?`;
  throw new RangeError(`Cannot use the term ${JSON.stringify(name)}: ${hint}`);
}

/**
 * Parses the comma-separated values of a term, and appends them to its `earlier` values.
 *
 * @throws {RangeError} if a value is invalid. The error's `cause` has only the expected value.
 */
export function parseTermValues(
  term: ValueTerm,
  text: string,
  earlier: readonly string[] = [],
): readonly string[] {
  const values = [...new Set([...earlier, ...text.split(',')])];
  const problem =
    values.length > VALUES_MAX
      ? `expected at most ${VALUES_MAX} values`
      : values.map((value) => problemOf(term, value)).find((found) => found !== undefined);
  if (problem === undefined) return values;
  throw new RangeError(`Cannot use ${term} ${JSON.stringify(text)}: ${problem}`, {
    cause: problem,
  });
}

function problemOf(term: ValueTerm, value: string): string | undefined {
  const unless = (isValid: boolean, expected: string) =>
    isValid ? undefined : `expected ${expected}`;
  switch (term) {
    case 'from':
    case 'to':
    case 'with':
      return unless(
        isAddressLike(value) ? subnetOf(value) !== undefined : /^[\w.*:-]{1,253}$/.test(value),
        'a service, a task, a container, an address, a subnet, host or outside',
      );
    case 'port':
      return unless(rangeOf(value) !== undefined, `a port from 1 to ${PORT_MAX}, or a range`);
    case 'protocol':
      return unless(PROTOCOLS.includes(value), PROTOCOLS.join(', '));
    case 'end':
      return unless(
        FLOW_ENDS.some((end) => end === value),
        FLOW_ENDS.join(', '),
      );
    case 'since':
      return unless(parseDurationNs(value) !== undefined, 'a duration such as 30s, 5m or 1h');
    default:
      return unless(/^[!-~]{1,253}$/.test(value), 'a name without spaces');
  }
}

export function formatFlowTerms(terms: FlowTerms): string {
  const valued = VALUE_TERMS.flatMap((term) =>
    terms[term] === undefined ? [] : [`${term}:${terms[term].join(',')}`],
  );
  return [...valued, ...(terms.outcomes ?? [])].join(' ');
}

/** Returns the maximum age of the records that the terms select, or `Infinity`. */
export function maxAgeMs({ since }: FlowTerms): number {
  if (since === undefined) return Number.POSITIVE_INFINITY;
  return Math.max(...since.map((text) => (parseDurationNs(text) ?? 0) / NANOSECONDS_PER_MS));
}

/** Returns the values of `from`, `to` and `with` that are names, and not addresses. */
export function partyNamesOf({ from = [], to = [], with: either = [] }: FlowTerms): string[] {
  return [...from, ...to, ...either].filter((value) => !isAddressLike(value));
}

/** Fields of a record that terms examine. {@link maxAgeMs} covers the time. */
export type FlowFacts = Omit<
  RecordedFlow,
  'time' | 'sentBytes' | 'receivedBytes' | 'connectMs' | 'durationMs'
>;
/** Holder of an address. A holder that has `words` saves the parsing of the text. */
interface Addressed {
  readonly address?: string | undefined;
  readonly words?: AddressWords | undefined;
}
type Test<Subject> = (subject: Subject) => boolean;

/** Returns a function that checks a record against all terms except `since`. */
export function flowMatcher(terms: FlowTerms): Test<FlowFacts> {
  const { from, to, with: either, node, network, port, protocol, end, rule, id, outcomes } = terms;
  const tests: Test<FlowFacts>[] = [];
  if (outcomes) tests.push((flow) => outcomes.some((outcome) => hasOutcome(flow, outcome)));
  if (protocol) tests.push((flow) => protocol.includes(flow.protocol));
  if (end) tests.push((flow) => end.includes(flow.end ?? ''));
  if (port) {
    const ranges = port.flatMap((text) => [rangeOf(text) ?? ([0, -1] as const)]);
    const isWanted = (number = 0) => isInRanges(ranges, number);
    tests.push((flow) => isWanted(flow.destination.port) || isWanted(flow.via?.port));
  }
  if (network) {
    const isWanted = nameMatcher(network);
    tests.push((flow) => isWanted(flow.network));
  }
  if (rule) {
    const isWanted = nameMatcher(rule);
    tests.push((flow) => isWanted(flow.rule) || isWanted(flow.trialRule));
  }
  if (node) {
    const isWanted = nameMatcher(node);
    const isOn: Test<Pick<PartyNames, 'node' | 'nodeId'>> = (at) =>
      isWanted(at.node) || isWanted(at.nodeId);
    tests.push((flow) => isOn(flow) || isOn(flow.source) || isOn(flow.destination));
  }
  if (from) tests.push(sourceMatcher(from));
  if (to) tests.push(destinationMatcher(to));
  if (either) {
    const [isSource, isDestination] = [sourceMatcher(either), destinationMatcher(either)];
    tests.push((flow) => isSource(flow) || isDestination(flow));
  }
  if (id) tests.push((flow) => id.includes(flow.id));
  return (flow) => tests.every((matches) => matches(flow));
}

function hasOutcome(flow: FlowFacts, outcome: OutcomeTerm): boolean {
  if (outcome === 'failed') return isFailure(flow.end);
  if (outcome === 'trial') return flow.trialRule !== undefined;
  return flow.verdict === outcome;
}

function sourceMatcher(values: readonly string[]): Test<FlowFacts> {
  const isWanted = partyMatcher(values);
  return (flow) => isWanted(flow.source);
}

function destinationMatcher(values: readonly string[]): Test<FlowFacts> {
  const isWanted = partyMatcher(values);
  const isVip = addressMatcher(values);
  return (flow) => isWanted(flow.destination) || isVip(flow.via);
}

function partyMatcher(values: readonly string[]): Test<FlowParty> {
  const isNamed = partyNameMatcher(values);
  const isAddress = addressMatcher(values);
  return (party) => isNamed(party) || isAddress(party);
}

/** Returns a function that checks the names of a party against values of `from`, `to` or `with`. */
export function partyNameMatcher(values: readonly string[]): Test<PartyNames> {
  const isWanted = nameMatcher(values);
  const [wantsHosts, wantsContainers] = [values.includes('host'), values.includes('containers')];
  return (party) =>
    isWanted(party.name) ||
    isWanted(party.task) ||
    isWanted(party.serviceId) ||
    isWanted(party.taskId) ||
    (wantsHosts && party.kind === 'host') ||
    (wantsContainers && party.kind === 'container');
}

/** Returns a function that compares a name with patterns, in which `*` stands for any text. */
export function nameMatcher(patterns: readonly string[]): Test<string | undefined> {
  const globs = patterns.filter((one) => one.includes('*')).map((one) => one.split('*'));
  return (name) =>
    name !== undefined && (patterns.includes(name) || globs.some((glob) => fits(glob, name)));
}

/** Checks whether a name begins with the first part, ends with the last, and has all in order. */
function fits(parts: readonly string[], name: string): boolean {
  const [first = '', last = ''] = [parts[0], parts.at(-1)];
  if (!name.startsWith(first)) return false;
  let at = first.length;
  for (const part of parts.slice(1, -1)) {
    at = name.indexOf(part, at);
    if (at < 0) return false;
    at += part.length;
  }
  return name.length - last.length >= at && name.endsWith(last);
}

function addressMatcher(values: readonly string[]): Test<Addressed | undefined> {
  const subnets = values.flatMap((value) => subnetOf(value) ?? []);
  if (subnets.length === 0) return () => false;
  const wanted = new SubnetMap<true>();
  for (const subnet of subnets) wanted.set(subnet, true);
  return (at) => {
    const words = at?.words ?? (at?.address ? AddressWords.of(parseIp(at.address)) : undefined);
    return words !== undefined && wanted.find(words) === true;
  };
}

function isAddressLike(value: string): boolean {
  return /^\d+\.[\d.]*$|^[\da-f]*:|\//i.test(value);
}

function subnetOf(value: string): IpCidr | undefined {
  try {
    return parseCidrOrIp(value);
  } catch {
    return undefined;
  }
}

function rangeOf(text: string): PortRange | undefined {
  const [, firstText, lastText = firstText] = /^(\d+)(?:-(\d+))?$/.exec(text) ?? [];
  const [first, last] = [Number(firstText), Number(lastText)];
  return first >= 1 && first <= last && last <= PORT_MAX ? [first, last] : undefined;
}
