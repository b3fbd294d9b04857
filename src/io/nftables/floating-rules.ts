// nftables rules for floating addresses. No interface has such an address, so the host's own
// listeners never answer there. Every node has the same rules, and a move changes none.

import { formatIpv4, type Ipv4 } from '../../core/net/address.ts';
import { formatIp, type Ipv6, parseIp } from '../../core/net/ip.ts';
import { baseChain, chain } from './nft-syntax.ts';

/** Floating addresses of one family. */
export interface FloatingSet {
  readonly header: 'ip' | 'ip6';
  /** The addresses as an anonymous nftables set. */
  readonly set: string;
}

/** Addresses of the host interface. */
interface OwnAddresses {
  readonly address: Ipv4;
  readonly address6?: Ipv6;
}

/** Priority of the NAT chains for connections that no published port has taken. */
const FALLBACK_PRIORITY = -99;

/** Splits addresses by family, and omits an empty family. An invalid one throws a RangeError. */
export function floatingSets(addresses: readonly string[]): readonly FloatingSet[] {
  const texts = addresses.map((text) => formatIp(parseIp(text))).sort();
  return (['ip', 'ip6'] as const).flatMap((header) => {
    const own = texts.filter((text) => text.includes(':') === (header === 'ip6'));
    return own.length === 0 ? [] : [{ header, set: `{ ${own.join(', ')} }` }];
  });
}

/** Renders the rules of the DNAT chains that pass a new connection to the chain `floating`. */
export function renderFloatingJumps(sets: readonly FloatingSet[]): string[] {
  return sets.map(({ header, set }) => `${header} daddr ${set} jump floating`);
}

/**
 * Renders the chains for floating addresses, for use inside a `table` block.
 *
 * A connection without a published port goes to the host interface's address. The host answers a
 * ping there, and refuses the rest. A packet that conntrack rejects gets no NAT and is dropped,
 * because a reset would end a connection that has just moved.
 *
 * @param dnat - Rules that forward the published ports.
 */
export function renderFloatingChains(
  sets: readonly FloatingSet[],
  own: OwnAddresses,
  dnat: readonly string[],
): string {
  if (sets.length === 0) return '';
  const hosts = { ip: formatIpv4(own.address), ip6: own.address6 };
  const rules = (render: (header: FloatingSet['header'], set: string) => string): string[] =>
    sets.map(({ header, set }) => render(header, set));
  // The operator may have given the address to this host by mistake. The host must stay reachable.
  const isFloating = (header: string, set: string): string =>
    `${header} daddr ${set} fib daddr type != local`;
  const fallback = rules(
    (header, set) => `${isFloating(header, set)} dnat ${header} to ${hosts[header]}`,
  );
  const closed = rules(
    (header, set) =>
      `${header} daddr ${hosts[header]} ct direction original ct original ${header} daddr ${set} goto floating-closed`,
  );
  const untranslated = rules((header, set) => `${isFloating(header, set)} drop`);
  const probes = rules((header, set) => `${header} saddr ${set} fib saddr type != local notrack`);
  return [
    chain('floating', dnat),
    ...['prerouting', 'output'].map((hook) =>
      baseChain(`floating-${hook}`, `nat hook ${hook} priority ${FALLBACK_PRIORITY}`, fallback),
    ),
    chain('floating-closed', [
      'icmp type echo-request accept',
      'icmpv6 type echo-request accept',
      'meta l4proto tcp reject with tcp reset',
      'reject',
    ]),
    baseChain('floating-input', 'filter hook input priority filter', closed),
    baseChain('floating-untranslated', 'filter hook prerouting priority filter', untranslated),
    baseChain('floating-probes', 'filter hook output priority raw', probes),
  ].join('');
}
