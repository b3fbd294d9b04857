import { parseExactJson } from '../core/int64.ts';
import { NewerFormatError } from '../core/migration.ts';
import type {
  Json,
  Store,
  StoreCondition,
  StoreEntry,
  StoreEvent,
  StoreOp,
  StoreResult,
} from '../core/store.ts';
import { StoreError } from '../core/store-error.ts';
import { encodeValue } from './transaction.ts';
import { XaesGcm } from './xaes-gcm.ts';

/** Versioned format of the store's values. It reads every known version and writes the latest. */
export interface ValueFormats {
  /** @throws {NewerFormatError} if this release does not know the value's version */
  read(key: string, value: Json): Json;
  write(key: string, value: Json): Json;
}

/** Default format, which reads and writes store values unchanged, without a format version. */
const PLAIN_VALUES: ValueFormats = { read: (_, value) => value, write: (_, value) => value };

/**
 * Wrapper that encrypts the cluster store's values with the state key. Entry names and value
 * lengths remain visible in the underlying store. Values are authenticated, so they cannot be
 * modified or moved to another entry undetected. A rollback to an earlier value of the same entry
 * is not detected.
 */
export class SealedStore implements Store {
  readonly #store: Store;
  readonly #sealing: ValueSealing;
  readonly #formats: ValueFormats;

  /** `store` closes with this one, and must have no other writer. `stateKey` has 32 bytes. */
  constructor(store: Store, stateKey: Uint8Array, formats: ValueFormats = PLAIN_VALUES) {
    this.#store = store;
    this.#formats = formats;
    this.#sealing = new ValueSealing(stateKey);
  }

  /** Throws STORE_SEALED if decryption fails, and RECORD_VERSION for a newer format. */
  async get(key: string): Promise<StoreEntry | undefined> {
    const entry = await this.#store.get(key);
    return entry && this.#open(entry);
  }

  /** Throws as {@link get} does. */
  async list(prefix: string): Promise<{ entries: StoreEntry[]; revision: number }> {
    const { entries, revision } = await this.#store.list(prefix);
    return { entries: entries.map((entry) => this.#open(entry)), revision };
  }

  async transact(
    conditions: readonly StoreCondition[],
    ops: readonly StoreOp[],
  ): Promise<StoreResult> {
    const sealed = ops.map((op) =>
      op.kind === 'put' ? { ...op, value: this.#seal(op.key, op.value) } : op,
    );
    return await this.#store.transact(conditions, sealed);
  }

  /**
   * Watches a key prefix of the cluster store and decrypts the values in the events.
   *
   * If a new value cannot be decrypted, the watch ends and calls `onGap` to report missed changes.
   * The next `list` call then fails and names the entry. An event's `previous` value is decrypted
   * on first access, which throws STORE_SEALED if decryption fails.
   */
  watch(
    prefix: string,
    onEvents: (events: readonly StoreEvent[]) => void,
    onGap?: () => void,
  ): () => void {
    const end = this.#store.watch(
      prefix,
      (sealed) => {
        const events = this.#openEvents(sealed, onGap !== undefined);
        if (events !== undefined) return onEvents(events);
        end();
        onGap?.();
      },
      onGap,
    );
    return end;
  }

  close(): Promise<void> {
    return this.#store.close();
  }

  /** With `mayFail`, returns undefined instead of throwing a `StoreError`. */
  #openEvents(events: readonly StoreEvent[], mayFail: boolean): StoreEvent[] | undefined {
    try {
      return events.map((event) => this.#openEvent(event));
    } catch (error) {
      if (mayFail && error instanceof StoreError) return undefined;
      throw error;
    }
  }

  #openEvent(event: StoreEvent): StoreEvent {
    if (event.kind === 'delete') return { ...event, previous: this.#openLater(event.previous) };
    const entry = this.#open(event.entry);
    if (event.previous === undefined) return { kind: 'put', entry };
    return { kind: 'put', entry, previous: this.#openLater(event.previous) };
  }

  #open(entry: StoreEntry): StoreEntry {
    const { key, value, revision, createRevision } = entry;
    return { key, value: this.#read(key, value), revision, createRevision };
  }

  #read(key: string, sealed: Json): Json {
    const value = this.#sealing.open(key, sealed);
    try {
      return this.#formats.read(key, value);
    } catch (error) {
      if (!(error instanceof NewerFormatError)) throw error;
      const { found, supported } = error;
      throw new StoreError({ code: 'RECORD_VERSION', key, found, supported }, { cause: error });
    }
  }

  #seal(key: string, value: Json): string {
    return this.#sealing.seal(key, this.#formats.write(key, value));
  }

  /** Decrypts the value on first access, because most callers never read it. */
  #openLater(entry: StoreEntry): StoreEntry {
    const { key, revision, createRevision } = entry;
    const open = (): StoreEntry => this.#open(entry);
    let opened: StoreEntry | undefined;
    return {
      key,
      get value() {
        opened ??= open();
        return opened.value;
      },
      revision,
      createRevision,
    };
  }
}

/** XAES-256-GCM for store values, in base64. The entry's name is the associated data. */
export class ValueSealing {
  readonly #cipher: XaesGcm;

  /** @param stateKey - 32-byte encryption key. */
  constructor(stateKey: Uint8Array) {
    this.#cipher = new XaesGcm(stateKey);
  }

  /** @throws {TypeError} if `value` cannot be serialized as JSON */
  seal(key: string, value: Json): string {
    const plaintext = Buffer.from(encodeValue(key, value));
    return this.#cipher.seal(plaintext, Buffer.from(key)).toString('base64');
  }

  /** @throws {StoreError} STORE_SEALED if `sealed` is not a result of `seal` for `key` */
  open(key: string, sealed: Json): Json {
    return parseExactJson(this.#decrypt(key, sealed).toString()) as Json;
  }

  /** Returns the value still encrypted. Throws STORE_SEALED if it cannot be decrypted. */
  check(key: string, sealed: Json): string {
    this.#decrypt(key, sealed);
    return sealed as string; // The cast is safe: decryption throws for a non-string.
  }

  #decrypt(key: string, sealed: Json): Buffer {
    const plaintext =
      typeof sealed === 'string'
        ? this.#cipher.open(Buffer.from(sealed, 'base64'), Buffer.from(key))
        : undefined;
    if (plaintext === undefined) throw new StoreError({ code: 'STORE_SEALED', key });
    return plaintext;
  }
}
