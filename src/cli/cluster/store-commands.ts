import { compareNames } from '../../core/natural-order.ts';
import { capitalize } from '../../core/phrases.ts';
import type { StoreStatus } from '../common/api-types.ts';
import { usageError } from '../common/cli-error.ts';
import type { Cli, WeftCommand } from '../common/command.ts';
import { choice } from '../common/flags.ts';
import { agentPath, secretOf } from '../common/input-file.ts';
import { nonEmpty } from '../common/values.ts';
import { printObjects } from '../output/output.ts';
import { formatPairs, formatTable } from '../output/table.ts';
import { STATE_FLAGS, type StateOptions, stateRequest } from './state-flags.ts';

/** Description of each kind of cluster store, keyed by the kind's name in the API. */
const KINDS: Readonly<Record<string, string>> = {
  file: 'local file (single manager)',
  members: 'etcd that weft runs on the managers',
  etcd: 'external etcd',
};

export function fillStore(store: WeftCommand, cli: Cli): void {
  store
    .command('status')
    .description('Show where the cluster state is stored, and list the managers')
    .addFlags(choice('--format <format>', 'Output format', ['json']))
    .action(async ({ format }: { readonly format?: 'json' }) => {
      const status = await cli.client().call('GET /weft/store');
      if (format === 'json') await printObjects(cli.terminal, [status], 'json');
      else cli.terminal.write(formatStore(status));
    });
  store
    .command('migrate')
    .description('Move the cluster state to etcd while the cluster keeps running')
    .addFlags(STATE_FLAGS)
    .action(async (options: StateOptions) => {
      const state = await stateRequest(cli.terminal, options);
      if (state === undefined) {
        throw usageError(
          'Cannot move the state: no destination was given, expected --ha or --etcd',
        );
      }
      await cli.client().call('POST /weft/store/migrate', { body: state });
      cli.terminal.write(
        "The cluster's state was moved.\n\n" +
          'To add a manager to this cluster, run "weft join-token manager" and follow the instructions.\n',
      );
    });
  store
    .command('backup')
    .description("Back up the cluster state to a file on the agent's host, or to standard output")
    .argument('<file>', 'Path of the new backup file, or "-" for standard output', nonEmpty)
    .option(
      '--passphrase <text>',
      'Passphrase for the backup; "-" prompts for it (default: the unlock key, if set)',
    )
    .action(async (file: string, { passphrase }: { readonly passphrase?: string }) => {
      const { terminal } = cli;
      if (file === '-' && terminal.isInteractive) {
        throw usageError(
          'Cannot write a backup to a terminal: expected a redirection to a file or a pipe, and no -t for "kubectl exec"',
        );
      }
      const secret =
        passphrase === undefined ? undefined : await secretOf(terminal, passphrase, 'passphrase');
      if (file === '-') return await printBackup(cli, secret);
      const path = agentPath(cli, file);
      await cli.client().call('POST /weft/store/backup', { body: { Path: path, Secret: secret } });
      terminal.write(`${path}\n`);
    });
}

async function printBackup({ terminal, client }: Cli, Secret: string | undefined): Promise<void> {
  terminal.requireOutput();
  for await (const chunk of await client().stream('POST /weft/store/export', {
    body: { Secret },
  })) {
    terminal.writeBytes(chunk);
    await terminal.drained();
  }
}

function formatStore(status: StoreStatus): string {
  const { kind = '', endpoints = [], prefix, manager, managers = [] } = status;
  const reason = manager?.reason === undefined ? '' : `: ${manager.reason}`;
  const pairs = [
    ['State', KINDS[kind] ?? kind],
    ['Endpoints', endpoints.join(', ')],
    ['Prefix', prefix ?? ''],
    ['This manager', `${manager?.state ?? 'unknown'}${reason}`],
  ] as const;
  const sorted = managers.toSorted((a, b) => compareNames(a.hostname ?? '', b.hostname ?? ''));
  const rows = sorted.map(({ id = '', hostname = '', address = '', ...other }) => [
    ...[id, hostname, address],
    other.isLeader === true ? 'Leader' : capitalize(other.state ?? other.reachability ?? ''),
  ]);
  const table = formatTable(['ID', 'HOSTNAME', 'ADDRESS', 'MANAGER STATUS'], rows);
  return (
    formatPairs(
      pairs.filter(([, value]) => value !== ''),
      '',
    ) + (rows.length > 0 ? `\n${table}` : '')
  );
}
