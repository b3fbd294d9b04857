import type { Packet } from '../../core/net/packet.ts';

/** Number of datagrams whose ports a packet thread remembers. */
const SLOTS = 256;
/** Words of a slot: VNI and protocol, source, destination, identification, port. */
const SLOT_WORDS = 5;

/**
 * Destination ports of recent fragmented datagrams, so that rules judge all fragments alike. All
 * fragments of a datagram reach the same packet thread. Allocates nothing.
 */
export class FragmentPorts {
  /** Direct-mapped table, BOUNDED by {@link SLOTS}. */
  readonly #words = new Int32Array(SLOTS * SLOT_WORDS);

  /** Returns the destination port of a packet's datagram, or 0 without its first fragment. */
  portOf(vni: number, packet: Packet): number {
    if (!packet.isFragment) return packet.destinationPort;
    const words = this.#words;
    const owner = (vni << 8) | packet.protocol;
    const source = packet.source | 0;
    const destination = packet.destination | 0;
    const { identification } = packet;
    const at = ((identification + Math.imul(source, 31)) & (SLOTS - 1)) * SLOT_WORDS;
    if (!packet.isLaterFragment) {
      words[at] = owner;
      words[at + 1] = source;
      words[at + 2] = destination;
      words[at + 3] = identification;
      words[at + 4] = packet.destinationPort;
    }
    const isKnown =
      words[at] === owner &&
      words[at + 1] === source &&
      words[at + 2] === destination &&
      words[at + 3] === identification;
    return isKnown ? (words[at + 4] ?? 0) : 0;
  }
}
