import { chmod, readFile, stat } from 'node:fs/promises';
import { diskFault, FileError } from '../../io/file-error.ts';
import { removeFile } from '../../io/json-file.ts';
import { NODE_NOISE_CRYPTO } from '../../io/noise-crypto.ts';
import { replaceFile } from '../../io/replace-file.ts';
import { migrateFile } from '../../io/versioned-file.ts';
import { KEY_BYTES } from '../../noise/crypto.ts';

/** Only the owner may read or write it. */
const PRIVATE_MODE = 0o600;

/**
 * The file in the state directory that holds the private key of this node's encrypted channels, in base64. That is
 * version 1 of its format; a later version is JSON.
 */
export class EncryptionKeyFile {
  readonly #path: string;

  constructor(path: string) {
    this.#path = path;
  }

  /**
   * The key of an earlier agent, or a new one, which is then on disk.
   *
   * @returns 32 bytes
   * @throws {FileError} FILE_DAMAGED or FILE_NEWER if the file holds no key that this weft can read;
   *   DISK_REFUSES if there is no file, and none can be written
   */
  async load(): Promise<Uint8Array> {
    const text = await readFile(this.#path, 'utf8').catch((error: NodeJS.ErrnoException) => {
      if (error.code === 'ENOENT') return undefined;
      throw error;
    });
    if (text === undefined) return await this.#make();
    await this.#makePrivate();
    if (text.startsWith('{')) migrateFile(this.#path, JSON.parse(text), []);
    const key = new Uint8Array(Buffer.from(text, 'base64'));
    if (key.length === KEY_BYTES) return key;
    const reason = `expected a key of ${KEY_BYTES} bytes in base64, got ${key.length}`;
    throw new FileError(
      { code: 'FILE_DAMAGED', path: this.#path, reason },
      {
        advice: `remove it (rm ${this.#path}) and start the agent: the node makes itself a new one`,
      },
    );
  }

  async remove(): Promise<void> {
    await removeFile(this.#path);
  }

  /** Closes the file to other users. A read-only disk keeps it as it is. */
  async #makePrivate(): Promise<void> {
    const { mode } = await stat(this.#path);
    if ((mode & 0o777) === PRIVATE_MODE) return;
    await chmod(this.#path, PRIVATE_MODE).catch((error: unknown) => {
      if (diskFault(error) === undefined) throw error;
    });
  }

  async #make(): Promise<Uint8Array> {
    const { privateKey } = NODE_NOISE_CRYPTO.generateKeyPair();
    await replaceFile(this.#path, `${Buffer.from(privateKey).toString('base64')}\n`);
    return privateKey;
  }
}
