import { CliError } from '../../../cli/common/cli-error.ts';
import type { Cli } from '../../../cli/common/command.ts';
import { flag, type Parsed } from '../../../cli/common/flags.ts';
import { duration } from '../../../cli/common/values.ts';
import { runWait, type WaitDeps } from '../../../cli/service/wait-clock.ts';
import type { HttpListing } from '../../../protocol/messages/http-messages.ts';
import { HTTP_OPTION, readRoutes } from '../../../protocol/options/http-routes.ts';
import { problemText } from './certificate-text.ts';

const POLL_MS = 1_000;
/** Time for which the command waits for the next result, unless it has `--wait-timeout`. */
const PATIENCE_MS = 600_000;

export const RENEW_FLAGS = [
  flag('-d, --detach', 'Exit immediately instead of waiting for the certificates'),
  flag(
    '--wait-timeout <duration>',
    'Maximum time to wait; 0 for no limit (default: until 10m pass without a result)',
    duration,
  ),
];

export async function renew(
  cli: Cli,
  names: readonly string[],
  flags: Parsed<typeof RENEW_FLAGS>,
): Promise<void> {
  const Hosts = [...new Set(names.map(hostOf))];
  const client = cli.client();
  await client.call('POST /weft/http/renew', { body: { Hosts } });
  if (flags.detach === true) return;
  await runWait(client, cli.terminal, (deps) => awaitOrders(deps, Hosts), flags.waitTimeout);
}

/** Spells a name as routes do, and drops a prefix. The manager refuses what is no name. */
function hostOf(name: string): string {
  return readRoutes({ [HTTP_OPTION.label]: `${name}:1` })[0]?.host ?? name;
}

/** Prints each host that has its new certificate, and throws for the others. */
async function awaitOrders(
  { client, terminal, clock }: WaitDeps,
  hosts: readonly string[],
): Promise<void> {
  const open = new Set(hosts);
  const failures: string[] = [];
  let resultAtMs = 0;
  const isOver = () => clock.elapsedMs >= (clock.limitMs ?? resultAtMs + PATIENCE_MS);
  do {
    const { Routes } = (await clock.patiently(() => client.call('GET /weft/http'))) as HttpListing;
    const byHost = new Map(Routes.map((one) => [one.Route.replace(/\/.*/, ''), one.Certificate]));
    for (const host of open) {
      const certificate = byHost.get(host);
      if (certificate?.Order === 'pending') continue;
      open.delete(host);
      resultAtMs = clock.elapsedMs;
      if (certificate?.NextAttemptAt === undefined)
        failures.push(`Cannot renew ${host}: it no longer relies on ACME`);
      else if (certificate.Order === 'delayed')
        failures.push(`Cannot renew ${host}: ${problemText(certificate)}`);
      else terminal.write(`${host}\n`);
    }
  } while (open.size > 0 && !isOver() && (await clock.pause(POLL_MS)));
  for (const host of open) failures.push(`The order for ${host} continues: see "weft http ls"`);
  if (failures.length > 0) throw new CliError({ code: 'TARGETS' }, failures.join('\n'));
}
