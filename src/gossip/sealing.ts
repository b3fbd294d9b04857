import { bytesEqual } from './bytes.ts';

// Sealed bytes are (memberlist security.go):
//
//   | version, 1 byte | nonce, 12 bytes | ciphertext | tag, 16 bytes |
//
// AES-GCM. Version 0, of protocol 1, pads the plaintext to whole blocks of 16 bytes as PKCS #7 does,
// with a block more if it is whole; version 1 does not pad.

/** AES-GCM, by the size of the key: 16, 24 or 32 bytes. */
export interface GossipCipher {
  /** @returns ciphertext and tag */
  seal(key: Uint8Array, nonce: Uint8Array, plaintext: Uint8Array, data: Uint8Array): Uint8Array;
  /** @returns the plaintext; undefined if `sealed` was not made with this key, nonce and data */
  open(
    key: Uint8Array,
    nonce: Uint8Array,
    sealed: Uint8Array,
    data: Uint8Array,
  ): Uint8Array | undefined;
}

/** 0 for peers of protocol 1, 1 for all others (net.go `encryptionVersion`). */
export type SealVersion = 0 | 1;

/** Bytes of a nonce. It is random: 2^32 sealed messages per key are safe (NIST SP 800-38D, 8.3). */
export const NONCE_BYTES = 12;
const HEADER_BYTES = 1 + NONCE_BYTES;
const TAG_BYTES = 16;
const BLOCK_BYTES = 16;

/** Why sealed bytes were not opened. */
export type SealDrop = 'not-encrypted' | 'undecryptable';

/** Bytes of `plaintextBytes` when sealed. */
export function sealedBytes(version: SealVersion, plaintextBytes: number): number {
  const padding = version === 0 ? BLOCK_BYTES - (plaintextBytes % BLOCK_BYTES) : 0;
  return HEADER_BYTES + plaintextBytes + padding + TAG_BYTES;
}

/** What {@link seal} seals with. */
export interface SealOptions {
  readonly cipher: GossipCipher;
  readonly key: Uint8Array;
  /** {@link NONCE_BYTES}, never used before with this key. */
  readonly nonce: Uint8Array;
  readonly version?: SealVersion;
}

/**
 * Seals `plaintext`.
 *
 * @param data - Authenticated with it, and not part of the result.
 */
export function seal(plaintext: Uint8Array, data: Uint8Array, options: SealOptions): Uint8Array {
  const { cipher, key, nonce, version = 1 } = options;
  const sealed = cipher.seal(key, nonce, version === 0 ? padded(plaintext) : plaintext, data);
  const result = new Uint8Array(HEADER_BYTES + sealed.length);
  result[0] = version;
  result.set(nonce, 1);
  result.set(sealed, HEADER_BYTES);
  return result;
}

/** Opens what {@link seal} made with any of `keys`. 'not-encrypted': no sealed bytes begin so. */
export function open(
  sealed: Uint8Array,
  data: Uint8Array,
  options: { readonly cipher: GossipCipher; readonly keys: readonly Uint8Array[] },
): Uint8Array | SealDrop {
  const version = sealed[0];
  if (version !== 0 && version !== 1) return 'not-encrypted';
  if (sealed.length < sealedBytes(version, 0)) return 'undecryptable';
  const nonce = sealed.subarray(1, HEADER_BYTES);
  for (const key of options.keys) {
    const plaintext = options.cipher.open(key, nonce, sealed.subarray(HEADER_BYTES), data);
    if (plaintext === undefined) continue;
    return version === 0 ? (unpadded(plaintext) ?? 'undecryptable') : plaintext;
  }
  return 'undecryptable';
}

function padded(plaintext: Uint8Array): Uint8Array {
  const padding = BLOCK_BYTES - (plaintext.length % BLOCK_BYTES);
  const result = new Uint8Array(plaintext.length + padding).fill(padding);
  result.set(plaintext);
  return result;
}

