import { shortId } from '../../core/phrases.ts';
import { packageVersion } from '../../io/package-version.ts';
import { BLOCKED_ADVICE } from '../../protocol/status-findings.ts';
import { isUnavailable } from '../common/agent-client.ts';
import type { AgentStatus, ManagerCondition } from '../common/api-types.ts';
import { isExpected } from '../common/cli-error.ts';
import type { Cli, WeftCommand } from '../common/command.ts';
import type { SystemVersion } from '../common/docker-types.ts';
import { isEarlierScript } from '../common/release-0.2.0-scripts.ts';
import type { Terminal } from '../common/terminal.ts';
import { formatOption, SHORT_FORMAT } from '../output/format-flag.ts';
import { printObjects } from '../output/output.ts';
import { formatPairs, formatTable } from '../output/table.ts';
import { closedPortsText } from '../service/port-progress.ts';

/** Function that gives the first column of a table of nodes. */
type NodeNamer = (id?: string) => string;

interface FormatOptions {
  /** Output format: `json` or a Go template. */
  readonly format?: string;
}

export function fillStatus(command: WeftCommand, cli: Cli): void {
  command
    .addFlags(formatOption(['json'], 'json', SHORT_FORMAT))
    .action(async (options: FormatOptions) => {
      const status = await cli.client().call('GET /weft/status');
      if (options.format !== undefined) await printObjects(cli.terminal, [status], options.format);
      else cli.terminal.write(formatStatus(status, cli.terminal));
    });
}

export function fillVersion(command: WeftCommand, cli: Cli): void {
  command
    .addFlags(formatOption(['json'], 'json', SHORT_FORMAT))
    .action((options: FormatOptions) => showVersion(cli, options.format));
}

/** Formats the agent's status as sections with headings. Omits sections without data. */
function formatStatus(status: AgentStatus, terminal: Terminal): string {
  const name: NodeNamer = (id = '') => (isEarlierScript(terminal) ? id : nameOf(status, id));
  return [
    nodeSection(status),
    problemsSection(status),
    certificateSection(status, terminal.epochMs()),
    clusterSection(status),
    absentSection(status),
    recoverySection(status),
    dataPlaneSection(status),
    fastPathSection(status),
    pathsSection(status, name),
    blockedPortsSection(status),
    sessionsSection(status, name),
    membersSection(status, name),
    peersSection(status),
    tasksSection(status),
    discoveredSection(status),
    conflictsSection(status),
    networksSection(status),
    repairsSection(status),
    namesSection(status),
  ]
    .filter((section) => section !== '')
    .join('\n');
}

function nodeSection({ node, version, dashboard }: AgentStatus): string {
  const own = (address: string | undefined): string | undefined =>
    address !== undefined && node?.isAddressMissing === true
      ? `${address}, which no interface has: other nodes cannot reach this one`
      : address;
  return section('Node', [
    ['Version', version],
    ['ID', node?.id],
    ['Hostname', node?.hostname],
    ['Role', node?.role],
    ['Advertise address', node?.localAddress ? node.advertiseAddress : own(node?.advertiseAddress)],
    ['Local address', own(node?.localAddress)],
    ['Dashboard', dashboard?.problem ?? dashboard?.address],
  ]);
}

function problemsSection({ problems = [] }: AgentStatus): string {
  return problems.length === 0 ? '' : `Problems\n${problems.map((text) => ` ${text}\n`).join('')}`;
}

function certificateSection({ certificate }: AgentStatus, nowMs: number): string {
  const isOver = Date.parse(certificate?.notAfter ?? '') < nowMs;
  const advice = isOver ? ', expired: "weft join" with a token brings this node back' : '';
  return section('Certificate', [
    ['Role', certificate?.role],
    ['Expires', certificate?.notAfter && certificate.notAfter + advice],
    ['Issuer', certificate?.issuer],
  ]);
}

function clusterSection({ cluster, manager, problems = [] }: AgentStatus): string {
  if (cluster === undefined || cluster === null) {
    if (problems.length > 0)
      return 'Cluster\n This node is in no cluster. See the problems above\n';
    return 'Cluster\n This node is in no cluster. Run "weft init" or "weft join"\n';
  }
  return section('Cluster', [
    ['ID', cluster.id],
    ['Managers', cluster.managers?.join(', ')],
    ['This manager', manager && formatManagerState(manager)],
    ['Session', cluster.connected === undefined ? undefined : connection(cluster)],
    ['Reason', cluster.reason],
    ['Encrypts', cluster.encryption],
    ['Warning', cluster.warning],
  ]);
}

