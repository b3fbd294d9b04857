import { RULE_HOLDER } from '../core/net/host-subnet.ts';
import type { Loose } from '../core/schemas.ts';
import { shellCommand } from '../core/shell-words.ts';
import type { DoctorCode } from './doctor-codes.ts';
import type { Finding } from './finding.ts';
import type { WeftStatus } from './messages/status-messages.ts';
import { portOwnerCommand } from './port-owners.ts';

export type StatusFacts = Loose<WeftStatus>;

/** Code of a finding. The doctor omits the facts that cause the further ones. */
type StatusCode = DoctorCode | 'manager-waiting' | 'fast-path-blocked' | 'no-listener' | 'label';

/** Advice for a blocked fast path port, by the failing offload or else the likely place of the loss. */
export const BLOCKED_ADVICE: Readonly<Record<string, string>> = {
  path: "open the port in the peer's firewall and in the network between the hosts",
  'some-paths':
    'check the filters and the MTU of each equal path (ECMP, bond): only some source ports pass',
  output: "open the port in this host's output firewall",
  program: "check this host's routes: the BPF program's packets do not arrive",
  checksum: "turn off the checksum offload of this host's network card: TCP in tunnels is lost",
  segmentation:
    "turn off the tunnel segmentation offload of this host's network card: large TCP writes are lost",
};

/** Patterns of the commands of {@link statusFindings}. */
const COMMANDS = [
  /^weft (status|doctor|unlock|store status|join-token worker)$/,
  /^ip (address|(-6 )?route show table all)$/,
  /^ss -[tu]lpn( 'sport = :\d+')?$/,
  /^journalctl -u weft$/,
];

/** Checks whether {@link statusFindings} can return a command. */
export function isStatusCommand(command: string): boolean {
  return COMMANDS.some((pattern) => pattern.test(command));
}

/**
 * Lists the problems in the status of one agent. Each command must run on that agent's host. `now`
 * is from `toISOString`. Without it, no certificate counts as expired.
 */
export function statusFindings(status: StatusFacts, now = ''): Finding[] {
  const node = status.node?.hostname ?? 'this host';
  return [
    ...membershipFindings(status, node, now),
    ...hostFindings(status, node),
    ...blockedPortFindings(status, node),
    ...containerFindings(status, node),
  ].map((finding) => ({ ...finding, node }));
}

function membershipFindings(status: StatusFacts, node: string, now: string): Finding[] {
  const { problems = [], certificate, manager, cluster } = status;
  const findings = problems.map((text) => warning('status', `On ${node}: ${text}`, 'weft status'));
  if (status.node?.isAddressMissing === true) {
    const { advertiseAddress, localAddress } = status.node;
    const own = localAddress
      ? `local address ${localAddress}`
      : `advertised address ${advertiseAddress}`;
    const text = `No interface of ${node} has its ${own}, so other nodes cannot reach it.`;
    findings.push(fault('address-missing', text, 'ip address'));
  }
  if ((certificate?.notAfter ?? now) < now) {
    const text = `The certificate of ${node} has expired. Run the join command of a manager on ${node}.`;
    findings.push(fault('certificate-expired', text, 'weft join-token worker'));
  }
  if (manager?.state === 'locked') {
    findings.push(fault('manager-locked', `The manager on ${node} is locked.`, 'weft unlock'));
  } else if (manager?.reason !== undefined) {
    const text = `The manager on ${node} is ${manager.state}: ${manager.reason}`;
    findings.push(fault('manager-waiting', text, 'weft store status'));
  }
  if (cluster?.connected === false) {
    const reason = cluster.reason === undefined ? '.' : `: ${cluster.reason}`;
    const text = `Node ${node} has no session with the leader${reason}`;
    findings.push(warning('no-session', text, 'weft status'));
  }
  return findings;
}

function overlapFinding(
  {
    network,
    subnet = '',
    holder,
    takenAddress,
  }: NonNullable<StatusFacts['networkConflicts']>[number],
  node: string,
): Finding {
  if (takenAddress !== undefined) {
    return fault(
      'subnet-overlap',
      `The host ${node} cannot reach the machine at ${takenAddress}, because weft uses that address on the network ${network}, and ${subnet} overlaps ${holder}. Replace the ingress network.`,
      'weft network create --ingress --subnet SUBNET ingress',
    );
  }
  const list = holder === RULE_HOLDER ? ['rule'] : ['route', 'show', 'table', 'all'];
  return warning(
    'subnet-overlap',
    `The host ${node} cannot reach the network ${network}, because ${subnet} overlaps ${holder}.`,
    shellCommand(['ip', ...(subnet.includes(':') ? ['-6'] : []), ...list]),
  );
}

function hostFindings(status: StatusFacts, node: string): Finding[] {
  const { portConflicts = [], networkConflicts = [], failedRepairs = [], names = [] } = status;
  return [
    ...portConflicts.map(({ protocol, port = 0, holder = '' }) =>
      fault(
        'port-conflict',
        `Node ${node} cannot serve the published port ${port}/${protocol}, because ${holder} holds it.`,
        portOwnerCommand(holder, port) ??
          shellCommand(['ss', protocol === 'udp' ? '-ulpn' : '-tlpn', `sport = :${port}`]),
      ),
    ),
    ...networkConflicts.map((conflict) => overlapFinding(conflict, node)),
    ...failedRepairs.map(({ part, error }) =>
      fault('repair-failed', `Node ${node} cannot restore ${part}: ${error}`, 'journalctl -u weft'),
    ),
    ...names
      .filter(({ failure }) => failure !== undefined)
      .map(({ address, failure }) =>
        fault('dns-address', `Node ${node} cannot serve DNS on ${address}: ${failure}`, 'ss -ulpn'),
      ),
  ];
}

/** Returns one finding for all peers whose fast path port is blocked at the same place. */
function blockedPortFindings({ paths = [], peers = [] }: StatusFacts, node: string): Finding[] {
  const names = new Map(peers.map(({ id, name }) => [id, name]));
  const blocked = paths.filter(({ fastPath }) => fastPath?.state === 'blocked');
  const places = Map.groupBy(
    blocked,
    ({ fastPath }) => fastPath?.offload ?? fastPath?.blockedAt ?? 'path',
  );
  return Array.from(places, ([place, group]) => {
    const targets = group.map((path) => names.get(path.node) ?? path.node).join(', ');
    const port = `${group[0]?.fastPath?.port}/udp`;
    const text = `The fast path port ${port} is blocked from ${node} to ${targets}: ${BLOCKED_ADVICE[place]}.`;
    return warning('fast-path-blocked', text, 'weft doctor');
  });
}

function containerFindings({ tasks = [], labelled = [] }: StatusFacts, node: string): Finding[] {
  return [
    ...tasks.flatMap(({ name, closedPorts = [] }) => {
      if (closedPorts.length === 0) return [];
      const text = `Task ${name} on ${node} has no listener on port ${closedPorts.join(', ')}/tcp.`;
      return [warning('no-listener', text, 'weft status')];
    }),
    ...labelled.flatMap(({ name, problems = [] }) =>
      problems.map((text) =>
        warning('label', `Container ${name} on ${node}: ${text}`, 'weft status'),
      ),
    ),
  ];
}

function fault(code: StatusCode, text: string, command: string): Finding {
  return { severity: 'fault', code, text, command };
}

function warning(code: StatusCode, text: string, command: string): Finding {
  return { severity: 'warning', code, text, command };
}
