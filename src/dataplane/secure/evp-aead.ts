import { invariant } from '../../core/invariant.ts';
import type { Arena } from '../../io/linux/arena.ts';
import { type Evp, loadEvp } from '../../io/linux/ffi.ts';
import {
  type AeadProvider,
  RECORD_AD_BYTES,
  RECORD_COUNTER_BYTES,
  RECORD_HEADER_BYTES,
  RECORD_TAG_BYTES,
  type RecordOpener,
  type RecordSealer,
} from './aead.ts';

/** Sets the initial nonce, which OpenSSL increments for each packet (include/openssl/evp.h). */
const EVP_CTRL_GCM_SET_IV_FIXED = 0x12;
const WHOLE_IV = -1;
/**
 * Type and size of an OSSL_PARAM (OpenSSL include/openssl/params.h). The fields are key pointer,
 * type, data pointer, size and returned size.
 */
const OSSL_PARAM_OCTET_STRING = 5;
const OSSL_PARAM_BYTES = 40;
/** OSSL_CIPHER_PARAM_AEAD_TLS1_AAD in include/openssl/core_names.h. */
const TLS_AD_PARAMETER = 'tlsaad\0';

const KEY_BYTES = 32;
const NONCE_BYTES = 12;
const RECORD_OVERHEAD_BYTES = RECORD_COUNTER_BYTES + RECORD_TAG_BYTES;
/** Offset of the length field in the AES-GCM associated data. */
const AD_LENGTH = 11;
/**
 * Number of bytes that OpenSSL subtracts from a TLS record's length field to get the plaintext
 * length. The number differs between encryption and decryption. AES-GCM authenticates the plaintext
 * length (RFC 5246 section 6.2.3.3).
 */
const LENGTH_EXCESS_SEALING = RECORD_COUNTER_BYTES;
const LENGTH_EXCESS_OPENING = RECORD_OVERHEAD_BYTES;

/**
 * AES-256-GCM through OpenSSL's TLS record mode. Each packet takes two OpenSSL calls: one for the
 * associated data and one for everything else. The usual four calls (nonce, update, final, tag)
 * cost 0.1 us more at 1400 bytes, a third of the total.
 */
export class EvpAead implements AeadProvider {
  readonly name: string;
  readonly #evp: Evp;
  readonly #arena: Arena;
  /** Offsets in the packet memory: the associated data, and the OSSL_PARAMs that point to it. */
  readonly #ad: number;
  readonly #params: number;
  /** Offset in the packet memory of the buffer that passes an AES key and a nonce to OpenSSL. */
  readonly #secret: number;

  private constructor(evp: Evp, name: string, arena: Arena) {
    this.#evp = evp;
    this.name = name;
    this.#arena = arena;
    this.#ad = arena.allocate(16);
    this.#secret = arena.allocate(KEY_BYTES + NONCE_BYTES);
    this.#params = arena.allocate(2 * OSSL_PARAM_BYTES); // An all-zero entry ends OpenSSL's OSSL_PARAM array.
    const parameterName = arena.allocate(TLS_AD_PARAMETER.length);
    for (const [index, character] of [...TLS_AD_PARAMETER].entries()) {
      arena.bytes[parameterName + index] = character.charCodeAt(0);
    }
    arena.setPointer(this.#params, parameterName);
    arena.view.setUint32(this.#params + 8, OSSL_PARAM_OCTET_STRING, true);
    arena.setPointer(this.#params + 16, this.#ad);
    arena.setSize(this.#params + 24, RECORD_AD_BYTES);
  }

  /** Loads `library` as {@link loadEvp} does. Returns undefined if it has no EVP functions. */
  static load(library: string | null, name: string, arena: Arena): EvpAead | undefined {
    const evp = loadEvp(library);
    return evp && new EvpAead(evp, name, arena);
  }

  sealer(key: Uint8Array, header: Uint8Array, lane: number): RecordSealer {
    const context = this.#context(key, lane, 1);
    const seal = this.#transform(context, header, LENGTH_EXCESS_SEALING);
    return {
      seal: (offset, length) =>
        invariant(seal(offset, length), 'OpenSSL has a key and room for the tag'),
      close: () => this.#evp.freeContext(context),
    };
  }

  opener(key: Uint8Array, header: Uint8Array): RecordOpener {
    const context = this.#context(key, 0, 0);
    const open = this.#transform(context, header, LENGTH_EXCESS_OPENING);
    return { open, close: () => this.#evp.freeContext(context) };
  }

  #context(key: Uint8Array, lane: number, encrypt: 0 | 1): number {
    const { base, bytes } = this.#arena;
    const evp = this.#evp;
    const secret = this.#secret;
    const iv = secret + KEY_BYTES;
    bytes.fill(0, secret, iv + NONCE_BYTES);
    bytes.set(key, secret);
    bytes[iv + NONCE_BYTES - RECORD_COUNTER_BYTES] = lane;
    const context = evp.newContext();
    const isReady =
      context !== 0 &&
      evp.init(context, evp.aes256Gcm(), 0, base + secret, 0, encrypt) === 1 &&
      evp.control(context, EVP_CTRL_GCM_SET_IV_FIXED, WHOLE_IV, base + iv) === 1;
    bytes.fill(0, secret, iv);
    invariant(isReady, 'OpenSSL makes AES-256-GCM contexts');
    return context;
  }

  /** Returns a function that encrypts or decrypts one packet, as `context` was initialized. */
  #transform(
    context: number,
    header: Uint8Array,
    excess: number,
  ): (offset: number, length: number) => boolean {
    const { base, view } = this.#arena;
    const { setParams, cipher } = this.#evp;
    const ad = this.#ad;
    const params = base + this.#params;
    const words = new DataView(header.buffer, header.byteOffset, RECORD_HEADER_BYTES);
    const first = words.getInt32(0);
    const second = words.getInt32(4);
    return (offset, length) => {
      view.setInt32(ad, first);
      view.setInt32(ad + 4, second);
      view.setUint16(ad + AD_LENGTH, length + excess);
      setParams(context, params);
      const at = base + offset;
      return cipher(context, at, at, length + RECORD_OVERHEAD_BYTES) >= 0;
    };
  }
}
