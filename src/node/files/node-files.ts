import { chmod, readFile, stat } from 'node:fs/promises';
import * as z from 'zod';
import { parseBase64 } from '../../core/base64.ts';
import type { Log } from '../../core/capabilities.ts';
import { KEY_BYTES } from '../../dataplane/noise/crypto.ts';
import { NODE_NOISE_CRYPTO } from '../../dataplane/secure/noise-crypto.ts';
import type { Disk } from '../../io/disk.ts';
import { diskFault, FileError, ignoreMissing, tolerateDamage } from '../../io/file-error.ts';
import { readJsonFile, removeFile } from '../../io/json-file.ts';
import { PendingWrites } from '../../io/pending-writes.ts';
import { type TlsIdentity, TlsIdentityFile } from '../../io/pki/tls-identity.ts';
import { replaceFile } from '../../io/replace-file.ts';
import { migrateFile, VersionedFile } from '../../io/versioned-file.ts';
import { GOSSIP_KEY_MODES, type GossipKeysAssignment } from '../../protocol/gossip-protocol.ts';
import { AssignmentFile } from './assignment-cache.ts';
import { type Identity, IdentityFile } from './identity.ts';

const PRIVATE_MODE = 0o600;

/** Key lengths of AES-128, AES-192 and AES-256. */
const GOSSIP_KEY_BYTES: readonly number[] = [16, 24, 32];

const keySchema = z
  .string()
  .refine((text) => GOSSIP_KEY_BYTES.includes(parseBase64(text)?.length ?? 0), {
    error: 'expected 16, 24 or 32 bytes in base64',
  });
const keysSchema: z.ZodType<GossipKeysAssignment> = z.object({
  mode: z.enum(GOSSIP_KEY_MODES),
  keys: z.array(z.object({ id: z.string().min(1), key: keySchema })),
});

/** Files of a node in the state directory. */
export class NodeFiles {
  readonly #pending: PendingWrites;
  readonly identity: IdentityFile;
  readonly certificate: TlsIdentityFile;
  readonly encryptionKey: EncryptionKeyFile;
  readonly gossipKeys: GossipKeyFile;
  readonly assignments: AssignmentFile;

  constructor(stateDirectory: string, log: Log) {
    const pending = new PendingWrites(log, stateDirectory);
    this.#pending = pending;
    this.identity = new IdentityFile(`${stateDirectory}/node.json`, pending);
    this.certificate = new TlsIdentityFile(`${stateDirectory}/certificate.json`, pending);
    this.encryptionKey = new EncryptionKeyFile(`${stateDirectory}/encryption.key`, log);
    this.gossipKeys = new GossipKeyFile(`${stateDirectory}/gossip-keys.json`, pending);
    this.assignments = new AssignmentFile(`${stateDirectory}/assignments.json`, pending);
  }

  /** Reason why some file has not reached the disk yet. */
  get problem(): string | undefined {
    return this.#pending.problem;
  }

  /** Stops retrying the file writes that the disk refused. */
  close(): void {
    this.#pending.close();
  }

  /** Returns undefined outside a cluster. Throws a `FileError` for an unusable or missing file. */
  async loadSaved(): Promise<{ identity: Identity; tls: TlsIdentity } | undefined> {
    const identity = await this.identity.read();
    if (identity === undefined) return undefined;
    const tls = await this.certificate.read();
    if (tls !== undefined) return { identity, tls };
    const { path } = this.certificate;
    throw new FileError({ code: 'FILE_DAMAGED', path, reason: 'the file is missing' });
  }

  async removeKeys(): Promise<void> {
    await this.certificate.remove();
    await this.encryptionKey.remove();
    await this.gossipKeys.remove();
  }
}

/** Private key for sessions with peers. Format 1 is plain base64, and later ones are JSON. */
export class EncryptionKeyFile {
  readonly #path: string;
  readonly #log: Log;

  constructor(path: string, log: Log) {
    this.#log = log;
    this.#path = path;
  }

  /**
   * Returns the 32-byte key. Generates and saves one if the file is missing or damaged. Peers
   * learn a new key from the leader.
   *
   * @throws {FileError} FILE_NEWER, or DISK_REFUSES if a new key cannot be saved
   */
  async load(): Promise<Uint8Array> {
    const saved = await this.#read().catch((error) => tolerateDamage(this.#log, error));
    return saved ?? (await this.#make());
  }

  async #read(): Promise<Uint8Array | undefined> {
    const text = await readFile(this.#path, 'utf8').catch(ignoreMissing);
    if (text === undefined) return undefined;
    await this.#makePrivate();
    if (text.startsWith('{')) migrateFile(this.#path, await readJsonFile(this.#path), []);
    const key = new Uint8Array(Buffer.from(text, 'base64'));
    if (key.length === KEY_BYTES) return key;
    const reason = `expected a key of ${KEY_BYTES} bytes in base64, got ${key.length}`;
    throw new FileError({ code: 'FILE_DAMAGED', path: this.#path, reason });
  }

  async remove(): Promise<void> {
    await removeFile(this.#path);
  }

  /** Leaves the mode unchanged on a read-only disk. */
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

/** Keys that let a node gossip while no manager is reachable. Only the owner may read them. */
export class GossipKeyFile extends VersionedFile<GossipKeysAssignment> {
  constructor(path: string, pending?: PendingWrites, disk?: Disk) {
    super(path, { schema: keysSchema, migrations: [] }, pending, disk);
  }
}
