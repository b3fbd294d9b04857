import { shortId } from '../../core/phrases.ts';
import type { Endpoint, EndpointDigest } from '../common/api-types.ts';
import { refused, usageError } from '../common/cli-error.ts';
import type { Cli, WeftCommand } from '../common/command.ts';
import { flag, type Parsed } from '../common/flags.ts';
import { nonEmpty } from '../common/values.ts';
import { listFormat, printRecords } from '../output/output.ts';
import { formatTable } from '../output/table.ts';
import { withNodeId } from '../service/task-references.ts';

const ENDPOINTS_FLAGS = [
  flag('--network <network>', 'Show only endpoints on this network', nonEmpty),
  flag('--service <service>', 'Show only endpoints of this service', nonEmpty),
  flag('--task <task>', 'Show only endpoints of this task, such as web.1', nonEmpty),
  flag('--node <node>', 'Show only endpoints on this node', nonEmpty),
  flag(
    '--digest',
    'Show one digest per network; nodes that know the same endpoints show the same digests',
  ),
  listFormat(),
];
type EndpointsOptions = Parsed<typeof ENDPOINTS_FLAGS>;

/** Text in the NETWORK column of `weft endpoints --digest` for the row that covers all networks. */
const ALL = '(all)';

export function fillEndpoints(command: WeftCommand, cli: Cli): void {
  command
    .addFlags(ENDPOINTS_FLAGS)
    .action((options: EndpointsOptions) => showEndpoints(cli, options));
}

async function showEndpoints(cli: Cli, options: EndpointsOptions): Promise<void> {
  const { network, service, node, digest = false, format } = options;
  if (digest && (network ?? service ?? node) !== undefined) {
    throw usageError(
      'Cannot use --digest with --network, --service or --node: digests cover all endpoints',
    );
  }
  if (digest && options.task !== undefined) {
    throw usageError('Cannot use --digest with --task: digests cover all endpoints');
  }
  const client = cli.client();
  if (digest) {
    const { digests = [] } = await client.call('GET /weft/endpoints/digest');
    await printRecords(cli.terminal, digests, format, formatDigests);
  } else {
    const query = { network, service, node };
    const { endpoints = [] } = await client.call('GET /weft/endpoints', { query });
    const task = await withNodeId(client, options.task);
    const shown = task === undefined ? endpoints : ofTask(endpoints, task);
    await printRecords(cli.terminal, shown, format, formatEndpoints);
  }
}

function ofTask(endpoints: readonly Endpoint[], reference: string): Endpoint[] {
  const own = endpoints.filter(
    ({ task, taskId = '' }) =>
      [task, `${task}.${taskId}`].includes(reference) || taskId.startsWith(reference),
  );
  if (own.length > 0) return own;
  throw refused(`Cannot find an endpoint of the task ${JSON.stringify(reference)}`);
}

function formatDigests(digests: readonly EndpointDigest[]): string {
  const rows = digests.map(({ network = ALL, endpoints = 0, digest = '' }) => [
    network,
    String(endpoints),
    digest,
  ]);
  return formatTable(['NETWORK', 'ENDPOINTS', 'DIGEST'], rows);
}

function formatEndpoints(endpoints: readonly Endpoint[]): string {
  const rows = endpoints.map((endpoint) => [
    endpoint.network ?? '',
    [endpoint.address, endpoint.address6].filter(Boolean).join(', '),
    endpoint.node ?? '',
    endpoint.service ?? '',
    endpoint.task === endpoint.taskId ? shortId(endpoint.taskId ?? '') : (endpoint.task ?? ''),
    endpoint.state ?? '',
  ]);
  return formatTable(['NETWORK', 'ADDRESS', 'NODE', 'SERVICE', 'TASK', 'STATE'], rows);
}
