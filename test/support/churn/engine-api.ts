import { HttpClient } from '../../../src/io/http/http-client.ts';
import type { DockerEngine } from '../docker/docker-engine.ts';
import type { ContainerFact } from './facts.ts';

/** Body of Docker's `POST /containers/create` request. */
export type ContainerBody = Readonly<Record<string, unknown>>;

interface Inspected {
  readonly Id: string;
  readonly Name: string;
  readonly State: { readonly Status: string; readonly Health?: { readonly Status: string } };
  readonly Config: { readonly Labels: Readonly<Record<string, string>> | null };
  readonly NetworkSettings: {
    readonly SandboxKey: string;
    readonly Networks: Readonly<Record<string, InspectedEnd>>;
  };
}

interface InspectedEnd {
  readonly IPAddress: string;
  readonly GlobalIPv6Address: string;
  readonly MacAddress: string;
  readonly Aliases: readonly string[] | null;
}

/**
 * Container with the path at which root can open its network namespace. The path is absent if the
 * container has no namespace.
 */
export interface ObservedContainer {
  readonly fact: ContainerFact;
  readonly namespacePath?: string;
}

/** HTTP client for an engine's API. Avoids starting a docker CLI process for each call. */
export class EngineApi {
  readonly #engine: DockerEngine;
  readonly #client: HttpClient;

  constructor(engine: DockerEngine) {
    this.#engine = engine;
    const address = { kind: 'unix', path: engine.socket } as const;
    const peerName = `the engine of ${engine.host.name}`;
    this.#client = new HttpClient(address, { peerName, timeoutMs: 60_000 });
  }

  /** Creates and starts a container. */
  async run(name: string, body: ContainerBody): Promise<void> {
    await this.#client.json('POST', '/containers/create', { query: { name }, body });
    await this.#client.json('POST', `/containers/${name}/start`);
  }

  /** Performs a container action that returns no data, such as `stop`, `kill` or `rename`. */
  async act(
    name: string,
    action: string,
    query: Readonly<Record<string, string | number>> = {},
  ): Promise<void> {
    await this.#client.json('POST', `/containers/${name}/${action}`, { query });
  }

  /** Connects a container to a network, or disconnects the container. */
  async network(name: string, network: string, action: 'connect' | 'disconnect'): Promise<void> {
    await this.#client.json('POST', `/networks/${network}/${action}`, {
      body: { Container: name },
    });
  }

  /** Starts a command in a container without waiting for the command to exit. */
  async exec(name: string, command: readonly string[]): Promise<void> {
    const body = { Cmd: command };
    const made = await this.#client.json('POST', `/containers/${name}/exec`, { body });
    const { Id } = made as { readonly Id: string };
    await this.#client.json('POST', `/exec/${Id}/start`, { body: { Detach: true } });
  }

  /** Removes a container, even a running container. */
  async remove(name: string): Promise<void> {
    await this.#client.json('DELETE', `/containers/${name}`, { query: { force: 1, v: 1 } });
  }

  /**
   * Lists and inspects all containers of the engine.
   *
   * @param networks - Names of the networks that use the weft driver.
   */
  async containers(networks: readonly string[]): Promise<readonly ObservedContainer[]> {
    const query = { all: 1 };
    const listed = await this.#client.json('GET', '/containers/json', { query });
    const ids = (listed as readonly { readonly Id: string }[]).map(({ Id }) => Id);
    const inspected = ids.map((id) => this.#client.json('GET', `/containers/${id}/json`));
    return (await Promise.all(inspected)).map((one) => this.#read(one as Inspected, networks));
  }

  #read(
    { Id, Name, State, Config, NetworkSettings }: Inspected,
    networks: readonly string[],
  ): ObservedContainer {
    const { SandboxKey: key, Networks } = NetworkSettings;
    const ends = Object.entries(Networks).filter(([network]) => networks.includes(network));
    const fact: ContainerFact = {
      id: Id,
      name: Name.replace(/^\//, ''),
      status: State.Status,
      ...(State.Health === undefined ? {} : { health: State.Health.Status }),
      labels: Config.Labels ?? {},
      ends: ends.map(([network, end]) => ({
        network,
        address: end.IPAddress,
        address6: end.GlobalIPv6Address,
        mac: end.MacAddress,
        aliases: end.Aliases ?? [],
      })),
    };
    const root = `/proc/${this.#engine.namespacesPid}/root`;
    return { fact, ...(key === '' ? {} : { namespacePath: `${root}${key}` }) };
  }
}
