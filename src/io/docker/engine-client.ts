import type Docker from 'dockerode';
import { z } from 'zod';
import { EngineError } from '../engine.ts';
import {
  callEngine,
  createDocker,
  type EngineConnection,
  EngineRefusal,
  ignoreStatus,
  negotiateApiVersion,
  readLines,
} from './dockerode.ts';
import {
  containerSchema,
  type EngineContainer,
  type EngineEvent,
  type EngineInfo,
  type EngineNetwork,
  eventSchema,
  infoSchema,
  type ListedContainer,
  listedContainerSchema,
  networkSchema,
} from './engine-objects.ts';

export { EngineRefusal };

/** How long the engine may take for an answer: it stops and starts nothing for these questions. */
const RESPONSE_TIMEOUT_MS = 10_000;
/** A line of events beyond that is none: attributes are labels, of which people write kilobytes. */
const EVENT_CHARS_MAX = 4 * 1024 * 1024;

/** How a network of the engine is to be made. */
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
 * The Docker engine's API, as far as the agent itself uses it. All methods throw {@link EngineError} if
 * there is no engine or it does not answer, and {@link EngineRefusal} if it refuses.
 */
export class EngineClient {
  readonly #engine: EngineConnection;
  /** Undefined until the engine is asked, and after it was away: another version may be installed meanwhile. */
  #negotiated: Promise<string> | undefined;
  #apiVersion: string | undefined;

  constructor(engine: EngineConnection) {
    this.#engine = engine;
  }

  /** The version of the API that was used last, such as `1.51`; undefined if the engine has never answered. */
  get lastApiVersion(): string | undefined {
    return this.#apiVersion;
  }

  /** Returns the version of the API that all requests use. */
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

  /** Undefined if the agent is to use no engine. */
  get socketPath(): string | undefined {
    return this.#engine.socketPath;
  }

  /**
   * Returns the whole API, by dockerode. It takes some 36 MB: use it to run containers, not to look at them.
   *
   * @throws {EngineError} if the agent is to use no engine, or the engine does not answer
   */
  async docker(): Promise<Docker> {
    const { socketPath } = this.#engine;
    if (socketPath === undefined) {
      const message = 'this agent uses none (--engine-socket none)';
      throw new EngineError({ code: 'NO_ENGINE' }, message);
    }
    return await createDocker(socketPath, await this.apiVersion());
  }

  /** What the engine is. */
  async info(): Promise<EngineInfo> {
    return infoSchema.parse(await this.#call((docker) => docker.info()));
  }

  /** @param all - Those that do not run, too. */
  async containers(all = false): Promise<readonly ListedContainer[]> {
    const list = await this.#call((docker) => docker.listContainers(all ? { all } : {}));
    return z.array(listedContainerSchema).parse(list);
  }

  /** @returns undefined if there is no such container */
  async container(id: string): Promise<EngineContainer | undefined> {
    const found = await this.#call((docker) =>
      docker.getContainer(encodeURIComponent(id)).inspect(),
    ).catch(ignoreStatus(404));
    return found === undefined ? undefined : containerSchema.parse(found);
  }

  /** @param matchesDriver - Chooses by a network's driver. */
  async networks(matchesDriver: (driver: string) => boolean): Promise<readonly EngineNetwork[]> {
    const list = z.array(networkSchema).parse(await this.#call((docker) => docker.listNetworks()));
    return list.filter(({ driver }) => matchesDriver(driver));
  }

  /** @returns undefined if there is no such network */
  async network(id: string): Promise<EngineNetwork | undefined> {
    const found = await this.#call((docker) =>
      docker.getNetwork(encodeURIComponent(id)).inspect(),
    ).catch(ignoreStatus(404));
    return found === undefined ? undefined : networkSchema.parse(found);
  }

  /** @returns its id */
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
    // Without `_body` and `_query`, dockerode would repeat the body in the query.
    const options = { Name: request.name, _body: body, _query: {} };
    return createdSchema.parse(await this.#call((docker) => docker.createNetwork(options))).id;
  }

  /** Does nothing if there is no such network. */
  async removeNetwork(id: string): Promise<void> {
    await this.#call((docker) => docker.getNetwork(encodeURIComponent(id)).remove()).catch(
      ignoreStatus(404),
    );
  }

  /**
   * What happens to containers and networks. Ends with an error when the connection does.
   *
   * @param sinceMs - Wall-clock time of the first event, in milliseconds.
   * @param connected - Called when the engine has taken the request.
   */
  async *events(
    sinceMs: number,
    connected: () => void,
    signal: AbortSignal,
  ): AsyncGenerator<EngineEvent> {
    const query: Docker.GetEventsOptions = {
      filters: { type: ['container', 'network'] },
      since: Number((sinceMs / 1_000).toFixed(3)),
    };
    this.#negotiated = undefined; // it may be another engine than before
    const call = { apiVersion: await this.apiVersion(), timeoutMs: RESPONSE_TIMEOUT_MS, signal };
    const stream = await callEngine(this.#engine, call, (docker) => docker.getEvents(query));
    connected();
    for await (const line of readLines(stream, EVENT_CHARS_MAX, 'an event')) {
      const event = eventSchema.parse(JSON.parse(line));
      if (event !== undefined && !event.action.startsWith('exec_')) yield event;
    }
  }

  async #call(send: (docker: Docker) => Promise<unknown>): Promise<unknown> {
    const apiVersion = await this.apiVersion();
    const signal = AbortSignal.timeout(2 * RESPONSE_TIMEOUT_MS); // This timeout covers the body too.
    return await callEngine(
      this.#engine,
      { apiVersion, timeoutMs: RESPONSE_TIMEOUT_MS, signal },
      send,
    );
  }
}
