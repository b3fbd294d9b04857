import { concatBytes } from '../../core/byte-arrays.ts';
import { KEY_BYTES, type KeyPair, labelBytes, type NoiseCrypto, TAG_BYTES } from './crypto.ts';

/** Protocol name (Noise specification, section 8), which is hashed into every transcript. */
const NOISE_PROTOCOL = 'Noise_IK_25519_AESGCM_SHA256';
/** Overhead of the first IK message: ephemeral key, static key and two authentication tags. */
export const INITIATION_OVERHEAD_BYTES: number = KEY_BYTES + KEY_BYTES + 2 * TAG_BYTES;
/** Overhead of the second Noise IK message (response): ephemeral key and one authentication tag. */
export const RESPONSE_OVERHEAD_BYTES: number = KEY_BYTES + TAG_BYTES;

const ENCRYPTED_KEY_BYTES = KEY_BYTES + TAG_BYTES;

const EMPTY = new Uint8Array();
const ONE = Uint8Array.of(1);

/** Static key pair and settings that a node uses for all of its Noise handshakes. */
export interface HandshakeIdentity {
  readonly crypto: NoiseCrypto;
  readonly staticKeys: KeyPair;
  /** Noise prologue, which must be identical on both peers. */
  readonly prologue: Uint8Array;
}

export interface TransportKeys {
  readonly sendKey: Uint8Array;
  readonly receiveKey: Uint8Array;
  readonly handshakeHash: Uint8Array;
}

/**
 * Initiator of a Noise IK handshake: `-> e, es, s, ss` and `<- e, ee, se` (section 7.5). The
 * initiator knows the responder's static key in advance, and sends its own static key encrypted.
 */
export class InitiatorHandshake {
  readonly message: Uint8Array;
  readonly #identity: HandshakeIdentity;
  readonly #ephemeral: KeyPair;
  readonly #state: SymmetricState;

  private constructor(
    identity: HandshakeIdentity,
    ephemeral: KeyPair,
    state: SymmetricState,
    message: Uint8Array,
  ) {
    this.#identity = identity;
    this.#ephemeral = ephemeral;
    this.#state = state;
    this.message = message;
  }

  /**
   * Starts a Noise IK handshake and creates its first message (initiation).
   *
   * @param remoteKey - The responder's static public key.
   * @param ephemeral - Key pair for this handshake only.
   * @param payload - Data to send encrypted. Only the holder of the private key for `remoteKey` can
   *   read it.
   * @returns undefined if `remoteKey` is a low-order point
   */
  static start(
    identity: HandshakeIdentity,
    remoteKey: Uint8Array,
    ephemeral: KeyPair,
    payload: Uint8Array,
  ): InitiatorHandshake | undefined {
    const { crypto, staticKeys } = identity;
    const state = begin(identity, remoteKey);
    state.mixHash(ephemeral.publicKey);
    if (!mixDh(state, crypto, ephemeral.privateKey, remoteKey)) return undefined;
    const encryptedKey = state.encryptAndHash(staticKeys.publicKey);
    if (!mixDh(state, crypto, staticKeys.privateKey, remoteKey)) return undefined;
    const encryptedPayload = state.encryptAndHash(payload);
    const message = concatBytes(ephemeral.publicKey, encryptedKey, encryptedPayload);
    return new InitiatorHandshake(identity, ephemeral, state, message);
  }

