import type { NodeVolume } from '../../protocol/messages/volume-messages.ts';
import { releaseCommandOf, userName } from '../../protocol/volume-advice.ts';
import { ignoreRefusal } from '../common/agent-client.ts';
import type { Cli } from '../common/command.ts';

/** A volume with the command that releases it. */
type Releasable = NodeVolume & { readonly release: string };

export async function readVolumesOn(cli: Cli, nodeId: string | undefined): Promise<Releasable[]> {
  const all = (await cli.client().list('GET /weft/volumes').catch(ignoreRefusal)) ?? [];
  return all
    .filter(({ Node }) => Node.ID === nodeId)
    .map((volume) => ({ ...volume, release: releaseCommandOf(volume, all) }));
}

/** Names the tasks that wait, or lose their data, because they must leave the node of `volumes`. */
export function leftVolumeWarnings(volumes: readonly Releasable[]): string {
  let warnings = '';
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
      warnings += `Warning: task ${userName(user)} ${outcome}\n`;
    }
  }
  return warnings;
}
