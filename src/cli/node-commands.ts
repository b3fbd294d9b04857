import { type Command, Option } from 'commander';
import type { NodeAvailability } from '../core/docker-api.ts';
import { HttpError } from '../io/http-client.ts';
import type { AgentClient } from './agent-client.ts';
import { refused } from './cli-error.ts';
import { type Cli, forEachTarget, repeatable, type WeftCommand } from './command.ts';
import type { Node, NodeSpec } from './docker-types.ts';
import { filter, toFilters } from './filters.ts';
import {
  addInspectOptions,
  addListOptions,
  type Column,
  capitalize,
  compareNames,
  inspectEach,
  type ListOptions,
  printList,
  type Row,
} from './output.ts';
import { readNames, TASK_COLUMNS, taskRows } from './task-table.ts';
import { label, nonEmpty, type Pair } from './values.ts';
import { changeSpec } from './version-conflicts.ts';

const NODE_COLUMNS: readonly Column[] = [
  // In `node ls`, an asterisk follows this node's ID. The other IDs are padded to the same width.
  ['ID', (row) => `${row.ID}${row.Self === true ? ' *' : '  '}`],
  ['HOSTNAME', 'Hostname'],
  ['STATUS', 'Status'],
  ['AVAILABILITY', 'Availability'],
  ['MANAGER STATUS', 'ManagerStatus'],
  ['ENGINE VERSION', 'EngineVersion'],
];

interface UpdateOptions {
  readonly availability?: NodeAvailability;
  readonly labelAdd: readonly Pair[];
  readonly labelRm: readonly string[];
}

interface TasksOptions extends ListOptions {
  readonly filter: readonly Pair[];
  readonly trunc: boolean;
  readonly resolve: boolean;
}

/** Defines `weft node` and its subcommands. */
export function fillNode(node: WeftCommand, cli: Cli): void {
  addListOptions(node.command('ls').alias('list').description('List nodes'))
    .addOption(
      repeatable(
        '-f, --filter <key=value>',
        'Filter by id, label, name or role',
        filter(['id', 'label', 'name', 'role']),
      ),
    )
    .action((options: ListOptions & { readonly filter: readonly Pair[] }) =>
      listNodes(cli, options),
    );
  addInspectOptions(
    node
      .command('inspect')
      .description('Display detailed information on one or more nodes')
      .argument('<node...>', 'Hostname or ID, or "self" for this node'),
  ).action((references: string[], options: { readonly format?: string }) =>
    inspectNodes(cli, references, options.format),
  );
  addListOptions(
    node
      .command('ps')
      .description('List tasks running on one or more nodes')
      .argument('[node...]', 'Hostname or ID (default: this node)'),
  )
    .addOption(
      repeatable(
        '-f, --filter <key=value>',
        'Filter by desired-state, id, label, name or service',
        filter(['desired-state', 'id', 'label', 'name', 'service']),
      ),
    )
    .option('--no-resolve', 'Do not map IDs to names')
    .option('--no-trunc', 'Do not truncate IDs')
    .action((references: string[], options: TasksOptions) => listTasks(cli, references, options));
  node
    .command('rm')
    .alias('remove')
    .description('Remove one or more nodes from the cluster')
    .argument('<node...>', 'Hostname or ID')
    .option('-f, --force', 'Remove the node even if it is not down')
    .action((references: string[], options: { readonly force?: boolean }) =>
      forEachTarget(references, async (reference) => {
        const client = cli.client();
        const target = await resolveSelf(client, reference);
        await client.removeNode(target, options.force === true).catch((error: unknown) => {
          throw explainRemoval(error, reference);
        });
        cli.terminal.write(`${reference}\n`);
      }),
    );
  addUpdateCommand(node, cli);
  addRoleCommand(node, cli, 'promote', 'manager');
  addRoleCommand(node, cli, 'demote', 'worker');
}

function addRoleCommand(
  node: Command,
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
        await changeNode(client, current, (spec) => ({ ...spec, Role: role }));
        cli.terminal.write(
          role === 'manager'
            ? `Node ${reference} promoted to a manager in the cluster.\n`
            : `Manager ${reference} demoted in the cluster.\n`,
        );
      }),
    );
}

function addUpdateCommand(node: Command, cli: Cli): void {
  node
    .command('update')
    .description('Update a node')
    .argument('<node>', 'Hostname or ID, or "self" for this node')
    .addOption(
      new Option('--availability <mode>', 'Availability of the node').choices([
        'active',
        'pause',
        'drain',
      ]),
    )
    .addOption(repeatable('--label-add <name=value>', 'Add or update a node label', label))
    .addOption(repeatable('--label-rm <name>', 'Remove a node label', nonEmpty))
    .action(async (reference: string, options: UpdateOptions) => {
      const client = cli.client();
      const current = await client.node(await resolveSelf(client, reference));
      await changeNode(client, current, (spec) => updateNodeSpec(spec, options));
      cli.terminal.write(`${reference}\n`);
    });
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
  };
}

