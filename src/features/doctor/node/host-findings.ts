// Findings that follow from the facts of single hosts.

import { humanDuration } from '../../../core/durations.ts';
import { shellCommand } from '../../../core/shell-words.ts';
import { HOST_DEVICE } from '../../../node/host-network/host-interface.ts';
import type { DoctorCode } from '../../../protocol/doctor-codes.ts';
import type { InspectedHost, MemberFacts } from '../../../protocol/messages/doctor-examination.ts';
import { HTTP_PROXY_NAME } from '../../../protocol/options/http-routes.ts';
import { type StatusFacts, statusFindings } from '../../../protocol/status-findings.ts';
import {
  type Draft,
  groupsOf,
  type HostProblem,
  listNames,
  listWords,
  type NamedNode,
} from './finding-words.ts';

/** Minimum share of used entries at which the conntrack table counts as full. */
const CONNTRACK_FULL_RATIO = 0.95;
/** Fixes of missing prerequisites that another node may propose as a command. */
const SAFE_FIX = /^(apt-get install (iproute2|nftables|util-linux|coreutils)|modprobe tun)$/;
/** Commands that reveal the program that changes a part of the network state. */
const WATCH_COMMANDS: Readonly<Record<string, string>> = {
  nftables: "nft monitor | grep 'by process'",
  setting:
    'grep -rE "forward|route_localnet|disable_ipv6|rp_filter|src_valid_mark" /etc/sysctl.conf /etc/sysctl.d /usr/lib/sysctl.d',
};

/** Commands for a manager, by the code of a check. No node may choose what an operator pastes. */
export const CHECK_COMMANDS: ReadonlyMap<string, string> = new Map([
  ['http-no-proxy', 'weft http enable --help'],
  ['http-proxy-down', `weft service ps --no-trunc ${HTTP_PROXY_NAME}`],
  ['http-proxy-silent', `weft service update --force ${HTTP_PROXY_NAME}`],
  ['http-port-closed', 'weft http ls'],
  ['http-certificate-refused', 'weft status'],
  ['http-no-certificate', 'weft http ls'],
]);

/** Commands for the node itself, by the code of a check. */
const LOCAL_COMMANDS: ReadonlyMap<string, string> = new Map([
  ['shutting-down', 'systemctl restart weft'],
  ['sick-engine', 'systemctl restart containerd docker'],
  ['sick-engine-disk', 'docker system df'],
  ['bridge-clients', 'cat /proc/self/uid_map'],
  ['sick-disk', 'dmesg --level=err,warn'],
]);

/** Lists the problems that a host can have inside and outside a cluster. */
export function hostProblems(host: InspectedHost): HostProblem[] {
  return [
    ...host.missing.map(({ what, why, fix }) => ({
      severity: 'fault' as const,
      code: 'prerequisite' as const,
      text: `${what} is missing, which weft needs because ${why}${SAFE_FIX.test(fix) ? '' : ` (${fix})`}`,
      command: SAFE_FIX.test(fix) ? fix : 'journalctl -u weft',
    })),
    ...host.fullDirectories.map(({ path, isReadOnly }) => ({
      severity: 'fault' as const,
      code: 'disk-full' as const,
      text: `the file system of ${path} is ${isReadOnly ? 'read-only' : 'full'}, so the agent cannot write its files`,
      command: shellCommand(isReadOnly ? ['findmnt', '-T', path] : ['df', '--output', '-h', path]),
    })),
    ...conntrackProblems(host),
    ...priorityProblems(host),
    ...changeProblems(host),
  ];
}

/** Checks whether the kernel drops new flows for lack of conntrack entries. */
export function isConntrackFull({ conntrack }: InspectedHost): boolean {
  return conntrack !== undefined && conntrack.entries >= conntrack.limit * CONNTRACK_FULL_RATIO;
}

function conntrackProblems(host: InspectedHost): HostProblem[] {
  if (host.conntrack === undefined || !isConntrackFull(host)) return [];
  const { limit } = host.conntrack;
  const text = `the conntrack table with ${limit} entries is full, so the kernel drops new connections`;
  const command = `sysctl -w net.netfilter.nf_conntrack_max=${limit * 2}`;
  return [{ severity: 'fault', code: 'conntrack-full', text, command }];
}

function priorityProblems({ priorityRefusal, isLockRefused }: InspectedHost): HostProblem[] {
  const problem = { severity: 'warning', code: 'priority-refused' } as const;
  if (priorityRefusal !== undefined) {
    const text = `the kernel refuses real-time priority (${priorityRefusal}), so new connections and names wait for busy workloads; give the agent CAP_SYS_NICE and its cgroup a real-time budget, or set "priority: off"`;
    return [{ ...problem, text, command: 'grep RT_GROUP_SCHED /boot/config-*' }];
  }
  if (isLockRefused !== true) return [];
  const text = `the kernel refuses to lock the agent's code, so a lack of memory can stall it; give the agent CAP_IPC_LOCK, or set "priority: off"`;
  return [{ ...problem, text, command: 'systemctl cat weft' }];
}

