import * as z from 'zod';
import type { Loop, Scope } from '../../core/scope.ts';
import { Serial } from '../../core/serial.ts';
import type { EngineEvent } from '../../io/docker/engine-objects.ts';
import type { EngineImage, RunClient } from '../../io/docker/run-client.ts';
import { VersionedFile } from '../../io/versioned-file.ts';
import { imageName, listedName } from '../../protocol/docker/image-names.ts';

const savedSchema = z.object({
  images: z.array(z.object({ id: z.string(), names: z.array(z.string()) })),
});

export interface PulledImagesDeps {
  readonly scope: Scope;
  readonly client: Pick<RunClient, 'images' | 'image' | 'removeImage'>;
}

/**
 * Record of the images that weft has brought to this engine, and may thus remove. In doubt, an
 * image is the user's: a lost record only costs space.
 */
export class PulledImages {
  readonly #deps: PulledImagesDeps;
  readonly #file: VersionedFile<z.output<typeof savedSchema>>;
  readonly #saving: Loop;
  readonly #removals = new Serial();
  /** Names that weft has pulled, by image ID, oldest first. BOUNDED by the engine's images. */
  readonly #names = new Map<string, readonly string[]>();
  /** Names of weft's own pulls whose event has not arrived yet. BOUNDED by the recent pulls. */
  #awaited: string[] = [];
  #isSaved = true;

  constructor(deps: PulledImagesDeps, path: string) {
    const { scope } = deps;
    this.#deps = deps;
    this.#file = new VersionedFile(path, { schema: savedSchema, migrations: [] });
    scope.defer(() => this.#save().catch(() => {})); // A full disk must not fail the agent's stop.
    this.#saving = scope.loop('record of pulled images', () => this.#save());
  }

  get isEmpty(): boolean {
    return this.#names.size === 0;
  }

  /** Resolves when the removals that have begun have ended. */
  get idle(): Promise<void> {
    return this.#removals.idle;
  }

  async loadSaved(): Promise<void> {
    const saved = await this.#file.read().catch((error: unknown) => {
      this.#deps.scope.log.warn({ error: String(error) }, 'keeping all images that were pulled');
    });
    for (const { id, names } of saved?.images ?? []) this.#names.set(id, names);
  }

  /** Runs a pull, and records the image and the name if the pull has added them. */
  async record(reference: string, pull: () => Promise<void>): Promise<void> {
    const name = listedName(reference);
    const before = await this.#list();
    this.#awaited.push(name);
    await pull().catch((error: unknown) => {
      this.#endWait(name);
      throw error;
    });
    const image = await this.#deps.client.image(reference);
    if (image === undefined) return;
    const [earlier, names] = [before.get(image.id), this.#names.get(image.id)];
    if (earlier !== undefined && (names === undefined || earlier.tags.includes(name))) return;
    this.#names.set(image.id, [...new Set(names).add(name)]);
    this.#changed();
  }

  /** Gives up an image that somebody else pulls, loads or tags, even under weft's name for it. */
  async observe({ action, id }: Pick<EngineEvent, 'action' | 'id'>): Promise<void> {
    if (action === 'tag' || action === 'load') this.#forget(id);
    if (action !== 'pull' || this.#endWait(listedName(id)) || this.isEmpty) return;
    const image = await this.#deps.client.image(id);
    if (image !== undefined) this.#forget(image.id);
  }

  /** Stops waiting for events, because the connection to the engine is lost. */
  disconnected(): void {
    this.#awaited = [];
  }

  /** Lists weft's images, oldest first. */
  async own(): Promise<EngineImage[]> {
    const images = await this.#list();
    return [...this.#names.keys()]
      .flatMap((id) => images.get(id) ?? [])
      .filter((image) => this.#isOwn(image));
  }

  /**
   * Removes an image, unless it has become needed or the user's. Returns true if it did.
   *
   * @throws {EngineRefusal} if a container or another image depends on it
   */
  remove(id: string, isNeeded: (image: EngineImage) => boolean): Promise<boolean> {
    const { client } = this.#deps;
    return this.#removals.run(async () => {
      const image = await client.image(id);
      if (image === undefined || !this.#isOwn(image) || isNeeded(image)) return false;
      // Without force, the engine takes an ID only for an image with one tag in one repository.
      const repository = repositoryOf(image.tags[0] ?? image.digests[0] ?? '');
      const elsewhere = image.digests.filter((digest) => repositoryOf(digest) !== repository);
      for (const name of [...image.tags.slice(1), ...elsewhere, id]) await client.removeImage(name);
      this.#forget(id);
      return true;
    });
  }

  /** Returns the engine's images by ID, and forgets those that are gone. */
  async #list(): Promise<ReadonlyMap<string, EngineImage>> {
    const known = [...this.#names];
    const images = new Map((await this.#deps.client.images()).map((one) => [one.id, one]));
    for (const [id, names] of known) {
      // The list is no evidence about an image that a pull has changed meanwhile.
      if (this.#names.get(id) === names && !images.has(id)) this.#forget(id);
    }
    return images;
  }

  /** Detects by its names that a user has tagged or loaded an image while no agent ran. */
  #isOwn({ id, tags, digests }: EngineImage): boolean {
    const names = this.#names.get(id);
    // Only a pull leaves a digest.
    if (names === undefined || (tags.length > 0 && digests.length === 0)) return false;
    const repositories = names.map(repositoryOf);
    return (
      tags.every((tag) => names.includes(tag)) &&
      digests.every((digest) => repositories.includes(repositoryOf(digest)))
    );
  }

  /** Returns false if weft awaits no pull of that name. */
  #endWait(name: string): boolean {
    const index = this.#awaited.indexOf(name);
    if (index >= 0) this.#awaited.splice(index, 1);
    return index >= 0;
  }

  #forget(id: string): void {
    if (this.#names.delete(id)) this.#changed();
  }

  #changed(): void {
    this.#isSaved = false;
    this.#saving.wake();
  }

  async #save(): Promise<void> {
    if (this.#isSaved) return;
    this.#isSaved = true;
    const images = [...this.#names].map(([id, names]) => ({ id, names: [...names] }));
    await this.#file.write({ images }).catch((error: unknown) => {
      this.#isSaved = false;
      throw error;
    });
  }
}

function repositoryOf(reference: string): string | undefined {
  return imageName(reference)?.name;
}
