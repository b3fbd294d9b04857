import { createHash, randomBytes, timingSafeEqual } from 'node:crypto';
import { readFile, rm } from 'node:fs/promises';
import * as z from 'zod';
import { parseJson } from '../core/json-values.ts';
import { Serial } from '../core/serial.ts';
import { StoreError } from '../core/store-error.ts';
import { removeUnfinished, replaceFile } from '../io/replace-file.ts';
import {
  parseUnlockKey,
  unwrapKey,
  type WrappedKey,
  wrapKey,
  wrappedKeySchema,
} from './wrapped-key.ts';
import { XAES_KEY_BYTES } from './xaes-gcm.ts';

/**
 * Result of loading the cluster store's encryption key (the state key) at startup. With autolock,
 * the key is unavailable until the operator supplies the unlock key.
 */
export type StateKey =
  | { readonly kind: 'open'; readonly key: Uint8Array }
  /** The store's encryption key is itself encrypted, and only the unlock key decrypts it. */
  | { readonly kind: 'locked' };

/** Schema of the key file in format version 1, which has no version field. */
const fileSchema = z.strictObject({ stateKey: wrappedKeySchema, sha256: z.string() });

const versionSchema = z.object({ version: z.int() });

/**
 * File with the state key, which encrypts a manager's cluster store ({@link SealedStore}). Without
 * autolock, the key is in plaintext and protects only store copies that leave the host without this
 * file. With autolock (`docker swarm update --autolock`), the unlock key encrypts the state key.
 * Updates are atomic, even across a crash.
 *
 * Enabling autolock does not rotate the state key, so old disk blocks may still contain the
 * plaintext key.
 */
export class StateKeyFile {
  readonly #path: string;
  /** Plaintext key, cached so that autolock can be changed without the previous unlock key. */
  #key: Uint8Array | undefined;
  readonly #writes = new Serial();

  constructor(path: string) {
    this.#path = path;
  }

  /**
   * Creates the file that holds the cluster store's encryption key. Does nothing if the file
   * already holds the same key.
   *
   * @param options.key - Encryption key of an existing cluster. Defaults to a random key.
   * @param options.unlockKey - Unlock key with which to encrypt the file, for autolock.
   * @throws {StoreError} STATE_KEY_UNUSABLE if the file holds another key, whose loss would make a
   *   store unreadable
   * @throws {StoreError} UNLOCK_KEY_MALFORMED if `unlockKey` is not a valid unlock key
   */
  async create(options: { key?: Uint8Array; unlockKey?: string } = {}): Promise<Uint8Array> {
    const { key = new Uint8Array(randomBytes(XAES_KEY_BYTES)), unlockKey } = options;
    const existing = await this.#readFile();
    if (existing === undefined) {
      await this.#write(key, unlockKey);
    } else if (!(await isWrapped(existing, key, unlockKey))) {
      throw this.#unusable('it has another key, move it away with the state that it belongs to');
    }
    this.#key = key;
    return key;
  }

  /**
   * Returns undefined if the file does not exist. Throws STATE_KEY_UNUSABLE if it is damaged or no
   * key file, and STORE_VERSION if a newer weft wrote it.
   */
  async read(): Promise<StateKey | undefined> {
    await this.#writes.idle;
    // A crash while disabling autolock may have left the plaintext key in a temporary file.
    await removeUnfinished(this.#path);
    const wrapped = await this.#readFile();
    if (wrapped === undefined) return undefined;
    if (wrapped.lock !== 'none') return { kind: 'locked' };
    this.#key = await unwrapKey(wrapped);
    return { kind: 'open', key: this.#key };
  }

  /**
   * Decrypts the cluster store's encryption key in memory with the unlock key, and leaves the key
   * file encrypted. Ignores `unlockKey` if the file is not encrypted.
   *
   * @throws {StoreError} UNLOCK_KEY_MALFORMED if `unlockKey` is not a valid unlock key
   * @throws {StoreError} UNLOCK_KEY_WRONG if `unlockKey` does not decrypt the file
   * @throws {StoreError} STATE_KEY_UNUSABLE if the file is missing or damaged
   */
  async unlock(unlockKey: string): Promise<Uint8Array> {
    const wrapped = await this.#readFile();
    if (wrapped === undefined) throw this.missing();
    this.#key = await unwrapKey(wrapped, unlockKey);
    return this.#key;
  }

  /**
   * Encrypts the cluster store's key file with `unlockKey`, which replaces any earlier unlock key.
   * Resolves when the file is on disk.
   *
   * @throws {StoreError} STORE_LOCKED if the store's encryption key has not been loaded
   * @throws {StoreError} UNLOCK_KEY_MALFORMED if `unlockKey` is not a valid unlock key
   */
  async lock(unlockKey: string): Promise<void> {
    await this.#write(this.#opened(), unlockKey);
  }

  /** Writes the key in plaintext. Throws STORE_LOCKED if it has not been loaded. */
  async removeLock(): Promise<void> {
    await this.#write(this.#opened());
  }

  /** Returns the error for a cluster store whose encryption key file is missing. */
  missing(): StoreError {
    return this.#unusable('the file is missing');
  }

  /** Drops the store's encryption key from memory, after the caller has moved the key file away. */
  forget(): void {
    this.#key = undefined;
  }

  /** Deletes the encryption key file, which makes the manager's cluster store unreadable. */
  async remove(): Promise<void> {
    await this.#writes.idle;
    await removeUnfinished(this.#path);
    await rm(this.#path, { force: true });
    this.#key = undefined;
  }

  #opened(): Uint8Array {
    if (this.#key === undefined) throw new StoreError({ code: 'STORE_LOCKED' });
    return this.#key;
  }

  /** Writes run in call order, so the last call wins. */
  async #write(key: Uint8Array, unlockKey?: string): Promise<void> {
    if (unlockKey !== undefined) parseUnlockKey(unlockKey); // Reject a malformed unlock key.
    await this.#writes.run(async () => {
      const stateKey = await wrapKey(key, unlockKey);
      const text = JSON.stringify({ stateKey, sha256: digestOf(stateKey) });
      await replaceFile(this.#path, `${text}\n`);
    });
  }

  async #readFile(): Promise<WrappedKey | undefined> {
    const text = await readFile(this.#path, 'utf8').catch((error: NodeJS.ErrnoException) => {
      if (error.code === 'ENOENT') return undefined;
      throw this.#unusable(error.message, error);
    });
    if (text === undefined) return undefined;
    if (text === '') throw this.#unusable('it is empty');
    const content = parseJson(text);
    const version = versionSchema.safeParse(content).data?.version ?? 1;
    if (version > 1) {
      const detail = { path: this.#path, found: version, expected: 1 };
      throw new StoreError({ code: 'STORE_VERSION', ...detail });
    }
    const { data } = fileSchema.safeParse(content);
    if (data === undefined || digestOf(data.stateKey) !== data.sha256) {
      throw this.#unusable('it is damaged or something else');
    }
    return data.stateKey;
  }

  #unusable(reason: string, cause?: unknown): StoreError {
    return new StoreError({ code: 'STATE_KEY_UNUSABLE', path: this.#path, reason }, { cause });
  }
}

async function isWrapped(wrapped: WrappedKey, key: Uint8Array, secret?: string): Promise<boolean> {
  const found = await unwrapKey(wrapped, secret).catch(() => undefined);
  return found !== undefined && timingSafeEqual(found, key);
}

/** Without a checksum, a corrupted plaintext key would look valid. */
function digestOf(stateKey: WrappedKey): string {
  return createHash('sha256').update(JSON.stringify(stateKey)).digest('hex');
}
