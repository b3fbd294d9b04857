import { WEFT_DOMAIN } from '../../dns/zone.ts';
import { traitsOf } from '../../protocol/network-traits.ts';
import type { NetworkAssignment, TaskAssignment } from '../../protocol/session-protocol.ts';

/**
 * Timeout below the 5 s of resolv.conf(5): the server answers at once or not at all, and a query
 * that an agent restart loses is retried sooner.
 */
export const RESOLVER_OPTIONS: readonly string[] = ['timeout:2', 'attempts:3'];
/**
 * Maximum number of search domains in resolv.conf. `SEARCH_CHARS_MAX` limits their total length.
 * Larger lists exceed the limits of musl, and of glibc before 2.26 (resolv.conf(5)).
 */
const SEARCH_MAX = 6;
const SEARCH_CHARS_MAX = 256;
/** Value that means "no search domain" in Docker's DNS settings. */
const NO_DOMAIN = '.';

export interface ResolverSources {
  readonly networks: readonly NetworkAssignment[];
  readonly answers: boolean;
  readonly hostSearch: readonly string[];
}

/**
 * Builds the resolv.conf of a process task, or returns undefined to keep the host's.
 *
 * The only server is the first network's gateway, which serves all the task's networks. More would
 * not help: musl takes the first response, and glibc fails over only after a timeout. The search
 * list has the networks in order, so the first with a matching name wins. A service with its own
 * servers gets only those, like `--dns` on Docker's host network.
 */
export function resolverText(
  { attachments, dns }: Pick<TaskAssignment, 'attachments' | 'dns'>,
  { networks, answers, hostSearch }: ResolverSources,
): string | undefined {
  const own = attachments.flatMap(
    ({ networkId }) => networks.find(({ id }) => id === networkId) ?? [],
  );
  const [first] = answers ? own : [];
  const gateways = first === undefined ? [] : [first.gateway];
  const servers = dns?.nameservers.length ? dns.nameservers : gateways;
  if (servers.length === 0 && dns === undefined) return undefined;
  const isOurs = first !== undefined && servers === gateways;
  const domains = isOurs
    ? own.filter((network) => traitsOf(network).hasNames).map(({ name }) => domainOf(name))
    : [];
  const search = [...domains, ...(dns?.search.length ? dns.search : hostSearch)];
  const options = dns?.options.length ? dns.options : isOurs ? RESOLVER_OPTIONS : [];
  return [
    '# Made by weft for this task.',
    ...servers.map((address) => `nameserver ${address}`),
    ...line('search', bounded(search)),
    ...line('options', options),
    '',
  ].join('\n');
}

/** Returns the search domain that completes short names on a network. */
export function domainOf(networkName: string): string {
  return `${networkName}.${WEFT_DOMAIN}`;
}

function bounded(domains: readonly string[]): string[] {
  const taken: string[] = [];
  for (const domain of new Set(domains)) {
    const isTooMuch = [...taken, domain].join(' ').length > SEARCH_CHARS_MAX;
    if (domain === NO_DOMAIN || isTooMuch || taken.length === SEARCH_MAX) continue;
    taken.push(domain);
  }
  return taken;
}

function line(word: string, values: readonly string[]): string[] {
  return values.length === 0 ? [] : [`${word} ${values.join(' ')}`];
}
