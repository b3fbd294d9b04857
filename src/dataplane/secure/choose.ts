import { gcm } from '@noble/ciphers/aes.js';
import { operationFailed } from '../../core/coded-error.ts';
import type { Arena } from '../../io/linux/arena.ts';
import {
  type AeadProvider,
  RECORD_AD_BYTES,
  RECORD_COUNTER_BYTES,
  RECORD_HEADER_BYTES,
  RECORD_TAG_BYTES,
  type RecordOpener,
  type RecordSealer,
} from './aead.ts';
import { EvpAead } from './evp-aead.ts';

// Known-answer test vector for AES-256-GCM: the second packet that a new encrypter produces from
// these inputs. Node's createCipheriv and Python's cryptography package produced the same result
// independently.
const KEY = Uint8Array.from({ length: 32 }, (_, index) => index);
const HEADER = Uint8Array.of(4, 0, 0, 0, 1, 2, 3, 4);
const LANE = 2;
const PLAINTEXT = Uint8Array.from({ length: 32 }, (_, index) => 255 - index);
const SEALED =
  '02000000000000014926a9066a805342895f127ab978b432847925880a0cefdd8ac6af1d31a4eb830beb9df3e1ec6d9e30eb2870c216cfb9';
const RECORD_BYTES = RECORD_COUNTER_BYTES + PLAINTEXT.length + RECORD_TAG_BYTES;

const NONCE_BYTES = 12;
const NONCE_COUNTER = NONCE_BYTES - RECORD_COUNTER_BYTES;
const AD_LENGTH = 11;

/**
 * Yields the available AEAD providers, best first: Node's built-in OpenSSL, the system's OpenSSL,
 * then JavaScript. Loads each provider only when the caller asks for the next candidate.
 */
export function* aeadProviders(arena: Arena): Generator<AeadProvider, void> {
  const own = EvpAead.load(null, "OpenSSL of Node's binary", arena);
  if (own !== undefined) yield own;
  const system = EvpAead.load('libcrypto.so.3', 'libcrypto.so.3', arena);
  if (system !== undefined) yield system;
  yield new NobleAead(arena);
}

/**
 * Returns the first provider that encrypts and decrypts a known packet, and rejects it with one
 * flipped bit. Throws if none passes, and the caller must then send no data.
 */
export function chooseAead(providers: Iterable<AeadProvider>, arena: Arena): AeadProvider {
  const offset = arena.allocate(RECORD_BYTES);
  const unfit: string[] = [];
  for (const provider of providers) {
    if (passesSelfTest(provider, arena, offset)) return provider;
    unfit.push(provider.name);
  }
  const names = unfit.join(', ') || 'no providers';
  throw operationFailed(`Cannot encrypt: none of ${names} passes its self-test`);
}

function passesSelfTest(provider: AeadProvider, arena: Arena, offset: number): boolean {
  try {
    return seals(provider, arena, offset) && opens(provider, arena, offset);
  } catch {
    return false; // An exception fails the cipher's self-test.
  }
}

function seals(provider: AeadProvider, { bytes }: Arena, offset: number): boolean {
  const sealer = provider.sealer(KEY, HEADER, LANE);
  for (let record = 0; record < 2; record += 1) {
    bytes.set(PLAINTEXT, offset + RECORD_COUNTER_BYTES);
    sealer.seal(offset, PLAINTEXT.length);
  }
  sealer.close();
  const sealed = bytes.subarray(offset, offset + RECORD_BYTES);
  return Buffer.from(sealed).toString('hex') === SEALED;
}

function opens(provider: AeadProvider, { bytes }: Arena, offset: number): boolean {
  const opener = provider.opener(KEY, HEADER);
  const sealed = Buffer.from(SEALED, 'hex');
  const accepts = (record: Uint8Array): boolean => {
    bytes.set(record, offset);
    return opener.open(offset, PLAINTEXT.length);
  };
  const wasOpened = accepts(sealed);
  const start = offset + RECORD_COUNTER_BYTES;
  const isRight = Buffer.compare(bytes.subarray(start, start + PLAINTEXT.length), PLAINTEXT) === 0;
  const forged = Uint8Array.from(sealed);
  forged[RECORD_BYTES - 1] = (forged[RECORD_BYTES - 1] ?? 0) ^ 1;
  const wasRefused = !accepts(forged);
  const hasRecovered = accepts(sealed);
  opener.close();
  return wasOpened && isRight && wasRefused && hasRecovered;
}

/**
 * AES-256-GCM in plain JavaScript, for hosts where OpenSSL cannot be called. The output equals
 * OpenSSL's, but each packet allocates memory and takes 100 times longer.
 */
export class NobleAead implements AeadProvider {
  readonly name = '@noble/ciphers';
  readonly #arena: Arena;

  constructor(arena: Arena) {
    this.#arena = arena;
  }

  sealer(key: Uint8Array, header: Uint8Array, lane: number): RecordSealer {
    const { bytes, view } = this.#arena;
    const secret = key.slice();
    const nonce = new Uint8Array(NONCE_BYTES);
    const counter = new DataView(nonce.buffer, NONCE_COUNTER);
    let next = BigInt(lane) << 56n;
    return {
      seal: (offset, length) => {
        const start = offset + RECORD_COUNTER_BYTES;
        counter.setBigUint64(0, next);
        view.setBigUint64(offset, next);
        next += 1n;
        const cipher = gcm(secret, nonce, associatedData(header, length));
        bytes.set(cipher.encrypt(bytes.slice(start, start + length)), start);
      },
      close: () => secret.fill(0),
    };
  }

  opener(key: Uint8Array, header: Uint8Array): RecordOpener {
    const { bytes } = this.#arena;
    const secret = key.slice();
    const nonce = new Uint8Array(NONCE_BYTES);
    return {
      open: (offset, length) => {
        const start = offset + RECORD_COUNTER_BYTES;
        nonce.set(bytes.subarray(offset, start), NONCE_COUNTER);
        const cipher = gcm(secret, nonce, associatedData(header, length));
        try {
          bytes.set(cipher.decrypt(bytes.slice(start, start + length + RECORD_TAG_BYTES)), start);
          return true;
        } catch {
          return false; // @noble/ciphers reports a wrong GCM tag only by throwing.
        }
      },
      close: () => secret.fill(0),
    };
  }
}

function associatedData(header: Uint8Array, length: number): Uint8Array {
  const ad = new Uint8Array(RECORD_AD_BYTES);
  ad.set(header.subarray(0, RECORD_HEADER_BYTES));
  new DataView(ad.buffer).setUint16(AD_LENGTH, length);
  return ad;
}
