import { withGoType } from '../../core/go-template/go-types.ts';
import { compareNames } from '../../core/natural-order.ts';
import { percentOf, shortId } from '../../core/phrases.ts';
import { PREDEFINED_NETWORKS } from '../../protocol/docker/engine-networks.ts';
import { isGlobal, isJob, modeOf } from '../../protocol/docker/service-spec.ts';
import { usageError } from '../common/cli-error.ts';
import { type Cli, forEachTarget, type WeftCommand, withFound } from '../common/command.ts';
import type { Service, ServiceStatus, Task } from '../common/docker-types.ts';
import { filterOption, toFilters } from '../common/filters.ts';
import { flag, type Parsed } from '../common/flags.ts';
import { isEarlierScript } from '../common/release-0.2.0-scripts.ts';
import {
  type Column,
  type InspectOptions,
  inspectEach,
  type ListOptions,
  listFormat,
  ONLY_IDS,
  PRETTY_FLAGS,
  printList,
  type RawFields,
  type Row,
} from '../output/output.ts';
import { formatPorts } from '../output/port-list.ts';
import { prettyService } from '../output/pretty-service.ts';
import { replicasOf } from '../spec/service-mode.ts';
import { readClosedPorts } from './port-progress.ts';
import { formatRange, withScaling } from './scaling-display.ts';
import { addCreateCommand } from './service-create.ts';
import { addLogsCommand } from './service-logs.ts';
import { addUpdateCommands } from './service-update.ts';
import { findTasks, isSelected, isTaskName, type TaskSelection } from './task-references.ts';
import {
  imageOf,
  printTasks,
  readTasks,
  TASK_LIST_FLAGS,
  type TaskListOptions,
} from './task-table.ts';

const SERVICE_COLUMNS: readonly Column[] = [
  ['ID', 'ID'],
  ['NAME', 'Name'],
  ['MODE', 'Mode'],
  ['REPLICAS', 'Replicas'],
  ['IMAGE', 'Image'],
  ['PORTS', 'Ports'],
];
/** Lines of a service in `--format raw`. */
export const SERVICE_RAW_FIELDS: RawFields = {
  id: 'ID',
  name: 'Name',
  mode: 'Mode',
  replicas: 'Replicas',
  image: 'Image',
  ports: 'Ports',
};

/** Filter keys of `service ls` and `stack services`. */
export const SERVICE_FILTERS: readonly string[] = ['id', 'label', 'mode', 'name'];

const LIST_FLAGS = [
  ONLY_IDS,
  listFormat(SERVICE_RAW_FIELDS),
  filterOption(SERVICE_FILTERS),
  flag('--no-trunc', 'Do not truncate IDs and image digests'),
];
type ServiceListOptions = Parsed<typeof LIST_FLAGS>;

export function fillService(service: WeftCommand, cli: Cli): void {
  addCreateCommand(service, cli);
  addListCommands(service, cli);
  service
    .command('inspect')
    .description('Display detailed information on one or more services')
    .argument(
      '<service|task...>',
      'Name or ID of a service, or the newest task of a slot such as web.1',
    )
    .addFlags(PRETTY_FLAGS)
    .action((references: string[], options: InspectOptions) =>
      inspectServices(cli, references, options),
    );
  addUpdateCommands(service, cli);
  addLogsCommand(service, cli);
  service
    .command('rm')
    .alias('remove')
    .description('Remove one or more services')
    .argument('<service...>', 'Name or ID')
    .action((references: string[]) =>
      forEachTarget(references, async (reference) => {
        await cli.client().removeService(reference);
        cli.terminal.write(`${reference}\n`);
      }),
    );
}

function addListCommands(service: WeftCommand, cli: Cli): void {
  service
    .command('ls')
    .alias('list')
    .description('List services')
    .addFlags(LIST_FLAGS)
    .action((options: ServiceListOptions) => listServices(cli, options));
  service
    .command('ps')
    .description('List the tasks of one or more services')
    .argument('<service|task...>', 'Name or ID of a service, or a slot such as web.1')
    .addFlags(TASK_LIST_FLAGS)
    .action((references: string[], options: TaskListOptions) =>
      listTasks(cli, references, options),
    );
}

async function inspectServices(
  { client, terminal }: Cli,
  references: readonly string[],
  options: InspectOptions,
): Promise<void> {
  const task = references.find(isTaskName);
  if (task !== undefined && (options.pretty === true || options.format === 'pretty')) {
    throw usageError(`Cannot use --pretty for the task ${task}: expected a service`);
  }
  await inspectEach<Service | Task>(terminal, references, options, {
    read: async (reference) =>
      isTaskName(reference)
        ? ((await findTasks(client(), reference, 'inspect')).tasks?.[0] ?? {})
        : await withScaling(
            client(),
            withModeStruct(await client().serviceWithDefaults(reference)),
          ),
    toPretty: async (service) => {
      const names = new Map((await client().networks()).map(({ Id, Name }) => [Id, Name]));
      for (const { id, name } of PREDEFINED_NETWORKS) names.set(id, name);
      return prettyService(service as Service, names, terminal.epochMs());
    },
  });
}

