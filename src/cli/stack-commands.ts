import { type Command, InvalidArgumentError } from 'commander';
import { isStackName, NAMESPACE_LABEL } from '../stack/namespace.ts';
import { planStack } from '../stack/stack-plan.ts';
import { writeYaml } from '../stack/write-yaml.ts';
import { refused } from './cli-error.ts';
import { type Cli, forEachTarget, repeatable, type WeftCommand } from './command.ts';
import { filter, toFilters } from './filters.ts';
import {
  addListOptions,
  type Column,
  compareNames,
  type ListOptions,
  listFormat,
  printList,
} from './output.ts';
import { showServices } from './service-commands.ts';
import { waitForService } from './service-progress.ts';
import { StackDeployment } from './stack-deploy.ts';
import { type FileFlags, readStackFiles, showWarnings } from './stack-files.ts';
import { removeStack } from './stack-remove.ts';
import { readNames, TASK_COLUMNS, taskRows } from './task-table.ts';
import { nonEmpty, type Pair } from './values.ts';

interface DeployOptions extends FileFlags {
  readonly prune?: boolean;
  readonly detach?: boolean;
  readonly quiet?: boolean;
}

interface FilteredOptions extends ListOptions {
  readonly filter: readonly Pair[];
}

interface TasksOptions extends FilteredOptions {
  readonly resolve: boolean;
  readonly trunc: boolean;
}

/** Defines `weft stack` and its subcommands. */
export function fillStack(stack: WeftCommand, cli: Cli): void {
  addFileFlags(
    stack.command('config').description('Print the merged Compose files with variables resolved'),
  ).action(async (options: FileFlags) => {
    const project = await readStackFiles(cli.terminal, options, undefined);
    showWarnings(cli.terminal, project.files.warnings);
    cli.terminal.write(writeYaml(project.model));
  });
  addFileFlags(
    stack
      .command('deploy')
      .alias('up')
      .description('Deploy a new stack or update an existing stack')
      .argument('<stack>', 'Name of the stack', stackName),
  )
    .option('--prune', 'Remove services that are no longer in the Compose files')
    .option(
      '-d, --detach',
      'Exit immediately instead of waiting for the stack services to converge',
    )
    .option('-q, --quiet', 'Suppress progress output')
    .action((name: string, options: DeployOptions) => deployStack(cli, name, options));
  addListCommands(stack, cli);
  stack
    .command('rm')
    .aliases(['remove', 'down'])
    .description('Remove one or more stacks')
    .argument('<stack...>', 'Name of the stack')
    .action((names: string[]) =>
      forEachTarget(names, (name) => removeStack(cli.client(), cli.terminal, stackName(name))),
    );
}

function addFileFlags(command: Command): Command {
  return command
    .addOption(
      repeatable(
        '-c, --compose-file <file>',
        'Path to a Compose file, or "-" for standard input (default: compose.yaml and compose.override.yaml)',
        nonEmpty,
      ),
    )
    .addOption(
      repeatable('--env-file <file>', 'Read variables from this file instead of .env', nonEmpty),
    )
    .addOption(
      repeatable(
        '--profile <name>',
        'Compose profile to enable (default: $COMPOSE_PROFILES)',
        nonEmpty,
      ),
    );
}

function addListCommands(stack: Command, cli: Cli): void {
  stack
    .command('ls')
    .alias('list')
    .description('List stacks')
    .addOption(listFormat())
    .action((options: ListOptions) => listStacks(cli, options));
  addListOptions(
    stack
      .command('ps')
      .description('List the tasks in the stack')
      .argument('<stack>', 'Name of the stack', stackName),
  )
    .addOption(
      repeatable(
        '-f, --filter <key=value>',
        'Filter by desired-state, id, name or node',
        filter(['desired-state', 'id', 'name', 'node']),
      ),
    )
    .option('--no-resolve', 'Do not map IDs to names')
    .option('--no-trunc', 'Do not truncate IDs')
    .action((name: string, options: TasksOptions) => listTasks(cli, name, options));
  addListOptions(
    stack
      .command('services')
      .description('List the services in the stack')
      .argument('<stack>', 'Name of the stack', stackName),
  )
    .addOption(
      repeatable(
        '-f, --filter <key=value>',
        'Filter by id, label, mode or name',
        filter(['id', 'label', 'mode', 'name']),
      ),
    )
    .action((name: string, options: FilteredOptions) => listServices(cli, name, options));
}

function stackName(text: string): string {
  if (isStackName(text)) return text;
  throw new InvalidArgumentError('expected a name of letters, digits, "-" and "_"');
}

async function deployStack(cli: Cli, name: string, options: DeployOptions): Promise<void> {
  const { terminal } = cli;
  const project = await readStackFiles(terminal, options, name);
  const plan = await planStack(name, project);
  showWarnings(terminal, plan.warnings);
  const client = cli.client();
  const deployed = await new StackDeployment(client, terminal, plan).run(options.prune === true);
  if (options.detach === true) return;
  const waited = deployed.filter(({ isExpectedToRun }) => isExpectedToRun);
  const quiet = options.quiet === true;
  await forEachTarget(
    waited.map(({ id }) => id),
    async (id) => {
      if (!quiet) terminal.write(`${waited.find((service) => service.id === id)?.name}:\n`);
      await waitForService(client, terminal, id, { quiet });
    },
  );
}

/** Columns of `stack ls`, as in Docker. */
const STACK_COLUMNS: readonly Column[] = [
  ['NAME', 'Name'],
  ['SERVICES', 'Services'],
];

/**
 * Prints the stacks with their numbers of services. The number is a string, as in Docker's JSON
 * output.
 */
async function listStacks(cli: Cli, options: ListOptions): Promise<void> {
  const services = await cli.client().services({ label: [NAMESPACE_LABEL] });
  const counts = new Map<string, number>(); // The map is BOUNDED by the cluster's services.
  for (const service of services) {
    const stack = service.Spec?.Labels?.[NAMESPACE_LABEL] ?? '';
    counts.set(stack, (counts.get(stack) ?? 0) + 1);
  }
  const rows = [...counts]
    .sort(([a], [b]) => compareNames(a, b))
    .map(([stack, count]) => ({ Name: stack, Services: String(count) }));
  printList(cli.terminal, STACK_COLUMNS, rows, options);
}

async function listTasks(cli: Cli, stack: string, options: TasksOptions): Promise<void> {
  const client = cli.client();
  const tasks = await client.tasks(stackFilters(stack, options.filter));
  if (tasks.length === 0) throw refused(`nothing found in stack: ${stack}`);
  const names = await readNames(client, options.resolve);
  const rows = taskRows(tasks, names, { ...options, nowMs: cli.terminal.epochMs() });
  printList(cli.terminal, TASK_COLUMNS, rows, options);
}

async function listServices(cli: Cli, stack: string, options: FilteredOptions): Promise<void> {
  const services = await cli.client().services(stackFilters(stack, options.filter));
  if (services.length === 0) {
    cli.terminal.writeError(`Nothing found in stack: ${stack}\n`);
    return;
  }
  await showServices(cli, services, { ...options, trunc: true });
}

function stackFilters(stack: string, pairs: readonly Pair[]) {
  return toFilters([['label', `${NAMESPACE_LABEL}=${stack}`], ...pairs]);
}
