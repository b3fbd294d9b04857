// Findings about the ports of a host that has yet to join a cluster.

import { formatHostPort } from '../../../core/net/ip.ts';
import { shellCommand } from '../../../core/shell-words.ts';
import type { FirewallDrop } from '../../../protocol/messages/doctor-examination.ts';
import { BESIDE_SWARM_ADVICE, isEngineProcess } from '../../../protocol/options/swarm-migration.ts';
import type { JoinFacts } from './doctor-facts.ts';
import { type HostProblem, listWords } from './finding-words.ts';
import { firewallProblems } from './firewall-findings.ts';

/**
 * Lists the obstacles to a join. Only a failed connection to the manager's port is a fault, because
 * the cluster may use other ports than this agent's settings.
 */
export function joinProblems(
  drops: readonly FirewallDrop[],
  { heldPorts, manager }: JoinFacts,
): HostProblem[] {
  const failed = [manager?.session, manager?.gossip].flatMap((one) =>
    one === undefined || one.state === 'open' ? [] : `${one.port}/tcp`,
  );
  const isConfirmed = ({ role, port }: FirewallDrop): boolean =>
    role === 'client' && failed.includes(port);
  const shown = drops.filter((drop) => drop.when === 'always' || isConfirmed(drop));
  const isExplained = shown.some(isConfirmed);
  return [
    ...firewallProblems(shown, (same) => (same.some(isConfirmed) ? 'fault' : 'warning')),
    ...(manager === undefined || isExplained ? [] : managerProblems(manager)),
    ...portProblems(heldPorts),
  ];
}

/** Describes the ports in use. A Swarm needs one change of settings, so it gets one finding. */
function portProblems(heldPorts: JoinFacts['heldPorts']): HostProblem[] {
  const finding = { severity: 'warning', code: 'port-in-use' } as const;
  if (heldPorts.some(({ holder }) => isEngineProcess(holder))) {
    const ports = listWords(heldPorts.map(({ protocol, port }) => `${port}/${protocol}`));
    const text = `the host is in a Docker Swarm, and ${ports} are in use, so init and join fail; ${BESIDE_SWARM_ADVICE}`;
    return [{ ...finding, text, command: 'editor /etc/weft/agent.yaml && systemctl restart weft' }];
  }
  return heldPorts.map(({ protocol, port, holder }) => ({
    ...finding,
    text: `${holder} holds port ${port}/${protocol}, which weft needs`,
    command: shellCommand(['ss', protocol === 'udp' ? '-ulpn' : '-tlpn', `sport = :${port}`]),
  }));
}

function managerProblems(manager: NonNullable<JoinFacts['manager']>): HostProblem[] {
  const { address, hasRoute, session, gossip } = manager;
  const route = shellCommand(['ip', 'route', 'get', address]);
  if (!hasRoute) {
    const text = `no route leads to the manager ${address}`;
    return [{ severity: 'fault', code: 'no-route', text, command: route }];
  }
  const isSessionOpen = session.state === 'open';
  const { port, state } = isSessionOpen ? gossip : session;
  if (state === 'open') return [];
  const severity = isSessionOpen ? 'warning' : 'fault';
  const command = shellCommand(['nc', '-vz', address, `${port}`]);
  if (state === 'refused') {
    const cause = isSessionOpen ? 'the cluster gossips on another port' : 'no manager runs there';
    const text = `${formatHostPort(address, port)} refuses connections, so ${cause}, or a firewall rejects them`;
    return [{ severity, code: 'port-refused', text, command }];
  }
  const silent = [session, gossip].filter((one) => one.state === 'silent');
  const cause = silent.length === 2 ? 'that host is down, or a firewall' : 'a firewall';
  const text = `the manager ${address} does not answer on ${listWords(silent.map((one) => `${one.port}/tcp`))}, so ${cause} on the manager, a router or a security group drops the packets`;
  return [{ severity, code: 'port-blocked', text, command }];
}
