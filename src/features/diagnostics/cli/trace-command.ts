import { CommanderError, InvalidArgumentError } from 'commander';
import { usageError } from '../../../cli/common/cli-error.ts';
import type { Cli, WeftCommand } from '../../../cli/common/command.ts';
import { flag, type Parsed } from '../../../cli/common/flags.ts';
import { duration, nonEmpty, PORT_MAX } from '../../../cli/common/values.ts';
import { listFormat, printRecords } from '../../../cli/output/output.ts';
import { formatTable } from '../../../cli/output/table.ts';
import { withNodeId } from '../../../cli/service/task-references.ts';
import { NANOSECONDS_PER_MS } from '../../../core/durations.ts';
import { isIpAddress } from '../../../core/net/ip.ts';
import { missingSentence } from '../../../core/phrases.ts';
import type { Trace, TraceRequest, TraceStep } from '../../../protocol/messages/trace-messages.ts';
import { REPLY_TIMEOUT_MS_MAX } from '../../../protocol/messages/trace-types.ts';

/** Exit code of a packet without an answer. 1 remains the code of an error. */
const NOT_ANSWERED = 2;
/** Pattern of `NAME`, `NAME:ping`, `NAME:PORT[/PROTOCOL]` and `[IPV6]:PORT[/PROTOCOL]`. */
const DESTINATION =
  /^(?:\[(?<literal>[^\]]+)\]|(?<name>[^:/]+))(?::(?<port>\d{1,5})(?:\/(?<protocol>tcp|udp))?|:ping)?$/;

const TRACE_FLAGS = [
  flag('--network <network>', 'Network to use (default: the first that both share)', nonEmpty),
  flag('-6, --ipv6', 'Send an IPv6 packet'),
  flag(
    '--timeout <duration>',
    'Time to wait for the reply, at most 30s (default: 2s)',
    replyTimeoutMs,
  ),
  listFormat(),
];
type TraceOptions = Parsed<typeof TRACE_FLAGS>;

const HELP = `
The command sends one real packet, and each node reports what it does with the
packet and its reply. It needs no manager. A service as the source stands for
its first task. A name means what it means to the source, so "db" is shop_db for
shop_worker.1.

The exit code is 0 for the outcome "answered", 2 for any other outcome, and 1
for an error:
  answered     The destination replied.
  closed       Nothing listens on the port.
  refused      A traffic rule forbids the packet, and the node names the rule.
  dropped      A node dropped the packet or its reply, and names the reason.
  lost         The next node did not see the packet. Run "weft doctor".
  unanswered   The task did not reply, as is usual for an empty UDP datagram,
               or the SYN is held for a starting task.

Examples:
  weft trace web.1 db:5432
  weft trace web.1 '[fd00::5]:53/udp'
  weft trace weft-http shop:3000      an HTTP route, from the proxy to a task
`;

const OUTPUT = `
Each line is one step of the packet or its reply:
  NODE    TIME     ACTION                PACKET   FROM              TO
  host1   0 µs     received from web.1   SYN      10.0.1.3:63110    10.0.1.4:80
  host1   518 µs   sent to node host2    SYN      10.0.1.3:63110    10.0.1.5:80

Each node counts the time from its own first step. Where the column TO changes,
the load balancer has replaced the VIP with a backend.
`;

const LIMITS = `
The packet enters at the task's port of weft's switch, on the userspace path.
The task's own routes, firewall and DNS are thus not tested. A trace cannot
start at a host or at a published port.

A TCP server accepts no connection because of a trace, but a service that has
scaled to zero starts. The source's node itself answers a ping of a VIP.
`;

export function fillTrace(command: WeftCommand, cli: Cli): void {
  command
    .argument(
      '<source>',
      'Task, container, service or address that sends the packet, such as web.1',
      nonEmpty,
    )
    .argument(
      '<destination>',
      'Service, task or address, as db:5432, db.2:53/udp, or db for a ping',
    )
    .addFlags(TRACE_FLAGS)
    .explain({ help: HELP, manual: { Output: OUTPUT, Limits: LIMITS } })
    .action(async (source: string, destination: string, options: TraceOptions) => {
      const { network, ipv6, timeout: timeoutMs, format } = options;
      const target = parseDestination(destination);
      const client = cli.client();
      const sides = {
        source: await withNodeId(client, source),
        destination: await withNodeId(client, target.destination),
      };
      const body = { ...target, ...sides, network, ipv6, timeoutMs };
      const trace = (await client.call('POST /weft/trace', { body })) as Trace;
      await printRecords(cli.terminal, [trace], format, () => formatTrace(trace));
      for (const node of trace.missing) cli.terminal.writeError(`${missingSentence(node)}\n`);
      if (trace.outcome !== 'answered')
        throw new CommanderError(NOT_ANSWERED, 'weft.trace', trace.outcome);
    });
}

function replyTimeoutMs(text: string): number {
  const ms = Math.ceil(duration(text) / NANOSECONDS_PER_MS);
  if (ms > 0 && ms <= REPLY_TIMEOUT_MS_MAX) return ms;
  throw new InvalidArgumentError(`expected a time from 1ms to ${REPLY_TIMEOUT_MS_MAX / 1_000}s`);
}

/** Parses the destination of a trace. A destination without a port gets a ping. */
function parseDestination(text: string): Pick<TraceRequest, 'destination' | 'protocol' | 'port'> {
  if (isIpAddress(text)) return { destination: text, protocol: 'ping' };
  const { literal, name = literal, port, protocol } = DESTINATION.exec(text)?.groups ?? {};
  if (name === undefined || Number(port) < 1 || Number(port) > PORT_MAX) {
    throw usageError(
      `Cannot use ${JSON.stringify(text)} as the destination: expected NAME, NAME:PORT or NAME:PORT/udp, with a port from 1 to ${PORT_MAX}`,
    );
  }
  if (port === undefined) return { destination: name, protocol: 'ping' };
  return { destination: name, protocol: protocol === 'udp' ? 'udp' : 'tcp', port: Number(port) };
}

function formatTrace({ source, destination, network, steps, summary }: Trace): string {
  const rows = steps.map((step) => [
    step.node,
    `${step.elapsedUs} µs`,
    actionText(step),
    step.packet,
    step.from,
    step.to,
  ]);
  const table = formatTable(['NODE', 'TIME', 'ACTION', 'PACKET', 'FROM', 'TO'], rows);
  return `From ${source} to ${destination} on network ${network}\n\n${table}\n${summary}\n`;
}

function actionText({ action, side, name, reason, rule }: TraceStep): string {
  if (action === 'dropped') return rule === undefined ? `dropped: ${reason}` : `refused: ${rule}`;
  const party = side === 'node' ? `node ${name}` : name;
  if (action === 'received') return `received from ${party}`;
  return `${side === 'node' ? 'sent' : 'delivered'} to ${party}`;
}
