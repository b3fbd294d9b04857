import { compareNames } from '../../core/natural-order.ts';
import { capitalize } from '../../core/phrases.ts';
import { HttpError } from '../../io/http/http-client.ts';
import type { TlsInfo } from '../../protocol/docker/docker-api.ts';
import { type DockerRefusal, dockerRefusalOf } from '../../protocol/docker/docker-refusals.ts';
import type { AgentClient } from '../common/agent-client.ts';
import { refused, usageError } from '../common/cli-error.ts';
import { type Cli, forEachTarget, type WeftCommand, withFound } from '../common/command.ts';
import type { Node, NodeSpec, SystemInfo } from '../common/docker-types.ts';
import { filterOption, toFilters } from '../common/filters.ts';
import { choice, flag, type Parsed, repeatable, withoutDefault } from '../common/flags.ts';
import { duration, label, nonEmpty, type Pair } from '../common/values.ts';
import { changeSpec } from '../common/version-conflicts.ts';
import { DETACH_FLAG } from '../common/wait-flags.ts';
import {
  type Column,
  type FilteredListOptions,
  type InspectOptions,
  inspectEach,
  listFormat,
  ONLY_IDS,
  PRETTY_FLAGS,
  printList,
  type Row,
} from '../output/output.ts';
import { prettyNode } from '../output/pretty-objects.ts';
import { waitForChange } from '../service/change-progress.ts';
import {
  printTasks,
  readTasks,
  resolveSelf,
  TASK_LIST_FLAGS,
  type TaskListOptions,
} from '../service/task-table.ts';
import { runWait, type WaitDeps } from '../service/wait-clock.ts';
import { AVAILABILITY } from './cluster-settings.ts';
import { constraintWarnings } from './constraint-warnings.ts';
import { readMovingTasks, waitForDrain } from './drain-progress.ts';
import { warnAboutLabels } from './label-warnings.ts';
import { leftVolumeWarnings, readVolumesOn } from './node-volumes.ts';
import { readPrimaryKey, waitForRemoval } from './removal-progress.ts';

const NODE_COLUMNS: readonly Column[] = [
  // In `node ls`, an asterisk follows this node's ID. The other IDs are padded to the same width.
  ['ID', (row) => `${row.ID}${row.Self === true ? ' *' : '  '}`],
  ['HOSTNAME', 'Hostname'],
  ['STATUS', 'Status'],
  ['AVAILABILITY', 'Availability'],
  ['MANAGER STATUS', 'ManagerStatus'],
  ['ENGINE VERSION', 'EngineVersion'],
];
const RAW_FIELDS = {
  node_id: 'ID',
  hostname: 'Hostname',
  status: 'Status',
  availability: 'Availability',
  manager_status: 'ManagerStatus',
};

const UPDATE_FLAGS = [
  withoutDefault(AVAILABILITY),
  choice('--role <role>', 'Promote the node to manager, or demote it to worker', [
    'worker',
    'manager',
  ]),
  repeatable('--label-add <name=value>', 'Add or update a node label', label),
  repeatable('--label-rm <name>', 'Remove a node label', nonEmpty),
  flag(
    '--wait',
    'Wait until the change is in force; for a drain, until the tasks have stopped and their replacements serve',
  ),
  flag(
    '--wait-timeout <duration>',
    'Maximum time for --wait; 0 for no limit (default: until 5m pass without progress)',
    duration,
  ),
];
type UpdateOptions = Parsed<typeof UPDATE_FLAGS>;

const REMOVE_FLAGS = [flag('-f, --force', 'Remove the node even if it is not down'), DETACH_FLAG];
type RemoveOptions = Parsed<typeof REMOVE_FLAGS>;