function absentSection({ absentNodes = [] }: AgentStatus): string {
  if (absentNodes.length === 0) return '';
  const rows = absentNodes.map(({ hostname = '', state = '', reason = '' }) => [
    hostname,
    state,
    reason,
  ]);
  return `Nodes without heartbeats\n${formatTable(['NODE', 'STATE', 'REASON'], rows)}`;
}

function recoverySection({ recovery }: AgentStatus): string {
  return section('Recovery', [
    ['Cluster', recovery?.description],
    ['Ended tasks', recovery?.tasks?.join(', ')],
    ['Lost changes', recovery?.changes?.join('; ')],
    ['Earlier state', recovery?.backup],
    ['To return to it', recovery?.advice],
  ]);
}

function formatManagerState({ state, reason }: ManagerCondition): string {
  if (state === 'locked') return 'locked: "weft unlock" opens the cluster\'s state';
  return reason === undefined ? (state ?? 'unknown') : `${state}: ${reason}`;
}

function connection({ connected, isRemoved }: NonNullable<AgentStatus['cluster']>): string {
  if (isRemoved)
    return 'disconnected: this node was removed, and leaves once its tasks have stopped';
  return connected ? 'connected' : 'disconnected: tasks and networks keep running unchanged';
}

function dataPlaneSection({ dataPlane }: AgentStatus): string {
  return section('Data plane', [
    ['Packet threads', dataPlane?.threads],
    ['Ports', dataPlane?.ports],
    ['VTEPs', dataPlane?.vteps],
    ['Networks', dataPlane?.networks],
    ['Endpoints', dataPlane?.endpoints],
    ['Services', dataPlane?.services],
    ['MTU', dataPlane?.mtuBytes],
    ['Encryption', dataPlane?.aead],
    ...offloadRows(dataPlane?.offloads),
    ['Flows', formatCounts(dataPlane?.flows)],
    ['Packets', formatCounts(dataPlane?.packets)],
    ['Drops', formatCounts(dataPlane?.drops)],
  ]);
}

/** Returns one row for all enabled offloads, and one per disabled offload. */
function offloadRows(
  offloads: NonNullable<AgentStatus['dataPlane']>['offloads'] = [],
): [label: string, value: string | undefined][] {
  if (offloads.length === 0) return [];
  const enabled = offloads.filter((one) => one.enabled === true).map((one) => one.offload);
  const others = offloads.filter((one) => one.enabled !== true);
  return [
    ['Offloads', enabled.join(', ') || 'none'],
    ...others.map(({ offload = '', reason = 'off' }): [string, string] => [
      'Not offloaded',
      `${offload}: ${reason}`,
    ]),
  ];
}

function fastPathSection({ dataPlane }: AgentStatus): string {
  if (dataPlane?.fastPath === undefined) return '';
  const { isActive, reason, port, portReason, entries = 0, capacity } = dataPlane.fastPath;
  if (isActive !== true) {
    return section('Fast path', [
      ['State', 'inactive: all packets take the userspace path'],
      ['Reason', reason],
    ]);
  }
  const { tapEndpoints = 0 } = dataPlane.fastPath;
  return section('Fast path', [
    ['State', 'active'],
    [
      'Port',
      port === undefined ? 'none: packets between hosts take the userspace path' : `${port}/udp`,
    ],
    ['Reason', portReason],
    ['Entries', capacity === undefined ? undefined : `${entries} of ${capacity}`],
    [
      'TAP endpoints',
      tapEndpoints === 0 ? undefined : `${tapEndpoints}, on the userspace path until replaced`,
    ],
  ]);
}

/** Returns the host name of a node, or its ID if the status has no name for it. */
function nameOf({ node, peers = [] }: AgentStatus, id = ''): string {
  return (id === node?.id ? node.hostname : peers.find((peer) => peer.id === id)?.name) ?? id;
}

