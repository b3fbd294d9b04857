import { AddressWords } from '../../core/net/address-words.ts';
import type { Arena } from '../../io/linux/arena.ts';
import type { DatagramQueue } from '../../io/linux/datagram-queue.ts';
import type { SecureCommand, ThreadPlace } from '../commands.ts';
import type { Egress } from '../egress.ts';
import type { Peers } from '../peers.ts';
import type { SecureSessions } from './secure-sessions.ts';

/** Maximum size of a datagram from the control thread. The largest handshake message fits. */
const DATAGRAM_BYTES_MAX = 1_500;

export interface SecureControlDeps {
  readonly arena: Arena;
  readonly peers: Peers;
  readonly sessions: SecureSessions;
  readonly egress: Egress;
  /** Queue for handshake messages. It sends from the VXLAN port, because peers respond there. */
  readonly queue: DatagramQueue;
  /** Queue for the datagrams that must have this node's local address as their source. */
  readonly boundQueue: DatagramQueue;
  /** Index of this packet thread. Only the first thread sends keepalives and handshake messages. */
  readonly place: ThreadPlace;
}

export class SecureControl {
  readonly #deps: SecureControlDeps;
  readonly #datagram: number;

  constructor(deps: SecureControlDeps) {
    this.#deps = deps;
    this.#datagram = deps.arena.allocate(DATAGRAM_BYTES_MAX);
  }

  /** @throws {RangeError} if the datagram of a `sendDatagram` command is too long */
  apply(command: SecureCommand): void {
    const { egress, peers, place, sessions } = this.#deps;
    switch (command.kind) {
      case 'installSession': {
        const peer = sessions.install(command);
        egress.sendWaiting(peer);
        return;
      }
      case 'confirmSession': {
        const peer = sessions.confirm(command.localIndex);
        if (peer !== undefined) egress.sendWaiting(peer);
        return;
      }
      case 'removeSession':
        sessions.remove(command.localIndex);
        return;
      case 'sendKeepalive': {
        const peer = peers.find(AddressWords.of(command.vtep));
        if (place.index === 0 && peer !== undefined) egress.sendKeepalive(peer);
        return;
      }
      case 'movePeer':
        sessions.move(command.vtep, command.address, command.port);
        return;
      case 'sendDatagram':
        if (place.index === 0) this.#send(command);
        return;
    }
  }

  #send({ to, port, bytes, isBound }: Extract<SecureCommand, { kind: 'sendDatagram' }>): void {
    if (bytes.length > DATAGRAM_BYTES_MAX) {
      throw new RangeError(
        `Cannot send a datagram of ${bytes.length} bytes: expected ${DATAGRAM_BYTES_MAX} at most`,
      );
    }
    const { arena } = this.#deps;
    const queue = isBound ? this.#deps.boundQueue : this.#deps.queue;
    arena.bytes.set(bytes, this.#datagram);
    queue.add({ words: AddressWords.of(to), port }, this.#datagram, bytes.length);
    queue.flush();
  }
}

export function isSecureCommand(command: { readonly kind: string }): command is SecureCommand {
  return SECURE_KINDS.has(command.kind);
}

const SECURE_KINDS: ReadonlySet<string> = new Set<SecureCommand['kind']>([
  'installSession',
  'confirmSession',
  'removeSession',
  'sendKeepalive',
  'movePeer',
  'sendDatagram',
]);
