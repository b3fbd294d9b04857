import { isSameFamily } from '../../core/net/cidr.ts';
import { formatHostPort, isIpv6, parseIp } from '../../core/net/ip.ts';
import { shellCommand } from '../../core/shell-words.ts';
import { MANAGER_PORT } from '../../protocol/manager-port.ts';
import type { JoinRequest, PortTestPlan } from '../../protocol/session-protocol.ts';
import { LocalApiError } from '../common/local-api-error.ts';

const OUTGOING_ONLY =
  'If this host has outgoing connections only, join over WireGuard (see guide/wireguard.md in the manual)';

export interface Blockage extends Pick<PortTestPlan, 'source' | 'address'> {
  /** Manager that sent the probes, as the operator named it. */
  readonly manager: string;
  readonly join: Pick<JoinRequest, 'token' | 'managerPort' | 'availability'>;
  /** Address from which this host connects to the manager. */
  readonly local: string;
  /** Ports without a probe, such as `4789/udp`. */
  readonly ports: readonly string[];
  /** True if no probe has arrived. */
  readonly isTotal: boolean;
}

/** Refusal of a join whose node would not exchange traffic. The message may have the token. */
export class PortTestFailure extends LocalApiError {
  /** The message for a join by the agent's settings: one line, without the token. */
  readonly forSettings: string;

  constructor(lines: readonly string[], forSettings: readonly string[] = lines) {
    super(400, `Cannot join: ${lines.join('\n')}`);
    this.forSettings = forSettings.join('. ');
  }
}

export function blockedPorts(blockage: Blockage): PortTestFailure {
  const flags = betterFlags(blockage);
  const { token, availability } = blockage.join;
  const command = shellCommand([
    ...['weft', 'join', '--token', token],
    ...flags.flatMap(([name, value]) => [`--${name}`, value]),
    ...(availability === 'active' ? [] : ['--availability', availability]),
    blockage.manager,
  ]);
  const settings = flags.map(([name, value]) => `"${name}: ${value}"`).join(' and ');
  return new PortTestFailure(
    explain(blockage, `run:\n    ${command}`, 'add --skip-port-test'),
    explain(blockage, `set ${settings}, and restart the agent`, 'set "skip-port-test: true"'),
  );
}

export function otherSource({ source, address }: PortTestPlan): PortTestFailure {
  return new PortTestFailure([
    `the manager saw this host as ${source}, expected its advertised address ${address}`,
    `Let the router send this host's packets from ${address}. In the manager's own site, join by the manager's local address`,
    'If a proxy in front of the manager changes the source, use skip-port-test',
  ]);
}

/** @param called - Address or name at which this host has reached the manager. */
export function hiddenManager(advertised: string, called: string): PortTestFailure {
  return new PortTestFailure([
    `the manager advertises ${advertised}, where this host cannot reach its gossip port`,
    `If ${called} is its outer address, restart the agent of each node there with --advertise-addr OUTER --listen-addr LOCAL (see guide/sites.md in the manual)`,
    'To join before the ports are open, use skip-port-test',
  ]);
}

function explain(blockage: Blockage, change: string, skip: string): string[] {
  const { manager, source, address, ports, isTotal } = blockage;
  const doctor = shellCommand(['weft', 'doctor', '--manager', manager]);
  const hasOtherAddress = betterFlags(blockage).length > 0;
  const remedy = hasOtherAddress
    ? `To advertise that address, ${change}`
    : `Open these ports to the other nodes, on this host and in front of it. "${doctor}" examines this host's firewall`;
  return [
    `the manager cannot reach this host at ${address} on ${ports.join(', ')}`,
    `The manager saw this host as ${source}. ${remedy}`,
    ...(isTotal ? [OUTGOING_ONLY] : []),
    ...(hasOtherAddress ? [] : [`To join before the ports are open, ${skip}`]),
  ];
}

/** Returns the flags that advertise the address that the manager saw, if that may help. */
function betterFlags({ source, address, local, isTotal, join }: Blockage): [string, string][] {
  if (!isTotal || source === address || !isSameFamily(parseIp(source), parseIp(address))) return [];
  const isUsualPort = join.managerPort === MANAGER_PORT;
  const advertise: [string, string] = ['advertise-addr', source];
  if (source === local && isUsualPort) return [advertise];
  const isBare = isUsualPort && !isIpv6(parseIp(local));
  return [advertise, ['listen-addr', isBare ? local : formatHostPort(local, join.managerPort)]];
}