export function fillNode(node: WeftCommand, cli: Cli): void {
  node
    .command('ls')
    .alias('list')
    .description('List nodes')
    .addFlags(
      ONLY_IDS,
      listFormat(RAW_FIELDS),
      filterOption(['id', 'label', 'membership', 'name', 'node.label', 'role']),
    )
    .action((options: FilteredListOptions) => listNodes(cli, options));
  node
    .command('inspect')
    .description('Display detailed information on one or more nodes')
    .argument('<node...>', 'Hostname or ID, or "self" for this node')
    .addFlags(PRETTY_FLAGS)
    .action((references: string[], options: InspectOptions) =>
      inspectEach(cli.terminal, references, options, {
        read: (reference) => readNode(cli.client(), reference),
        toPretty: prettyNode,
      }),
    );
  node
    .command('ps')
    .description('List tasks running on one or more nodes')
    .argument('[node...]', 'Hostname or ID (default: this node)')
    .addFlags(TASK_LIST_FLAGS)
    .action((references: string[], options: TaskListOptions) =>
      listTasks(cli, references, options),
    );
  node
    .command('rm')
    .alias('remove')
    .description('Remove one or more nodes from the cluster')
    .argument('<node...>', 'Hostname or ID')
    .addFlags(REMOVE_FLAGS)
    .action((references: string[], options: RemoveOptions) =>
      removeNodes(cli, references, options),
    );
  addUpdateCommand(node, cli);
  addRoleCommand(node, cli, 'promote', 'manager');
  addRoleCommand(node, cli, 'demote', 'worker');
}

/** Waits once, at the end, because a lost host cannot confirm the removal of another. */
async function removeNodes(
  cli: Cli,
  references: readonly string[],
  { force = false, detach }: RemoveOptions,
): Promise<void> {
  const client = cli.client();
  const oldKeyId = await readPrimaryKey(client);
  let hasRemoved = false;
  try {
    await forEachTarget(references, async (reference) => {
      const target = await resolveSelf(client, reference);
      await client.removeNode(target, force).catch((error: unknown) => {
        throw explainRemoval(error, reference);
      });
      hasRemoved = true;
      cli.terminal.write(`${reference}\n`);
    });
  } finally {
    if (hasRemoved && !detach)
      await runWait(client, cli.terminal, (deps) => waitForRemoval(deps, oldKeyId));
  }
}

function addRoleCommand(
  node: WeftCommand,
  cli: Cli,
  name: 'promote' | 'demote',
  role: 'manager' | 'worker',
): void {
  node
    .command(name)
    .description(`${capitalize(name)} one or more nodes to ${role}`)
    .argument('<node...>', 'Hostname or ID, or "self" for this node')
    .action((references: string[]) =>
      forEachTarget(references, async (reference) => {
        const client = cli.client();
        const current = await findNodeForRole(client, await resolveSelf(client, reference), role);
        if (current.Spec?.Role === role) {
          cli.terminal.write(`Node ${reference} is already a ${role}.\n`);
          return;
        }
        const warnings = await constraintWarnings(cli, current, { ...current.Spec, Role: role });
        await changeNode(client, current, (spec) => ({ ...spec, Role: role }));
        cli.terminal.writeError(warnings);
        cli.terminal.write(
          role === 'manager'
            ? `Node ${reference} promoted to a manager in the cluster.\n`
            : `Manager ${reference} demoted in the cluster.\n`,
        );
      }),
    );
}

function addUpdateCommand(node: WeftCommand, cli: Cli): void {
  node
    .command('update')
    .description('Update a node')
    .argument('<node>', 'Hostname or ID, or "self" for this node')
    .addFlags(UPDATE_FLAGS)
    .action((reference: string, options: UpdateOptions) => updateNode(cli, reference, options));
}

