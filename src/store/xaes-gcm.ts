import { type Cipheriv, createCipheriv, createDecipheriv, randomBytes } from 'node:crypto';
import { invariant } from '../core/invariant.ts';

export const XAES_KEY_BYTES = 32;
/** Random nonces of this size are safe for 2^80 messages under one key. */
export const XAES_NONCE_BYTES = 24;

const TAG_BYTES = 16;
/** Number of bytes that XAES-256-GCM encryption adds to a plaintext: the nonce and the tag. */
export const XAES_OVERHEAD_BYTES: number = XAES_NONCE_BYTES + TAG_BYTES;

const BLOCK_BYTES = 16;
/** The first half of a nonce derives the AES-256-GCM key, and the second is the GCM nonce. */
const HALF_NONCE_BYTES = 12;
/** Label in XAES-256-GCM's key derivation: the ASCII letter X. */
const LABEL = 0x58;
/** x^128 reduced in GF(2^128), for CMAC's subkeys (NIST SP 800-38B section 5.3). */
const CMAC_REDUCTION = 0x87;

/** Nonces per `randomBytes` call. One call per nonce would cost a quarter of an encryption. */
const NONCES_DRAWN = 256;

/**
 * XAES-256-GCM (c2sp.org/XAES-256-GCM) under one key. This variant of AES-256-GCM allows random
 * nonces for practically any number of messages.
 */
export class XaesGcm {
  /** AES-256 for deriving keys. In ECB mode, one cipher object encrypts independent blocks. */
  readonly #blocks: Cipheriv;
  readonly #subkey: Uint8Array;
  /** Unused random bytes for the next nonces. */
  #nonces: Buffer = Buffer.alloc(0);

  constructor(key: Uint8Array) {
    invariant(key.length === XAES_KEY_BYTES, 'a key of XAES-256-GCM has 32 bytes');
    this.#blocks = createCipheriv('aes-256-ecb', key, null).setAutoPadding(false);
    this.#subkey = doubled(this.#blocks.update(new Uint8Array(BLOCK_BYTES)));
  }

  /** Returns a random nonce, the ciphertext and the tag. `data` is the associated data. */
  seal(plaintext: Uint8Array, data: Uint8Array): Buffer {
    if (this.#nonces.length === 0) this.#nonces = randomBytes(NONCES_DRAWN * XAES_NONCE_BYTES);
    const nonce = this.#nonces.subarray(0, XAES_NONCE_BYTES);
    this.#nonces = this.#nonces.subarray(XAES_NONCE_BYTES);
    return Buffer.concat([nonce, ...this.#encrypt(nonce, plaintext, data)]);
  }

  /** Decrypts the output of {@link seal}. Returns undefined if the message is not authentic. */
  open(sealed: Uint8Array, data: Uint8Array): Buffer | undefined {
    const nonce = sealed.subarray(0, XAES_NONCE_BYTES);
    return this.decrypt(nonce, sealed.subarray(XAES_NONCE_BYTES), data);
  }

  /** Returns ciphertext and tag, as specified. `nonce` must be unique under this key. */
  encrypt(nonce: Uint8Array, plaintext: Uint8Array, data: Uint8Array): Buffer {
    return Buffer.concat(this.#encrypt(nonce, plaintext, data));
  }

  /** Decrypts the output of {@link encrypt}. Returns undefined if the message is not authentic. */
  decrypt(nonce: Uint8Array, ciphertext: Uint8Array, data: Uint8Array): Buffer | undefined {
    const end = ciphertext.length - TAG_BYTES;
    if (end < 0) return undefined;
    const rest = nonce.subarray(HALF_NONCE_BYTES);
    const options = { authTagLength: TAG_BYTES };
    const decipher = createDecipheriv('aes-256-gcm', this.#keyFor(nonce), rest, options);
    decipher.setAAD(data);
    decipher.setAuthTag(ciphertext.subarray(end));
    const plaintext = decipher.update(ciphertext.subarray(0, end));
    try {
      decipher.final();
    } catch {
      return undefined; // The message's AES-GCM authentication tag does not match.
    }
    return plaintext;
  }

  #encrypt(nonce: Uint8Array, plaintext: Uint8Array, data: Uint8Array): [Buffer, Buffer] {
    const rest = nonce.subarray(HALF_NONCE_BYTES);
    const cipher = createCipheriv('aes-256-gcm', this.#keyFor(nonce), rest);
    cipher.setAAD(data);
    const ciphertext = cipher.update(plaintext);
    cipher.final();
    return [ciphertext, cipher.getAuthTag()];
  }

  /** NIST SP 800-108r1 section 4.1 with CMAC. Each of the two CMAC messages is one block. */
  #keyFor(nonce: Uint8Array): Buffer {
    const messages = new Uint8Array(2 * BLOCK_BYTES);
    for (let counter = 1; counter <= 2; counter += 1) {
      const start = (counter - 1) * BLOCK_BYTES;
      messages[start + 1] = counter;
      messages[start + 2] = LABEL;
      messages.set(nonce.subarray(0, HALF_NONCE_BYTES), start + BLOCK_BYTES - HALF_NONCE_BYTES);
    }
    for (let at = 0; at < messages.length; at += 1) {
      messages[at] = (messages[at] ?? 0) ^ (this.#subkey[at % BLOCK_BYTES] ?? 0);
    }
    return this.#blocks.update(messages);
  }
}

/** Computes K1, the first subkey of CMAC (NIST SP 800-38B section 6.1). */
function doubled(block: Uint8Array): Uint8Array {
  const [first = 0] = block;
  const shifted = block.map((byte, at) => (byte << 1) | ((block[at + 1] ?? 0) >> 7));
  const last = BLOCK_BYTES - 1;
  shifted[last] = (shifted[last] ?? 0) ^ (first >> 7 === 1 ? CMAC_REDUCTION : 0);
  return Uint8Array.from(shifted);
}
