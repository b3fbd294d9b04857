import { nearestName } from '../../../core/nearest-name.ts';
import type { Named } from '../../../node/common/find-named.ts';
import { LocalApiError } from '../../../node/common/local-api-error.ts';
import type { PartyNames, RecordedFlow } from '../../../protocol/messages/flow-record.ts';
import {
  type FlowTerms,
  partyNameMatcher,
  partyNamesOf,
} from '../../../protocol/messages/flow-terms.ts';

export interface KnownNames {
  readonly parties: () => readonly PartyNames[];
  readonly networks: readonly Named[];
  readonly nodes: readonly Named[];
  /** Records that the terms have selected. They can name things that no longer exist. */
  readonly flows: readonly RecordedFlow[];
}

/**
 * Checks the names in terms, except patterns, because a misspelled one would look like no traffic.
 *
 * @throws {LocalApiError} 404 with the first unknown name, and a similar name if there is one
 */
export function requireKnownNames(terms: FlowTerms, known: KnownNames): void {
  const { flows, networks, nodes } = known;
  const names = partyNamesOf(terms);
  const recorded = flows.flatMap(({ source, destination }) => [source, destination]);
  const parties = names.length === 0 ? [] : [...known.parties(), ...recorded];
  const partyNames = parties.flatMap(({ name, task }) => [name, task ?? name]);
  const unmatched = names.filter((name) => !parties.some(partyNameMatcher([name])));
  requireAmong('a service, task or container', unmatched, partyNames);
  requireAmong('a network', terms.network, [
    ...networks.map(({ name }) => name),
    ...flows.map(({ network }) => network),
  ]);
  requireAmong('a node', terms.node, [
    ...nodes.flatMap(({ id, name }) => [id, name]),
    ...recorded.flatMap(({ node = '', nodeId = '' }) => [node, nodeId]),
  ]);
}

function requireAmong(kind: string, names: readonly string[] = [], known: readonly string[]): void {
  const name = names.find((one) => !one.includes('*') && !known.includes(one));
  if (name === undefined) return;
  const nearest = nearestName(name, [...new Set(known)].filter(Boolean));
  const hint = nearest === undefined ? '' : `: did you mean ${nearest}?`;
  throw new LocalApiError(404, `Cannot find ${kind} named ${JSON.stringify(name)}${hint}`);
}
