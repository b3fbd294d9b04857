import { Option } from 'commander';
import type { NameAnswer, NamesReport } from './api-types.ts';
import { usageError } from './cli-error.ts';
import type { Cli, WeftCommand } from './command.ts';
import { formatTable } from './table.ts';
import { nonEmpty, parseHostAndPort } from './values.ts';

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

/** The port of DNS (RFC 1035, section 4.2). */
const DNS_PORT = 53;

/** Where the host's programs are to ask. */
interface Stub {
  readonly host: string;
  readonly port: number;
}

/**
 * How to point a host at the names of weft, for what there is on it.
 *
 * @param report - What its agent says.
 */
export function dnsGuide({ addresses = [], host = {} }: NamesReport): string {
  const own = addresses.find(({ network }) => network === undefined);
  const stub = parseHostAndPort(own?.address ?? '');
  const { has = [], nameservers = [] } = host;
  if (own === undefined || stub === undefined) {
    return (
      'This host asks nobody for the names of weft: its agent runs without --dns-stub.\n' +
      `Tasks and containers on weft's networks find them without.\n`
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
    ...(isUsed ? ['This host asks there already: its /etc/resolv.conf names it.\n'] : []),
    ...(found.length > 0 ? found : [plain(stub)]),
    ...(has.includes('docker') ? [docker()] : []),
  ].join('\n');
}

function intro(address: string, failure: string | undefined): string {
  const what = `Programs of this host find the names of weft by asking ${address}: services, tasks and
containers by NAME.NETWORK.weft, nodes by HOST.weft. Other names are asked of the host's own servers.
Tasks and containers on weft's networks need none of what follows.
`;
  if (failure === undefined) return what;
  return `${what}\nNobody answers there now: ${failure}. Free the address, or give the agent another --dns-stub.\n`;
}

/**
 * Renders commands for resolvectl(1). The DNS server belongs to the interface weft0: systemd-resolved would ask a global
 * one for all names. A unit repeats the commands whenever the agent makes the interface. `~` routes a domain without
 * completing names by it.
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
  return `systemd-resolved, which then asks weft for names below weft alone:
    cat >/etc/systemd/system/weft-dns.service <<'END'
${unit.join('\n')}
END
    systemctl daemon-reload
    systemctl enable --now weft-dns
`;
}

function networkManager(stub: Stub): string {
  return `NetworkManager with dns=dnsmasq:
    echo 'server=/weft/${withPort(stub, '#')}' >/etc/NetworkManager/dnsmasq.d/weft.conf
    systemctl reload NetworkManager
`;
}

/** See dnsmasq(8): with bind-interfaces it takes no address but those of its interfaces. */
function dnsmasq(stub: Stub): string {
  return `dnsmasq, which must leave the address of weft alone:
    printf 'server=/weft/${withPort(stub, '#')}\\nbind-dynamic\\n' >/etc/dnsmasq.d/weft.conf
    systemctl restart dnsmasq
`;
}

function plain(stub: Stub): string {
  if (stub.port !== DNS_PORT) {
    return `/etc/resolv.conf names no ports: give the agent --dns-stub ${stub.host} with nothing after it.\n`;
  }
  return `/etc/resolv.conf, where nothing else writes it; the servers after the first line are asked for other names:
    printf 'nameserver ${stub.host}\\n%s\\n' "$(cat /etc/resolv.conf)" >/etc/resolv.conf
`;
}

function docker(): string {
  return `Docker, for containers that are on no network of weft: they reach no loopback address of the host, so the
  agent is to answer at that of Docker's bridge, for example --dns-stub 172.17.0.1, and /etc/docker/daemon.json
  is to name it:
    {"dns": ["172.17.0.1"]}
`;
}

function withPort({ host, port }: Stub, separator: string): string {
  if (port === DNS_PORT) return host;
  return host.includes(':') && separator === ':'
    ? `[${host}]:${port}`
    : `${host}${separator}${port}`;
}
