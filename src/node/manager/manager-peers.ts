import { z } from 'zod';
import { FileError } from '../../io/file-error.ts';
import { SavedValue } from '../../io/saved-value.ts';

/** A manager as the others reach it. */
export interface ManagerPeer {
  readonly nodeId: string;
  /** `host:port`. */
  readonly address: string;
}

/** Version 1 of the format; a list has no version. */
const peersSchema = z.array(z.object({ nodeId: z.string(), address: z.string() }));

/**
 * Who the cluster's managers are, on disk: when all of them start anew, they must find and know each other before
 * there is a state that could say so.
 */
export class ManagerPeers {
  readonly #file: SavedValue<readonly ManagerPeer[]>;
  #peers: readonly ManagerPeer[] = [];
  /** The file holds other managers than {@link ManagerPeers.all}. */
  #isUnsaved = false;

  private constructor(path: string) {
    this.#file = new SavedValue(path, () => this.#peers);
  }

  /** @throws {FileError} if the file is damaged, or of a newer weft */
  static async read(path: string): Promise<ManagerPeers> {
    const managers = new ManagerPeers(path);
    const { data } = peersSchema.safeParse((await managers.#file.read()) ?? []);
    if (data === undefined) {
      const reason = 'expected a list of managers, each with nodeId and address';
      throw new FileError({ code: 'FILE_DAMAGED', path, reason });
    }
    managers.#peers = data;
    return managers;
  }

  get all(): readonly ManagerPeer[] {
    return this.#peers;
  }

  /** `host:port` of a manager; undefined if the node is none. */
  addressOf(nodeId: string): string | undefined {
    return this.#peers.find((peer) => peer.nodeId === nodeId)?.address;
  }

  /** Takes the managers of the cluster. {@link ManagerPeers.save} writes them. */
  set(peers: readonly ManagerPeer[]): void {
    if (JSON.stringify(peers) === JSON.stringify(this.#peers)) return;
    this.#peers = peers;
    this.#isUnsaved = true;
  }

  /** Writes the file if it is out of date. @throws {FileError} DISK_REFUSES; call it again then */
  async save(): Promise<void> {
    if (!this.#isUnsaved) return;
    this.#isUnsaved = false;
    try {
      await this.#file.save();
    } catch (error) {
      this.#isUnsaved = true;
      throw error;
    }
  }
}
