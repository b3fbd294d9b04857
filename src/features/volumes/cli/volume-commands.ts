import { ignoreRefusal } from '../../../cli/common/agent-client.ts';
import { type Cli, forEachTarget, type WeftCommand } from '../../../cli/common/command.ts';
import { flag } from '../../../cli/common/flags.ts';
import { nonEmpty } from '../../../cli/common/values.ts';
import {
  type Column,
  type ListOptions,
  listFormat,
  printList,
  type Row,
} from '../../../cli/output/output.ts';
import type { NodeVolume } from '../../../protocol/messages/volume-messages.ts';
import { userName } from '../../../protocol/volume-advice.ts';

const COLUMNS: readonly Column[] = [
  ['NAME', 'Name'],
  ['NODE', 'Node'],
  ['BINDING', 'Binding'],
  ['USERS', 'Users'],
];

export function fillVolume(command: WeftCommand, cli: Cli): void {
  command
    .command('ls')
    .alias('list')
    .description('List the volumes of services, with their nodes and users')
    .option('-q, --quiet', 'Only display names')
    .addFlags(listFormat())
    .action(async (options: ListOptions) => {
      const volumes = await cli.client().list('GET /weft/volumes');
      printList(cli.terminal, COLUMNS, volumes.map(volumeRow), options);
    });
  command
    .command('release')
    .description("Let a volume's tasks start without its earlier data; deletes nothing")
    .argument('<volume...>', 'Name of the volume')
    .addFlags(flag('--node <node>', 'Hostname or ID, if several nodes have the volume', nonEmpty))
    .action((names: string[], { node }: { readonly node?: string }) =>
      forEachTarget(names, async (id) => {
        const client = cli.client();
        const sent = { id, query: { node } };
        const check = await client.call('GET /weft/volumes/:id/release', sent).catch(ignoreRefusal);
        await client.call('POST /weft/volumes/:id/release', sent);
        for (const text of check?.Warnings ?? []) cli.terminal.writeError(`Warning: ${text}\n`);
        cli.terminal.write(`${id}\n`);
      }),
    );
}

function volumeRow(volume: NodeVolume): Row {
  const { Name, Node, Binding, Users, CreatedAt = '', LastUsedAt = '' } = volume;
  const users = Users.map((user) =>
    noted(userName(user), user.State === 'active' ? '' : user.State),
  );
  return {
    Binding,
    CreatedAt,
    ID: Name,
    LastUsedAt,
    Name,
    Node: noted(Node.Hostname, Node.Unavailable),
    Users: [...users, ...notesOf(volume)].join(', '),
  };
}

function notesOf({ LeftBy, Fault, ImagePath, KeptUntil }: NodeVolume): string[] {
  return [
    LeftBy && noted(LeftBy, 'moved away'),
    Fault && `volume ${Fault}`,
    ImagePath && noted(`VOLUME ${ImagePath}`, KeptUntil && `kept until ${KeptUntil}`),
  ].flatMap((note) => note ?? []);
}

function noted(text: string, note: string | undefined): string {
  return note ? `${text} (${note})` : text;
}
