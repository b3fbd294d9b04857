// Interfaces of the data plane's AEAD cipher. An AEAD record is the part of an encrypted data
// message after the 8-byte header. Records lie in the packet memory (the arena):
//
//   | counter, 8 bytes big-endian | plaintext or ciphertext, n bytes | tag, 16 bytes |
//
// The cipher is AES-256-GCM. The nonce is 4 zero bytes followed by the counter, as in Noise's
// AESGCM. The 13 bytes of associated data are the header, 3 zero bytes, and n as 16 bits
// big-endian. This layout matches a TLS 1.2 record, so OpenSSL can produce nonce, ciphertext and
// tag in one call.

export const RECORD_COUNTER_BYTES = 8;
export const RECORD_TAG_BYTES = 16;
export const RECORD_AD_BYTES = 13;
/** Size of a packet's cleartext header, which is the first part of the associated data. */
export const RECORD_HEADER_BYTES = 8;

/** Encrypter for one key, with its own nonce counter. Only one thread may use it. */
export interface RecordSealer {
  /**
   * Encrypts the record at `offset` in place, and writes its counter and tag. `length` is that of
   * the plaintext, at most 65,511 bytes.
   */
  seal(offset: number, length: number): void;
  /** Erases the encryption key from memory. */
  close(): void;
}

/** AES-GCM decrypter for one key. The decrypter does not detect replayed packets. */
export interface RecordOpener {
  /**
   * Decrypts the record at `offset` in place. `length` is that of the plaintext. Returns false if
   * the record is not authentic, and its bytes must then not be used.
   */
  open(offset: number, length: number): boolean;
  /** Erases the decryption key from memory. */
  close(): void;
}

/** Implementation of AES-256-GCM that works in place, within one block of packet memory. */
export interface AeadProvider {
  /** Name of the AES-GCM implementation, as `weft status` shows it. */
  readonly name: string;
  /**
   * `key` has 32 bytes, and `header` is the first eight bytes of every message. `lane` is the first
   * byte of every counter. Threads that share a key need different lanes for unique nonces.
   */
  sealer(key: Uint8Array, header: Uint8Array, lane: number): RecordSealer;
  /** Takes `key` and `header` as {@link sealer} does. */
  opener(key: Uint8Array, header: Uint8Array): RecordOpener;
}
