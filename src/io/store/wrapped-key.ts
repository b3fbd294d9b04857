import { randomBytes, type ScryptOptions, scrypt } from 'node:crypto';
import { promisify } from 'node:util';
import { z } from 'zod';
import { invariant } from '../../core/invariant.ts';
import { StoreError } from '../../core/store-error.ts';
import { XAES_KEY_BYTES, XAES_OVERHEAD_BYTES, XaesGcm } from '../xaes-gcm.ts';

const deriveKey: (
  passphrase: string,
  salt: Uint8Array,
  length: number,
  options: ScryptOptions,
) => Promise<Buffer> = promisify(scrypt);

/** 32 MiB and some 0.3 s for each guess (RFC 7914; OWASP Password Storage Cheat Sheet). */
const SCRYPT = { N: 2 ** 15, r: 8, p: 3, maxmem: 64 * 1024 * 1024 };
const SALT_BYTES = 16;

/** What is authenticated with a wrapped key: nothing else that a key seals can be taken for one. */
const PURPOSE = Buffer.from('weft state key');

/** Base64 of so many bytes, which is padded to whole groups. */
const base64Schema = (bytes: number) => z.base64().length(4 * Math.ceil(bytes / 3));
const plainSchema = base64Schema(XAES_KEY_BYTES);
const sealedSchema = base64Schema(XAES_KEY_BYTES + XAES_OVERHEAD_BYTES);

/** A state key as it is written down: as it is, or sealed by an unlock key or a passphrase. In base64. */
export type WrappedKey =
  | { readonly lock: 'none'; readonly key: string }
  | { readonly lock: 'unlock-key'; readonly key: string }
  | { readonly lock: 'passphrase'; readonly key: string; readonly salt: string };

/** Reads a {@link WrappedKey}. */
export const wrappedKeySchema: z.ZodType<WrappedKey> = z.discriminatedUnion('lock', [
  z.strictObject({ lock: z.literal('none'), key: plainSchema }),
  z.strictObject({ lock: z.literal('unlock-key'), key: sealedSchema }),
  z.strictObject({
    lock: z.literal('passphrase'),
    key: sealedSchema,
    salt: base64Schema(SALT_BYTES),
  }),
]);

/**
 * Makes a state key what is written down.
 *
 * @param stateKey - 32 bytes.
 * @param secret - What opens it again: an unlock key (`SWMKEY-1-...`) or any other text as a passphrase.
 *   Without one it can be read by all who see it.
 * @throws {StoreError} UNLOCK_KEY_MALFORMED if `secret` is empty or half an unlock key
 */
export async function wrapKey(stateKey: Uint8Array, secret?: string): Promise<WrappedKey> {
  invariant(stateKey.length === XAES_KEY_BYTES, 'a state key has 32 bytes');
  if (secret === undefined) return { lock: 'none', key: toText(stateKey) };
  if (isUnlockKey(secret)) {
    return { lock: 'unlock-key', key: seal(stateKey, parseUnlockKey(secret)) };
  }
  const salt = randomBytes(SALT_BYTES);
  const key = seal(stateKey, await keyOfPassphrase(secret, salt));
  return { lock: 'passphrase', key, salt: toText(salt) };
}

/**
 * Reads a state key that was written down.
 *
 * @param secret - As it was for {@link wrapKey}. Not looked at if the key is as it is.
 * @returns 32 bytes
 * @throws {StoreError} STORE_LOCKED if there is no secret and one is needed; UNLOCK_KEY_MALFORMED or
 *   UNLOCK_KEY_WRONG if it is not the one
 */
export async function unwrapKey(wrapped: WrappedKey, secret?: string): Promise<Uint8Array> {
  if (wrapped.lock === 'none') return fromText(wrapped.key);
  if (secret === undefined) throw new StoreError({ code: 'STORE_LOCKED' });
  const key =
    wrapped.lock === 'unlock-key'
      ? parseUnlockKey(secret)
      : await keyOfPassphrase(secret, fromText(wrapped.salt));
  const stateKey = new XaesGcm(key).open(fromText(wrapped.key), PURPOSE);
  if (stateKey === undefined) throw new StoreError({ code: 'UNLOCK_KEY_WRONG' });
  return new Uint8Array(stateKey);
}

function seal(stateKey: Uint8Array, key: Uint8Array): string {
  return toText(new XaesGcm(key).seal(stateKey, PURPOSE));
}

async function keyOfPassphrase(passphrase: string, salt: Uint8Array): Promise<Uint8Array> {
  if (passphrase === '') throw new StoreError({ code: 'UNLOCK_KEY_MALFORMED' });
  return await deriveKey(passphrase, salt, XAES_KEY_BYTES, SCRYPT);
}

function toText(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('base64');
}

function fromText(text: string): Uint8Array {
  return new Uint8Array(Buffer.from(text, 'base64'));
}

/** In front of the base64 of an unlock key (swarmkit `manager/encryption/encryption.go`). */
const PREFIX = 'SWMKEY-1-';

/** A new unlock key as people see it: `SWMKEY-1-` and 32 random bytes. */
export function createUnlockKey(): string {
  return PREFIX + randomBytes(XAES_KEY_BYTES).toString('base64').replace(/=+$/, '');
}

/** Whether `text` is meant as an unlock key. */
export function isUnlockKey(text: string): boolean {
  return text.startsWith(PREFIX);
}

/**
 * Reads an unlock key in the one form that {@link createUnlockKey} writes.
 *
 * @returns 32 bytes
 * @throws {StoreError} UNLOCK_KEY_MALFORMED if `text` is none
 */
export function parseUnlockKey(text: string): Uint8Array {
  const digits = text.slice(PREFIX.length);
  const bytes = Buffer.from(digits, 'base64');
  const isExact = bytes.toString('base64') === `${digits}=`;
  if (!isUnlockKey(text) || bytes.length !== XAES_KEY_BYTES || !isExact) {
    throw new StoreError({ code: 'UNLOCK_KEY_MALFORMED' });
  }
  return new Uint8Array(bytes);
}