function pathsSection(status: AgentStatus, name: NodeNamer): string {
  const { paths = [] } = status;
  if (paths.length === 0) return '';
  const rows = paths.map((path) => [
    name(path.node),
    `${path.address ?? ''}${path.directAddress ? ` (direct: ${path.directAddress})` : ''}`,
    path.state ?? '',
    path.mtuBytes === undefined ? '' : String(path.mtuBytes),
    formatRoundTrip(path.rttMs),
    formatRoundTrip(path.rttMinMs),
    path.lossRatio === undefined ? '' : `${Math.round(path.lossRatio * 100)} %`,
    ...(path.fastPath === undefined
      ? []
      : [path.isEncrypted ? 'off (encrypted)' : (path.fastPath.state ?? '')]),
  ]);
  const heads = ['NODE', 'ADDRESS', 'STATE', 'MTU', 'RTT', 'BEST RTT', 'LOSS'];
  if (paths.some(({ fastPath }) => fastPath !== undefined)) heads.push('FAST PATH');
  return `Paths\n${formatTable(heads, rows)}`;
}

/** Formats the peers whose fast path port does not receive this node's packets. */
function blockedPortsSection({ paths = [], peers = [] }: AgentStatus): string {
  const known = new Map(peers.map((peer) => [peer.id, peer]));
  const rows = paths.flatMap(({ node = '', address = '', fastPath }) => {
    if (fastPath?.state !== 'blocked') return [];
    const peer = known.get(node);
    const advice = BLOCKED_ADVICE[fastPath.offload ?? fastPath.blockedAt ?? ''] ?? '';
    return [[peer?.name ?? node, peer?.address ?? address, `${fastPath.port}/udp`, advice]];
  });
  if (rows.length === 0) return '';
  const heading = 'Blocked fast path ports: packets to these peers take the userspace path';
  return `${heading}\n${formatTable(['PEER', 'VTEP', 'PORT', 'ADVICE'], rows)}`;
}

/** Formats the encrypted channels. Omits idle ones, because most peers need none. */
function sessionsSection(status: AgentStatus, name: NodeNamer): string {
  const rows = (status.sessions ?? [])
    .filter(({ state }) => state !== 'idle')
    .map(({ node, address = '', state = '', ageSeconds }) => [
      name(node),
      address,
      state,
      ageSeconds === undefined ? '' : `${ageSeconds} s`,
    ]);
  if (rows.length === 0) return '';
  return `Encrypted channels\n${formatTable(['NODE', 'ADDRESS', 'STATE', 'SESSION AGE'], rows)}`;
}

function formatRoundTrip(ms: number | undefined): string {
  return ms === undefined ? '' : `${ms.toFixed(ms < 10 ? 2 : 0)} ms`;
}

function membersSection(status: AgentStatus, name: NodeNamer): string {
  const members = status.gossip?.members ?? [];
  if (members.length === 0) return '';
  const rows = members.map(({ name: id, address = '', state = '' }) => [name(id), address, state]);
  return `Members\n${formatTable(['NAME', 'ADDRESS', 'STATE'], rows)}`;
}

function peersSection({ peers = [] }: AgentStatus): string {
  if (peers.length === 0) return '';
  const rows = peers.map(({ name = '', address = '', datagrams, bytes, drops }) => [
    ...[name, address],
    ...[datagrams?.in, bytes?.in, datagrams?.out, bytes?.out].map((count = 0) => String(count)),
    String((drops?.in ?? 0) + (drops?.out ?? 0)),
  ]);
  const headers = ['NAME', 'VTEP', 'DATAGRAMS IN', 'BYTES IN', 'DATAGRAMS OUT', 'BYTES OUT'];
  return `Peers\n${formatTable([...headers, 'DROPS'], rows)}`;
}

function tasksSection({ tasks = [] }: AgentStatus): string {
  if (tasks.length === 0) return '';
  const rows = tasks.map(({ id = '', name = '', state = '', pid, error, closedPorts }) => [
    shortId(id),
    name,
    state,
    pid === undefined ? '' : String(pid),
    error || closedPortsText(closedPorts),
  ]);
  return `Tasks\n${formatTable(['ID', 'NAME', 'STATE', 'PID', 'ERROR'], rows)}`;
}

/** Formats the containers with `weft.*` labels, and what keeps them out of their services. */
function discoveredSection({ labelled = [] }: AgentStatus): string {
  if (labelled.length === 0) return '';
  const rows = labelled.map(({ id = '', name = '', problems = [], ...where }) => [
    shortId(id),
    name,
    where.service ?? '',
    where.network ?? '',
    where.state ?? '',
    problems.join('; '),
  ]);
  const heads = ['ID', 'NAME', 'SERVICE', 'NETWORK', 'STATE', 'PROBLEM'];
  return `Containers with labels\n${formatTable(heads, rows)}`;
}

