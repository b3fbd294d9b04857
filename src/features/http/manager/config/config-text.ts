// Phrases that the parts of HAProxy's configuration share.

import { PROXY_FILES } from '../../../../protocol/http-protocol.ts';
import { type MapSubject, ROUTE_FLAGS } from '../../../../protocol/http-route-map.ts';

/** Converter that finds an entry of the map. */
export const LOOKUP = `map_beg(${PROXY_FILES.map})`;

/** Returns a fetch of an option's entry for the request's route. `rest` names a variable. */
export function optionOf(subject: MapSubject, rest = ''): string {
  return `var(txn.options),concat(${subject}:${rest && `,${rest}`}),${LOOKUP}`;
}

/** Returns the condition that the request's route has any of some flags. */
export function has(...flags: (keyof typeof ROUTE_FLAGS)[]): string {
  return `{ var(txn.flags) -m sub ${flags.map((flag) => ROUTE_FLAGS[flag]).join(' ')} }`;
}

export function isSet(variable: string): string {
  return `{ var(txn.${variable}) -m found }`;
}

export function page(status: number, text: string): string {
  return `status ${status} content-type text/plain string "${status} ${text}\\n"`;
}

/** Returns the rules that refuse a request with a page, whose text is also the log's reason. */
export function refuse(status: number, text: string, condition: string, more = ''): string {
  return `http-request set-var(txn.reason) 'str("${text}")' if ${condition}
  http-request deny ${page(status, text)}${more} if ${isSet('reason')}`;
}

/** Joins the lines of a section. */
export function lines(all: readonly string[]): string {
  return all.join('\n  ');
}
