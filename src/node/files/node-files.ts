import type { Log } from '../../core/capabilities.ts';
import { FileError } from '../../io/file-error.ts';
import { PendingWrites } from '../../io/pending-writes.ts';
import { type TlsIdentity, TlsIdentityFile } from '../../io/pki/tls-identity.ts';
import { AssignmentFile } from './assignment-cache.ts';
import { EncryptionKeyFile } from './encryption-key.ts';
import { GossipKeyFile } from './gossip-key-file.ts';
import { type Identity, IdentityFile } from './identity.ts';

/** What a node keeps on its host's disk: who it is, and its keys, each for a purpose of its own. */
export class NodeFiles {
  readonly #pending: PendingWrites;
  readonly identity: IdentityFile;
  readonly certificate: TlsIdentityFile;
  /** Of the encrypted channels to other nodes. */
  readonly encryptionKey: EncryptionKeyFile;
  readonly gossipKeys: GossipKeyFile;
  /** Last assignments of the managers. */
  readonly assignments: AssignmentFile;

  /** @param stateDirectory - The agent's. */
  constructor(stateDirectory: string, log: Log) {
    const pending = new PendingWrites(log, stateDirectory);
    this.#pending = pending;
    this.identity = new IdentityFile(`${stateDirectory}/node.json`, pending);
    this.certificate = new TlsIdentityFile(`${stateDirectory}/certificate.json`, pending);
    this.encryptionKey = new EncryptionKeyFile(`${stateDirectory}/encryption.key`);
    this.gossipKeys = new GossipKeyFile(`${stateDirectory}/gossip-keys.json`, pending);
    this.assignments = new AssignmentFile(`${stateDirectory}/assignments.json`, pending);
  }

  /** Says why files wait to be written; undefined if none does. */
  get problem(): string | undefined {
    return this.#pending.problem;
  }

  /** Writes nothing more. */
  close(): void {
    this.#pending.close();
  }

  /**
   * Who this host was when the last agent ended, and what it proved that with.
   *
   * @returns `undefined` if it was in no cluster
   * @throws {FileError} if a file is damaged or of a newer weft, or the certificate is missing
   */
  async recall(): Promise<{ identity: Identity; tls: TlsIdentity } | undefined> {
    const identity = await this.identity.read();
    if (identity === undefined) return undefined;
    const tls = await this.certificate.read();
    if (tls !== undefined) return { identity, tls };
    const { path } = this.certificate;
    throw new FileError({ code: 'FILE_DAMAGED', path, reason: 'the file is missing' });
  }

  /** Removes what the node could prove itself with, and speak to others by. */
  async removeKeys(): Promise<void> {
    await this.certificate.remove();
    await this.encryptionKey.remove();
    await this.gossipKeys.remove();
  }
}
