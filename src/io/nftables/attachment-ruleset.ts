/** nftables table that weft adds to a container for each interface that the CNI plugin requests. */
import { formatIpCidr, type IpCidr } from '../../core/net/cidr.ts';
import { formatIp, type Ip, isIpv6 } from '../../core/net/ip.ts';
import { WEFT_DOMAIN } from '../../dns/zone.ts';
import { baseChain, chain, renderTable } from './nft-syntax.ts';

/** Offset of the queried name from the UDP header (RFC 768; RFC 1035, section 4.1.1). */
const NAME_OFFSET_BYTES = 8 + 12;
/** Maximum length of a DNS label (RFC 1035, section 2.3.4). */
const LABEL_BYTES_MAX = 63;
/** Maximum length of the labels before `.weft`. Linux 6.1 reads no payload at offsets above 255. */
const PREFIX_BYTES_MAX = 200;
/** Maximum size of one payload comparison in nftables. */
const MATCH_BYTES_MAX = 16;
/** Bit that distinguishes the cases of an ASCII letter. */
const CASE_BIT = 0x20;

/** Address of an interface in one family. */
export interface InterfaceFamily {
  readonly address: Ip;
  readonly subnet: IpCidr;
  readonly gateway: Ip;
}

export interface AttachmentRuleset {
  readonly table: string;
  /** Conntrack zone of the redirected queries, unique in the container. */
  readonly zone: number;
  readonly families: readonly InterfaceFamily[];
  /** Name of the interface's network. Undefined if the node serves no DNS. */
  readonly domain: string | undefined;
}

/** Renders the commands that replace the table of an interface, with its rules for UDP replies. */
export function renderAttachmentRuleset(ruleset: AttachmentRuleset, udpReplies: string): string {
  const { table, domain } = ruleset;
  const names = domain === undefined ? '' : nameRedirect(ruleset, domain);
  return renderTable(table, [udpReplies, names]);
}

/**
 * Renders the rules that redirect UDP queries for weft's names to the gateway, whichever server the
 * container asks. All other queries go to that server, and never depend on the agent.
 *
 * A redirected query gets a conntrack zone of its own. NAT would otherwise also apply to the other
 * queries of a client that keeps its socket.
 */
function nameRedirect({ zone, families }: AttachmentRuleset, domain: string): string {
  const parts = families.map(({ address, subnet, gateway }) => {
    const [ip, loopback] = isIpv6(address) ? ['ip6', '::1'] : ['ip', '127.0.0.0/8'];
    const elsewhere = `${ip} daddr != ${loopback} ${ip} daddr != ${formatIpCidr(subnet)}`;
    return {
      query: `udp dport 53 ${elsewhere} jump names`,
      dnat: `ct original zone ${zone} dnat ${ip} to ${formatIp(gateway)}`,
    };
  });
  const rulesOf = (kind: 'query' | 'dnat') => parts.map((part) => part[kind]);
  const names = nameMatches(domain).map((match) => `${match} ct original zone set ${zone}`);
  return [
    chain('names', names),
    baseChain('queries', 'filter hook output priority -300', rulesOf('query')),
    baseChain('output', 'nat hook output priority -101', rulesOf('dnat')),
    baseChain('postrouting', 'nat hook postrouting priority 99', [
      `ct original zone ${zone} masquerade`,
    ]),
  ].join('');
}

/**
 * Returns the expressions that match queries for `NAME`, `NAME.NETWORK` and all names under `weft`.
 * nftables reads only fixed offsets, so each length of a name needs an expression.
 */
function nameMatches(network: string): readonly string[] {
  const lengths = (count: number) => Array.from({ length: count }, (_, at) => at + 1);
  const short = lengths(LABEL_BYTES_MAX).flatMap((length) => {
    const first = bytesAt(NAME_OFFSET_BYTES, [length]);
    const next = NAME_OFFSET_BYTES + 1 + length;
    return [`${first} ${bytesAt(next, [0])}`, `${first} ${lastLabelAt(next, network)}`];
  });
  const long = lengths(PREFIX_BYTES_MAX).map((length) =>
    lastLabelAt(NAME_OFFSET_BYTES + length, WEFT_DOMAIN),
  );
  return [...short, ...long];
}

/** Returns the expressions that match the last label of a name, in any letter case. */
function lastLabelAt(offset: number, label: string): string {
  const text = Buffer.from(label).subarray(0, LABEL_BYTES_MAX);
  const bytes = [text.length, ...text, 0];
  const matches: string[] = [];
  for (let at = 0; at < bytes.length; at += MATCH_BYTES_MAX) {
    matches.push(bytesAt(offset + at, bytes.slice(at, at + MATCH_BYTES_MAX)));
  }
  return matches.join(' ');
}

/** Returns the expression that compares bytes of a datagram. No length byte is a letter. */
function bytesAt(offset: number, bytes: readonly number[]): string {
  const isLetter = (byte: number) => /[a-z]/i.test(String.fromCharCode(byte));
  const hexOf = (values: readonly number[]) => `0x${Buffer.from(values).toString('hex')}`;
  const mask = bytes.map((byte) => (isLetter(byte) ? 0xff ^ CASE_BIT : 0xff));
  const value = bytes.map((byte) => (isLetter(byte) ? byte & ~CASE_BIT : byte));
  const masking = bytes.some(isLetter) ? ` & ${hexOf(mask)}` : '';
  return `@th,${offset * 8},${bytes.length * 8}${masking} == ${hexOf(value)}`;
}
