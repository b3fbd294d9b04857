import type { Log } from '../core/capabilities.ts';
import type { ImageName, RunClient } from '../io/docker/run-client.ts';
import { EngineError } from '../io/engine.ts';
import type { ContainerAssignment } from '../protocol/session-protocol.ts';
import type { ReadContent } from './task-confinement.ts';

/** Image id, with or without `sha256:`. It names no repository, so it cannot be pulled. */
const IMAGE_ID = /^(?:sha256:)?[0-9a-f]{64}$/;

export interface DockerImagesDeps {
  readonly client: Pick<RunClient, 'pull' | 'hasImage'>;
  readonly content: ReadContent;
  readonly log: Log;
}

/** Pulls the container images of tasks into the Docker Engine. */
export class DockerImages {
  readonly #deps: DockerImagesDeps;
  /** Pulls in progress, by image and credentials. BOUNDED by the tasks on this node. */
  readonly #pulls = new Map<string, Promise<void>>();

  constructor(deps: DockerImagesDeps) {
    this.#deps = deps;
  }

  /**
   * Pulls a task's image. A tag is always pulled, because it may point to a new image. A digest is
   * pulled only if the image is missing.
   *
   * After a failed pull the task uses the local image (moby
   * `daemon/cluster/executor/container/controller.go`, Prepare). Without a local image, the engine
   * refuses to create the container.
   *
   * Tasks with the same image and credentials share one pull. The pull continues even if no task
   * waits for it.
   *
   * @throws {EngineError} if the engine is unreachable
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

/** Appends `:latest` if there is no tag or digest (distribution `reference`: TagNameOnly). */
export function qualifiedImage(reference: string): string {
  const { name, tag } = imageName(reference) ?? {};
  if (name === undefined || reference !== name) return reference;
  return `${name}:${tag}`;
}

/** Splits a reference into repository and digest, or else tag. Undefined for an image id. */
export function imageName(reference: string): ImageName | undefined {
  if (IMAGE_ID.test(reference)) return undefined;
  const [tagged = '', digest] = reference.split('@', 2);
  // A colon before the last slash introduces the registry's port, not a tag.
  const at = tagged.lastIndexOf(':');
  const hasTag = at > tagged.lastIndexOf('/');
  const name = hasTag ? tagged.slice(0, at) : tagged;
  return { name, tag: digest ?? (hasTag ? tagged.slice(at + 1) : 'latest') };
}

/** Checks for an id or a digest. Such an image is immutable, so a local copy needs no pull. */
export function isFixedImage(reference: string): boolean {
  return IMAGE_ID.test(reference) || reference.includes('@');
}