function conflictsSection({ portConflicts = [] }: AgentStatus): string {
  if (portConflicts.length === 0) return '';
  const rows = portConflicts.map(({ protocol = '', port = 0, holder = '' }) => [
    `${port}/${protocol}`,
    holder,
  ]);
  return `Published ports that this node cannot serve\n${formatTable(['PORT', 'HELD BY'], rows)}`;
}

function networksSection({ networkConflicts = [] }: AgentStatus): string {
  if (networkConflicts.length === 0) return '';
  const rows = networkConflicts.map(({ network = '', subnet = '', holder = '', ...lost }) => [
    network,
    subnet,
    holder,
    [
      ...(lost.hasNames === true ? [] : ['DNS']),
      'host access',
      ...(lost.takenAddress === undefined ? [] : [`the machine at ${lost.takenAddress}`]),
    ].join(', '),
  ]);
  const heading = "Networks whose subnets conflict with this host's addresses or routes";
  return `${heading}\n${formatTable(['NETWORK', 'SUBNET', 'HELD BY', 'WITHOUT'], rows)}`;
}

function repairsSection({ failedRepairs = [] }: AgentStatus): string {
  if (failedRepairs.length === 0) return '';
  const rows = failedRepairs.map(({ part = '', attempts = 0, error = '' }) => [
    part,
    String(attempts),
    error,
  ]);
  const heading = 'Network state of this host that cannot be restored';
  return `${heading}\n${formatTable(['PART', 'ATTEMPTS', 'ERROR'], rows)}`;
}

/** Formats the addresses on which the DNS server cannot listen. */
function namesSection({ names = [] }: AgentStatus): string {
  const rows = names.flatMap(({ address = '', network = '(this host)', failure }) =>
    failure === undefined ? [] : [[address, network, failure]],
  );
  if (rows.length === 0) return '';
  return `Addresses on which this node cannot serve DNS\n${formatTable(['ADDRESS', 'NETWORK', 'REASON'], rows)}`;
}

function section(
  heading: string,
  pairs: readonly (readonly [name: string, value: string | number | undefined])[],
): string {
  const known = pairs.flatMap(([name, value]) =>
    value === undefined || value === '' ? [] : [[name, String(value)] as const],
  );
  return known.length === 0 ? '' : `${heading}\n${formatPairs(known)}`;
}

/** Formats only the nonzero counters, because there are too many to show them all. */
function formatCounts(counts: Readonly<Record<string, number>> | undefined): string | undefined {
  if (counts === undefined) return undefined;
  const parts = Object.entries(counts)
    .filter(([, count]) => count > 0)
    .map(([name, count]) => `${name} ${count}`);
  return parts.length === 0 ? 'none' : parts.join(', ');
}

/** If the agent is unreachable, prints the client's version and then throws. */
async function showVersion(cli: Cli, format: string | undefined): Promise<void> {
  const client = { Version: packageVersion() };
  try {
    const server = await serverVersion(cli);
    if (format !== undefined)
      await printObjects(cli.terminal, [{ Client: client, Server: server }], format);
    else cli.terminal.write(formatVersions(client.Version, server));
  } catch (error) {
    if (!isExpected(error)) throw error;
    if (format !== undefined) await printObjects(cli.terminal, [{ Client: client }], format);
    else cli.terminal.write(formatVersions(client.Version, undefined));
    throw error;
  }
}

/** Only managers serve `/version`, so workers fall back to `/weft/status`. */
async function serverVersion(cli: Cli): Promise<SystemVersion> {
  try {
    const server = await cli.client().version();
    // `Version` is the engine's, if the host has one.
    const own = server.Components?.find((one) => one?.Name === 'weft')?.Version;
    return own === undefined ? server : { ...server, Version: own };
  } catch (error) {
    if (!isUnavailable(error)) throw error;
    const { version } = await cli.client().call('GET /weft/status');
    return version === undefined ? {} : { Version: version };
  }
}

function formatVersions(clientVersion: string, server: SystemVersion | undefined): string {
  const client = section('Client', [['Version', clientVersion]]);
  if (server === undefined) return client;
  const platform = [server.Os, server.Arch].filter((part) => part !== undefined).join('/');
  const agent = section('Agent', [
    ['Version', server.Version],
    ['API version', server.ApiVersion],
    ['OS/Arch', platform],
    ['Kernel', server.KernelVersion],
  ]);
  return `${client}\n${agent}`;
}
