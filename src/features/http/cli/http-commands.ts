import { refused } from '../../../cli/common/cli-error.ts';
import type { Cli, WeftCommand } from '../../../cli/common/command.ts';
import { choice, commaList, flag, type Parsed, repeatable } from '../../../cli/common/flags.ts';
import { constraint, nonEmpty, textOf } from '../../../cli/common/values.ts';
import { WAIT_FLAGS } from '../../../cli/common/wait-flags.ts';
import {
  type Column,
  type ListOptions,
  listFormat,
  printList,
  type Row,
} from '../../../cli/output/output.ts';
import { waitForServices } from '../../../cli/service/service-progress.ts';
import { ADDRESS_FLAG } from '../../../cli/spec/address-flags.ts';
import { readRegistryAuth } from '../../../cli/spec/registry-auth.ts';
import type { HttpListing } from '../../../protocol/messages/http-messages.ts';
import {
  HTTP_PROXY_IMAGE,
  HTTP_PROXY_NAME,
  PROXY_OPTIONS,
} from '../../../protocol/options/http-routes.ts';
import { RUNTIMES } from '../../../protocol/options/runtimes.ts';
import { problemText, wholeSeconds } from './certificate-text.ts';
import { RENEW_FLAGS, renew } from './renew-command.ts';
import { givenSettings, SETTING_FLAGS } from './setting-flags.ts';

const CA_BYTES_MAX = 32 * 1024;

const ENABLE_FLAGS = [
  flag(
    '--email <address>',
    "Order certificates by ACME with this email address as the contact, and accept the CA's terms",
    textOf(PROXY_OPTIONS.email),
  ),
  flag(
    '--acme-directory <url>',
    "ACME directory of the CA (default: Let's Encrypt)",
    textOf(PROXY_OPTIONS.directory),
  ),
  flag(
    '--acme-ca <file>',
    'PEM file with the root certificates that verify the server of --acme-directory',
    nonEmpty,
  ),
  flag(
    '--no-acme',
    'Order no certificates: use only those from your secrets, and serve the other hosts by plain HTTP',
  ),
  choice(
    '--runtime <runtime>',
    "Run the proxy from HAProxy's image, or as a process of the host's haproxy (default: docker)",
    RUNTIMES,
  ),
  flag('--image <image>', `Image of the proxy (default: ${HTTP_PROXY_IMAGE})`, nonEmpty),
  flag('--with-registry-auth', "Send the credentials for the image's registry to the nodes"),
  repeatable(
    '--constraint <expression>',
    'Run the proxy only on matching nodes, such as node.labels.edge==true',
    constraint,
  ),
  ADDRESS_FLAG,
  commaList('--from <subnet>', 'Admit only these clients; "any" admits all again', (text) =>
    nonEmpty(text.trim()),
  ),
  ...WAIT_FLAGS,
];
type EnableFlags = Parsed<typeof ENABLE_FLAGS>;

const COLUMNS: readonly Column[] = [
  ['ROUTE', 'Route'],
  ['SERVICE', 'Service'],
  ['PORT', 'Port'],
  ['CERTIFICATE', 'Certificate'],
  ['EXPIRES', 'Expires'],
  ['ERROR', 'Error'],
];

export function fillHttp(command: WeftCommand, cli: Cli): void {
  command
    .command('enable')
    .description('Run the HTTP proxy on the ports 80 and 443, or change the given settings')
    .addFlags(ENABLE_FLAGS, SETTING_FLAGS)
    .action((flags: EnableFlags) => enable(cli, flags));
  command
    .command('disable')
    .description('Remove the HTTP proxy; routes and certificates stay')
    .action(() => cli.client().call('POST /weft/http/disable'));
  command
    .command('renew')
    .description('Order new certificates now; the old ones serve until then')
    .argument('<host...>', 'Host name of a route')
    .addFlags(RENEW_FLAGS)
    .action((hosts: string[], flags: Parsed<typeof RENEW_FLAGS>) => renew(cli, hosts, flags));
  command
    .command('ls')
    .alias('list')
    .description('List the HTTP routes, with their certificates')
    .option('-q, --quiet', 'Only display routes')
    .addFlags(listFormat())
    .action(async (options: ListOptions) => {
      const listing = (await cli.client().call('GET /weft/http')) as HttpListing;
      printList(cli.terminal, COLUMNS, listing.Routes.map(routeRow), options);
      if (listing.RunningProxies > 0) return;
      const remedy = listing.Enabled
        ? `see "weft service ps ${HTTP_PROXY_NAME}"`
        : 'use "weft http enable"';
      cli.terminal.writeError(`Warning: no proxy runs: ${remedy}\n`);
    });
}

async function enable(cli: Cli, flags: EnableFlags): Promise<void> {
  const { terminal } = cli;
  const { email, acmeDirectory, acmeCa, image } = flags;
  const settings = givenSettings(flags);
  const { AcmeEabKid, AcmeEabSecret } = settings;
  const acmeFlag = email ?? acmeDirectory ?? acmeCa ?? AcmeEabKid ?? AcmeEabSecret;
  if (flags.acme === false && acmeFlag !== undefined) {
    throw refused('Cannot use --no-acme with --email or an --acme flag: expected one kind');
  }
  const unlessEmpty = (list: readonly string[]) => (list.length === 0 ? undefined : list);
  const hasAuth = flags.withRegistryAuth === true;
  if (hasAuth && image === undefined) {
    throw refused(
      'Cannot use --with-registry-auth alone: expected --image, which names the registry',
    );
  }
  const body = {
    ...settings,
    Acme: flags.acme === false ? false : undefined,
    Email: email,
    AcmeDirectory: acmeDirectory,
    AcmeCA: acmeCa && (await readRoots(cli, acmeCa)),
    Runtime: flags.runtime,
    Image: image,
    RegistryAuth: hasAuth && image ? await readRegistryAuth(terminal, image) : undefined,
    Constraints: unlessEmpty(flags.constraint),
    Addresses: unlessEmpty(flags.address),
    From: flags.from.join() === 'any' ? [] : unlessEmpty(flags.from),
  };
  const client = cli.client();
  const { ID: id = '', Warnings = [] } = await client.call('POST /weft/http/enable', { body });
  for (const warning of Warnings) terminal.writeError(`Warning: ${warning}\n`);
  await waitForServices(client, terminal, [{ id }], flags);
}

async function readRoots({ terminal }: Cli, file: string): Promise<string> {
  const data = await terminal.readFile(file, CA_BYTES_MAX);
  if (data === undefined) throw refused(`Cannot use --acme-ca ${file}: there is no such file`);
  const { parse, expected } = PROXY_OPTIONS.ca;
  const roots = parse(new TextDecoder().decode(data));
  if (roots === undefined) throw refused(`Cannot use --acme-ca ${file}: expected ${expected}`);
  return roots;
}

function routeRow(route: HttpListing['Routes'][number]): Row {
  const { Route, Service, Port, Options = [], Certificate } = route;
  const { Source, Secret, ExpiresAt, Error: problem = '', NextAttemptAt } = Certificate;
  const none = NextAttemptAt !== undefined && problem === '' ? 'ordering' : 'none';
  const sources = { acme: 'ACME', secret: `secret ${Secret}`, none, plain: 'plain HTTP' };
  return {
    Certificate: sources[Source],
    Error: problemText(Certificate),
    Expires: wholeSeconds(ExpiresAt),
    ID: Route,
    Options: Options.join(','),
    Port: String(Port),
    Route,
    Service: Service.Name,
  };
}
