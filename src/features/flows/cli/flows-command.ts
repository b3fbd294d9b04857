import type { Flow, FlowTraffic } from '../../../cli/common/api-types.ts';
import type { Cli, WeftCommand } from '../../../cli/common/command.ts';
import { flag, type Parsed } from '../../../cli/common/flags.ts';
import { integer, nonEmpty } from '../../../cli/common/values.ts';
import { describeEjection } from '../../../cli/output/ejection-text.ts';
import { binarySize } from '../../../cli/output/go-values.ts';
import { listFormat, printRecords } from '../../../cli/output/output.ts';
import { formatTable } from '../../../cli/output/table.ts';
import { withNodeId } from '../../../cli/service/task-references.ts';
import { escapeControls } from '../../../core/control-characters.ts';
import { shortDuration } from '../../../core/durations.ts';
import { shortId } from '../../../core/phrases.ts';
import type { FlowPage, FlowRequest } from '../../../protocol/messages/diagnostic-messages.ts';
import type { EjectedBackend } from '../../../protocol/messages/ejection.ts';
import { addRecordFlags, type RecordFlags, showRecords, wantsRecords } from './flow-records.ts';
import { FLOWS_EXPLANATION } from './flows-help.ts';

const LIMIT_DEFAULT = 1_000;
/** Maximum number of flows in one response of the agent. */
const PAGE_MAX = 1_000;

const FLOWS_FLAGS = [
  flag('--network <network>', 'Show only flows on this network', nonEmpty),
  flag('--task <task>', 'Show only flows from or to this task', nonEmpty),
  flag('--service <service>', 'Show only flows to this service', nonEmpty),
  flag(
    '-n, --limit <n>',
    'Maximum number of flows to show; for a query, the default is instead 100, or 5000 with --since',
    integer(1),
    LIMIT_DEFAULT,
  ),
  listFormat(),
  flag('--json', 'Same as "--format json"'),
];
type FlowsOptions = Parsed<typeof FLOWS_FLAGS> & RecordFlags;

export function fillFlows(command: WeftCommand, cli: Cli): void {
  command
    .addFlags(FLOWS_FLAGS)
    .explain(FLOWS_EXPLANATION)
    .action(({ json, ...given }: FlowsOptions) => {
      const options = json === true ? { ...given, format: 'json' } : given;
      if (!wantsRecords(options)) return showFlows(cli, options);
      const hasLimit = command.getOptionValueSource('limit') !== 'default';
      return showRecords(cli, { ...options, limit: hasLimit ? options.limit : undefined });
    });
  addRecordFlags(command);
}

async function showFlows(cli: Cli, options: FlowsOptions): Promise<void> {
  const { terminal } = cli;
  const { limit, format } = options;
  const { flows, ejected } = await readFlows(cli, options);
  const shown = flows.slice(0, limit);
  await printRecords(terminal, shown, format, formatFlows);
  for (const { task, service, ejection } of ejected) {
    const text = `Task ${task} of ${service} was ${describeEjection(ejection, terminal.epochMs())}`;
    terminal.writeError(`${escapeControls(text)}\n`);
  }
  if (flows.length > limit) {
    terminal.writeError(`There are more than ${limit} flows: raise --limit, or add a filter\n`);
  }
}

/** Reads the table by pages, and one flow more than `--limit`, which reveals a truncation. */
async function readFlows(
  cli: Cli,
  options: FlowsOptions,
): Promise<{ flows: Flow[]; ejected: EjectedBackend[] }> {
  const { network, service, limit } = options;
  const client = cli.client();
  const task = await withNodeId(client, options.task);
  const flows: Flow[] = [];
  const ejected: EjectedBackend[] = [];
  for (let cursor: number | undefined = 0; cursor !== undefined && flows.length <= limit;) {
    const pageLimit = Math.min(PAGE_MAX, limit + 1 - flows.length);
    const query: FlowRequest = { network, task, service, limit: pageLimit, cursor };
    const page = (await client.call('GET /weft/flows', { query })) as Partial<FlowPage>;
    flows.push(...(page.flows ?? []));
    ejected.push(...(page.ejected ?? []));
    cursor = page.next;
  }
  return { flows, ejected };
}

/** Formats flows as a table. Adds the fast path's columns if a flow is on the fast path. */
function formatFlows(flows: readonly Flow[]): string {
  const headers = ['PROTOCOL', 'CLIENT', 'VIP', 'BACKEND', 'STATE', 'AGE', 'IDLE', 'NETWORK'];
  const hasFastPath = flows.some(({ fastPath }) => fastPath !== undefined);
  const rows = flows.map((flow) => [
    flow.protocol ?? '',
    flow.client ?? '',
    flow.vip ?? '',
    flow.backend ?? '',
    `${flow.state ?? ''}${flow.gone === true ? ' (gone)' : ''}${flow.ejected === true ? ' (ejected)' : ''}`,
    flow.way === 'direct' ? '-' : shortDuration(flow.ageMs ?? 0),
    shortDuration(flow.idleMs ?? 0),
    flow.network ?? '',
    flow.service ?? '',
    flow.task ?? shortId(flow.taskId ?? ''),
    flow.via === undefined ? (flow.way ?? '') : `${flow.way ?? ''} via ${flow.via}`,
    ...(hasFastPath ? fastPathCells(flow) : []),
  ]);
  const fastPathHeaders = hasFastPath ? ['PATH', 'TO BACKEND', 'TO CLIENT'] : [];
  return formatTable([...headers, 'SERVICE', 'TASK', 'WAY', ...fastPathHeaders], rows);
}

function fastPathCells({ fastPath }: Flow): string[] {
  if (fastPath === undefined) return ['userspace', '', ''];
  return ['fast', formatTraffic(fastPath.toBackend), formatTraffic(fastPath.toClient)];
}

function formatTraffic(traffic: FlowTraffic | undefined): string {
  if (traffic === undefined) return '-';
  const { packets = 0, bytes = 0 } = traffic;
  return `${packets} ${packets === 1 ? 'packet' : 'packets'}, ${binarySize(bytes)}`;
}
