import { Option } from 'commander';
import type { NameAnswer } from './api-types.ts';
import { usageError } from './cli-error.ts';
import type { Cli, WeftCommand } from './command.ts';
import { dnsGuide } from './dns-guide.ts';
import { formatTable } from './table.ts';
import { nonEmpty } from './values.ts';

const TYPES = ['A', 'AAAA', 'PTR', 'SRV', 'CNAME', 'NS', 'SOA', 'TXT'];

interface DnsFlags {
  readonly network?: string;
  readonly type?: string;
  readonly json?: boolean;
}

/** Fills `dns`. */
export function fillDns(command: WeftCommand, cli: Cli): void {
  command
    .argument('[query]', 'A name, or an address to find the name of')
    .option(
      '--network <network>',
      'Ask as what is on this network (default as this host)',
      nonEmpty,
    )
    .addOption(new Option('--type <type>', 'Type of the records').argParser(recordType))
    .option('--json', 'Print one JSON object for each answer')
    .action(async (query: string | undefined, flags: DnsFlags) => {
      if (query !== undefined) await showAnswers(cli, query, flags);
      else await showGuide(cli, flags);
    });
}

function recordType(text: string): string {
  const type = text.toUpperCase();
  if (TYPES.includes(type)) return type;
  throw usageError(
    `Cannot look up records of type ${JSON.stringify(text)}: expected one of ${TYPES.join(', ')}`,
  );
}

async function showGuide({ client, terminal }: Cli, flags: DnsFlags): Promise<void> {
  if ((flags.network ?? flags.type) !== undefined) {
    throw usageError(
      'Cannot use --network or --type without a query: expected a name or an address',
    );
  }
  const report = await client().names();
  terminal.write(flags.json === true ? `${JSON.stringify(report)}\n` : dnsGuide(report));
}

async function showAnswers(cli: Cli, name: string, flags: DnsFlags): Promise<void> {
  const { network, type, json = false } = flags;
  const { answers = [] } = await cli.client().lookUp({ name, network, type });
  const lines = answers.map((answer) =>
    json ? `${JSON.stringify(answer)}\n` : `${heading(answer)}${recordTable(answer)}`,
  );
  cli.terminal.write(lines.join(json ? '' : '\n'));
}

function heading({
  server = '',
  from,
  name = '',
  type = '',
  result = '',
  isOwn,
}: NameAnswer): string {
  const asker = from === undefined ? 'this host' : `network ${from}`;
  const whose = isOwn === true ? '' : ', by another server';
  return `${name} ${type}: ${result}${whose} (${asker} asks ${server})\n`;
}

function recordTable({ records = [] }: NameAnswer): string {
  if (records.length === 0) return '';
  const rows = records.map(
    ({ name = '', ttlSeconds = 0, type = '', data = '', network = '', of = '' }) => [
      ...[name, String(ttlSeconds), type, data, network, of],
    ],
  );
  return formatTable(['NAME', 'TTL', 'TYPE', 'DATA', 'NETWORK', 'OF'], rows);
}
