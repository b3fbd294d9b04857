import type { Duplex } from 'node:stream';
import type Docker from 'dockerode';
import * as z from 'zod';
import { SECRET_IMAGE_LABEL } from '../../core/masking.ts';
import type { ImageName } from '../../protocol/docker/image-names.ts';
import type { VolumeDriver } from '../../protocol/docker/named-volumes.ts';
import { TIMER_MS_MAX } from '../system.ts';
import { isApiVersion } from './api-version.ts';
import type { ExecServer } from './docker-exec.ts';
import { dial, EngineRefusal, ignoreStatus, readLines } from './dockerode.ts';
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
/** Timeout for a request about a command, whose start waits for the runtime. */
const EXEC_TIMEOUT_MS = 60_000;
/** Maximum length of one progress line of an image pull. */
const PROGRESS_CHARS_MAX = 1_048_576;

/** First API version that accepts several networks in `POST /containers/create`. */
const ALL_NETWORKS_API_VERSION = '1.44';
/** First API version (Docker 23) that follows a log through a rotation without repeats. */
const EXACT_FOLLOW_API_VERSION = '1.42';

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
  /** Meaning of `status`. A `queued` layer waits for one of the engine's few download slots. */
  readonly phase: 'queued' | 'downloading' | 'retrying' | 'complete' | 'other';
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
  readonly #client: EngineClient;

  constructor(client: EngineClient) {
    this.#client = client;
  }

  /** Checks whether a container can be created on several networks, each with its own MAC. */
  async takesAllNetworks(): Promise<boolean> {
    return isApiVersion(await this.#client.apiVersion(), ALL_NETWORKS_API_VERSION);
  }

  /** Checks whether a followed log can repeat entries after a rotation. */
  async replaysLogs(): Promise<boolean> {
    return !isApiVersion(await this.#client.apiVersion(), EXACT_FOLLOW_API_VERSION);
  }

  /** Creates a container and returns its ID. */
  async create(name: string, request: ContainerRequest): Promise<string> {
    const { id } = await this.#call((docker) => docker.createContainer(parts(request, { name })));
    return id;
  }

  /** Connects a container to another network before the container starts. */
  async connect(containerId: string, network: string, endpoint?: EndpointRequest): Promise<void> {
    const request = { Container: containerId, EndpointConfig: endpoint };
    await this.#call((docker) => docker.getNetwork(network).connect(parts(request)));
  }

  /** Starts a container. Does nothing if the container is already running. */
  async start(id: string): Promise<void> {
    await this.#call((docker) => docker.getContainer(id).start(), START_TIMEOUT_MS).catch(
      ignoreStatus(304),
    );
  }

  /** Inspects a container. Returns undefined if the container does not exist. */
  async inspect(nameOrId: string): Promise<RunState | undefined> {
    const found = await this.#call((docker) => docker.getContainer(nameOrId).inspect()).catch(
      ignoreStatus(404),
    );
    return found === undefined ? undefined : runStateSchema.parse(found);
  }

  /**
   * Sends the stop signal, and SIGKILL after `graceS` whole seconds. Resolves when the container
   * has stopped or does not exist.
   */
  async stop(id: string, graceS: number): Promise<void> {
    const timeoutMs = Math.min(graceS * 1_000 + KILL_TIMEOUT_MS, TIMER_MS_MAX);
    await this.#call(
      (docker) => docker.getContainer(id).stop(parts({}, { t: graceS })),
      timeoutMs,
    ).catch(ignoreStatus(304, 404));
  }

  /** Sends SIGKILL to a container. Does nothing if the container is stopped or does not exist. */
  async kill(id: string): Promise<void> {
    await this.#call(
      (docker) => docker.getContainer(id).kill(parts({}, { signal: 'KILL' })),
      KILL_TIMEOUT_MS,
    ).catch(ignoreStatus(404, 409));
  }

  /** Kills and removes a container, by default with its anonymous volumes, unless it is gone or going. */
  async remove(id: string, { keepsVolumes = false } = {}): Promise<void> {
    await this.#call(
      (docker) => docker.getContainer(id).remove({ force: true, v: !keepsVolumes }),
      KILL_TIMEOUT_MS,
    ).catch(ignoreStatus(404, 409));
  }

  /** Lists the containers that have a label of that name, in any state. */
  async list(label: string): Promise<readonly ListedRun[]> {
    const query = { all: true, filters: JSON.stringify({ label: [label] }) };
    const list = await this.#call((docker) => docker.listContainers(query));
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
    const info = await this.#call((docker) => docker.info());
    return info.LiveRestoreEnabled === true;
  }

  /**
   * Returns the start time of an engine without live restore, or 0 if it is unknown. The API has no
   * such field, but each start creates the default bridge network anew.
   */
  async startedAtMs(): Promise<number> {
    const bridge = await this.#call((docker) => docker.getNetwork('bridge').inspect()).catch(
      ignoreStatus(404),
    );
    return Date.parse(bridge?.Created ?? '') || 0;
  }

  /** Creates a volume. An existing volume stays unchanged. */
  async createVolume(request: VolumeRequest): Promise<void> {
    await this.#call((docker) => docker.createVolume(parts(request)), START_TIMEOUT_MS);
  }

  /** Inspects a volume. Returns undefined if the volume does not exist. */
  async volume(name: string): Promise<EngineVolume | undefined> {
    const found = await this.#call(
      (docker) => docker.getVolume(name).inspect(),
      START_TIMEOUT_MS,
    ).catch(ignoreStatus(404));
    if (found === undefined) return undefined;
    const driver = { Name: found.Driver, Options: found.Options ?? {} };
    return { driver, labels: found.Labels ?? {}, mountpoint: found.Mountpoint };
  }

  /** Removes a volume, unless it is gone or a container has it. */
  async removeVolume(name: string): Promise<void> {
    await this.#call((docker) => docker.getVolume(name).remove(), KILL_TIMEOUT_MS).catch(
      ignoreStatus(404, 409),
    );
  }

  async hasImage(reference: string): Promise<boolean> {
    return (await this.image(reference)) !== undefined;
  }

  /** Returns undefined if the image does not exist. */
  async image(reference: string): Promise<EngineImage | undefined> {
    const found = await this.#call((docker) => docker.getImage(reference).inspect()).catch(
      ignoreStatus(404),
    );
    return found && engineImageSchema.parse(found);
  }

  async images(): Promise<readonly EngineImage[]> {
    const list = await this.#call((docker) => docker.listImages({ all: true }));
    return z.array(engineImageSchema).parse(list);
  }

  /** Returns the images of all containers, in any state. */
  async usedImageIds(): Promise<ReadonlySet<string>> {
    const list = await this.#call((docker) => docker.listContainers({ all: true }));
    return new Set(list.map(({ ImageID }) => ImageID));
  }

  /** Removes an image or one of its names, without force, and without the image's parents. */
  async removeImage(reference: string): Promise<void> {
    await this.#call(
      (docker) => docker.getImage(reference).remove({ noprune: true }),
      KILL_TIMEOUT_MS,
    ).catch(ignoreStatus(404));
  }

  /** `auth` is the `X-Registry-Auth` header. A refusal throws the registry's message. */
  async pull(
    { name, tag }: ImageName,
    auth: string | undefined,
    { signal, onProgress }: PullOptions,
  ): Promise<void> {
    const authconfig = auth === undefined ? {} : { authconfig: { base64: auth } };
    const options = { ...parts({}, { fromImage: name, tag }), ...authconfig };
    const stream = await this.#client.stream((docker) => docker.createImage(options), { signal });
    for await (const line of readLines(stream, PROGRESS_CHARS_MAX, 'a line')) {
      const { error, errorDetail, progressDetail, ...step } = progressSchema.parse(
        JSON.parse(line),
      );
      if (error != null || errorDetail != null) {
        throw new EngineRefusal(500, errorDetail?.message || error || 'the pull failed');
      }
      onProgress({
        ...step,
        phase: pullPhaseOf(step.status),
        current: progressDetail?.current ?? 0,
      });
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
    const { id } = await this.#call((docker) => docker.createContainer(parts(request, { name })));
    const { HostConfig } = await this.#call((docker) => docker.getContainer(id).inspect());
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
      details: true,
      tail: tail === undefined ? 'all' : String(tail),
    };
    // With `follow`, dockerode streams the log. Buffering it could take gigabytes.
    const options = { ...parts({}, query), follow: true as const };
    const read = (docker: Docker) => docker.getContainer(id).logs(options);
    return untilAborted(await this.#client.stream(read, { signal }), signal);
  }

  execServer(): ExecServer {
    const send = (request: Parameters<typeof dial>[1]): Promise<unknown> =>
      this.#call((docker) => dial(docker, request), EXEC_TIMEOUT_MS);
    return {
      json: (method, path, { body, query } = {}) =>
        send({
          method,
          path: query ? `${path}?` : path,
          options: parts(body, query),
          statusCodes: { 200: true, 201: true },
        }),
      upgrade: (method, path, _protocol, body) =>
        send({
          method,
          path,
          options: parts(body),
          hijack: true,
          isStream: true,
          statusCodes: {},
        }) as Promise<Duplex>,
    };
  }

  #call<Result>(
    send: (docker: Docker) => Promise<Result>,
    timeoutMs = RESPONSE_TIMEOUT_MS,
  ): Promise<Result> {
    return this.#client.call(send, timeoutMs);
  }
}

/** The engine reports the phase of a layer only as text. */
export function pullPhaseOf(status: string): PullProgress['phase'] {
  if (status === 'Pulling fs layer' || status === 'Waiting') return 'queued';
  if (status === 'Downloading') return 'downloading';
  if (status === 'Pull complete') return 'complete';
  return status.startsWith('Retrying') ? 'retrying' : 'other';
}

/** Without `_body` and `_query`, dockerode would send every option in both. */
function parts(_body: unknown = {}, _query: object = {}): object {
  return { _body, _query };
}

async function* untilAborted(
  chunks: AsyncIterable<Uint8Array>,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  try {
    yield* chunks;
  } catch (error) {
    if (!signal.aborted) throw error;
  }
}
