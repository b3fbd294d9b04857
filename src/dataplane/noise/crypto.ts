/** Size of X25519 keys and their shared secret, of AES-256 keys, and of a SHA-256 hash. */
export const KEY_BYTES = 32;
/** Size of the authentication tag of AES-GCM and XChaCha20-Poly1305. */
export const TAG_BYTES = 16;

/** X25519 key pair (RFC 7748). Each key has 32 raw bytes. */
export interface KeyPair {
  readonly privateKey: Uint8Array;
  readonly publicKey: Uint8Array;
}

/**
 * Cryptographic primitives of the Noise cipher suite `25519_AESGCM_SHA256`. The caller injects
 * them, because the fast implementations come from Node.js and the protocol code imports no `node:`
 * module. Implementations must not keep or modify their arguments.
 */
export interface NoiseCrypto {
  /** Generates an X25519 key pair from the system's random source. */
  generateKeyPair(): KeyPair;
  /** Derives the X25519 public key from a private key, and returns both keys. */
  keyPair(privateKey: Uint8Array): KeyPair;
  /** Computes the X25519 shared secret, or undefined if it is all zeros (RFC 7748 section 6.1). */
  dh(privateKey: Uint8Array, publicKey: Uint8Array): Uint8Array | undefined;
  sha256(data: Uint8Array): Uint8Array;
  hmacSha256(key: Uint8Array, data: Uint8Array): Uint8Array;
  /** Encrypts with AES-256-GCM and a 12-byte nonce. The 16-byte tag follows the ciphertext. */
  seal(key: Uint8Array, nonce: Uint8Array, ad: Uint8Array, plaintext: Uint8Array): Uint8Array;
  /** Decrypts with AES-256-GCM. Returns undefined if the tag is invalid. */
  open(
    key: Uint8Array,
    nonce: Uint8Array,
    ad: Uint8Array,
    ciphertext: Uint8Array,
  ): Uint8Array | undefined;
}

/** Compares two byte strings in constant time. The time depends only on their lengths. */
export function equalBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) return false;
  let difference = 0;
  for (let index = 0; index < a.length; index += 1) {
    difference |= (a[index] ?? 0) ^ (b[index] ?? 0);
  }
  return difference === 0;
}

/** Encodes a constant string of the Noise handshake, such as the protocol name, as ASCII. */
export function labelBytes(label: string): Uint8Array {
  return Uint8Array.from(label, (character) => character.charCodeAt(0));
}