async function listNodes(
  cli: Cli,
  options: ListOptions & { readonly filter: readonly Pair[] },
): Promise<void> {
  const client = cli.client();
  const [nodes, info] = await Promise.all([client.nodes(toFilters(options.filter)), client.info()]);
  const rows = nodes
    .map((node) => nodeRow(node, info.Swarm?.NodeID))
    .sort((a, b) => compareNames(String(a.Hostname), String(b.Hostname)));
  printList(cli.terminal, NODE_COLUMNS, rows, options);
  for (const warning of info.Swarm?.Warnings ?? []) cli.terminal.writeError(`${warning}\n`);
}

function nodeRow(node: Node, selfId: string | undefined): Row {
  return {
    Availability: capitalize(node.Spec?.Availability ?? ''),
    EngineVersion: node.Description?.Engine?.EngineVersion ?? '',
    Hostname: node.Description?.Hostname ?? '',
    ID: node.ID ?? '',
    ManagerStatus: managerStatus(node),
    Self: node.ID !== undefined && node.ID === selfId,
    Status: nodeState(node),
  };
}

function nodeState({ Status: status }: Node): string {
  const state = capitalize(status?.State ?? 'unknown');
  return status?.AddrMissing === true ? `${state}, lacks ${status.Addr}` : state;
}

function managerStatus({ ManagerStatus: status }: Node): string {
  if (status === undefined || status === null) return '';
  return status.Leader === true ? 'Leader' : capitalize(status.State ?? status.Reachability ?? '');
}

async function inspectNodes(
  cli: Cli,
  references: readonly string[],
  format: string | undefined,
): Promise<void> {
  const client = cli.client();
  await inspectEach(cli.terminal, references, format, async (reference) =>
    client.node(await resolveSelf(client, reference)),
  );
}

async function listTasks(
  cli: Cli,
  references: readonly string[],
  options: TasksOptions,
): Promise<void> {
  const client = cli.client();
  const ids: string[] = [];
  for (const reference of references.length === 0 ? ['self'] : references) {
    const node = await client.node(await resolveSelf(client, reference));
    if (node.ID !== undefined) ids.push(node.ID);
  }
  const tasks = await client.tasks({ ...toFilters(options.filter), node: ids });
  const names = await readNames(client, options.resolve);
  const rows = taskRows(tasks, names, { ...options, nowMs: cli.terminal.epochMs() });
  printList(cli.terminal, TASK_COLUMNS, rows, options);
}

/**
 * Resolves `self` to the ID of the agent's node, as Docker does. Returns other references
 * unchanged.
 */
async function resolveSelf(client: AgentClient, reference: string): Promise<string> {
  if (reference !== 'self') return reference;
  const id = (await client.info()).Swarm?.NodeID;
  if (id === undefined || id === '') {
    throw refused('Cannot look up this node: it is in no cluster, use "weft init" or "weft join"');
  }
  return id;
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
  try {
    return await client.node(reference);
  } catch (error) {
    if (!hasWords(error, ' is ambiguous (')) throw error;
    const named = (await client.nodes()).filter((node) => node.Description?.Hostname === reference);
    const changeable = named.filter((node) => node.Spec?.Role !== role);
    // If all nodes with this hostname already have the requested role, return the first. The
    // promotion or demotion then changes nothing.
    if (changeable.length === 0 && named[0] !== undefined) return named[0];
    const state = role === 'manager' ? 'ready' : 'down';
    const [only, other] = changeable.filter((node) => node.Status?.State === state);
    if (only === undefined || other !== undefined) throw error;
    return only;
  }
}

/**
 * Rewrites the API's refusal to remove a node. The new message uses the name that the user typed
 * and suggests a command.
 */
export function explainRemoval(error: unknown, name: string): unknown {
  const wait = 'if its host is lost, wait until "weft node ls" shows Down';
  const force = `weft node rm --force ${name}`;
  const refusal = (reason: string, command: string): Error =>
    refused(`Cannot remove node ${name}: ${reason}; ${wait}, or use "${command}"`, {
      cause: error,
    });
  if (hasWords(error, "is not down and can't be removed")) return refusal('it is not down', force);
  if (!hasWords(error, 'must be demoted to worker before removal')) return error;
  return refusal('it is a manager and is not down', `weft node demote ${name} && ${force}`);
}

/** Checks whether an API error contains `words`. The Docker API has no error codes to compare. */
function hasWords(error: unknown, words: string): boolean {
  return error instanceof HttpError && error.message.includes(words);
}
