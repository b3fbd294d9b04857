import { randomBytes, type ScryptOptions, scrypt } from 'node:crypto';
import { promisify } from 'node:util';
import * as z from 'zod';
import { invariant } from '../core/invariant.ts';
import type { Infer } from '../core/schemas.ts';
import { StoreError } from '../core/store-error.ts';
import { XAES_KEY_BYTES, XAES_OVERHEAD_BYTES, XaesGcm } from './xaes-gcm.ts';

const deriveKey: (
  passphrase: string,
  salt: Uint8Array,
  length: number,
  options: ScryptOptions,
) => Promise<Buffer> = promisify(scrypt);

/** 32 MiB and about 0.3 s per guess (RFC 7914; OWASP Password Storage Cheat Sheet). */
const SCRYPT = { N: 2 ** 15, r: 8, p: 3, maxmem: 64 * 1024 * 1024 };
const SALT_BYTES = 16;

/**
 * AEAD associated data for encrypting the cluster store's encryption key with the unlock key. This
 * label prevents an attacker from substituting other data that the same unlock key encrypted.
 */
const PURPOSE = Buffer.from('weft state key');

/** Returns the schema of padded base64 text that encodes `bytes` bytes. */
const base64Schema = (bytes: number) => z.base64().length(4 * Math.ceil(bytes / 3));
const plainSchema = base64Schema(XAES_KEY_BYTES);
const sealedSchema = base64Schema(XAES_KEY_BYTES + XAES_OVERHEAD_BYTES);

/** Prefix before the base64 text of an unlock key (swarmkit `manager/encryption/encryption.go`). */
const PREFIX = 'SWMKEY-1-';

/** Stored state key in base64: plaintext, or encrypted with an unlock key or a passphrase. */
export type WrappedKey = Infer<typeof wrappedKeySchema>;
export const wrappedKeySchema = z.discriminatedUnion('lock', [
  z.strictObject({ lock: z.literal('none'), key: plainSchema }),
  z.strictObject({ lock: z.literal('unlock-key'), key: sealedSchema }),
  z.strictObject({
    lock: z.literal('passphrase'),
    key: sealedSchema,
    salt: base64Schema(SALT_BYTES),
  }),
]);

/**
 * Converts the cluster store's encryption key to its stored form, optionally encrypted with
 * `secret`.
 *
 * @param stateKey - 32-byte key.
 * @param secret - Unlock key (`SWMKEY-1-...`), or any other text as a passphrase. Without a secret,
 *   the key stays in plaintext.
 * @throws {StoreError} UNLOCK_KEY_MALFORMED if `secret` is empty or a malformed unlock key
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
 * Recovers the cluster store's encryption key from its stored form.
 *
 * @param secret - Unlock key or passphrase that was passed to {@link wrapKey}. Ignored for a
 *   plaintext key.
 * @returns the 32-byte key
 * @throws {StoreError} STORE_LOCKED if a required secret is missing
 * @throws {StoreError} UNLOCK_KEY_MALFORMED or UNLOCK_KEY_WRONG if the secret is incorrect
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

/** Generates an unlock key: `SWMKEY-1-` followed by 32 random bytes in base64. */
export function createUnlockKey(): string {
  return PREFIX + randomBytes(XAES_KEY_BYTES).toString('base64').replace(/=+$/, '');
}

function isUnlockKey(text: string): boolean {
  return text.startsWith(PREFIX);
}

/** Returns the 32 bytes of a {@link createUnlockKey}, or throws UNLOCK_KEY_MALFORMED. */
export function parseUnlockKey(text: string): Uint8Array {
  const digits = text.slice(PREFIX.length);
  const bytes = Buffer.from(digits, 'base64');
  const isExact = bytes.toString('base64') === `${digits}=`;
  if (!isUnlockKey(text) || bytes.length !== XAES_KEY_BYTES || !isExact) {
    throw new StoreError({ code: 'UNLOCK_KEY_MALFORMED' });
  }
  return new Uint8Array(bytes);
}
