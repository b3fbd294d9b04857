import { readOwnSysctl } from '../linux/netns.ts';
import { baseChain, block, chain, HEADING, renderTableParts } from './nft-syntax.ts';

/**
 * Timeout for half-closed TCP connections in conntrack, in seconds. With the kernel's default of
 * 60, a response that takes longer is lost. The value is below the timeout of established
 * connections, because connections to dead hosts linger in this state.
 */
const HALF_CLOSED_S = 3_600;

/**
 * TCP states of nft(8)'s timeout policies, each with the matching sysctl of the host (Linux
 * nf_conntrack-sysctl).
 */
const STATES: readonly (readonly [state: string, setting: string])[] = [
  ['syn_sent', 'timeout_syn_sent'],
  ['syn_recv', 'timeout_syn_recv'],
  ['established', 'timeout_established'],
  ['fin_wait', 'timeout_fin_wait'],
  ['close_wait', 'timeout_close_wait'],
  ['last_ack', 'timeout_last_ack'],
  ['time_wait', 'timeout_time_wait'],
  ['close', 'timeout_close'],
  ['retrans', 'timeout_max_retrans'],
  ['unack', 'timeout_unacknowledged'],
];

/** Name of the nftables table that holds weft's conntrack timeout policies. */
export const TCP_TIMEOUTS_TABLE = 'weft-timeouts';

/**
 * Renders the nftables ruleset that extends the conntrack timeout of half-closed TCP connections
 * through `device`. The ruleset uses a separate table that is never replaced. Deleting a timeout
 * policy would remove it from all existing connections.
 *
 * @param device - Name of the host interface.
 */
export function renderTcpTimeouts(device: string, settings: TcpSettings = readSettings()): string {
  const policy = STATES.flatMap(([state, setting]) => {
    const seconds = settings[setting];
    if (state === 'close_wait') return [`${state} : ${Math.max(HALF_CLOSED_S, seconds ?? 0)}`];
    return seconds === undefined ? [] : [`${state} : ${seconds}`];
  }).join(', ');
  const families = ['ip', 'ip6'] as const;
  const objects = families.map((family) =>
    block(`ct timeout tcp-${family}`, [
      'protocol tcp',
      `l3proto ${family}`,
      `policy = { ${policy} }`,
    ]),
  );
  const protocols = { ip: 'ipv4', ip6: 'ipv6' } as const;
  const rules = families.map(
    (family) =>
      `oifname "${device}" meta nfproto ${protocols[family]} meta l4proto tcp ct timeout set "tcp-${family}"`,
  );
  const hook = baseChain('postrouting', 'filter hook postrouting priority filter', []);
  return [
    HEADING,
    renderTableParts(TCP_TIMEOUTS_TABLE, [...objects, hook]),
    `flush chain inet ${TCP_TIMEOUTS_TABLE} postrouting\n`,
    // Only a connection's first packet can take a policy, so later packets skip these rules.
    renderTableParts(TCP_TIMEOUTS_TABLE, [
      chain('postrouting', ['ct status confirmed accept', ...rules]),
    ]),
  ].join('');
}

/**
 * Conntrack timeouts in seconds, keyed by the sysctl name without the prefix `nf_conntrack_tcp_`.
 */
export type TcpSettings = Readonly<Record<string, number>>;

/**
 * Reads this host's conntrack TCP timeouts. An nftables timeout policy overrides all timeouts, so
 * weft's policy must repeat the host's values.
 */
function readSettings(): TcpSettings {
  const known = STATES.flatMap(([, setting]) => {
    const value = Number(readOwnSysctl(`net/netfilter/nf_conntrack_tcp_${setting}`));
    return Number.isInteger(value) && value > 0 ? [[setting, value] as const] : [];
  });
  return Object.fromEntries(known);
}