  /**
   * Completes the Noise handshake with the responder's message. A forged message leaves the
   * handshake state unchanged, so the real response is still accepted.
   *
   * @returns the payload and the transport keys, or undefined if the message fails authentication
   */
  finish(
    message: Uint8Array,
  ): { readonly payload: Uint8Array; readonly keys: TransportKeys } | undefined {
    if (message.length < RESPONSE_OVERHEAD_BYTES) return undefined;
    const { crypto, staticKeys } = this.#identity;
    const state = this.#state.clone();
    const remoteEphemeral = message.subarray(0, KEY_BYTES);
    state.mixHash(remoteEphemeral);
    if (!mixDh(state, crypto, this.#ephemeral.privateKey, remoteEphemeral)) return undefined;
    if (!mixDh(state, crypto, staticKeys.privateKey, remoteEphemeral)) return undefined;
    const payload = state.decryptAndHash(message.subarray(KEY_BYTES));
    if (payload === undefined) return undefined;
    const [sendKey, receiveKey] = state.split();
    return { payload, keys: { sendKey, receiveKey, handshakeHash: state.handshakeHash } };
  }
}

/**
 * Responder of a Noise IK handshake. Decrypts the initiator's static key before the payload, so
 * that unknown initiators are rejected early.
 */
export class ResponderHandshake {
  /** The initiator's static key. It is authenticated only once `openPayload` succeeds. */
  readonly remoteKey: Uint8Array;
  readonly #identity: HandshakeIdentity;
  readonly #remoteEphemeral: Uint8Array;
  readonly #encryptedPayload: Uint8Array;
  readonly #state: SymmetricState;

  private constructor(
    identity: HandshakeIdentity,
    message: Uint8Array,
    remoteKey: Uint8Array,
    state: SymmetricState,
  ) {
    this.#identity = identity;
    this.#remoteEphemeral = message.subarray(0, KEY_BYTES);
    this.#encryptedPayload = message.subarray(KEY_BYTES + ENCRYPTED_KEY_BYTES);
    this.remoteKey = remoteKey;
    this.#state = state;
  }

  /** Decrypts the initiator's key. Returns undefined for another responder's key or prologue. */
  static read(identity: HandshakeIdentity, message: Uint8Array): ResponderHandshake | undefined {
    if (message.length < INITIATION_OVERHEAD_BYTES) return undefined;
    const { crypto, staticKeys } = identity;
    const state = begin(identity, staticKeys.publicKey);
    const remoteEphemeral = message.subarray(0, KEY_BYTES);
    state.mixHash(remoteEphemeral);
    if (!mixDh(state, crypto, staticKeys.privateKey, remoteEphemeral)) return undefined;
    const encryptedKey = message.subarray(KEY_BYTES, KEY_BYTES + ENCRYPTED_KEY_BYTES);
    const remoteKey = state.decryptAndHash(encryptedKey);
    if (remoteKey === undefined) return undefined;
    return new ResponderHandshake(identity, message, remoteKey, state);
  }

  /** Decrypts the payload, which authenticates the initiator. Returns undefined on failure. */
  openPayload(): Uint8Array | undefined {
    const { crypto, staticKeys } = this.#identity;
    if (!mixDh(this.#state, crypto, staticKeys.privateKey, this.remoteKey)) return undefined;
    return this.#state.decryptAndHash(this.#encryptedPayload);
  }

  /**
   * Creates the response and the transport keys. Call after `openPayload`. Returns undefined if one
   * of the initiator's keys is a low-order point.
   */
  respond(
    ephemeral: KeyPair,
    payload: Uint8Array,
  ): { readonly message: Uint8Array; readonly keys: TransportKeys } | undefined {
    const { crypto } = this.#identity;
    const state = this.#state;
    state.mixHash(ephemeral.publicKey);
    if (!mixDh(state, crypto, ephemeral.privateKey, this.#remoteEphemeral)) return undefined;
    if (!mixDh(state, crypto, ephemeral.privateKey, this.remoteKey)) return undefined;
    const message = concatBytes(ephemeral.publicKey, state.encryptAndHash(payload));
    const [receiveKey, sendKey] = state.split();
    return { message, keys: { sendKey, receiveKey, handshakeHash: state.handshakeHash } };
  }
}

/**
 * Noise `SymmetricState` including its `CipherState` (specification revision 34, section 5.2).
 * Holds the chaining key, the transcript hash, and the current key and nonce.
 */
class SymmetricState {
  readonly #crypto: NoiseCrypto;
  #chainingKey: Uint8Array;
  #hash: Uint8Array;
  #key: Uint8Array | undefined;
  #nonce = 0;

  /**
   * @param protocolName - At most 32 ASCII characters.
   * @param prologue - Data on which both peers must agree in advance.
   */
  constructor(crypto: NoiseCrypto, protocolName: string, prologue: Uint8Array) {
    this.#crypto = crypto;
    this.#hash = new Uint8Array(KEY_BYTES);
    this.#hash.set(labelBytes(protocolName));
    this.#chainingKey = this.#hash;
    this.mixHash(prologue);
  }

  /** Transcript hash, which is identical on both peers and unique to this handshake. */
  get handshakeHash(): Uint8Array {
    return this.#hash;
  }

  mixHash(data: Uint8Array): void {
    this.#hash = this.#crypto.sha256(concatBytes(this.#hash, data));
  }

  mixKey(input: Uint8Array): void {
    [this.#chainingKey, this.#key] = hkdf(this.#crypto, this.#chainingKey, input);
    this.#nonce = 0;
  }

  encryptAndHash(plaintext: Uint8Array): Uint8Array {
    if (this.#key === undefined) {
      this.mixHash(plaintext);
      return plaintext;
    }
    const nonce = aesGcmNonce(this.#nonce);
    const ciphertext = this.#crypto.seal(this.#key, nonce, this.#hash, plaintext);
    this.#nonce += 1;
    this.mixHash(ciphertext);
    return ciphertext;
  }

  /** Decrypts, and hashes the ciphertext. A forgery returns undefined and changes nothing. */
  decryptAndHash(ciphertext: Uint8Array): Uint8Array | undefined {
    if (this.#key === undefined) {
      this.mixHash(ciphertext);
      return ciphertext;
    }
    const nonce = aesGcmNonce(this.#nonce);
    const plaintext = this.#crypto.open(this.#key, nonce, this.#hash, ciphertext);
    if (plaintext === undefined) return undefined;
    this.#nonce += 1;
    this.mixHash(ciphertext);
    return plaintext;
  }

  /** Derives the sending keys of the initiator and of the responder, in that order. */
  split(): readonly [Uint8Array, Uint8Array] {
    return hkdf(this.#crypto, this.#chainingKey, EMPTY);
  }

  /** Returns an independent copy, so that reading a forged message cannot corrupt the original. */
  clone(): SymmetricState {
    const copy = new SymmetricState(this.#crypto, '', EMPTY);
    copy.#chainingKey = this.#chainingKey;
    copy.#hash = this.#hash;
    copy.#key = this.#key;
    copy.#nonce = this.#nonce;
    return copy;
  }
}

function begin(identity: HandshakeIdentity, responderKey: Uint8Array): SymmetricState {
  const state = new SymmetricState(identity.crypto, NOISE_PROTOCOL, identity.prologue);
  state.mixHash(responderKey); // Noise IK's pre-message is the responder's static key.
  return state;
}

/** Mixes a shared secret into the chaining key. Returns false for a low-order public key. */
function mixDh(
  state: SymmetricState,
  crypto: NoiseCrypto,
  privateKey: Uint8Array,
  publicKey: Uint8Array,
): boolean {
  const secret = crypto.dh(privateKey, publicKey);
  if (secret === undefined) return false;
  state.mixKey(secret);
  return true;
}

/** Computes Noise's HKDF with two outputs (specification section 4.3). */
function hkdf(
  crypto: NoiseCrypto,
  chainingKey: Uint8Array,
  input: Uint8Array,
): readonly [Uint8Array, Uint8Array] {
  const temporary = crypto.hmacSha256(chainingKey, input);
  const first = crypto.hmacSha256(temporary, ONE);
  return [first, crypto.hmacSha256(temporary, concatBytes(first, Uint8Array.of(2)))];
}

/** Encodes a Noise AESGCM nonce: 32 zero bits, then `n` as 64 bits big-endian (section 12.4). */
export function aesGcmNonce(n: number): Uint8Array {
  const nonce = new Uint8Array(12);
  const view = new DataView(nonce.buffer);
  view.setUint32(4, Math.floor(n / 2 ** 32));
  view.setUint32(8, n >>> 0);
  return nonce;
}
