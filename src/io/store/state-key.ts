import { createHash, randomBytes, timingSafeEqual } from 'node:crypto';
import { readFile, rm } from 'node:fs/promises';
import { z } from 'zod';
import { StoreError } from '../../core/store-error.ts';
import { removeUnfinished, replaceFile } from '../replace-file.ts';
import { XAES_KEY_BYTES } from '../xaes-gcm.ts';
import {
  parseUnlockKey,
  unwrapKey,
  type WrappedKey,
  wrapKey,
  wrappedKeySchema,
} from './wrapped-key.ts';

/** What a manager has of its state key after a start. */
export type StateKey =
  | { readonly kind: 'open'; readonly key: Uint8Array }
  /** Only whoever has the unlock key can open it. */
  | { readonly kind: 'locked' };

/** Version 1 of the format, which has no room for a version. */
const fileSchema = z.strictObject({ stateKey: wrappedKeySchema, sha256: z.string() });

const versionSchema = z.object({ version: z.int() });

/**
 * The file with the key that a manager's {@link SealedStore} has. Where managers are not locked, the key is in
 * it as it is, and protects what leaves the machine without this file. Where they are (`docker swarm update
 * --autolock`), an unlock key seals it. Whenever the machine stops, the file has the old or the new form.
 *
 * A lock does not change the state key: a disk may keep blocks of the file as it was before.
 */
export class StateKeyFile {
  readonly #path: string;
  /** Once it is known, so that locks can be changed without the unlock key of before. */
  #key: Uint8Array | undefined;
  /** Settles when the last write has. */
  #writing: Promise<void> = Promise.resolve();

  constructor(path: string) {
    this.#path = path;
  }

  /**
   * Writes the file of a manager that has none. Again with the same `key` it does nothing.
   *
   * @param options - `key` is that of a cluster which exists, else a new one is made; `unlockKey` locks it
   *   from the first moment.
   * @throws {StoreError} STATE_KEY_UNUSABLE if there is another key: without it a state is lost;
   *   UNLOCK_KEY_MALFORMED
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
   * Reads the file.
   *
   * @returns undefined if there is none
   * @throws {StoreError} STATE_KEY_UNUSABLE if it is damaged or something else, STORE_VERSION
   */
  async read(): Promise<StateKey | undefined> {
    await this.#writing;
    // What a crash left may have the key in clear, of a lock that was being removed.
    await removeUnfinished(this.#path);
    const wrapped = await this.#readFile();
    if (wrapped === undefined) return undefined;
    if (wrapped.lock !== 'none') return { kind: 'locked' };
    this.#key = await unwrapKey(wrapped);
    return { kind: 'open', key: this.#key };
  }

  /**
   * Opens the key for this process. The file stays locked. A key that is not locked needs no unlock key.
   *
   * @throws {StoreError} UNLOCK_KEY_MALFORMED, UNLOCK_KEY_WRONG, STATE_KEY_UNUSABLE
   */
  async unlock(unlockKey: string): Promise<Uint8Array> {
    const wrapped = await this.#readFile();
    if (wrapped === undefined) throw this.missing();
    this.#key = await unwrapKey(wrapped, unlockKey);
    return this.#key;
  }

  /**
   * Locks the key, or gives it another lock. Resolves when it is on the disk.
   *
   * @throws {StoreError} STORE_LOCKED if the key was not opened before; UNLOCK_KEY_MALFORMED
   */
  async lock(unlockKey: string): Promise<void> {
    await this.#write(this.#opened(), unlockKey);
  }

  /** Writes the key as it is. @throws {StoreError} STORE_LOCKED if it was not opened before */
  async removeLock(): Promise<void> {
    await this.#write(this.#opened());
  }

  /** Returns the error for a state whose key is not there. */
  missing(): StoreError {
    return this.#unusable('the file is missing');
  }

  /** The file was moved away. */
  forget(): void {
    this.#key = undefined;
  }

  /** Removes the file: nobody can read the manager's state any more. */
  async remove(): Promise<void> {
    await this.#writing;
    await removeUnfinished(this.#path);
    await rm(this.#path, { force: true });
    this.#key = undefined;
  }

  #opened(): Uint8Array {
    if (this.#key === undefined) throw new StoreError({ code: 'STORE_LOCKED' });
    return this.#key;
  }

  /** Writes come one after the other, so that the last call is what stays. */
  async #write(key: Uint8Array, unlockKey?: string): Promise<void> {
    if (unlockKey !== undefined) parseUnlockKey(unlockKey); // a passphrase would do for wrapKey
    const before = this.#writing;
    const write = async (): Promise<void> => {
      await before;
      const stateKey = await wrapKey(key, unlockKey);
      const text = JSON.stringify({ stateKey, sha256: digestOf(stateKey) });
      await replaceFile(this.#path, `${text}\n`);
    };
    const written = write();
    this.#writing = written.catch(() => {}); // whoever called is told
    await written;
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

/** A key with one wrong bit is a key, too. */
function digestOf(stateKey: WrappedKey): string {
  return createHash('sha256').update(JSON.stringify(stateKey)).digest('hex');
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}
