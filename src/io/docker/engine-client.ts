import type Docker from 'dockerode';
import * as z from 'zod';
import { abortable } from '../../core/promises.ts';
import {
  callEngine,
  type EngineConnection,
  EngineRefusal,
  ignoreStatus,
  negotiateApiVersion,
  readLines,
  streamEngine,
} from './dockerode.ts';
import {
  containerSchema,
  type EngineContainer,
  type EngineEvent,
  type EngineInfo,
  type EngineNetwork,
  eventSchema,
  imageLabelsSchema,
  infoSchema,
  type ListedContainer,
  listedContainerSchema,
  networkSchema,
} from './engine-objects.ts';

export { EngineRefusal };

/** Timeout for a response to begin. No request here waits for a container to start or stop. */
const RESPONSE_TIMEOUT_MS = 10_000;
/** Maximum length of one event. It includes labels, which can have several kilobytes. */
const EVENT_CHARS_MAX = 4 * 1024 * 1024;

export interface EngineNetworkRequest {
  readonly name: string;
  readonly driver: string;
  readonly internal: boolean;
  readonly ipv6: boolean;
  readonly attachable: boolean;
  readonly ipam: {
    readonly driver: string;
    readonly options: Readonly<Record<string, string>>;
    readonly config: readonly { readonly subnet: string; readonly gateway: string }[];
  };
  readonly options: Readonly<Record<string, string>>;
  readonly labels: Readonly<Record<string, string>>;
}

const createdSchema = z.object({ id: z.string() });

/**
 * Client for inspecting the engine, managing its networks and following its events. Methods throw
 * {@link EngineError} if the engine is missing or unresponsive, and {@link EngineRefusal} for an
 * error response.
 */
export class EngineClient {
  readonly #engine: EngineConnection;
  /**
   * Docker API version negotiated with the engine. Reset after a failed negotiation and before each
   * event stream, because the engine may have been upgraded.
   */
  #negotiated: Promise<string> | undefined;
  #apiVersion: string | undefined;

  constructor(engine: EngineConnection) {
    this.#engine = engine;
  }

  /** Last negotiated version, such as `1.51`. Undefined if the engine has never responded. */
  get lastApiVersion(): string | undefined {
    return this.#apiVersion;
  }

  /** Returns the API version for requests, and negotiates it if necessary. */
  async apiVersion(): Promise<string> {
    this.#negotiated ??= negotiateApiVersion(this.#engine);
    try {
      this.#apiVersion = await this.#negotiated;
      return this.#apiVersion;
    } catch (error) {
      this.#negotiated = undefined;
      throw error;
    }
  }

  /** Path of the engine's socket. Undefined if the agent is configured without an engine. */
  get socketPath(): string | undefined {
    return this.#engine.socketPath;
  }

