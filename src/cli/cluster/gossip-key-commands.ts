import { humanDuration } from '../../core/durations.ts';
import { type AgentClient, queryFlag } from '../common/agent-client.ts';
import type { GossipKeys } from '../common/api-types.ts';
import { refused } from '../common/cli-error.ts';
import type { Cli, WeftCommand } from '../common/command.ts';
import { flag, type Parsed } from '../common/flags.ts';
import type { Terminal } from '../common/terminal.ts';
import { gossipKey, nonEmpty } from '../common/values.ts';
import { type Column, listFormat, ONLY_IDS, printList, type Row } from '../output/output.ts';
import { waitForChange } from '../service/change-progress.ts';
import { runWait } from '../service/wait-clock.ts';

const POLL_MS = 250;

const KEY_COLUMNS: readonly Column[] = [
  ['ID', 'ID'],
  ['STATE', 'State'],
  ['CREATED', 'CreatedSince'],
  ['NODES', 'Nodes'],
];
const SECRET_COLUMN: Column = ['KEY', 'Key'];

const LIST_FLAGS = [
  ONLY_IDS,
  listFormat(),
  flag('--show-keys', 'Also show the secret keys, in the format that serf agents use'),
];
type KeyListOptions = Parsed<typeof LIST_FLAGS>;

const CHANGE_FLAGS = [
  flag('-d, --detach', 'Exit immediately instead of waiting for all nodes to confirm'),
];
type ChangeOptions = Parsed<typeof CHANGE_FLAGS>;

/** Defines the subcommands of `weft gossip key`. */
export function fillGossipKey(key: WeftCommand, cli: Cli): void {
  key
    .command('list')
    .alias('ls')
    .description('List gossip encryption keys')
    .addFlags(LIST_FLAGS)
    .action((options: KeyListOptions) => listKeys(cli, options));
  addChange(key, 'rotate', 'Replace the primary gossip key with a new random key').action(
    (options: ChangeOptions) =>
      change(cli, options, (client) => client.call('POST /weft/gossip/keys/rotate')),
  );
  addChange(key, 'install', 'Add a gossip key that nodes accept, but do not encrypt with')
    .argument('<key>', 'Key of 16, 24 or 32 bytes, in base64')
    .action((text: string, options: ChangeOptions) => {
      const given = gossipKey(text, 'the key');
      return change(cli, options, (client) =>
        client.call('POST /weft/gossip/keys', { body: { Key: given } }),
      );
    });
  addChange(key, 'use', 'Encrypt gossip with an installed key, which becomes the primary key')
    .argument('<id>', 'ID of the key', nonEmpty)
    .action((id: string, options: ChangeOptions) =>
      change(cli, options, (client) => client.call('POST /weft/gossip/keys/:id/use', { id })),
    );
  addChange(key, 'remove', 'Remove a gossip key other than the primary key')
    .alias('rm')
    .argument('<id>', 'ID of the key', nonEmpty)
    .action((id: string, options: ChangeOptions) =>
      change(cli, options, (client) => client.call('DELETE /weft/gossip/keys/:id', { id })),
    );
}

function addChange(key: WeftCommand, name: string, description: string): WeftCommand {
  return key.command(name).description(description).addFlags(CHANGE_FLAGS);
}

async function listKeys(cli: Cli, options: KeyListOptions): Promise<void> {
  const { terminal } = cli;
  const query = { secret: queryFlag(options.showKeys === true) };
  const keys = await cli.client().call('GET /weft/gossip/keys', { query });
  const rows = (keys.keys ?? []).map((key): Row => {
    const ageMs = terminal.epochMs() - Date.parse(key.createdAt ?? '');
    return {
      CreatedAt: key.createdAt ?? '',
      CreatedSince: Number.isNaN(ageMs) ? '' : `${humanDuration(ageMs)} ago`,
      ID: key.id ?? '',
      ...(key.key === undefined ? {} : { Key: key.key }),
      Nodes: `${key.confirmed ?? 0}/${key.nodes ?? 0}`,
      State: key.state ?? '',
    };
  });
  const columns = options.showKeys === true ? [...KEY_COLUMNS, SECRET_COLUMN] : KEY_COLUMNS;
  printList(terminal, columns, rows, options);
  if (keys.mode === 'off' || keys.mode === 'accept') {
    terminal.writeError(
      'Gossip is not encrypted: run "weft gossip key rotate" to enable encryption\n',
    );
  }
  if (keys.changing === true) terminal.writeError(`Key change in progress: ${missing(keys)}\n`);
}

/** Requests a change of the keys. Without `--detach`, waits until all nodes have applied it. */
async function change(
  cli: Cli,
  options: ChangeOptions,
  request: (client: AgentClient) => Promise<{ readonly id?: string }>,
): Promise<void> {
  const { terminal } = cli;
  const client = cli.client();
  const { id = '' } = await request(client);
  terminal.write(`${id}\n`);
  if (options.detach !== true) await waitForKeys(client, terminal);
}

/** Throws with the nodes that did not confirm the change. Ctrl-C stops only the wait. */
async function waitForKeys(client: AgentClient, terminal: Terminal): Promise<void> {
  await runWait(client, terminal, async (deps) => {
    let shown = '';
    for (;;) {
      const keys = await client.call('GET /weft/gossip/keys');
      const line = `overall progress: ${confirmed(keys)} out of ${keys.nodes ?? 0} nodes\n`;
      if (line !== shown) terminal.write(line);
      shown = line;
      if (keys.changing !== true) {
        finish(terminal, keys);
        await waitForChange(deps);
        return;
      }
      if (!(await deps.clock.pause(POLL_MS))) {
        terminal.write(
          'Operation continuing in background.\nUse `weft gossip key list` to check progress.\n',
        );
        return;
      }
    }
  });
}

function finish(terminal: Terminal, keys: GossipKeys): void {
  const { waiting = [], down = [] } = keys;
  if (waiting.length > 0) {
    throw refused(
      `The change was made without nodes that did not confirm it: ${missing(keys)}; they are cut off from gossip until they do, see their logs`,
    );
  }
  if (down.length > 0) {
    terminal.write(`Nodes that are down get the keys when they come back: ${names(down)}\n`);
  }
  terminal.write('verify: all nodes have the keys\n');
}

function confirmed({ nodes = 0, waiting = [] }: GossipKeys): number {
  return nodes - waiting.length;
}

function missing({ waiting = [] }: GossipKeys): string {
  return waiting.length === 0 ? 'all nodes have confirmed' : `waiting for ${names(waiting)}`;
}

function names(nodes: readonly { readonly name?: string; readonly id?: string }[]): string {
  return nodes.map(({ name, id }) => name || (id ?? '')).join(', ');
}
