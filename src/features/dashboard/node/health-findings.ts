import { countOf } from '../../../core/phrases.ts';
import { shellCommand } from '../../../core/shell-words.ts';
import type {
  DashboardState,
  Health,
  NodeRow,
  Refusal,
} from '../../../protocol/dashboard-types.ts';
import type { Finding } from '../../../protocol/finding.ts';
import type { ClusterReport } from '../../../protocol/messages/dashboard-messages.ts';
import type { Observation } from './report-collector.ts';

/** Minimum loss ratio of a path that is reported. One lost probe of 32 stays below it. */
const LOSS_RATIO_MIN = 0.1;
/** Maximum number of findings with one code. One further finding counts the rest. */
const SAME_CODE_MAX = 4;
const FINDINGS_MAX = 100;

export interface HealthFacts
  extends Pick<DashboardState, 'viewer' | 'nodes' | 'services' | 'refusals'> {
  /** Nodes with a current report. */
  readonly answering: readonly Observation[];
  /** Undefined unless a leader answers. */
  readonly leader: ClusterReport | undefined;
}

/** Decides whether everything is all right, and lists what is not. */
export function clusterHealth(facts: HealthFacts): Health {
  return healthOf(allWell(facts), [
    ...nodeFindings(facts),
    ...reportedFindings(facts),
    ...facts.services.flatMap(({ finding }) => finding ?? []),
    ...lossFindings(facts),
    ...facts.refusals.filter(({ isTrial }) => !isTrial).map(refusalFinding),
  ]);
}

/** Sorts and counts findings. `allWell` is the summary if there are none. */
export function healthOf(allWell: string, all: readonly Finding[]): Health {
  const { fault = [], warning = [] } = Object.groupBy(all, ({ severity }) => severity);
  if (all.length === 0) return { level: 'ok', summary: allWell, findings: [] };
  const counts = [
    ...(fault.length > 0 ? [countOf(fault.length, 'fault')] : []),
    ...(warning.length > 0 ? [countOf(warning.length, 'warning')] : []),
  ];
  return {
    level: fault.length > 0 ? 'fault' : 'warning',
    summary: `${counts.join(' and ')} ${all.length === 1 ? 'needs' : 'need'} attention.`,
    findings: [...shortened(fault), ...shortened(warning)].slice(0, FINDINGS_MAX),
  };
}

/** Replaces the end of each long series of similar findings with one finding. */
function shortened(findings: readonly Finding[]): Finding[] {
  return [...Map.groupBy(findings, ({ code }) => code).values()].flatMap((group) => {
    const [next, ...more] = group.slice(SAME_CODE_MAX);
    if (next === undefined || more.length === 0) return group;
    const names = new Set([next, ...more].map(({ service, node }) => service ?? node ?? 'others'));
    const text = `${more.length + 1} more findings of this kind concern ${[...names].join(', ')}.`;
    return [...group.slice(0, SAME_CODE_MAX), { severity: next.severity, text }];
  });
}

function allWell({ nodes, services, leader }: HealthFacts): string {
  const answering = nodes.filter(({ state }) => state === 'ready').length;
  const ofNodes = `${answering} of ${countOf(nodes.length, 'node')} ${answering === 1 ? 'answers' : 'answer'}`;
  if (leader === undefined || answering < nodes.length) return `No fault is known: ${ofNodes}.`;
  if (services.length === 0) return `All is well: ${ofNodes}, and no service exists yet.`;
  const starting = services.filter(({ running, desired = 0 }) => running < desired).length;
  if (starting > 0)
    return `All is well: ${ofNodes}, and tasks of ${countOf(starting, 'service')} are starting.`;
  return `All is well: ${ofNodes}, and every service has its replicas.`;
}

