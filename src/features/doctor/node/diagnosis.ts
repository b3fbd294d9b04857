// Derives the findings of `weft doctor` from facts, without I/O. One fault gives one finding.

import type { DoctorCode } from '../../../protocol/doctor-codes.ts';
import type { InspectedHost } from '../../../protocol/messages/doctor-examination.ts';
import type { DoctorReport } from '../../../protocol/messages/doctor-messages.ts';
import { clockFindings } from './clock-findings.ts';
import {
  type JoinFacts,
  type Survey,
  type SurveyedNode,
  type TestedPath,
  withoutReplaced,
} from './doctor-facts.ts';
import { type Draft, finish, type HostProblem, mergeProblems } from './finding-words.ts';
import {
  CHECK_COMMANDS,
  hostProblems,
  isConntrackFull,
  memberProblems,
  sharedStatusFindings,
} from './host-findings.ts';
import {
  addressFindings,
  duplicateAddress,
  identityFindings,
  managerOf,
} from './identity-findings.ts';
import { joinProblems } from './join-findings.ts';
import { PathDiagnosis } from './path-findings.ts';
import { testedPaths } from './path-symptoms.ts';

export function diagnose(survey: Survey): DoctorReport {
  const nodes = withoutReplaced(survey.nodes);
  const paths = testedPaths(nodes);
  const examined = nodes.flatMap((node) => (node.examination ? { ...node.examination, node } : []));
  const hosts = examined.filter(({ node, host }) => node.isSelected || isConntrackFull(host));
  const addresses = addressFindings(survey.nodes, paths);
  const clocks = clockFindings(survey, paths);
  const status = sharedStatusFindings(hosts);
  const between = new PathDiagnosis(nodes, paths);
  const overloaded = hosts.filter(({ host }) => isConntrackFull(host)).map(({ node }) => node);
  between.dismiss([...nodesOf(addresses), ...overloaded, ...nodes.filter(isRefused)]);
  between.dismiss(nodesOf(clocks.filter(isFault)), ['query', 'late']);
  const locks = status.filter(({ code }) => code === 'manager-locked');
  const causes = [...addresses, ...between.findings(), ...clocks];
  const troubled = new Set([
    ...nodesOf([
      ...addresses,
      ...causes.filter((one) => isFault(one) || one.code === 'agent-slow'),
      ...locks,
    ]),
    ...overloaded,
  ]);
  const problems = [
    ...hosts.flatMap(({ node, host, member }) =>
      [...hostProblems(host), ...memberProblems(host, member)].map((one) => ({ ...one, node })),
    ),
    ...controlProblems(nodes, paths, troubled),
  ];
  const merged = mergeProblems(problems).map((one) =>
    CHECK_COMMANDS.has(one.code) ? { ...one, runOn: [managerOf(nodes)] } : one,
  );
  const identities = identityFindings(survey).filter((one) => one.nodes.some(isSelected));
  const others = nodes.length - 1;
  return {
    findings: finish([...causes, ...merged, ...status, ...identities]),
    hosts: examined.filter(({ node }) => node.isSelected).map(({ node }) => node.name),
    missing: nodes.flatMap(({ name, examination, failure: reason = '' }) =>
      examination === undefined ? { name, reason } : [],
    ),
    paths: {
      tested: paths.length,
      total: others * (nodes.every(isSelected) ? nodes.length : 2),
      ports: portsOf(paths),
    },
  };
}

export function diagnoseLoneHost(
  node: JoinFacts & {
    readonly name: string;
    readonly address: string;
    readonly host: InspectedHost;
    readonly obstacle: string | undefined;
  },
): DoctorReport {
  const { name, host, obstacle, manager } = node;
  const problems = [...hostProblems(host), ...joinProblems(host.drops, node)];
  const drafts: Draft[] = mergeProblems(problems.map((one) => ({ ...one, node })));
  if (host.rivals.length > 0) drafts.push(duplicateAddress([node], host.rivals, true));
  if (obstacle !== undefined) {
    const text = `On ${name}: ${obstacle}`;
    drafts.push({
      severity: 'fault',
      code: 'no-cluster',
      nodes: [node],
      text,
      command: 'weft status',
    });
  }
  const report = { findings: finish(drafts), hosts: [name], missing: [] };
  if (manager === undefined) return report;
  const ports = [manager.session, manager.gossip].map(({ port }) => `${port}/tcp`);
  return { ...report, manager: { address: manager.address, ports } };
}

/** Lists the missing examinations, quorums and sessions that the troubled nodes do not explain. */
function controlProblems(
  nodes: readonly SurveyedNode[],
  paths: readonly TestedPath[],
  troubled: ReadonlySet<SurveyedNode>,
): (HostProblem & { readonly node: SurveyedNode })[] {
  const stateOf = (node: SurveyedNode) => node.examination?.member.managerState ?? 'none';
  const managers = new Set([
    ...nodes.filter((node) => stateOf(node) !== 'none'),
    ...paths.filter(({ managerTcp }) => managerTcp).map(({ peer }) => peer),
  ]);
  const isSelfTroubled = [...troubled].some(({ isSelf }) => isSelf);
  const sound = nodes.filter((node) => node.isSelected && !troubled.has(node));
  const fault = (node: SurveyedNode, code: DoctorCode, text: string, command: string) =>
    ({ severity: 'fault', node, code, text, command }) as const;
  const unexamined = sound
    .filter(({ examination, isTooOld }) => !examination && !isTooOld && !isSelfTroubled)
    .map((node) =>
      fault(node, 'query-failed', `the agent cannot be examined: ${node.failure}`, 'weft doctor'),
    );
  const noSession = (node: SurveyedNode) => {
    const reason = node.examination?.member.sessionFailure;
    const text = `the agent has no session with the leader: ${reason}`;
    return reason === undefined ? [] : fault(node, 'no-session', text, 'weft status');
  };
  const refused = nodes.filter(isSelected).filter(isRefused);
  const certain = [...unexamined, ...refused.flatMap(noSession)];
  if ([...troubled].some((node) => managers.has(node))) return certain;
  const cutOff = sound.filter((node) => stateOf(node) === 'unreachable');
  const noQuorum = 'the manager has no quorum or cannot reach the cluster store';
  const control =
    cutOff.length > 0
      ? cutOff.map((node) => fault(node, 'no-quorum', noQuorum, 'weft store status'))
      : sound.filter((node) => !refused.includes(node)).flatMap(noSession);
  return [...certain, ...control];
}

function portsOf(paths: readonly TestedPath[]): string[] {
  const ports = paths.flatMap(({ managerTcp, gossipTcp, isGossipUdpOpen, data, fastPath }) => [
    managerTcp && `${managerTcp.port}/tcp`,
    `${gossipTcp.port}/tcp`,
    isGossipUdpOpen === undefined ? undefined : `${gossipTcp.port}/udp`,
    data && `${data.port}/udp`,
    fastPath && `${fastPath.port}/udp`,
  ]);
  return [...new Set(ports)].filter((port) => port !== undefined).sort();
}

function nodesOf(drafts: readonly Draft<SurveyedNode>[]): SurveyedNode[] {
  return drafts.flatMap(({ nodes }) => nodes);
}

function isFault({ severity }: Draft): boolean {
  return severity === 'fault';
}

function isRefused({ examination }: SurveyedNode): boolean {
  return examination?.member.isRefused === true;
}

function isSelected(node: SurveyedNode): boolean {
  return node.isSelected;
}
