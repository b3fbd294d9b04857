// Interfaces of the data plane's AEAD cipher. An AEAD record is the part of an encrypted data
// message after the 8-byte header. Records lie in the packet memory (the arena):
//
//   | counter, 8 bytes big-endian | plaintext or ciphertext, n bytes | tag, 16 bytes |
//
// The cipher is AES-256-GCM. The nonce is 4 zero bytes followed by the counter, as in Noise's
// AESGCM. The 13 bytes of associated data are the header, 3 zero bytes, and n as 16 bits
// big-endian. This layout matches a TLS 1.2 record, so OpenSSL can produce nonce, ciphertext and
// tag in one call.

/** Size of the nonce counter that precedes the payload of an encrypted packet. */
export const RECORD_COUNTER_BYTES = 8;
/** Size of the AES-GCM authentication tag that follows the payload of an encrypted packet. */
export const RECORD_TAG_BYTES = 16;
/** Size of the AES-GCM associated data of an encrypted packet. */
export const RECORD_AD_BYTES = 13;
/**
 * Size of an encrypted packet's cleartext header, which is the first part of the AES-GCM associated
 * data.
 */
export const RECORD_HEADER_BYTES = 8;

/**
 * AES-GCM encrypter for one key, with its own nonce counter. Only one thread may use the encrypter.
 */
export interface RecordSealer {
  /**
   * Encrypts a packet's payload in place, and writes the nonce counter and authentication tag.
   *
   * @param offset - Offset of the AEAD record (counter, payload, tag) in the packet memory.
   * @param length - Length of the plaintext, at most 65,511 bytes.
   */
  seal(offset: number, length: number): void;
  /** Erases the encryption key from memory. */
  close(): void;
}

/** AES-GCM decrypter for one key. The decrypter does not detect replayed packets. */
export interface RecordOpener {
  /**
   * Authenticates and decrypts a packet's payload in place.
   *
   * @param offset - Offset of the AEAD record (counter, payload, tag) in the packet memory.
   * @param length - Length of the plaintext, which excludes the counter and the tag.
   * @returns true if the record is authentic. Otherwise the record's bytes must not be used.
   */
  open(offset: number, length: number): boolean;
  /** Erases the decryption key from memory. */
  close(): void;
}

/**
 * Implementation of AES-256-GCM that encrypts and decrypts packets in place, within one block of
 * packet memory.
 */
export interface AeadProvider {
  /** Name of the AES-GCM implementation, as `weft status` shows it. */
  readonly name: string;
  /**
   * Creates an AES-GCM encrypter for a key.
   *
   * @param key - Key of 32 bytes.
   * @param header - First eight bytes of every message under this key.
   * @param lane - First byte of every nonce counter. Threads that share a key use different values,
   *   so their nonces never collide.
   */
  sealer(key: Uint8Array, header: Uint8Array, lane: number): RecordSealer;
  /**
   * Creates an AES-GCM decrypter for a key.
   *
   * @param key - Key of 32 bytes.
   * @param header - First eight bytes of every message under this key.
   */
  opener(key: Uint8Array, header: Uint8Array): RecordOpener;
}
