import type Docker from 'dockerode';
import * as z from 'zod';
import { abortable } from '../../core/abortable.ts';
import { SECRET_IMAGE_LABEL } from '../../core/masking.ts';
import type { ImageName } from '../../protocol/docker/image-names.ts';
import type { VolumeDriver } from '../../protocol/docker/named-volumes.ts';
import { TIMER_MS_MAX } from '../system.ts';
import { isApiVersion } from './api-version.ts';
import { EngineRefusal, ignoreStatus, readLines, toEngineError } from './dockerode.ts';
import type { EngineClient } from './engine-client.ts';
import {
  type ContainerRequest,
  type EndpointRequest,
  type RunState,
  runStateSchema,
} from './run-objects.ts';

/** Timeout for quick Docker Engine requests, such as creating, inspecting or listing containers. */
const RESPONSE_TIMEOUT_MS = 30_000;
/** Timeout for starting a container or creating a volume, which waits for drivers. */
const START_TIMEOUT_MS = 120_000;
/** Timeout for killing or removing a container. A stop gets it on top of its grace period. */
const KILL_TIMEOUT_MS = 60_000;
/** Maximum length of one progress line of an image pull. */
const PROGRESS_CHARS_MAX = 1_048_576;

/** First API version that accepts several networks in `POST /containers/create`. */
const ALL_NETWORKS_API_VERSION = '1.44';

export interface ListedRun {
  readonly id: string;
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  /** True if the container has processes, even paused ones. */
  readonly isUp: boolean;
  /** Names of the volumes, and paths of the host, that the container may write to. */
  readonly writable: readonly string[];
}

/** Options for reading a container's log, as in `docker logs --follow --tail`. */
export interface LogQuery {
  readonly follow: boolean;
  /** Number of most recent lines to read from the container's log. The default is all lines. */
  readonly tail?: number;
}

export interface VolumeRequest {
  readonly Name: string;
  readonly Driver?: string;
  readonly DriverOpts?: Readonly<Record<string, string>>;
  readonly Labels?: Readonly<Record<string, string>>;
}

export interface EngineVolume {
  readonly driver: VolumeDriver;
  readonly labels: Readonly<Record<string, string>>;
  /** Directory of the data, as the engine sees it. */
  readonly mountpoint: string;
}

export interface EngineImage {
  readonly id: string;
  /** Names of the form `repository:tag`. */
  readonly tags: readonly string[];
  /** Names of the form `repository@digest`. */
  readonly digests: readonly string[];
}

/** Report of a pull about one layer, or about the whole image. */
export interface PullProgress {
  readonly id: string;
  readonly status: string;
  /** Amount of the step that is done, usually in bytes. */
  readonly current: number;
}

export interface PullOptions {
  /** Ends the pull, which then throws the signal's reason. A pull has no other timeout. */
  readonly signal: AbortSignal;
  readonly onProgress: (progress: PullProgress) => void;
}

/** Engines before API 1.43 list a placeholder for an image without a name. */
const namesSchema = z
  .array(z.string())
  .nullish()
  .transform((names) => (names ?? []).filter((name) => !name.startsWith('<none>')));
const engineImageSchema = z
  .object({ Id: z.string(), RepoTags: namesSchema, RepoDigests: namesSchema })
  .transform(({ Id, RepoTags, RepoDigests }) => ({ id: Id, tags: RepoTags, digests: RepoDigests }));
const logConfigSchema = z.object({
  Type: z.string(),
  Config: z.record(z.string(), z.string()).nullish(),
});
const listSchema = z.array(
  z.object({
    Id: z.string(),
    Names: z.array(z.string()).nullish(),
    State: z.string(),
    Labels: z.record(z.string(), z.string()).nullish(),
    Mounts: z
      .array(
        z.object({ Name: z.string().nullish(), Source: z.string().nullish(), RW: z.boolean() }),
      )
      .nullish(),
  }),
);
/** Progress line of an image pull. The API deprecates `error` in favor of `errorDetail`. */
const progressSchema = z.object({
  id: z.string().default(''),
  status: z.string().default(''),
  progressDetail: z.object({ current: z.number().nullish() }).nullish(),
  error: z.string().nullish(),
  errorDetail: z.object({ message: z.string().nullish() }).nullish(),
});

