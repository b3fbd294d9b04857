import { CodedError } from '../core/coded-error.ts';
import { bytesEqual } from './bytes.ts';

// Gossip encryption with AES-GCM, in the format of memberlist security.go:
//
//   | version, 1 byte | nonce, 12 bytes | ciphertext | tag, 16 bytes |
//
// Version 0 (protocol 1) pads the plaintext to 16-byte blocks with PKCS #7, always adding at least
// one byte. Version 1 does not pad.

/** Random nonces of this size are safe for 2^32 messages per key (NIST SP 800-38D, 8.3). */
export const NONCE_BYTES = 12;
const HEADER_BYTES = 1 + NONCE_BYTES;
const TAG_BYTES = 16;
const BLOCK_BYTES = 16;

/** Valid key sizes in bytes, for AES-128, AES-192 and AES-256. */
const KEY_SIZES: readonly number[] = [16, 24, 32];
/** Maximum number of keys. An undecryptable packet costs a try per key. memberlist has no limit. */
export const KEYS_MAX = 32;

/** AES-GCM implementation. The key size of 16, 24 or 32 bytes selects the AES variant. */
export interface GossipCipher {
  /** Returns the ciphertext, followed by the authentication tag. */
  seal(key: Uint8Array, nonce: Uint8Array, plaintext: Uint8Array, data: Uint8Array): Uint8Array;
  /** Decrypts a ciphertext that ends with its tag. Returns undefined if authentication fails. */
  open(
    key: Uint8Array,
    nonce: Uint8Array,
    sealed: Uint8Array,
    data: Uint8Array,
  ): Uint8Array | undefined;
}

/** Format version: 0 in memberlist protocol 1, otherwise 1 (net.go `encryptionVersion`). */
export type SealVersion = 0 | 1;

export type SealDrop = 'not-encrypted' | 'undecryptable';

export interface SealOptions {
  readonly cipher: GossipCipher;
  readonly key: Uint8Array;
  /** AES-GCM nonce of {@link NONCE_BYTES}, which must never repeat for one encryption key. */
  readonly nonce: Uint8Array;
  readonly version?: SealVersion;
}

/** Reason why a key was rejected. Sizes are in bytes. It never includes key material. */
export type KeyringErrorDetail =
  | { readonly code: 'KEY_SIZE'; readonly bytes: number }
  | { readonly code: 'KEY_UNKNOWN' }
  | { readonly code: 'KEY_IS_PRIMARY' }
  | { readonly code: 'KEYRING_FULL'; readonly keysMax: number }
  | { readonly code: 'NO_CIPHER' };

export function sealedBytes(version: SealVersion, plaintextBytes: number): number {
  const padding = version === 0 ? BLOCK_BYTES - (plaintextBytes % BLOCK_BYTES) : 0;
  return HEADER_BYTES + plaintextBytes + padding + TAG_BYTES;
}

/** Encrypts in memberlist's format. `data` is authenticated but not included in the result. */
export function seal(plaintext: Uint8Array, data: Uint8Array, options: SealOptions): Uint8Array {
  const { cipher, key, nonce, version = 1 } = options;
  const sealed = cipher.seal(key, nonce, version === 0 ? padded(plaintext) : plaintext, data);
  const result = new Uint8Array(HEADER_BYTES + sealed.length);
  result[0] = version;
  result.set(nonce, 1);
  result.set(sealed, HEADER_BYTES);
  return result;
}

/** Decrypts with each key in turn. Returns 'not-encrypted' if the version byte is invalid. */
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

/** Rejection of a key, which callers should handle. Match on `detail.code`, never on `message`. */
export class KeyringError extends CodedError<KeyringErrorDetail> {
  override readonly name = 'KeyringError';
}

/**
 * Keys for gossip encryption (memberlist keyring.go). The first key is the primary key, which
 * encrypts. All keys decrypt. The keyring is BOUNDED by {@link KEYS_MAX}.
 *
 * To rotate without loss, install the new key everywhere, make it primary everywhere, and then
 * remove the old key.
 */
export class Keyring {
  #keys: readonly Uint8Array[] = [];

  /**
   * @param keys - Primary key first. Duplicates are ignored.
   * @throws {KeyringError} if a key has an invalid size, or there are too many keys
   */
  constructor(keys: readonly Uint8Array[] = []) {
    for (const key of keys) this.install(key);
  }

  /** All keys, primary first. An installed key is always returned as the same array object. */
  get keys(): readonly Uint8Array[] {
    return this.#keys;
  }

  /** Primary gossip key, which encrypts outgoing messages. Undefined if the keyring is empty. */
  get primary(): Uint8Array | undefined {
    return this.#keys[0];
  }

  /**
   * Adds a copy of `key` for decryption, unless it is already installed. The first key of an empty
   * keyring becomes the primary key.
   *
   * @throws {KeyringError} if the key has an invalid size, or the keyring is full
   */
  install(key: Uint8Array): void {
    if (!KEY_SIZES.includes(key.length)) {
      throw new KeyringError(
        { code: 'KEY_SIZE', bytes: key.length },
        `Cannot use a gossip key of ${key.length} bytes: expected 16, 24 or 32`,
      );
    }
    if (this.#find(key) !== undefined) return;
    if (this.#keys.length >= KEYS_MAX) {
      throw new KeyringError(
        { code: 'KEYRING_FULL', keysMax: KEYS_MAX },
        `Cannot install another gossip key: the keyring is full, expected at most ${KEYS_MAX} keys`,
      );
    }
    this.#keys = [...this.#keys, key.slice()];
  }

  /** Makes a key the primary key. Throws a {@link KeyringError} if it is not installed. */
  use(key: Uint8Array): void {
    const known = this.#find(key);
    if (known === undefined) {
      throw new KeyringError(
        { code: 'KEY_UNKNOWN' },
        'Cannot make this gossip key primary: expected a key that is installed in the keyring',
      );
    }
    this.#keys = [known, ...this.#keys.filter((other) => other !== known)];
  }

  /** Removes a key if it is installed. Throws a {@link KeyringError} for the primary key. */
  remove(key: Uint8Array): void {
    const known = this.#find(key);
    if (known !== undefined && known === this.primary) {
      throw new KeyringError(
        { code: 'KEY_IS_PRIMARY' },
        'Cannot remove the primary gossip key: expected a key that is not primary',
      );
    }
    this.#keys = this.#keys.filter((other) => other !== known);
  }

  #find(key: Uint8Array): Uint8Array | undefined {
    return this.#keys.find((other) => bytesEqual(other, key));
  }
}

function padded(plaintext: Uint8Array): Uint8Array {
  const padding = BLOCK_BYTES - (plaintext.length % BLOCK_BYTES);
  const result = new Uint8Array(plaintext.length + padding).fill(padding);
  result.set(plaintext);
  return result;
}

/** Removes PKCS #7 padding. Returns undefined if it is invalid, where memberlist may crash. */
function unpadded(bytes: Uint8Array): Uint8Array | undefined {
  const padding = bytes.at(-1) ?? 0;
  const sane = padding >= 1 && padding <= BLOCK_BYTES && padding <= bytes.length;
  return sane ? bytes.subarray(0, bytes.length - padding) : undefined;
}
