import type { Log } from '../core/capabilities.ts';
import type { RunClient } from '../io/docker/run-client.ts';
import { EngineError } from '../io/engine.ts';
import type { ContainerAssignment } from '../manager/protocol/session-protocol.ts';
import { imageName, isFixedImage } from './docker-image.ts';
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