  /** Sends one request in the negotiated version. `send` calls exactly one method of dockerode. */
  async call<Result>(
    send: (docker: Docker) => Promise<Result>,
    timeoutMs = RESPONSE_TIMEOUT_MS,
  ): Promise<Result> {
    return await callEngine(this.#engine, { apiVersion: await this.apiVersion(), timeoutMs }, send);
  }

  /** Like {@link EngineClient.call}, for a streamed response. `timeoutMs` covers only its start. */
  async stream(
    send: (docker: Docker) => Promise<NodeJS.ReadableStream>,
    limits: { readonly signal: AbortSignal; readonly timeoutMs?: number },
  ): Promise<AsyncIterable<Uint8Array>> {
    const apiVersion = await abortable(this.apiVersion(), limits.signal);
    return await streamEngine(this.#engine, { apiVersion, ...limits }, send);
  }

  async ping(signal: AbortSignal): Promise<void> {
    await callEngine(this.#engine, { signal }, (docker) => docker.ping());
  }

  /** Pings containerd through the engine, which asks it for its version. */
  async pingRuntime(signal: AbortSignal): Promise<void> {
    await callEngine(this.#engine, { signal }, (docker) => docker.version());
  }

  async info(): Promise<EngineInfo> {
    return infoSchema.parse(await this.call((docker) => docker.info()));
  }

  /** Lists the running containers, or all containers if `all` is true. */
  async containers(all = false): Promise<readonly ListedContainer[]> {
    const list = await this.call((docker) => docker.listContainers(all ? { all } : {}));
    return z.array(listedContainerSchema).parse(list);
  }

  /** Inspects a container. Returns undefined if the container does not exist. */
  async container(id: string): Promise<EngineContainer | undefined> {
    const found = await this.call((docker) =>
      docker.getContainer(encodeURIComponent(id)).inspect(),
    ).catch(ignoreStatus(404));
    return found === undefined ? undefined : containerSchema.parse(found);
  }

  /** Returns the labels of an image, or undefined if the image does not exist. */
  async imageLabels(id: string): Promise<Readonly<Record<string, string>> | undefined> {
    const found = await this.call((docker) => docker.getImage(id).inspect()).catch(
      ignoreStatus(404),
    );
    return found === undefined ? undefined : imageLabelsSchema.parse(found);
  }

  /** Lists the Docker Engine's networks whose driver name passes the given filter. */
  async networks(matchesDriver: (driver: string) => boolean): Promise<readonly EngineNetwork[]> {
    const list = z.array(networkSchema).parse(await this.call((docker) => docker.listNetworks()));
    return list.filter(({ driver }) => matchesDriver(driver));
  }

  /** Inspects a network. Returns undefined if the network does not exist. */
  async network(id: string): Promise<EngineNetwork | undefined> {
    const found = await this.call((docker) =>
      docker.getNetwork(encodeURIComponent(id)).inspect(),
    ).catch(ignoreStatus(404));
    return found === undefined ? undefined : networkSchema.parse(found);
  }

  /** Creates a network and returns its ID. */
  async createNetwork(request: EngineNetworkRequest): Promise<string> {
    const { ipam } = request;
    const body = {
      Name: request.name,
      CheckDuplicate: true,
      Driver: request.driver,
      Internal: request.internal,
      Attachable: request.attachable,
      EnableIPv6: request.ipv6,
      IPAM: {
        Driver: ipam.driver,
        Options: ipam.options,
        Config: ipam.config.map(({ subnet, gateway }) => ({ Subnet: subnet, Gateway: gateway })),
      },
      Options: request.options,
      Labels: request.labels,
    };
    // Without `_body` and `_query`, dockerode would also copy the body into the query string.
    const options = { Name: request.name, _body: body, _query: {} };
    return createdSchema.parse(await this.call((docker) => docker.createNetwork(options))).id;
  }

  /** Removes a network. Does nothing if the network does not exist. */
  async removeNetwork(id: string): Promise<void> {
    await this.call((docker) => docker.getNetwork(encodeURIComponent(id)).remove()).catch(
      ignoreStatus(404),
    );
  }

  /**
   * Yields container, network and image events from the wall-clock time `sinceMs`, and throws when the
   * connection breaks. Calls `connected` when the engine has accepted the request.
   */
  async *events(
    sinceMs: number,
    connected: () => void,
    signal: AbortSignal,
  ): AsyncGenerator<EngineEvent> {
    const query: Docker.GetEventsOptions = {
      filters: { type: ['container', 'network', 'image', 'volume'] },
      since: Number((sinceMs / 1_000).toFixed(3)),
    };
    this.#negotiated = undefined; // Renegotiate: an upgraded engine may have another API version.
    const limits = { timeoutMs: RESPONSE_TIMEOUT_MS, signal };
    const stream = await this.stream((docker) => docker.getEvents(query), limits);
    connected();
    for await (const line of readLines(stream, EVENT_CHARS_MAX, 'an event')) {
      const event = eventSchema.parse(JSON.parse(line));
      if (event !== undefined && !event.action.startsWith('exec_')) yield event;
    }
  }
}
