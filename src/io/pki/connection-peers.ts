import type { TLSSocket } from 'node:tls';
import type { Peer } from '../../pki/peer.ts';
import { peerOf } from './tls-peer.ts';

/** The result of a handshake, and the conditions under which the result holds. */
interface Verified {
  readonly peer: Peer;
  readonly trust: string;
  readonly expiresAtMs: number;
  isUsed: boolean;
}

/** The peers of a server's connections. A persistent connection can outlive its certificate and the trusted roots. */
export class ConnectionPeers {
  /** PEM of the roots that the server trusts now. */
  trust: string;
  readonly #verified = new WeakMap<TLSSocket, Verified>();

  constructor(trust: string) {
    this.trust = trust;
  }

  /** Returns the peer of a secure connection. Reads its certificate once. */
  of(socket: TLSSocket): Peer {
    return this.#verify(socket).peer;
  }

  /** Notes a request. @returns false if the client must send the request after a new handshake */
  admit(socket: TLSSocket): boolean {
    const verified = this.#verify(socket);
    const { isUsed, trust, expiresAtMs } = verified;
    verified.isUsed = true;
    return !isUsed || (trust === this.trust && Date.now() <= expiresAtMs);
  }

  #verify(socket: TLSSocket): Verified {
    const verified = this.#verified.get(socket) ?? {
      peer: peerOf(socket, this.trust),
      trust: this.trust,
      expiresAtMs: socket.getPeerX509Certificate()?.validToDate.getTime() ?? 0,
      isUsed: false,
    };
    this.#verified.set(socket, verified);
    return verified;
  }
}
