import { xchacha20poly1305 } from '@noble/ciphers/chacha.js';
import { concatBytes } from '../../core/byte-arrays.ts';
import type { Clock, Random } from '../../core/capabilities.ts';
import { COOKIE_MS } from './constants.ts';
import { equalBytes, KEY_BYTES, labelBytes, type NoiseCrypto } from './crypto.ts';
import { COOKIE_NONCE_BYTES, encodeCookieReply, MAC_BYTES } from './handshake-messages.ts';

// WireGuard's denial-of-service defense (whitepaper section 5.4.7). mac1 proves that the sender
// knows the receiver's public key. mac2, required only under load, proves that the sender can
// receive at its source address.
//
// The MACs use HMAC-SHA256 truncated to 16 bytes instead of keyed BLAKE2s, so the suite needs only
// one hash. Cookie replies use XChaCha20-Poly1305, as in WireGuard. Their nonces are random under a
// long-term key, and the 12-byte nonces of AES-GCM would eventually collide.

const LABEL_MAC1 = labelBytes('mac1----');
const LABEL_COOKIE = labelBytes('cookie--');

function truncatedMac(crypto: NoiseCrypto, key: Uint8Array, data: Uint8Array): Uint8Array {
  return crypto.hmacSha256(key, data).subarray(0, MAC_BYTES);
}

function mac1KeyOf(crypto: NoiseCrypto, publicKey: Uint8Array): Uint8Array {
  return crypto.sha256(concatBytes(LABEL_MAC1, publicKey));
}

function cookieKeyOf(crypto: NoiseCrypto, publicKey: Uint8Array): Uint8Array {
  return crypto.sha256(concatBytes(LABEL_COOKIE, publicKey));
}

export interface CookieDeps {
  readonly crypto: NoiseCrypto;
  readonly clock: Clock;
  readonly random: Random;
}

/** Verifies the MACs of handshake messages and issues cookies. Keeps no per-sender state. */
export class CookieChecker {
  readonly #deps: CookieDeps;
  readonly #mac1Key: Uint8Array;
  readonly #cookieKey: Uint8Array;
  #secret: Uint8Array = new Uint8Array(KEY_BYTES);
  #secretUntilMs = Number.NEGATIVE_INFINITY;

  /** @param publicKey - This node's static public key. */
  constructor(deps: CookieDeps, publicKey: Uint8Array) {
    this.#deps = deps;
    this.#mac1Key = mac1KeyOf(deps.crypto, publicKey);
    this.#cookieKey = cookieKeyOf(deps.crypto, publicKey);
  }

  /** Checks mac1, which proves that the sender knows this node's public key. */
  hasMac1(message: Uint8Array): boolean {
    const body = message.subarray(0, -2 * MAC_BYTES);
    const mac1 = message.subarray(-2 * MAC_BYTES, -MAC_BYTES);
    return equalBytes(truncatedMac(this.#deps.crypto, this.#mac1Key, body), mac1);
  }

  /** Checks mac2, which proves that the sender can receive at its source address. */
  hasMac2(message: Uint8Array, source: Uint8Array): boolean {
    if (this.#deps.clock.nowMs() >= this.#secretUntilMs) return false;
    const body = message.subarray(0, -MAC_BYTES);
    const expected = truncatedMac(this.#deps.crypto, this.#cookieOf(source), body);
    return equalBytes(expected, message.subarray(-MAC_BYTES));
  }

  /**
   * Creates WireGuard's cookie reply to a handshake message that lacks a valid mac2 (proof of
   * source address).
   *
   * @param message - Received message. Its mac1 is the associated data, which binds the reply to
   *   this message.
   * @param sender - Sender index of the message.
   * @param source - Source address and port of the message, in any consistent encoding.
   */
  reply(message: Uint8Array, sender: number, source: Uint8Array): Uint8Array {
    const { clock, random } = this.#deps;
    const nowMs = clock.nowMs();
    if (nowMs >= this.#secretUntilMs) {
      this.#secret = random.bytes(KEY_BYTES);
      this.#secretUntilMs = nowMs + COOKIE_MS;
    }
    const nonce = random.bytes(COOKIE_NONCE_BYTES);
    const mac1 = message.subarray(-2 * MAC_BYTES, -MAC_BYTES);
    const cipher = xchacha20poly1305(this.#cookieKey, nonce, mac1);
    return encodeCookieReply(sender, nonce, cipher.encrypt(this.#cookieOf(source)));
  }

  #cookieOf(source: Uint8Array): Uint8Array {
    return truncatedMac(this.#deps.crypto, this.#secret, source);
  }
}

/** Adds MACs to the handshake messages for one peer, and stores that peer's latest cookie. */
export class CookieJar {
  readonly #deps: CookieDeps;
  readonly #mac1Key: Uint8Array;
  readonly #cookieKey: Uint8Array;
  #lastMac1: Uint8Array | undefined;
  #cookie: Uint8Array | undefined;
  #cookieUntilMs = 0;

  /** @param publicKey - The peer's static public key. */
  constructor(deps: CookieDeps, publicKey: Uint8Array) {
    this.#deps = deps;
    this.#mac1Key = mac1KeyOf(deps.crypto, publicKey);
    this.#cookieKey = cookieKeyOf(deps.crypto, publicKey);
  }

  /** Writes mac1 and mac2 into a message. mac2 stays zero without a valid cookie from the peer. */
  addMacs(message: Uint8Array): void {
    const { crypto, clock } = this.#deps;
    const mac1 = truncatedMac(crypto, this.#mac1Key, message.subarray(0, -2 * MAC_BYTES));
    message.set(mac1, message.length - 2 * MAC_BYTES);
    this.#lastMac1 = mac1;
    if (this.#cookie === undefined || clock.nowMs() >= this.#cookieUntilMs) return;
    const mac2 = truncatedMac(crypto, this.#cookie, message.subarray(0, -MAC_BYTES));
    message.set(mac2, message.length - MAC_BYTES);
  }

  /** Stores the cookie of a reply. Returns false if it does not match the last message sent. */
  accept(nonce: Uint8Array, sealedCookie: Uint8Array): boolean {
    if (this.#lastMac1 === undefined) return false;
    try {
      const cipher = xchacha20poly1305(this.#cookieKey, nonce, this.#lastMac1);
      this.#cookie = cipher.decrypt(sealedCookie);
    } catch {
      return false; // The cipher library throws if the authentication tag is invalid.
    }
    this.#cookieUntilMs = this.#deps.clock.nowMs() + COOKIE_MS;
    return true;
  }
}
