import { refused } from '../../../cli/common/cli-error.ts';
import type { Cli, WeftCommand } from '../../../cli/common/command.ts';
import { filterOption, toFilters } from '../../../cli/common/filters.ts';
import type { Pair, Parse } from '../../../cli/common/values.ts';
import {
  type Column,
  type FilteredListOptions,
  type ListOptions,
  listFormat,
  ONLY_IDS,
  printList,
} from '../../../cli/output/output.ts';
import {
  SERVICE_FILTERS,
  SERVICE_RAW_FIELDS,
  showServices,
} from '../../../cli/service/service-commands.ts';
import { LOGS_FLAGS, type LogsOptions, showLogs } from '../../../cli/service/service-logs.ts';
import {
  printTasks,
  readTasks,
  TASK_LIST_FLAGS,
  type TaskListOptions,
} from '../../../cli/service/task-table.ts';
import { compareNames } from '../../../core/natural-order.ts';
import { NAMESPACE_LABEL } from '../../../protocol/docker/namespace.ts';

/** Columns of `stack ls`, as in Docker. */
const STACK_COLUMNS: readonly Column[] = [
  ['NAME', 'Name'],
  ['SERVICES', 'Services'],
];

export function addStackLists(stack: WeftCommand, cli: Cli, stackName: Parse<string>): void {
  stack
    .command('ls')
    .alias('list')
    .description('List stacks')
    .addFlags(listFormat())
    .action((options: ListOptions) => listStacks(cli, options));
  stack
    .command('ps')
    .description('List the tasks in the stack')
    .argument('<stack>', 'Name of the stack', stackName)
    .addFlags(TASK_LIST_FLAGS)
    .action((name: string, options: TaskListOptions) => listTasks(cli, name, options));
  stack
    .command('services')
    .description('List the services in the stack')
    .argument('<stack>', 'Name of the stack', stackName)
    .addFlags(ONLY_IDS, listFormat(SERVICE_RAW_FIELDS), filterOption(SERVICE_FILTERS))
    .action((name: string, options: FilteredListOptions) => listServices(cli, name, options));
  stack
    .command('logs')
    .description("Fetch the logs of the stack's services, merged by time")
    .argument('<stack>', 'Name of the stack', stackName)
    .addFlags(LOGS_FLAGS)
    .explain({ help: 'The lines come in the same order as with "weft service logs".' })
    .action((name: string, options: LogsOptions) => showStackLogs(cli, name, options));
}

/** The number of services is a string, as in Docker's JSON output. */
async function listStacks(cli: Cli, options: ListOptions): Promise<void> {
  const services = await cli.client().services({ label: [NAMESPACE_LABEL] });
  const stacks = Map.groupBy(services, ({ Spec }) => Spec?.Labels?.[NAMESPACE_LABEL] ?? '');
  const rows = [...stacks]
    .sort(([a], [b]) => compareNames(a, b))
    .map(([stack, own]) => ({ Name: stack, Services: String(own.length) }));
  printList(cli.terminal, STACK_COLUMNS, rows, options);
}

async function listTasks(cli: Cli, stack: string, options: TaskListOptions): Promise<void> {
  const tasks = await readTasks(cli.client(), stackFilters(stack, options.filter));
  if (tasks.length === 0) throw refused(`nothing found in stack: ${stack}`);
  await printTasks(cli, tasks, options);
}

async function listServices(cli: Cli, stack: string, options: FilteredListOptions): Promise<void> {
  const services = await cli.client().services(stackFilters(stack, options.filter));
  if (services.length === 0) {
    cli.terminal.writeError(`Nothing found in stack: ${stack}\n`);
    return;
  }
  await showServices(cli, services, { ...options, trunc: true });
}

async function showStackLogs(cli: Cli, stack: string, options: LogsOptions): Promise<void> {
  const services = await cli.client().services(stackFilters(stack, []));
  if (services.length === 0) throw refused(`nothing found in stack: ${stack}`);
  const sources = services.map(({ ID = '' }) => ({ serviceId: ID }));
  await showLogs(cli, sources, options);
}

function stackFilters(stack: string, pairs: readonly Pair[]) {
  return toFilters([['label', `${NAMESPACE_LABEL}=${stack}`], ...pairs]);
}
