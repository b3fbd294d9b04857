import type { Log } from '../core/capabilities.ts';
import type { ImageName, RunClient } from '../io/docker/run-client.ts';
import { EngineError } from '../io/engine.ts';
import type { ContainerAssignment } from '../manager/protocol/session-protocol.ts';
import type { ReadContent } from './task-confinement.ts';

/** What {@link DockerImages} works with. */
export interface DockerImagesDeps {
  readonly client: Pick<RunClient, 'pull' | 'hasImage'>;
  readonly content: ReadContent;
  readonly log: Log;
}

/** Gets the engine the images of tasks. */
export class DockerImages {
  readonly #deps: DockerImagesDeps;
  /** Those under way, by image and credentials. BOUNDED by the tasks of this node. */
  readonly #pulls = new Map<string, Promise<void>>();

  constructor(deps: DockerImagesDeps) {
    this.#deps = deps;
  }

  /**
   * Pulls an image, as its name may stand for another one than before; what no registry can change is
   * pulled if it is not there. If it cannot be pulled, the one that is there has to do (moby
   * `daemon/cluster/executor/container/controller.go`, Prepare): if there is none the engine will say so.
   * Tasks of one image wait for one pull, which goes on if nobody waits for it any more.
   *
   * @throws {EngineError} if the engine went away
   */
  async fetch({ image, registryAuthId }: ContainerAssignment): Promise<void> {
    const name = imageName(image);
    if (name === undefined) return;
    const { client, log } = this.#deps;
    if (isFixedImage(image) && (await client.hasImage(image))) return;
    const auth = this.#auth(registryAuthId);
    const key = JSON.stringify([image, registryAuthId]);
    let pull = this.#pulls.get(key);
    if (pull === undefined) {
      pull = client.pull(name, auth).finally(() => this.#pulls.delete(key));
      this.#pulls.set(key, pull);
    }
    try {
      await pull;
    } catch (error) {
      if (error instanceof EngineError) throw error;
      log.warn({ image, error: String(error) }, 'pulling image failed');
    }
  }

  #auth(contentId: string | undefined): string | undefined {
    if (contentId === undefined) return undefined;
    const data = this.#deps.content(contentId);
    return data === undefined ? undefined : Buffer.from(data).toString('utf8');
  }
}

/** An image's id, with or without the algorithm: it names no repository to pull from. */
const IMAGE_ID = /^(?:sha256:)?[0-9a-f]{64}$/;

/** An image's name with `:latest` if it has neither tag nor digest (distribution `reference`: TagNameOnly). */
export function qualifiedImage(reference: string): string {
  const { name, tag } = imageName(reference) ?? {};
  if (name === undefined || reference !== name) return reference;
  return `${name}:${tag}`;
}

/** What to pull; undefined for an id. With a digest the tag says nothing. */
export function imageName(reference: string): ImageName | undefined {
  if (IMAGE_ID.test(reference)) return undefined;
  const [tagged = '', digest] = reference.split('@', 2);
  // A colon before the last slash is that of a registry's port.
  const at = tagged.lastIndexOf(':');
  const hasTag = at > tagged.lastIndexOf('/');
  const name = hasTag ? tagged.slice(0, at) : tagged;
  return { name, tag: digest ?? (hasTag ? tagged.slice(at + 1) : 'latest') };
}

/** Whether an image of this name can never be another one than it was: what is there need not be pulled. */
export function isFixedImage(reference: string): boolean {
  return IMAGE_ID.test(reference) || reference.includes('@');
}
