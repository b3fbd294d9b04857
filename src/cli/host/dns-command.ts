import type { NameAnswer, NamesReport } from '../common/api-types.ts';
import { usageError } from '../common/cli-error.ts';
import type { Cli, WeftCommand } from '../common/command.ts';
import { flag, type Parsed } from '../common/flags.ts';
import { nonEmpty, parseHostAndPort } from '../common/values.ts';
import { formatTable } from '../output/table.ts';

const TYPES = ['A', 'AAAA', 'PTR', 'SRV', 'CNAME', 'NS', 'SOA', 'TXT'];

const DNS_FLAGS = [
  flag(
    '--network <network>',
    "Query the DNS server of this network (default: the agent's DNS server for this host)",
    nonEmpty,
  ),
  flag(
    '--type <type>',
    `Record type: ${TYPES.join(', ')} (default: A and AAAA, PTR for an address, or SRV for a name that begins with an underscore)`,
    recordType,
  ),
  flag('--json', 'Print one JSON object per response'),
];
type DnsFlags = Parsed<typeof DNS_FLAGS>;

export function fillDns(command: WeftCommand, cli: Cli): void {
  command
    .argument(
      '[query]',
      'Name to resolve, or IP address for a reverse lookup; omit it to show the DNS setup for this host',
    )
    .addFlags(DNS_FLAGS)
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
  const report = await client().call('GET /weft/names');
  terminal.write(flags.json === true ? `${JSON.stringify(report)}\n` : dnsGuide(report));
}

async function showAnswers(cli: Cli, name: string, flags: DnsFlags): Promise<void> {
  const { network, type, json = false } = flags;
  const query = { name, network, type };
  const { answers = [] } = await cli.client().call('GET /weft/names/lookup', { query });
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
  const client = from === undefined ? 'this host' : `network ${from}`;
  const origin = isOwn === true ? '' : ', from an upstream resolver';
  return `${name} ${type}: ${result}${origin} (${client} queries ${server})\n`;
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

/** Default DNS port (RFC 1035, section 4.2). */
const DNS_PORT = 53;

/** Address of the DNS server that the agent runs for programs on the host. */
interface Stub {
  readonly host: string;
  readonly port: number;
}

/** Returns instructions that make the host resolve weft's names, tailored to its DNS software. */
export function dnsGuide({ addresses = [], host = {} }: NamesReport): string {
  const own = addresses.find(({ network }) => network === undefined);
  const stub = parseHostAndPort(own?.address ?? '');
  const { has = [], nameservers = [] } = host;
  if (own === undefined || stub === undefined) {
    return (
      'Programs on this host cannot resolve weft names: the agent runs without --dns-stub.\n' +
      `Tasks and containers on weft's networks do not need --dns-stub.\n`
    );
  }
  const isUsed = nameservers.includes(stub.host);
  const found = [
    ...(has.includes('systemd-resolved') ? [resolved(stub)] : []),
    ...(has.includes('NetworkManager') ? [networkManager(stub)] : []),
    ...(has.includes('dnsmasq') ? [dnsmasq(stub)] : []),
  ];
  return [
    intro(own.address ?? '', own.failure),
    ...(isUsed ? ['This host already uses that server: /etc/resolv.conf lists it.\n'] : []),
    ...(found.length > 0 ? found : [plain(stub)]),
    ...(has.includes('docker') ? [docker()] : []),
  ].join('\n');
}

function intro(address: string, failure: string | undefined): string {
  const text = `Programs on this host can resolve weft names with the DNS server at ${address}.
Services, tasks and containers are NAME.NETWORK.weft, and nodes are HOST.weft.
The server forwards other names to the upstream resolvers.
Tasks and containers on weft's networks need no setup.
`;
  if (failure === undefined) return text;
  return `${text}\nThe agent cannot listen on that address: ${failure}. Free the address, or start the agent with another --dns-stub.\n`;
}

/**
 * Returns instructions that make systemd-resolved forward `.weft` queries to the agent (see
 * resolvectl(1)). The instructions set the DNS server on weft0, because a global server would
 * receive all queries. A systemd unit repeats the setup whenever the agent creates weft0. The `~`
 * prefix makes `weft` a routing domain instead of a search domain.
 */
function resolved(stub: Stub): string {
  const commands = [
    `resolvectl dns weft0 ${withPort(stub, ':')}`,
    'resolvectl domain weft0 ~weft',
    'resolvectl default-route weft0 false',
  ];
  const device = 'sys-subsystem-net-devices-weft0.device';
  const unit = [
    '[Unit]',
    'Description=Names of weft for systemd-resolved',
    `BindsTo=${device}`,
    `After=${device} systemd-resolved.service`,
    '[Service]',
    'Type=oneshot',
    'RemainAfterExit=yes',
    ...commands.map((command) => `ExecStart=${command}`),
    '[Install]',
    `WantedBy=${device}`,
  ];
  return `To make systemd-resolved send only .weft queries to weft, run:
    cat >/etc/systemd/system/weft-dns.service <<'END'
${unit.join('\n')}
END
    systemctl daemon-reload
    systemctl enable --now weft-dns
`;
}

function networkManager(stub: Stub): string {
  return `If NetworkManager is configured with dns=dnsmasq, run:
    echo 'server=/weft/${withPort(stub, '#')}' >/etc/NetworkManager/dnsmasq.d/weft.conf
    systemctl reload NetworkManager
`;
}

/**
 * Returns instructions that make dnsmasq(8) forward `.weft` queries to the agent. `bind-dynamic`
 * stops dnsmasq from binding the wildcard address, which would conflict with the agent's DNS
 * server.
 */
function dnsmasq(stub: Stub): string {
  return `To make dnsmasq forward .weft queries and leave weft's address free, run:
    printf 'server=/weft/${withPort(stub, '#')}\\nbind-dynamic\\n' >/etc/dnsmasq.d/weft.conf
    systemctl restart dnsmasq
`;
}

function plain(stub: Stub): string {
  if (stub.port !== DNS_PORT) {
    return `/etc/resolv.conf does not support ports: start the agent with --dns-stub ${stub.host}, without a port.\n`;
  }
  return `If no program manages /etc/resolv.conf, add weft as its first server. The other servers still resolve all other names:
    printf 'nameserver ${stub.host}\\n%s\\n' "$(cat /etc/resolv.conf)" >/etc/resolv.conf
`;
}

function docker(): string {
  return `Docker containers outside weft's networks cannot reach the host's loopback addresses.
For them, start the agent with the address of Docker's bridge, such as --dns-stub 172.17.0.1,
and add that address to /etc/docker/daemon.json:
    {"dns": ["172.17.0.1"]}
`;
}

function withPort({ host, port }: Stub, separator: string): string {
  if (port === DNS_PORT) return host;
  return host.includes(':') && separator === ':'
    ? `[${host}]:${port}`
    : `${host}${separator}${port}`;
}