async function updateNode(cli: Cli, reference: string, options: UpdateOptions): Promise<void> {
  if (options.waitTimeout !== undefined && options.wait !== true) {
    throw usageError('Cannot use --wait-timeout alone: expected --wait with it');
  }
  if (options.wait === true && options.role !== undefined) {
    throw usageError('Cannot use --wait with --role: expected --availability or labels only');
  }
  const client = cli.client();
  const node =
    options.role === undefined
      ? await readNode(client, reference)
      : await findNodeForRole(client, await resolveSelf(client, reference), options.role);
  const drains = options.availability === 'drain';
  const volumes = drains ? await readVolumesOn(cli, node.ID) : [];
  const moving = drains && options.wait === true ? await readMovingTasks(client, node) : [];
  const warnings = await constraintWarnings(cli, node, updateNodeSpec(node.Spec ?? {}, options));
  await changeNode(client, node, (spec) => updateNodeSpec(spec, options));
  cli.terminal.writeError(warnings + leftVolumeWarnings(volumes));
  warnAboutLabels(cli.terminal, 'node', options.labelAdd);
  cli.terminal.write(`${reference}\n`);
  if (options.wait !== true) return;
  const wait = (deps: WaitDeps): Promise<void> =>
    drains
      ? waitForDrain(deps, { node, moving, volumes })
      : waitForChange(deps, { ends: [node.ID ?? ''] });
  await runWait(client, cli.terminal, wait, options.waitTimeout);
}

function updateNodeSpec(spec: NodeSpec, options: UpdateOptions): NodeSpec {
  const labels = new Map(Object.entries(spec.Labels ?? {}));
  for (const name of options.labelRm) {
    if (!labels.delete(name)) {
      throw refused(`Cannot remove label ${name}: the node does not have it`);
    }
  }
  for (const [name, value] of options.labelAdd) labels.set(name, value);
  return {
    ...spec,
    Labels: Object.fromEntries(labels),
    ...(options.availability === undefined ? {} : { Availability: options.availability }),
    ...(options.role === undefined ? {} : { Role: options.role }),
  };
}

async function listNodes(cli: Cli, options: FilteredListOptions): Promise<void> {
  const client = cli.client();
  const [nodes, info] = await Promise.all([client.nodes(toFilters(options.filter)), client.info()]);
  const rows = nodes
    .map((node) => nodeRow(node, info, options.format === undefined))
    .sort((a, b) => compareNames(String(a.Hostname), String(b.Hostname)));
  printList(cli.terminal, NODE_COLUMNS, rows, options);
  for (const warning of info.Swarm?.Warnings ?? []) cli.terminal.writeError(`${warning}\n`);
}

/** Only the plain table names conditions, because scripts compare a formatted status with `Ready`. */
function nodeRow(node: Node, { Swarm: swarm }: SystemInfo, isPlain: boolean): Row {
  const kinds = isPlain && node.Status?.Conditions?.map(({ Type }) => Type).join(', ');
  return {
    Availability: capitalize(node.Spec?.Availability ?? ''),
    EngineVersion: node.Description?.Engine?.EngineVersion ?? '',
    Hostname: node.Description?.Hostname ?? '',
    ID: node.ID ?? '',
    ManagerStatus: managerStatus(node),
    Self: node.ID !== undefined && node.ID === swarm?.NodeID,
    Status: kinds ? `${nodeState(node)}, sick: ${kinds}` : nodeState(node),
    TLSStatus: tlsStatus(node, swarm?.Cluster?.TLSInfo),
  };
}

/** Returns `Ready` if the node trusts the cluster's root CA and has a certificate from that CA. */
function tlsStatus({ Description: host }: Node, cluster: Partial<TlsInfo> | undefined): string {
  const own = host?.TLSInfo;
  if (!own?.CertIssuerPublicKey || !cluster?.CertIssuerPublicKey) return 'Unknown';
  const isCurrent =
    own.CertIssuerPublicKey === cluster.CertIssuerPublicKey && own.TrustRoot === cluster.TrustRoot;
  return isCurrent ? 'Ready' : 'Needs Rotation';
}

function nodeState({ Status: status }: Node): string {
  if (status?.ShuttingDown === true && status.State !== 'down') return 'Shutting down';
  const state = capitalize(status?.Absence ?? status?.State ?? 'unknown');
  if (status?.Unreachable === true) return `${state}, unreachable at ${status.Addr}`;
  if (status?.AddrMissing === true) return `${state}, lacks ${status.LocalAddr ?? status.Addr}`;
  return state;
}

