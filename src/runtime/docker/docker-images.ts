import { errorText } from '../../core/coded-error.ts';
import type { Scope } from '../../core/scope.ts';
import { EngineError } from '../../io/docker/engine.ts';
import type { PullProgress, RunClient } from '../../io/docker/run-client.ts';
import { type ImageName, imageName, isFixedImage } from '../../protocol/docker/image-names.ts';
import type { ContainerAssignment } from '../../protocol/session-protocol.ts';
import type { ReadContent } from '../task-confinement.ts';
import { RuntimeError } from '../task-runtime.ts';
import { PullWatch } from './pull-watch.ts';
import type { PulledImages } from './pulled-images.ts';

export interface DockerImagesDeps {
  readonly scope: Scope;
  readonly client: Pick<RunClient, 'pull' | 'hasImage'>;
  readonly pulled: Pick<PulledImages, 'record' | 'idle'>;
  readonly content: ReadContent;
}

interface Pull {
  /** Image and credentials. */
  readonly key: string;
  readonly watch: PullWatch;
  readonly done: Promise<void>;
}

/** Pulls the container images of tasks into the Docker Engine. */
export class DockerImages {
  readonly #deps: DockerImagesDeps;
  /** Pulls in progress. BOUNDED by the tasks that start within the deadline of a pull. */
  readonly #pulls = new Set<Pull>();

  constructor(deps: DockerImagesDeps) {
    this.#deps = deps;
  }

  /**
   * Pulls a task's image. A tag is always pulled, because it may point to a new image. A digest is
   * pulled only if the image is missing.
   *
   * The task uses the local image if the pull fails (moby
   * `daemon/cluster/executor/container/controller.go`, Prepare), or as soon as it stalls.
   *
   * Tasks with the same image and credentials share one pull, unless it has stalled: the registry
   * may answer a new one. A pull continues even if no task waits for it.
   *
   * @throws {RuntimeError} if the pull fails, and the engine lacks the image
   * @throws {EngineError} if the engine is unreachable
   */
  async fetch({ image, registryAuthId }: ContainerAssignment): Promise<void> {
    const name = imageName(image);
    if (name === undefined) return;
    const { client, scope, pulled } = this.#deps;
    const reference = qualifiedImage(image);
    await pulled.idle;
    if (isFixedImage(image) && (await client.hasImage(reference))) return;
    const { done, watch } = this.#pull(reference, name, registryAuthId);
    try {
      if (!(await Promise.race([done, watch.stalled]))) return;
      if (!(await client.hasImage(reference))) return await done;
      scope.log.warn({ image }, 'the pull makes no progress, using the local image');
    } catch (error) {
      if (error instanceof EngineError) throw error;
      if (scope.isClosed) throw agentStops(error);
      scope.log.warn({ image, error: String(error) }, 'pulling image failed');
      if (await client.hasImage(reference)) return;
      const reason = `No such image: ${reference} (the pull failed: ${errorText(error)})`;
      throw new RuntimeError({ code: 'ENGINE_REFUSED', reason }, { cause: error });
    }
  }

  #pull(reference: string, name: ImageName, authId: string | undefined): Pull {
    const key = JSON.stringify([reference, authId]);
    const shared = [...this.#pulls].find((one) => one.key === key && !one.watch.hasStalled);
    if (shared !== undefined) return shared;
    const { client, scope, pulled } = this.#deps;
    const auth = this.#auth(authId);
    const watch = new PullWatch(scope);
    const onProgress = (progress: PullProgress): void => {
      if (!watch.take(progress) || progress.phase !== 'downloading') return;
      for (const other of this.#pulls) other.watch.queueMoved();
    };
    const done = pulled
      .record(reference, () => client.pull(name, auth, { signal: watch.start(), onProgress }))
      .finally(() => {
        this.#pulls.delete(pull);
        return watch.close();
      });
    const pull: Pull = { key, watch, done };
    this.#pulls.add(pull);
    return pull;
  }

  #auth(contentId: string | undefined): string | undefined {
    if (contentId === undefined) return undefined;
    const data = this.#deps.content(contentId);
    return data === undefined ? undefined : Buffer.from(data).toString('utf8');
  }
}

function agentStops(cause: unknown): EngineError {
  return new EngineError({ code: 'ENGINE_AWAY' }, 'the agent stops', { cause });
}

/** Appends `:latest` if there is no tag or digest (distribution `reference`: TagNameOnly). */
export function qualifiedImage(reference: string): string {
  const { name, tag } = imageName(reference) ?? {};
  if (name === undefined || reference !== name) return reference;
  return `${name}:${tag}`;
}