/**
 * Docker Engine client for the task containers that the agent runs. Methods throw
 * {@link EngineError} if the engine is missing or too slow, and {@link EngineRefusal} for an error
 * response. A call that timed out may still have taken effect, so check the container's state
 * before a retry.
 */
export class RunClient {
  readonly #client: Pick<EngineClient, 'docker' | 'apiVersion' | 'socketPath'>;

  constructor(client: Pick<EngineClient, 'docker' | 'apiVersion' | 'socketPath'>) {
    this.#client = client;
  }

  get socketPath(): string | undefined {
    return this.#client.socketPath;
  }

  /** Checks whether a container can be created on several networks, each with its own MAC. */
  async takesAllNetworks(): Promise<boolean> {
    return isApiVersion(await this.#client.apiVersion(), ALL_NETWORKS_API_VERSION);
  }

  /** Creates a container and returns its ID. */
  async create(name: string, request: ContainerRequest): Promise<string> {
    return await this.#call(RESPONSE_TIMEOUT_MS, async (docker, abortSignal) => {
      const { id } = await docker.createContainer(callOptions(abortSignal, request, { name }));
      return id;
    });
  }

  /** Connects a container to another network before the container starts. */
  async connect(containerId: string, network: string, endpoint?: EndpointRequest): Promise<void> {
    const request = { Container: containerId, EndpointConfig: endpoint };
    await this.#call(RESPONSE_TIMEOUT_MS, (docker, abortSignal) =>
      docker.getNetwork(network).connect(callOptions(abortSignal, request)),
    );
  }

  /** Starts a container. Does nothing if the container is already running. */
  async start(id: string): Promise<void> {
    await this.#call(START_TIMEOUT_MS, (docker, abortSignal) =>
      docker.getContainer(id).start(callOptions(abortSignal)),
    ).catch(ignoreStatus(304));
  }

  /** Inspects a container. Returns undefined if the container does not exist. */
  async inspect(nameOrId: string): Promise<RunState | undefined> {
    const found = await this.#call(RESPONSE_TIMEOUT_MS, (docker, abortSignal) =>
      docker.getContainer(nameOrId).inspect(callOptions(abortSignal)),
    ).catch(ignoreStatus(404));
    return found === undefined ? undefined : runStateSchema.parse(found);
  }

  /**
   * Sends the stop signal, and SIGKILL after `graceS` whole seconds. Resolves when the container
   * has stopped or does not exist.
   */
  async stop(id: string, graceS: number): Promise<void> {
    const timeoutMs = Math.min(graceS * 1_000 + KILL_TIMEOUT_MS, TIMER_MS_MAX);
    await this.#call(timeoutMs, (docker, abortSignal) =>
      docker.getContainer(id).stop(callOptions(abortSignal, {}, { t: graceS })),
    ).catch(ignoreStatus(304, 404));
  }

  /** Sends SIGKILL to a container. Does nothing if the container is stopped or does not exist. */
  async kill(id: string): Promise<void> {
    await this.#call(KILL_TIMEOUT_MS, (docker, abortSignal) =>
      docker.getContainer(id).kill(callOptions(abortSignal, {}, { signal: 'KILL' })),
    ).catch(ignoreStatus(404, 409));
  }

  /** Kills and removes a container, by default with its anonymous volumes, unless it is gone or going. */
  async remove(id: string, { keepsVolumes = false } = {}): Promise<void> {
    await this.#call(KILL_TIMEOUT_MS, (docker, abortSignal) =>
      docker
        .getContainer(id)
        .remove(callOptions(abortSignal, {}, { force: true, v: !keepsVolumes })),
    ).catch(ignoreStatus(404, 409));
  }

  /** Lists the containers that have a label of that name, in any state. */
  async list(label: string): Promise<readonly ListedRun[]> {
    const query = { all: true, filters: JSON.stringify({ label: [label] }) };
    const list = await this.#call(RESPONSE_TIMEOUT_MS, (docker, abortSignal) =>
      docker.listContainers(callOptions(abortSignal, {}, query)),
    );
    return listSchema.parse(list).map(({ Id, Names, State, Labels, Mounts }) => ({
      id: Id,
      name: Names?.find((name) => name.lastIndexOf('/') === 0)?.slice(1) ?? Id,
      labels: Labels ?? {},
      isUp: ['running', 'paused', 'restarting'].includes(State),
      writable: (Mounts ?? []).flatMap(({ Name, Source, RW }) => (RW && (Name || Source)) || []),
    }));
  }

  /** Checks whether containers outlive the engine. */
  async hasLiveRestore(): Promise<boolean> {
    const info = await this.#call(RESPONSE_TIMEOUT_MS, (docker) => docker.info());
    return info.LiveRestoreEnabled === true;
  }

  /**
   * Returns the start time of an engine without live restore, or 0 if it is unknown. The API has no
   * such field, but each start creates the default bridge network anew.
   */
  async startedAtMs(): Promise<number> {
    const bridge = await this.#call(RESPONSE_TIMEOUT_MS, (docker) =>
      docker.getNetwork('bridge').inspect(),
    ).catch(ignoreStatus(404));
    return Date.parse(bridge?.Created ?? '') || 0;
  }

  /** Creates a volume. An existing volume stays unchanged. */
  async createVolume(request: VolumeRequest): Promise<void> {
    await this.#call(START_TIMEOUT_MS, (docker, abortSignal) =>
      docker.createVolume(callOptions(abortSignal, request)),
    );
  }

  /** Inspects a volume. Returns undefined if the volume does not exist. */
  async volume(name: string): Promise<EngineVolume | undefined> {
    const found = await this.#call(START_TIMEOUT_MS, (docker, abortSignal) =>
      docker.getVolume(name).inspect(callOptions(abortSignal)),
    ).catch(ignoreStatus(404));
    if (found === undefined) return undefined;
    const driver = { Name: found.Driver, Options: found.Options ?? {} };
    return { driver, labels: found.Labels ?? {}, mountpoint: found.Mountpoint };
  }

  /** Removes a volume, unless it is gone or a container has it. */
  async removeVolume(name: string): Promise<void> {
    await this.#call(KILL_TIMEOUT_MS, (docker, abortSignal) =>
      docker.getVolume(name).remove(callOptions(abortSignal)),
    ).catch(ignoreStatus(404, 409));
  }

  async hasImage(reference: string): Promise<boolean> {
    const found = await this.#call(RESPONSE_TIMEOUT_MS, (docker, abortSignal) =>
      docker.getImage(reference).inspect(callOptions(abortSignal)),
    ).catch(ignoreStatus(404));
    return found !== undefined;
  }

  /** Returns undefined if the image does not exist. */
  async image(reference: string): Promise<EngineImage | undefined> {
    const found = await this.#call(RESPONSE_TIMEOUT_MS, (docker, abortSignal) =>
      docker.getImage(reference).inspect(callOptions(abortSignal)),
    ).catch(ignoreStatus(404));
    return found && engineImageSchema.parse(found);
  }

  async images(): Promise<readonly EngineImage[]> {
    const list = await this.#call(RESPONSE_TIMEOUT_MS, (docker, abortSignal) =>
      docker.listImages(callOptions(abortSignal, {}, { all: true })),
    );
    return z.array(engineImageSchema).parse(list);
  }

  /** Returns the images of all containers, in any state. */
  async usedImageIds(): Promise<ReadonlySet<string>> {
    const list = await this.#call(RESPONSE_TIMEOUT_MS, (docker, abortSignal) =>
      docker.listContainers(callOptions(abortSignal, {}, { all: true })),
    );
    return new Set(list.map(({ ImageID }) => ImageID));
  }

  /** Removes an image or one of its names, without force, and without the image's parents. */
  async removeImage(reference: string): Promise<void> {
    await this.#call(KILL_TIMEOUT_MS, (docker, abortSignal) =>
      docker.getImage(reference).remove(callOptions(abortSignal, {}, { noprune: true })),
    ).catch(ignoreStatus(404));
  }

  /** `auth` is the `X-Registry-Auth` header. A refusal throws the registry's message. */
  async pull(
    { name, tag }: ImageName,
    auth: string | undefined,
    { signal, onProgress }: PullOptions,
  ): Promise<void> {
    try {
      const docker = await this.#client.docker();
      const authconfig = auth === undefined ? {} : { authconfig: { base64: auth } };
      const stream = await docker.createImage({
        ...callOptions(signal, {}, { fromImage: name, tag }),
        ...authconfig,
      });
      for await (const line of readLines(stream, PROGRESS_CHARS_MAX, 'a line')) {
        const { error, errorDetail, progressDetail, ...step } = progressSchema.parse(
          JSON.parse(line),
        );
        if (error != null || errorDetail != null) {
          throw new EngineRefusal(500, errorDetail?.message || error || 'the pull failed');
        }
        onProgress({ ...step, current: progressDetail?.current ?? 0 });
      }
    } catch (error) {
      signal.throwIfAborted();
      throw toEngineError(error, RESPONSE_TIMEOUT_MS);
    }
  }

  /**
   * Returns the engine's `log-driver` and `log-opts`. The API shows the options only in a container,
   * so this creates one with the given name and a local image, and removes it without a start.
   */
  async defaultLogging(name: string, image: string): Promise<z.output<typeof logConfigSchema>> {
    const Labels = { [SECRET_IMAGE_LABEL]: 'true' }; // The image is a task's.
    const request = {
      Image: image,
      Entrypoint: ['true'],
      Labels,
      HostConfig: { NetworkMode: 'none' },
    };
    await this.remove(name); // An interrupted call may have left it.
    const { HostConfig } = await this.#call(RESPONSE_TIMEOUT_MS, async (docker, abortSignal) => {
      const container = await docker.createContainer(callOptions(abortSignal, request, { name }));
      return await container.inspect(callOptions(abortSignal));
    });
    await this.remove(name);
    return logConfigSchema.parse(HostConfig.LogConfig);
  }

  /** Streams a log with timestamps, in the engine's format (Docker `ContainerLogs`). */
  async logs(
    id: string,
    { follow, tail }: LogQuery,
    signal: AbortSignal,
  ): Promise<AsyncIterable<Uint8Array>> {
    const query = {
      follow,
      stdout: true,
      stderr: true,
      timestamps: true,
      tail: tail === undefined ? 'all' : String(tail),
    };
    try {
      const docker = await this.#client.docker();
      // With `follow`, dockerode streams the log. Buffering it could take gigabytes.
      const options = { ...callOptions(signal, {}, query), follow: true as const };
      return toBytes(await docker.getContainer(id).logs(options), signal);
    } catch (error) {
      signal.throwIfAborted();
      throw toEngineError(error, RESPONSE_TIMEOUT_MS);
    }
  }

  async #call<Result>(
    timeoutMs: number,
    call: (docker: Docker, abortSignal: AbortSignal) => Promise<Result>,
  ): Promise<Result> {
    const signal = AbortSignal.timeout(timeoutMs);
    try {
      const docker = await this.#client.docker();
      // Enforce the timeout here, because some dockerode methods ignore the abort signal.
      return await abortable(call(docker, signal), signal);
    } catch (error) {
      throw toEngineError(error, timeoutMs);
    }
  }
}

/** Without `_body` and `_query`, dockerode would serialize the abort signal into the request. */
function callOptions(abortSignal: AbortSignal, _body: object = {}, _query: object = {}): object {
  return { abortSignal, _body, _query };
}

async function* toBytes(
  stream: NodeJS.ReadableStream,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  try {
    for await (const chunk of stream) yield typeof chunk === 'string' ? Buffer.from(chunk) : chunk;
  } catch (error) {
    if (!signal.aborted) throw toEngineError(error, RESPONSE_TIMEOUT_MS);
  }
}