/** Describes the latest change of weft's network state. One flush causes many differences. */
function changeProblems({ changes, failedRepairs }: InspectedHost): HostProblem[] {
  // The engine creates DOCKER-USER at each start. A deleted socket harms no traffic.
  const harmful = changes.filter(({ what }) => what !== 'docker-user' && what !== 'socket');
  const [latest] = harmful.toSorted((a, b) => a.agoMs - b.agoMs);
  if (latest === undefined || failedRepairs.length > 0) return [];
  const { what, detail, agoMs } = latest;
  const part = what === 'nftables' ? 'nftables rules' : 'network settings';
  const text = `another program changed weft's ${part} ${humanDuration(agoMs)} ago (${detail}), which interrupts traffic until weft restores them`;
  const command = Object.hasOwn(WATCH_COMMANDS, what) ? WATCH_COMMANDS[what] : undefined;
  return [{ severity: 'warning', code: 'state-changed', text, command: command ?? 'ip monitor' }];
}

/** Lists the problems that only a node of a cluster can have. */
export function memberProblems(host: InspectedHost, member: MemberFacts): HostProblem[] {
  const problems = member.closedInterfaces
    // The agent itself restores the global setting, which changes all interfaces.
    .filter(() => !host.changes.some(({ what, agoMs }) => what === 'setting' && agoMs < 1_000))
    .map(
      (device): HostProblem => ({
        severity: 'fault',
        code: 'forwarding-off',
        text: `forwarding is off for ${device}, so clients cannot reach published ports through that interface`,
        command: shellCommand(['sysctl', '-w', `net/ipv4/conf/${device}/forwarding=1`]),
      }),
    );
  for (const device of member.strictUplinks ?? []) {
    problems.push({
      severity: 'warning',
      code: 'rp-filter',
      text: `strict reverse path filtering drops the clients of published ports behind the gateway of ${device}`,
      command: shellCommand(['sysctl', '-w', `net/ipv4/conf/${device}/src_valid_mark=1`]),
    });
  }
  if (member.fastPathFault !== undefined && host.underlay !== undefined) {
    const { reason, isActive } = member.fastPathFault;
    problems.push({
      severity: 'warning',
      code: 'fast-path-unavailable',
      text: `the fast path is unavailable${isActive ? ' between hosts' : ''}, which lowers the throughput (${reason})`,
      command: 'journalctl -u weft --grep "fast path"',
    });
  }
  if (member.ipv6Problem !== undefined) {
    const command = shellCommand(['ip', 'link', 'show', host.underlay?.device ?? 'up']);
    problems.push({ severity: 'warning', code: 'ipv6-mtu', text: member.ipv6Problem, command });
  }
  // `disk-full` explains `sick-disk`. The engine may have a file system of its own.
  const checks = (member.checks ?? [])
    .filter(({ code }) => host.fullDirectories.length === 0 || code !== 'sick-disk')
    .map((check) => ({
      ...check,
      code: check.code as DoctorCode, // A newer agent's further codes pass through.
      command: CHECK_COMMANDS.get(check.code) ?? LOCAL_COMMANDS.get(check.code) ?? 'weft status',
    }));
  return [...problems, ...lookupProblems(host, member), ...checks];
}

/** Describes the unanswered lookups that no other finding explains. */
function lookupProblems(host: InspectedHost, { lookups }: MemberFacts): HostProblem[] {
  const { unanswered = [], drops = [] } = lookups ?? {};
  const [first] = unanswered;
  const hasRule = drops.some(({ port }) => port.endsWith('/udp'));
  if (!first || hasRule || isConntrackFull(host) || host.failedRepairs.length > 0) return [];
  const networks = listWords(unanswered.map(({ network }) => network));
  const text = `the DNS lookups of tasks on ${networks} get no answer, although no known rule drops them, so check that the answers are routed into ${HOST_DEVICE}`;
  const command = shellCommand(['ip', 'route', 'get', first.client, 'from', first.gateway]);
  return [{ severity: 'fault', code: 'dns-unanswered', text, command }];
}

/** Returns the findings that `weft status` also has. Equal facts of several nodes become one. */
export function sharedStatusFindings<Node extends NamedNode>(
  hosts: readonly { node: Node; host: InspectedHost; member: MemberFacts }[],
): Draft<Node>[] {
  const facts = hosts.flatMap(({ node, host, member }) =>
    [
      ...member.portConflicts.map((one) => ({ portConflicts: [one] })),
      ...member.networkConflicts.map((one) => ({ networkConflicts: [one] })),
      ...host.failedRepairs.map(({ part, error }) => ({ failedRepairs: [{ part, error }] })),
      ...(member.unknownInterfaces ?? []).map((text) => ({ problems: [text] })),
      ...(member.clusterProblems ?? []).map((text) => ({ problems: [text] })),
      // One DNS server holds port 53 on all addresses.
      ...member.names.slice(0, 1).map((one) => ({ names: [one] })),
      ...(member.managerState === 'locked' ? [{ manager: { state: member.managerState } }] : []),
    ].map((status: StatusFacts) => ({ node, status })),
  );
  return groupsOf(facts, ({ status }) => JSON.stringify(status)).flatMap(([first, ...more]) => {
    const others = more.map(({ node }) => node);
    const hostname = first.node.name + (more.length === 0 ? '' : ` (like ${listNames(others)})`);
    return statusFindings({ ...first.status, node: { hostname } }).map((finding) => ({
      command: 'weft status',
      ...finding,
      code: finding.code as DoctorCode, // These facts cause none of the other codes.
      nodes: [first.node, ...others],
    }));
  });
}
