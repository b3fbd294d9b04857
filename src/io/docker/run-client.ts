import type Docker from 'dockerode';
import { z } from 'zod';
import { abortable } from '../../core/abortable.ts';
import { isApiVersion } from './api-version.ts';
import { EngineRefusal, ignoreStatus, readLines, toEngineError } from './dockerode.ts';
import type { EngineClient } from './engine-client.ts';
import {
  type ContainerRequest,
  type EndpointRequest,
  type RunState,
  runStateSchema,
} from './run-objects.ts';

/** How long the engine may take for what it need not wait for. */
const RESPONSE_TIMEOUT_MS = 30_000;
/** For a start: drivers of networks, volumes and logs have their say. */
const START_TIMEOUT_MS = 120_000;
/** For a kill after the grace period. */
const KILL_TIMEOUT_MS = 60_000;
/** A pull that says nothing for so long goes nowhere. */
const PULL_IDLE_TIMEOUT_MS = 300_000;
/** A line of a pull's progress. The API deprecates `error` in favour of `errorDetail`. */
const PROGRESS_CHARS_MAX = 1_048_576;

/** First version of the API that takes several networks in `POST /containers/create`. */
const ALL_NETWORKS_API_VERSION = '1.44';

/** A container in a list. */
export interface ListedRun {
  readonly id: string;
  readonly labels: Readonly<Record<string, string>>;
}

/** Which records of a log to read. */
export interface LogQuery {
  readonly follow: boolean;
  /** All if absent. */
  readonly tail?: number;
}

/** How a volume is made that a container names. */
export interface VolumeRequest {
  readonly Name: string;
  readonly Driver?: string;
  readonly DriverOpts?: Readonly<Record<string, string>>;
  readonly Labels?: Readonly<Record<string, string>>;
}

/** Of an image: its name, and its tag or digest. */
export interface ImageName {
  readonly name: string;
  readonly tag: string;
}

const listSchema = z.array(
  z.object({ Id: z.string(), Labels: z.record(z.string(), z.string()).nullish() }),
);
/** A line of a pull's progress. The API deprecates `error` in favour of `errorDetail`. */
const progressSchema = z.object({
  error: z.string().nullish(),
  errorDetail: z.object({ message: z.string().nullish() }).nullish(),
});

/**
 * The engine's API for containers that the agent itself runs, by dockerode. All methods throw
 * {@link EngineError} if there is no engine, or it does not answer in time, and {@link EngineRefusal} if it
 * refuses. A call that timed out may have had its effect: look before it is repeated.
 */
export class RunClient {
  readonly #client: Pick<EngineClient, 'docker' | 'apiVersion'>;

  constructor(client: Pick<EngineClient, 'docker' | 'apiVersion'>) {
    this.#client = client;
  }

