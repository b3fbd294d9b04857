import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import { isIpAddress } from '../../core/ip.ts';
import type { Trace, TraceRequest, TraceStep } from '../../core/trace-types.ts';
import { refused, usageError } from '../common/cli-error.ts';
import type { Cli, WeftCommand } from '../common/command.ts';
import { duration, nonEmpty, PORT_MAX } from '../common/values.ts';
import { listFormat, printRecords } from '../output/output.ts';
import { formatTable } from '../output/table.ts';

/** Pattern of `NAME`, `NAME:PORT[/PROTOCOL]` and `[IPV6]:PORT[/PROTOCOL]`. */
const DESTINATION =
  /^(?:\[(?<literal>[^\]]+)\]|(?<name>[^:/]+))(?::(?<port>\d{1,5})(?:\/(?<protocol>tcp|udp))?)?$/;

interface TraceOptions {
  readonly network?: string;
  readonly ipv6?: boolean;
  readonly timeout?: number;
  readonly format?: string;
}

/** Defines `weft trace`. */
export function fillTrace(command: WeftCommand, cli: Cli): void {
  command
    .argument('<source>', 'Task, container or service that sends the packet, such as web.1')
    .argument('<destination>', 'Service, task or address, as db:5432, db:53/udp, or db for a ping')
    .option('--network <network>', 'Network to use (default: the first that both share)', nonEmpty)
    .option('-6, --ipv6', 'Use IPv6')
    .option('--timeout <duration>', 'Time to wait for the reply (default: 2s)', duration)
    .addOption(listFormat())
    .action(async (source: string, destination: string, options: TraceOptions) => {
      const { network, ipv6, timeout, format } = options;
      const timeoutMs = timeout === undefined ? undefined : Math.ceil(timeout / NANOSECONDS_PER_MS);
      const request = { source, ...parseDestination(destination), network, ipv6, timeoutMs };
      const trace = await cli.client().trace(request);
      await printRecords(cli.terminal, [trace], format, () => formatTrace(trace));
      for (const { name, reason } of trace.missing) {
        cli.terminal.writeError(`Node ${name} is missing: ${reason}\n`);
      }
      if (trace.outcome !== 'answered') throw refused(trace.summary);
    });
}

/** Parses the destination of a trace. A destination without a port gets a ping. */
export function parseDestination(
  text: string,
): Pick<TraceRequest, 'destination' | 'protocol' | 'port'> {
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

function formatTrace({ source, destination, network, steps, outcome, summary }: Trace): string {
  const rows = steps.map((step) => [
    step.node,
    `${step.elapsedUs} µs`,
    actionText(step),
    step.packet,
    step.from,
    step.to,
  ]);
  const table = formatTable(['NODE', 'TIME', 'ACTION', 'PACKET', 'FROM', 'TO'], rows);
  const result = outcome === 'answered' ? `\n${summary}\n` : '';
  return `From ${source} to ${destination} on network ${network}\n\n${table}${result}`;
}

function actionText({ action, side, name, reason, rule }: TraceStep): string {
  if (action === 'dropped') return rule === undefined ? `dropped: ${reason}` : `refused: ${rule}`;
  const party = side === 'node' ? `node ${name}` : name;
  if (action === 'received') return `received from ${party}`;
  return `${side === 'node' ? 'sent' : 'delivered'} to ${party}`;
}