/**
 * Marks the mode of a service as a Go struct. `{{if .Spec.Mode.Global}}` is then true for a global
 * service, although the JSON object is empty.
 */
function withModeStruct(service: Service): Service {
  if (service.Spec?.Mode === undefined) return service;
  const modes = Object.entries(service.Spec.Mode).map(([name, fields]) => [
    name,
    withGoType(`swarm.${name}`, fields),
  ]);
  return { ...service, Spec: { ...service.Spec, Mode: Object.fromEntries(modes) } };
}

async function listServices(cli: Cli, options: ServiceListOptions): Promise<void> {
  const services = await cli.client().services(toFilters(options.filter));
  await showServices(cli, services, options);
}

/** Prints a list of services with their numbers of running and desired tasks, as Docker does. */
export async function showServices(
  cli: Cli,
  services: readonly Service[],
  options: ListOptions & { readonly trunc: boolean },
): Promise<void> {
  const client = cli.client();
  // Before Engine API 1.41, managers report no task counts, so the CLI counts the tasks itself.
  const isCounted = services.every((service) => service.ServiceStatus !== undefined);
  const tasks = isCounted ? [] : await client.tasks({ 'desired-state': ['running'] });
  const uncounted = isEarlierScript(cli.terminal) && { FailedTasks: 0, RetriedTasks: 0 };
  const statusOf = (service: Service) => service.ServiceStatus ?? countTasks(service, tasks);
  const rows = services
    .map((service) => serviceRow(service, { ...statusOf(service), ...uncounted }, options))
    .sort((a, b) => compareNames(String(a.Name), String(b.Name)));
  printList(cli.terminal, SERVICE_COLUMNS, rows, options);
}

function countTasks(service: Service, tasks: readonly Task[]): ServiceStatus {
  const own = tasks.filter((task) => task.ServiceID === service.ID);
  return {
    RunningTasks: own.filter((task) => task.Status?.State === 'running').length,
    DesiredTasks: isGlobal(service.Spec) ? own.length : replicasOf(service.Spec),
  };
}

function serviceRow(
  service: Service,
  status: ServiceStatus,
  options: { readonly trunc: boolean },
): Row {
  const id = service.ID ?? '';
  return {
    ID: options.trunc ? shortId(id) : id,
    Image: imageOf(service.Spec?.TaskTemplate, options.trunc),
    Mode: modeOf(service.Spec),
    Name: service.Spec?.Name ?? '',
    Ports: formatPorts(
      service.Endpoint?.Ports ?? [],
      'ingress',
      service.Spec,
      service.Endpoint?.FloatingAddresses,
    ),
    Replicas: formatReplicas(service, status),
  };
}

function formatReplicas(service: Service, status: ServiceStatus): string {
  const max = service.Spec?.TaskTemplate?.Placement?.MaxReplicas ?? 0;
  const count = `${status.RunningTasks ?? 0}/${status.DesiredTasks ?? 0}${formatRange(service)}`;
  if (isJob(service.Spec)) return `${count} (${formatResults(service, status)})`;
  const share = service.UpdateStatus?.Canary?.Share;
  if (share !== undefined) return `${count} (canary ${percentOf(share)})`;
  return max > 0 ? `${count} (max ${max} per node)` : count;
}

function formatResults({ Spec }: Service, status: ServiceStatus): string {
  const { DesiredTasks = 0, CompletedTasks = 0, FailedTasks = 0, RetriedTasks = 0 } = status;
  const total = isGlobal(Spec) ? DesiredTasks + CompletedTasks + FailedTasks : replicasOf(Spec);
  return [
    `${CompletedTasks}/${total} completed`,
    ...(FailedTasks > 0 ? [`${FailedTasks} failed`] : []),
    ...(RetriedTasks > 0 ? [`${RetriedTasks} retrying`] : []),
  ].join(', ');
}

/** Prints a table of the tasks of services and slots. Reports unknown names as errors after it. */
async function listTasks(
  cli: Cli,
  references: readonly string[],
  options: TaskListOptions,
): Promise<void> {
  const client = cli.client();
  const find = async (reference: string): Promise<TaskSelection> =>
    isTaskName(reference)
      ? await findTasks(client, reference, 'list')
      : { serviceId: (await client.service(reference)).ID ?? reference };
  await withFound(references, find, async (selections) => {
    const ids = [...new Set(selections.map(({ serviceId }) => serviceId))];
    const all = await readTasks(
      client,
      toFilters([...options.filter, ...ids.map((id) => ['service', id] as const)]),
    );
    // A filter `service=` adds all tasks of another service.
    const tasks = all.filter(
      (task) => !ids.includes(task.ServiceID ?? '') || isSelected(selections, task),
    );
    const closedPorts = await readClosedPorts(client, ids);
    // As in Docker, `--quiet` prints whole IDs, which are part of the names of containers.
    const trunc = options.trunc && options.quiet !== true;
    await printTasks(cli, tasks, { ...options, trunc, closedPorts });
  });
}
