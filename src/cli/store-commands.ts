import { Option } from 'commander';
import type { StoreStatus } from './api-types.ts';
import { usageError } from './cli-error.ts';
import type { Cli, WeftCommand } from './command.ts';
import { absolutePath, secretOf } from './input-file.ts';
import { capitalise, printObjects } from './output.ts';
import { addStateOptions, type StateOptions, stateRequest } from './state-flags.ts';
import { formatPairs, formatTable } from './table.ts';
import { nonEmpty } from './values.ts';

/** What keeps the state, by the word that the API has for it. */
const KINDS: Readonly<Record<string, string>> = {
  file: 'a file of this manager, which is the only one',
  members: 'etcd that weft runs on the managers',
  etcd: 'etcd that others run',
};

/** Fills `store`: `status|migrate|backup`. */
export function fillStore(store: WeftCommand, cli: Cli): void {
  store
    .command('status')
    .description("Show where the cluster's state is, and the managers")
    .addOption(new Option('--format <format>', 'Print one JSON object').choices(['json']))
    .action(async ({ format }: { readonly format?: 'json' }) => {
      const status = await cli.client().store();
      if (format === 'json') await printObjects(cli.terminal, [status], 'json');
      else cli.terminal.write(formatStore(status));
    });
  addStateOptions(
    store.command('migrate').description("Move the cluster's state to etcd while everything runs"),
  ).action(async (options: StateOptions) => {
    const state = await stateRequest(cli.terminal, options);
    if (state === undefined) {
      throw usageError('Cannot move the state: nothing says where to, expected --ha or --etcd');
    }
    await cli.client().migrateStore(state);
    cli.terminal.write(
      "The cluster's state was moved.\n\n" +
        'To add a manager to this cluster, run "weft join-token manager" and follow the instructions.\n',
    );
  });
  store
    .command('backup')
    .description("Write the cluster's state to a file of the agent's host")
    .argument('<file>', 'File that is to be made', nonEmpty)
    .option(
      '--passphrase <text>',
      'What is to open it, or - to be asked for it (default the unlock key, if there is one)',
    )
    .action(async (file: string, { passphrase }: { readonly passphrase?: string }) => {
      const { terminal } = cli;
      const secret =
        passphrase === undefined ? undefined : await secretOf(terminal, passphrase, 'passphrase');
      const path = absolutePath(terminal, file);
      await cli.client().backUpStore(path, secret);
      terminal.write(`${path}\n`);
    });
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
  const rows = managers.map(({ id = '', hostname = '', address = '', ...other }) => [
    ...[id, hostname, address],
    other.isLeader === true ? 'Leader' : capitalise(other.state ?? other.reachability ?? ''),
  ]);
  const table = formatTable(['ID', 'HOSTNAME', 'ADDRESS', 'MANAGER STATUS'], rows);
  return (
    formatPairs(
      pairs.filter(([, value]) => value !== ''),
      '',
    ) + (rows.length > 0 ? `\n${table}` : '')
  );
}
