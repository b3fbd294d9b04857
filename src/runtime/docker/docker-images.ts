import { errorText } from '../../core/coded-error.ts';
import type { Scope } from '../../core/scope.ts';
import { EngineError } from '../../io/docker/engine.ts';
import type { PullProgress, RunClient } from '../../io/docker/run-client.ts';
import { type ImageName, imageName, isFixedImage } from '../../protocol/docker/image-names.ts';
import type { ContainerAssignment } from '../../protocol/session-protocol.ts';
import type { ReadContent } from '../task-confinement.ts';
import { RuntimeError } from '../task-runtime.ts';
import { ImagePull, type PullWait } from './image-pull.ts';
import type { PulledImages } from './pulled-images.ts';

export interface DockerImagesDeps {
  readonly scope: Scope;
  readonly client: Pick<RunClient, 'pull' | 'hasImage'>;
  readonly pulled: Pick<PulledImages, 'record' | 'idle'>;
  readonly content: ReadContent;
}

interface SharedPull {
  /** Image and credentials. */
  readonly key: string;
  readonly repository: string;
  readonly pull: ImagePull;
  readonly done: Promise<void>;
}

/** Pulls the container images of tasks into the Docker Engine. */
export class DockerImages {
  readonly #deps: DockerImagesDeps;
  /** Pulls in progress. BOUNDED by the tasks that start within the deadline of a pull. */
  readonly #pulls = new Set<SharedPull>();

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
   * may answer a new one. A pull continues after its tasks have taken the local image.
   *
   * @throws {RuntimeError} if the pull fails, and the engine lacks the image
   * @throws {EngineError} if the engine is unreachable
   * @throws the reason of the wait's signal, if that aborts during the pull
   */
  async fetch({ image, registryAuthId }: ContainerAssignment, wait: PullWait): Promise<void> {
    const name = imageName(image);
    if (name === undefined) return;
    const { client, pulled } = this.#deps;
    const reference = qualifiedImage(image);
    await pulled.idle;
    if (isFixedImage(image) && (await client.hasImage(reference))) return;
    wait.signal.throwIfAborted();
    const shared = this.#join(reference, name, registryAuthId);
    await shared.pull.attend(wait, this.#untilUsable(reference, shared, wait));
  }

  async #untilUsable(image: string, { pull, done }: SharedPull, wait: PullWait): Promise<void> {
    const { client, scope } = this.#deps;
    try {
      if (!(await Promise.race([done, pull.watch.stalled])) || wait.signal.aborted) return;
      if (!(await client.hasImage(image))) return await done;
      scope.log.warn({ image }, 'the pull makes no progress, using the local image');
    } catch (error) {
      if (error instanceof EngineError || wait.signal.aborted) throw error;
      if (scope.isClosed) throw agentStops(error);
      scope.log.warn({ image, error: String(error) }, 'pulling image failed');
      if (await client.hasImage(image)) return;
      const reason = `No such image: ${image} (the pull failed: ${errorText(error)})`;
      throw new RuntimeError({ code: 'ENGINE_REFUSED', reason }, { cause: error });
    }
  }

  #join(reference: string, name: ImageName, authId: string | undefined): SharedPull {
    // The engine downloads a layer once for all pulls, so a new one would wait on the dead connection.
    for (const { repository, pull } of this.#pulls) {
      if (repository === name.name) pull.restartIfStuck();
    }
    const key = JSON.stringify([reference, authId]);
    const found = [...this.#pulls].find((one) => one.key === key && one.pull.isAlive);
    if (found !== undefined) return found;
    const { client, scope, pulled } = this.#deps;
    const auth = this.#auth(authId);
    const pull = new ImagePull(scope);
    const onProgress = (progress: PullProgress): void => {
      if (!pull.watch.take(progress) || progress.phase !== 'downloading') return;
      for (const other of this.#pulls) other.pull.watch.queueMoved();
    };
    const request = (signal: AbortSignal) => client.pull(name, auth, { signal, onProgress });
    const done = pulled
      .record(reference, () => pull.run(request))
      .finally(() => {
        this.#pulls.delete(shared);
        return pull.close();
      });
    const shared: SharedPull = { key, repository: name.name, pull, done };
    this.#pulls.add(shared);
    return shared;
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
