import { randomInt } from 'node:crypto';
import type { ClusterGossip } from './cluster-gossip.ts';

const ACK_TIMEOUT_MS = 2_000;

/** Pings members outside the rounds of the failure detector, and reports each that answers. */
export function pingMembers(
  peers: Pick<ClusterGossip, 'ping' | 'watchPackets' | 'wire'>,
  names: readonly string[],
  onAnswer: (name: string) => void,
): void {
  const first = randomInt(2 ** 31);
  const release = peers.watchPackets((bytes) => {
    for (const message of peers.wire.openPacket(bytes).messages) {
      const name = message.kind === 'ack' ? names[message.sequence - first] : undefined;
      if (name !== undefined) onAnswer(name);
    }
  });
  setTimeout(release, ACK_TIMEOUT_MS).unref();
  for (const [index, name] of names.entries()) peers.ping(name, first + index);
}
