import type { Ip } from '../../core/net/ip.ts';
import type { Keypair } from './keypairs.ts';

export interface Endpoint {
  readonly address: Ip;
  readonly port: number;
}

export function isSameEndpoint(a: Endpoint, b: Endpoint): boolean {
  return a.address === b.address && a.port === b.port;
}

/** Reasons for dropping a handshake message. */
export const HANDSHAKE_DROPS = [
  /** The datagram's type or size does not match any Noise handshake message. */
  'malformed',
  /** mac1 is invalid, so the sender does not know this node's public key. */
  'bad-mac1',
  /** This node is under load, and the message lacks a valid mac2. The sender gets a cookie. */
  'cookie-sent',
  /** This node is under load, and the source address has exceeded its rate limit. */
  'rate-limited',
  /** The session index in a handshake response or cookie reply matches no pending handshake. */
  'unknown-index',
  /** The handshake message is forged or was created for another node. */
  'not-authentic',
  /** The static public key in the handshake initiation belongs to no authorized peer. */
  'unknown-peer',
  /** The initiation's timestamp is not newer than the peer's previous one. */
  'replayed',
  /** The initiation came too soon after the peer's previous one, and a newer one has followed. */
  'flood',
  /** Both peers initiated a handshake simultaneously, and this node's initiation wins. */
  'crossed',
] as const;
export type HandshakeDrop = (typeof HANDSHAKE_DROPS)[number];

/** Action that the state machine returns. The caller must perform the actions in order. */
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
  /** Changes the address of a peer that has roamed. */
  | { readonly kind: 'move'; readonly peerId: string; readonly to: Endpoint }
  /** Discards the packets that are queued for a peer, because the handshake has timed out. */
  | { readonly kind: 'giveUp'; readonly peerId: string }
  | { readonly kind: 'drop'; readonly reason: HandshakeDrop };