function managerStatus({ ManagerStatus: status }: Node): string {
  if (status === undefined || status === null) return '';
  return status.Leader === true ? 'Leader' : capitalize(status.State ?? status.Reachability ?? '');
}

/** Reads a node. A hostname that a replaced host also had means the node that is ready. */
async function readNode(client: AgentClient, reference: string): Promise<Node> {
  return await findNode(client, await resolveSelf(client, reference), (named) =>
    named.filter((node) => node.Status?.State === 'ready'),
  );
}

/** Finds a node. If several have the hostname, `choose` must leave exactly one. */
async function findNode(
  client: AgentClient,
  reference: string,
  choose: (named: readonly Node[]) => readonly Node[],
): Promise<Node> {
  try {
    return await client.node(reference);
  } catch (error) {
    if (refusalCodeOf(error) !== 'AMBIGUOUS') throw error;
    const named = (await client.nodes()).filter((node) => node.Description?.Hostname === reference);
    const [only, other] = choose(named);
    if (only === undefined || other !== undefined) throw error;
    return only;
  }
}

/** Prints a table of the given nodes' tasks. Reports unknown nodes as errors after the table. */
async function listTasks(
  cli: Cli,
  references: readonly string[],
  options: TaskListOptions,
): Promise<void> {
  const client = cli.client();
  const find = async (reference: string): Promise<Pair> => [
    'node',
    (await readNode(client, reference)).ID ?? reference,
  ];
  await withFound(references.length === 0 ? ['self'] : references, find, async (nodes) => {
    const tasks = await readTasks(client, toFilters([...options.filter, ...nodes]));
    await printTasks(cli, tasks, options);
  });
}

/** Changes the spec of a node and preserves concurrent changes to other fields. */
export async function changeNode(
  client: AgentClient,
  node: Node,
  change: (spec: NodeSpec) => NodeSpec,
): Promise<void> {
  await changeSpec(node, {
    read: () => client.node(node.ID ?? ''),
    apply: (current) => change(current.Spec ?? {}),
    write: (current, spec) => client.updateNode(current, spec),
  });
}

/**
 * Finds the node to promote or demote to `role`. After a host is replaced, two nodes have the same
 * hostname. A demotion then selects the manager that is down, and a promotion selects the worker
 * that is ready.
 *
 * @throws {HttpError} if the reference matches no node or remains ambiguous
 */
export async function findNodeForRole(
  client: AgentClient,
  reference: string,
  role: 'manager' | 'worker',
): Promise<Node> {
  return await findNode(client, reference, (named) => {
    const changeable = named.filter((node) => node.Spec?.Role !== role);
    // If all nodes with this hostname already have the role, take the first. Nothing changes then.
    if (changeable.length === 0) return named.slice(0, 1);
    const state = role === 'manager' ? 'ready' : 'down';
    return changeable.filter((node) => node.Status?.State === state);
  });
}

/** Rewords the API's refusal with the name that the user typed, and suggests a command. */
export function explainRemoval(error: unknown, name: string): unknown {
  const wait = 'if its host is lost, wait until "weft node ls" shows Down';
  const force = `weft node rm --force ${name}`;
  const refusal = (reason: string, command: string): Error =>
    refused(`Cannot remove node ${name}: ${reason}; ${wait}, or use "${command}"`, {
      cause: error,
    });
  const code = refusalCodeOf(error);
  if (code === 'NODE_NOT_DOWN') return refusal('it is not down', force);
  if (code !== 'NODE_IS_MANAGER') return error;
  return refusal('it is a manager and is not down', `weft node demote ${name} && ${force}`);
}

function refusalCodeOf(error: unknown): DockerRefusal | undefined {
  return error instanceof HttpError ? dockerRefusalOf(error.message) : undefined;
}
