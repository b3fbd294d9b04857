import type { Ip } from '../core/ip.ts';
import type { Keypair } from './keypairs.ts';

/** UDP address and port of a peer. */
export interface Endpoint {
  readonly address: Ip;
  readonly port: number;
}

/** Checks whether `a` and `b` have the same address and port. */
export function isSameEndpoint(a: Endpoint, b: Endpoint): boolean {
  return a.address === b.address && a.port === b.port;
}

/** Reasons for dropping a handshake message. */
export const HANDSHAKE_DROPS = [
  /** The type or size does not match any handshake message. */
  'malformed',
  /** The sender does not know this node's public key. */
  'bad-mac1',
  /**
   * This node is under load, and the message lacks a valid mac2. The sender gets a cookie reply.
   */
  'cookie-sent',
  /** This node is under load, and the source address has exceeded its rate limit. */
  'rate-limited',
  /** The receiver index matches no pending handshake. */
  'unknown-index',
  /** The message is forged or was created for another node. */
  'not-authentic',
  /** The sender's static key belongs to no current peer. */
  'unknown-peer',
  /** The initiation's timestamp is not newer than the peer's previous timestamp. */
  'replayed',
  /** The initiation came too soon after the peer's previous initiation. */
  'flood',
  /** Both peers initiated simultaneously, and this node's initiation wins. */
  'crossed',
] as const;
export type HandshakeDrop = (typeof HANDSHAKE_DROPS)[number];

/** Action that the caller must perform, in order. The state machine performs no I/O itself. */
export type SecureEffect =
  /** Sends a datagram from the node's VXLAN port. */
  | { readonly kind: 'send'; readonly to: Endpoint; readonly bytes: Uint8Array }
  /**
   * Installs a session in the data plane, which accepts its messages immediately. Sending starts
   * immediately if `isConfirmed`, otherwise after the first authenticated message.
   */
  | {
      readonly kind: 'install';
      readonly peerId: string;
      readonly keypair: Keypair;
      readonly isConfirmed: boolean;
      /** Destination of the session's messages. */
      readonly to: Endpoint;
    }
  /** Removes a session from the data plane. */
  | { readonly kind: 'remove'; readonly peerId: string; readonly localIndex: number }
  /** Makes the data plane send a keepalive (an empty data message) to the peer. */
  | { readonly kind: 'keepalive'; readonly peerId: string }
  /** Changes the destination of the peer's messages after the peer has roamed. */
  | { readonly kind: 'move'; readonly peerId: string; readonly to: Endpoint }
  /** Discards the packets that wait for a session, because the handshake has timed out. */
  | { readonly kind: 'giveUp'; readonly peerId: string }
  /** Counts a dropped handshake message. */
  | { readonly kind: 'drop'; readonly reason: HandshakeDrop };