  /** Reports whether {@link RunClient.create} takes all networks of a container, each with its MAC address. */
  async takesAllNetworks(): Promise<boolean> {
    return isApiVersion(await this.#client.apiVersion(), ALL_NETWORKS_API_VERSION);
  }

  /** @returns its id */
  async create(name: string, request: ContainerRequest): Promise<string> {
    return await this.#call(RESPONSE_TIMEOUT_MS, async (docker, abortSignal) => {
      const { id } = await docker.createContainer(callOptions(abortSignal, request, { name }));
      return id;
    });
  }

  /** Puts a container that does not run yet on one more network. */
  async connect(containerId: string, network: string, endpoint: EndpointRequest): Promise<void> {
    const request = { Container: containerId, EndpointConfig: endpoint };
    await this.#call(RESPONSE_TIMEOUT_MS, (docker, abortSignal) =>
      docker.getNetwork(network).connect(callOptions(abortSignal, request)),
    );
  }

  /** Does nothing if it runs. */
  async start(id: string): Promise<void> {
    await this.#call(START_TIMEOUT_MS, (docker, abortSignal) =>
      docker.getContainer(id).start(callOptions(abortSignal)),
    ).catch(ignoreStatus(304));
  }

  /** @returns undefined if there is no such container */
  async inspect(nameOrId: string): Promise<RunState | undefined> {
    const found = await this.#call(RESPONSE_TIMEOUT_MS, (docker, abortSignal) =>
      docker.getContainer(nameOrId).inspect(callOptions(abortSignal)),
    ).catch(ignoreStatus(404));
    return found === undefined ? undefined : runStateSchema.parse(found);
  }

  /**
   * Sends its stop signal and, after the grace period, SIGKILL. Resolves when it does not run, or is gone.
   *
   * @param graceS - Whole seconds.
   */
  async stop(id: string, graceS: number): Promise<void> {
    const timeoutMs = graceS * 1_000 + KILL_TIMEOUT_MS;
    await this.#call(timeoutMs, (docker, abortSignal) =>
      docker.getContainer(id).stop(callOptions(abortSignal, {}, { t: graceS })),
    ).catch(ignoreStatus(304, 404));
  }

  /** Sends SIGKILL. Does nothing if it does not run, or is gone. */
  async kill(id: string): Promise<void> {
    await this.#call(KILL_TIMEOUT_MS, (docker, abortSignal) =>
      docker.getContainer(id).kill(callOptions(abortSignal, {}, { signal: 'KILL' })),
    ).catch(ignoreStatus(404, 409));
  }

  /** Kills and removes it, with its unnamed volumes. Does nothing if it is gone, or is being removed. */
  async remove(id: string): Promise<void> {
    await this.#call(KILL_TIMEOUT_MS, (docker, abortSignal) =>
      docker.getContainer(id).remove(callOptions(abortSignal, {}, { force: true, v: true })),
    ).catch(ignoreStatus(404, 409));
  }

  /** Containers in any state that have these labels. */
  async list(labels: Readonly<Record<string, string>>): Promise<readonly ListedRun[]> {
    const label = Object.entries(labels).map(([name, value]) => `${name}=${value}`);
    const query = { all: true, filters: JSON.stringify({ label }) };
    const list = await this.#call(RESPONSE_TIMEOUT_MS, (docker, abortSignal) =>
      docker.listContainers(callOptions(abortSignal, {}, query)),
    );
    return listSchema.parse(list).map(({ Id, Labels }) => ({ id: Id, labels: Labels ?? {} }));
  }

  /** Makes a volume. One that is there already is left as it is. */
  async createVolume(request: VolumeRequest): Promise<void> {
    await this.#call(START_TIMEOUT_MS, (docker, abortSignal) =>
      docker.createVolume(callOptions(abortSignal, request)),
    );
  }

  /** Whether the engine has an image. */
  async hasImage(reference: string): Promise<boolean> {
    const found = await this.#call(RESPONSE_TIMEOUT_MS, (docker, abortSignal) =>
      docker.getImage(reference).inspect(callOptions(abortSignal)),
    ).catch(ignoreStatus(404));
    return found !== undefined;
  }

  /**
   * Pulls an image.
   *
   * @param auth - A value of `X-Registry-Auth`.
   * @throws {Error} with the registry's words if it refuses
   */
  async pull({ name, tag }: ImageName, auth: string | undefined): Promise<void> {
    const idle = new IdleTimeout(PULL_IDLE_TIMEOUT_MS);
    try {
      const docker = await this.#client.docker();
      const authconfig = auth === undefined ? {} : { authconfig: { base64: auth } };
      const stream = await docker.createImage({
        ...callOptions(idle.signal, {}, { fromImage: name, tag }),
        ...authconfig,
      });
      for await (const line of readLines(stream, PROGRESS_CHARS_MAX, 'a line', () =>
        idle.refresh(),
      )) {
        const { error, errorDetail } = progressSchema.parse(JSON.parse(line));
        if (error == null && errorDetail == null) continue;
        throw new EngineRefusal(500, errorDetail?.message || error || 'the pull failed');
      }
    } catch (error) {
      throw toEngineError(error, PULL_IDLE_TIMEOUT_MS);
    } finally {
      idle.clear();
    }
  }

  /**
   * A container's log as the engine sends it, with timestamps: see docs of `ContainerLogs`.
   *
   * @param signal - Ends it.
   */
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
      // Always a stream: what is at hand alone may be gigabytes.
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
      // Not every method of dockerode minds the signal.
      return await abortable(call(docker, signal), signal);
    } catch (error) {
      throw toEngineError(error, timeoutMs);
    }
  }
}

/**
 * Options of a call of dockerode. What stands in `_body` is sent, and in `_query` appended to the path:
 * otherwise the signal would be sent, too.
 */
function callOptions(abortSignal: AbortSignal, _body: object = {}, _query: object = {}): object {
  return { abortSignal, _body, _query };
}

/** Aborts when nothing was heard for a while. */
class IdleTimeout {
  readonly #controller = new AbortController();
  readonly #timer: NodeJS.Timeout;

  constructor(timeoutMs: number) {
    this.#timer = setTimeout(() => this.#controller.abort(), timeoutMs);
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  refresh(): void {
    this.#timer.refresh();
  }

  clear(): void {
    clearTimeout(this.#timer);
  }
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
