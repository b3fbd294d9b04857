import { WEFT_DOMAIN } from '../../dns/zone.ts';
import type { NetworkAssignment, TaskAssignment } from '../../manager/protocol/session-protocol.ts';

/**
 * What a C library is told beside its servers. The node answers at once, or not at all: a question that is
 * lost while an agent starts again is asked anew soon, and not after the 5 s of resolv.conf(5).
 */
const OPTIONS = ['timeout:2', 'attempts:3'];
/** More domains, and longer lines, are not read by every C library: resolv.conf(5) of glibc before 2.26, and musl. */
const SEARCH_MAX = 6;
const SEARCH_CHARS_MAX = 256;
/** As it stands in Docker's settings for no domain at all. */
const NO_DOMAIN = '.';

/** What a task's resolver follows from. */
export interface ResolverSources {
  readonly networks: readonly NetworkAssignment[];
  /** Whether this node answers for names. */
  readonly answers: boolean;
  /** What the host's own resolver completes short names by. */
  readonly hostSearch: readonly string[];
}

/**
 * The resolv.conf of a process. It asks the gateway of its first network alone, which answers for all its
 * networks: musl asks all servers at once and takes the first word it gets, glibc the next one only when one
 * is silent. A name is completed by its networks in their order, so the first network that has it wins.
 *
 * A service that names servers of its own has these and no others, as `--dns` of a host's network has it.
 *
 * @returns undefined if the host's is to stay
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
    ? own.filter(({ ingress }) => !ingress).map(({ name }) => domainOf(name))
    : [];
  const search = [...domains, ...(dns?.search.length ? dns.search : hostSearch)];
  const options = dns?.options.length ? dns.options : isOurs ? OPTIONS : [];
  return [
    '# Made by weft for this task.',
    ...servers.map((address) => `nameserver ${address}`),
    ...line('search', bounded(search)),
    ...line('options', options),
    '',
  ].join('\n');
}

/** By what the short names of a network are completed. */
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
