import type { NodeVolume } from './messages/volume-messages.ts';

interface Holder {
  readonly nodeId: string;
  readonly hostname: string;
}

/** Returns the command that releases volumes on a node. It has the ID if `holders` has a namesake. */
export function releaseCommand(
  names: readonly string[],
  { nodeId, hostname }: Holder,
  holders: readonly Holder[],
): string {
  const isAmbiguous = holders.some((one) => one.hostname === hostname && one.nodeId !== nodeId);
  return `weft volume release --node ${isAmbiguous ? nodeId : hostname} ${names.join(' ')}`;
}

/** Like {@link releaseCommand}, for an entry of the list of all volumes. */
export function releaseCommandOf(volume: NodeVolume, all: readonly NodeVolume[]): string {
  const holderOf = ({ Node }: NodeVolume): Holder => ({ nodeId: Node.ID, hostname: Node.Hostname });
  const holders = all.filter(({ Name }) => Name === volume.Name).map(holderOf);
  return releaseCommand([volume.Name], holderOf(volume), holders);
}

export function userName({ Service, Slot }: NodeVolume['Users'][number]): string {
  return Slot === undefined ? Service : `${Service}.${Slot}`;
}