function nodeFindings({ viewer, nodes, leader }: HealthFacts): Finding[] {
  const marked = new Set(leader?.nodes.filter(({ isDown }) => isDown).map(({ id }) => id));
  const absences = new Map(leader?.nodes.map(({ id, absence }) => [id, absence]));
  const findings = nodes.flatMap((row): Finding[] => {
    const { id, name: node, address, state, reason, availability } = row;
    const severity = availability === 'drain' ? 'warning' : 'fault';
    const absence = absences.get(id);
    if (absence !== undefined) {
      const text = `Node ${node} (${address}) sends no heartbeats, and keeps its tasks: ${absence}.`;
      return [{ severity: 'warning', code: 'node-silent', text, command: 'weft status', node }];
    }
    if (state === 'silent') {
      const text = `Node ${node} (${address}) does not answer: ${reason}.`;
      return [{ severity, code: 'node-silent', text, command: 'weft doctor', node }];
    }
    if (state !== 'down' && !marked.has(id)) return [];
    const cause = state === 'down' ? reason : 'it answers, but the leader gets no heartbeats';
    const text = `Node ${node} (${address}) is down: ${cause}.`;
    const command = shellCommand(['ssh', address, 'systemctl', 'status', 'weft']);
    return [{ severity, code: 'node-down', text, command, node }];
  });
  const isLost = ({ state }: NodeRow): boolean => state === 'silent' || state === 'down';
  const others = nodes.filter(({ id }) => id !== viewer.nodeId);
  if (others.length < 2 || !others.every(isLost)) return findings;
  const text = `Node ${viewer.hostname}, which serves this page, reaches no other node. Its own network may have failed.`;
  const alone = { code: 'isolated', text, command: 'ip route', node: viewer.hostname };
  return [{ severity: 'fault', ...alone }, ...findings];
}

/** Returns the findings of `weft status` on all nodes, without repetitions. */
function reportedFindings({ answering, leader }: HealthFacts): Finding[] {
  // Every manager warns about the same nodes, each after its own name.
  const keyOf = ({ code, text }: Finding): string =>
    code === 'status' ? text.slice(text.indexOf(':')) : text;
  const all = answering.flatMap(({ last }) => last?.report.findings ?? []);
  const findings = [...Map.groupBy(all, keyOf).values()].flatMap(([first, ...same]) => {
    if (first === undefined || same.length === 0) return first ?? [];
    return { ...first, text: `${first.text} (also on ${same.map(({ node }) => node).join(', ')})` };
  });
  const { lost = [], rest = [] } = Object.groupBy(findings, ({ code }) =>
    code === 'no-session' ? 'lost' : 'rest',
  );
  if (leader !== undefined || lost.length === 0 || lost.length < answering.length) return findings;
  const text =
    'No leader answers. Tasks and networks keep running, but nothing can be changed, and failed tasks are not replaced.';
  const command = answering.some(({ last }) => last?.report.role === 'manager')
    ? 'weft store status'
    : 'weft status';
  return [{ severity: 'fault', code: 'no-leader', text, command }, ...rest];
}

/** Reports the lost probes between nodes that both answer queries. */
function lossFindings({ answering }: HealthFacts): Finding[] {
  const names = new Map(answering.map(({ node }) => [node.id, node.name]));
  return answering.flatMap(({ node: { name: node }, last }) => {
    const { blocked, lossy } = Object.groupBy(
      last?.report.losses.filter(
        ({ nodeId, ratio }) => names.has(nodeId) && ratio >= LOSS_RATIO_MIN,
      ) ?? [],
      ({ ratio }) => (ratio === 1 ? 'blocked' : 'lossy'),
    );
    const findings: Finding[] = [];
    const shared = { command: 'weft doctor', node };
    if (blocked !== undefined) {
      const peers = blocked.map(({ nodeId }) => names.get(nodeId)).join(', ');
      const text = `Node ${node} gets no answer from ${peers} on the data path port. A firewall may block the port.`;
      findings.push({ severity: 'fault', code: 'data-path-blocked', text, ...shared });
    }
    if (lossy !== undefined) {
      const paths = lossy.map(
        ({ nodeId, ratio }) => `${Math.round(ratio * 100)} % to ${names.get(nodeId)}`,
      );
      const text = `Node ${node} has lost recent probes: ${paths.join(', ')}.`;
      findings.push({ severity: 'warning', code: 'loss', text, ...shared });
    }
    return findings;
  });
}

function refusalFinding({ from, to, port, reason, rule, count }: Refusal): Finding {
  const cause = rule === undefined ? reason : `rule ${rule}`;
  return {
    severity: 'warning',
    code: 'refused',
    text: `weft refused ${countOf(count, 'flow')} from ${from.name} to ${to.name} on ${port}: ${cause}.`,
    command: shellCommand([
      ...['weft', 'flows', '--refused'],
      ...(from.kind === 'service' ? ['--from', from.name] : []),
      ...(to.kind === 'service' ? ['--to', to.name] : []),
    ]),
    ...(to.kind === 'service' && { service: to.name }),
  };
}
