import { readOwnSysctl } from '../linux/sysctls.ts';
import { baseChain, block, HEADING, renderTableParts } from './nft-syntax.ts';
import { renderOldChainRemoval } from './release-0.2.0-timeouts.ts';

/**
 * Timeout for half-closed TCP connections in conntrack, in seconds. With the kernel's default of
 * 60, a response that takes longer is lost. The value is below the timeout of established
 * connections, because connections to dead hosts linger in this state.
 */
const HALF_CLOSED_S = 3_600;
/** Lowest priority of a NAT chain. The kernel skips the chains after one that has translated. */
const FIRST_PRIORITY = -199;

/** TCP states of nft(8)'s timeout policies, with their sysctls (Linux nf_conntrack-sysctl). */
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

export const TCP_TIMEOUTS_TABLE = 'weft-timeouts';

/**
 * Extends the conntrack timeout of half-closed TCP connections through `device`. The table is
 * separate and never replaced, because deleting a policy removes it from all connections.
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
  // Only a connection's first packet can take a policy, and only that packet passes a NAT chain.
  const hook = baseChain('first-packets', `nat hook postrouting priority ${FIRST_PRIORITY}`, rules);
  return [
    HEADING,
    renderTableParts(TCP_TIMEOUTS_TABLE, objects),
    `flush table inet ${TCP_TIMEOUTS_TABLE}\n`,
    renderOldChainRemoval(TCP_TIMEOUTS_TABLE),
    renderTableParts(TCP_TIMEOUTS_TABLE, [hook]),
  ].join('');
}

/** Timeouts in seconds, by the sysctl's name without the prefix `nf_conntrack_tcp_`. */
export type TcpSettings = Readonly<Record<string, number>>;

/** A policy overrides all timeouts, so weft's must repeat the host's values. */
function readSettings(): TcpSettings {
  const known = STATES.flatMap(([, setting]) => {
    const value = Number(readOwnSysctl(`net/netfilter/nf_conntrack_tcp_${setting}`));
    return Number.isInteger(value) && value > 0 ? [[setting, value] as const] : [];
  });
  return Object.fromEntries(known);
}
