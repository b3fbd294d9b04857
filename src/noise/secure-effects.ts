import type { Ip } from '../core/net/ip.ts';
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
  /** The datagram's type or size does not match any Noise handshake message. */
  'malformed',
  /**
   * The handshake message has an invalid mac1, so its sender does not know this node's public key.
   */
  'bad-mac1',
  /**
   * This node receives too many handshakes, and this message lacks a valid cookie (mac2). The
   * sender gets a cookie reply.
   */
  'cookie-sent',
  /**
   * This node receives too many handshakes, and this message's source address has exceeded its rate
   * limit.
   */
  'rate-limited',
  /** The session index in a handshake response or cookie reply matches no pending handshake. */
  'unknown-index',
  /** The handshake message is forged or was created for another node. */
  'not-authentic',
  /** The static public key in the handshake initiation belongs to no authorized peer. */
  'unknown-peer',
  /**
   * The handshake initiation is a replay: its timestamp is not newer than the peer's previous
   * timestamp.
   */
  'replayed',
  /** The handshake initiation came too soon after the same peer's previous initiation. */
  'flood',
  /** Both peers initiated a handshake simultaneously, and this node's initiation wins. */
  'crossed',
] as const;
export type HandshakeDrop = (typeof HANDSHAKE_DROPS)[number];

/**
 * Action that the Noise state machine returns instead of performing I/O itself. The caller must
 * perform the actions in order.
 */
export type SecureEffect =
  /** Sends a Noise handshake datagram from the node's VXLAN port. */
  | { readonly kind: 'send'; readonly to: Endpoint; readonly bytes: Uint8Array }
  /**
   * Installs a Noise session's keys in the data plane, which then decrypts the session's messages.
   * The data plane also encrypts with the keys: immediately if `isConfirmed`, otherwise after the
   * peer's first authenticated message.
   */
  | {
      readonly kind: 'install';
      readonly peerId: string;
      readonly keypair: Keypair;
      readonly isConfirmed: boolean;
      /** Address and port to which the Noise session's encrypted messages are sent. */
      readonly to: Endpoint;
    }
  /** Removes a Noise session's keys from the data plane. */
  | { readonly kind: 'remove'; readonly peerId: string; readonly localIndex: number }
  /** Makes the data plane send a keepalive (an empty data message) to the peer. */
  | { readonly kind: 'keepalive'; readonly peerId: string }
  /**
   * Changes the address to which encrypted messages for a peer are sent, after the peer has roamed.
   */
  | { readonly kind: 'move'; readonly peerId: string; readonly to: Endpoint }
  /**
   * Discards the packets that are queued for a peer, because the Noise handshake with that peer has
   * timed out.
   */
  | { readonly kind: 'giveUp'; readonly peerId: string }
  /** Counts a dropped handshake message. */
  | { readonly kind: 'drop'; readonly reason: HandshakeDrop };
