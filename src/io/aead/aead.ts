// Interfaces of the data plane's AEAD. A record is the part of a data message after the 8-byte
// header, stored in the arena:
//
//   | counter, 8 bytes big-endian | plaintext or ciphertext, n bytes | tag, 16 bytes |
//
// The cipher is AES-256-GCM. The nonce is 4 zero bytes followed by the counter, as in Noise's
// AESGCM. The 13 bytes of associated data are the header, 3 zero bytes, and n as 16 bits
// big-endian. This layout matches a TLS 1.2 record, so OpenSSL can produce nonce, ciphertext and
// tag in one call.

/** Size of the counter that precedes a record's plaintext. */
export const RECORD_COUNTER_BYTES = 8;
/** Size of the authentication tag that follows a record's plaintext. */
export const RECORD_TAG_BYTES = 16;
/** Size of a record's associated data. */
export const RECORD_AD_BYTES = 13;
/** Size of the message header, which is the first part of the associated data. */
export const RECORD_HEADER_BYTES = 8;

/**
 * Encrypter for the records of one key, with its own nonce counter. Only one thread may use a
 * sealer.
 */
export interface RecordSealer {
  /**
   * Encrypts a record in place, and writes its counter and tag.
   *
   * @param offset - Offset of the record in the arena.
   * @param length - Length of the plaintext, at most 65,511 bytes.
   */
  seal(offset: number, length: number): void;
  /** Erases the key. */
  close(): void;
}

/** Decrypter for the records of one key. An opener does not detect replays. */
export interface RecordOpener {
  /**
   * Decrypts a record in place.
   *
   * @param offset - Offset of the record in the arena.
   * @param length - Length of the plaintext, which excludes the counter and the tag.
   * @returns true if the record is authentic. Otherwise the record's bytes must not be used.
   */
  open(offset: number, length: number): boolean;
  /** Erases the key. */
  close(): void;
}

/** An implementation of AES-256-GCM over records in one arena. */
export interface AeadProvider {
  /** Name of the implementation, as `weft status` shows it. */
  readonly name: string;
  /**
   * Creates a sealer for a key.
   *
   * @param key - Key of 32 bytes.
   * @param header - First eight bytes of every message under this key.
   * @param lane - First byte of every counter. Threads that share a key use different lanes, so
   *   their nonces never collide.
   */
  sealer(key: Uint8Array, header: Uint8Array, lane: number): RecordSealer;
  /**
   * Creates an opener for a key.
   *
   * @param key - Key of 32 bytes.
   * @param header - First eight bytes of every message under this key.
   */
  opener(key: Uint8Array, header: Uint8Array): RecordOpener;
}