/** @returns undefined if this is not padded: memberlist would crash, or take it for shorter */
function unpadded(bytes: Uint8Array): Uint8Array | undefined {
  const padding = bytes.at(-1) ?? 0;
  const sane = padding >= 1 && padding <= BLOCK_BYTES && padding <= bytes.length;
  return sane ? bytes.subarray(0, bytes.length - padding) : undefined;
}

/** Sizes of a key in bytes: AES-128, AES-192, AES-256. */
export const KEY_SIZES: readonly number[] = [16, 24, 32];
/** Keys of one ring: what no key opens costs a try with each. Our own bound; memberlist has none. */
export const KEYS_MAX = 32;

/** Why a key cannot be used. Sizes are in bytes; no key is ever told. */
export type KeyringErrorDetail =
  | { readonly code: 'KEY_SIZE'; readonly bytes: number }
  | { readonly code: 'KEY_UNKNOWN' }
  | { readonly code: 'KEY_IS_PRIMARY' }
  | { readonly code: 'KEYRING_FULL'; readonly keysMax: number }
  | { readonly code: 'NO_CIPHER' };

/** A refusal the caller is expected to handle. Match on `detail.code`, never on `message`. */
export class KeyringError extends Error {
  override readonly name = 'KeyringError';
  readonly detail: KeyringErrorDetail;

  constructor(message: string, detail: KeyringErrorDetail) {
    super(message);
    this.detail = detail;
  }
}

/**
 * The keys of gossip encryption (memberlist keyring.go). The first one is primary: it alone seals.
 * All of them open. To change a key without a loss it is installed on all nodes, then used on all,
 * then the old one is removed. BOUNDED by {@link KEYS_MAX}.
 */
export class Keyring {
  #keys: readonly Uint8Array[] = [];

  /**
   * @param keys - The primary one first; a key that is there twice counts once.
   * @throws {KeyringError} if a key has a wrong size, or there are too many
   */
  constructor(keys: readonly Uint8Array[] = []) {
    for (const key of keys) this.install(key);
  }

  /** All keys, the primary one first. The arrays are the same ones as long as a key is installed. */
  get keys(): readonly Uint8Array[] {
    return this.#keys;
  }

  /** The key that seals; undefined if the ring is empty. */
  get primary(): Uint8Array | undefined {
    return this.#keys[0];
  }

  /**
   * Adds a copy of `key`, which then opens; the first key of an empty ring seals, too. One that is
   * there already stays where it is.
   *
   * @throws {KeyringError} if its size is wrong, or the ring is full
   */
  install(key: Uint8Array): void {
    if (!KEY_SIZES.includes(key.length)) {
      throw new KeyringError(
        `Cannot use a gossip key of ${key.length} bytes: expected 16, 24 or 32`,
        { code: 'KEY_SIZE', bytes: key.length },
      );
    }
    if (this.#find(key) !== undefined) return;
    if (this.#keys.length >= KEYS_MAX) {
      throw new KeyringError(
        `Cannot install another gossip key: there are ${KEYS_MAX}, expected at most as many`,
        { code: 'KEYRING_FULL', keysMax: KEYS_MAX },
      );
    }
    this.#keys = [...this.#keys, key.slice()];
  }

  /** Makes an installed key the primary one. @throws {KeyringError} if it is not installed */
  use(key: Uint8Array): void {
    const known = this.#find(key);
    if (known === undefined) {
      throw new KeyringError(
        'Cannot seal with a gossip key that is not installed: expected one of the keyring',
        { code: 'KEY_UNKNOWN' },
      );
    }
    this.#keys = [known, ...this.#keys.filter((other) => other !== known)];
  }

  /**
   * Removes a key; one that is not there is as good as removed.
   *
   * @throws {KeyringError} if it is the primary one
   */
  remove(key: Uint8Array): void {
    const known = this.#find(key);
    if (known !== undefined && known === this.primary) {
      throw new KeyringError(
        'Cannot remove the primary gossip key: expected one that does not seal',
        { code: 'KEY_IS_PRIMARY' },
      );
    }
    this.#keys = this.#keys.filter((other) => other !== known);
  }

  #find(key: Uint8Array): Uint8Array | undefined {
    return this.#keys.find((other) => bytesEqual(other, key));
  }
}
