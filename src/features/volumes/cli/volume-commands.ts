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
import { HttpError } from '../../../io/http/http-client.ts';
import type { NodeVolume } from '../../../protocol/messages/volume-messages.ts';
import { releaseCommandOf } from '../../../protocol/volume-advice.ts';

type User = NodeVolume['Users'][number];
/** A volume with the command that releases it. */
type Releasable = NodeVolume & { readonly release: string };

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
    .argument('<volume...>', 'Name')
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
  const users = Users.map((user) => noted(nameOf(user), user.State === 'active' ? '' : user.State));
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

function nameOf({ Service, Slot }: User): string {
  return Slot === undefined ? Service : `${Service}.${Slot}`;
}

/** Tolerates an older agent, which refuses an unknown route with a status that depends on its engine. */
function ignoreRefusal(error: unknown): undefined {
  if (error instanceof HttpError && error.detail.code === 'STATUS') return undefined;
  throw error;
}

export async function readVolumesOn(cli: Cli, nodeId: string | undefined): Promise<Releasable[]> {
  const all = (await cli.client().list('GET /weft/volumes').catch(ignoreRefusal)) ?? [];
  return all
    .filter(({ Node }) => Node.ID === nodeId)
    .map((volume) => ({ ...volume, release: releaseCommandOf(volume, all) }));
}

/** Names the tasks that wait, or lose their data, because the node of `volumes` is drained. */
export function warnAboutVolumes({ terminal }: Cli, volumes: readonly Releasable[]): void {
  for (const { Name, Node, Binding, Users, release } of volumes) {
    if (Binding === 'none') continue;
    const volume = `volume ${Name} on ${Node.Hostname}`;
    const outcome =
      Binding === 'wait'
        ? `waits for ${volume}; to start it elsewhere without that data: ${release}`
        : `moves without the data of ${volume}; to make such tasks wait: weft update --local-volumes wait`;
    for (const user of Users) {
      const hasTask = user.State === 'active' || user.State === 'waiting' || user.HasSuccessor;
      if (user.Slot === undefined || !hasTask) continue;
      terminal.writeError(`Warning: task ${nameOf(user)} ${outcome}\n`);
    }
  }
}
