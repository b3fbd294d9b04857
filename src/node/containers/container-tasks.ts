import type { Clock, Log } from '../../core/capabilities.ts';
import { NETWORK_OPTION } from '../../docker/address-pools.ts';
import type { DriverState } from '../../docker/driver-state.ts';
import { DRIVER_NAME, isOurDriver } from '../../docker/engine-follower.ts';
import type { EngineClient } from '../../io/docker/engine-client.ts';
import type { EngineNetwork } from '../../io/docker/engine-objects.ts';
import { enginePid, pathInEngine } from '../../io/docker/engine-process.ts';
import { RunClient } from '../../io/docker/run-client.ts';
import { runCommand } from '../../io/process.ts';
import type { NetworkAssignment } from '../../manager/protocol/session-protocol.ts';
import { DockerFiles } from '../../runtime/docker-files.ts';
import { DockerRuntime } from '../../runtime/docker-runtime.ts';
import type { ReadContent } from '../../runtime/task-confinement.ts';
import type { HostEngine } from '../common/shared-deps.ts';

/** Makes this node's engine know networks of the cluster, for tasks of this node. */
export interface TaskNetworks {
  /** @returns what the engine calls it. @throws {Error} a sentence, if it cannot know it */
  ensure(network: NetworkAssignment): Promise<string>;
  /** No task of this node needs it any more. */
  release(networkId: string): Promise<void>;
}

/** What {@link dockerRuntime} works with. */
export interface DockerTasksDeps {
  readonly clock: Clock;
  readonly log: Log;
  readonly engine: HostEngine;
  readonly networks: TaskNetworks;
  /** The network with this id, as the manager assigned it. */
  readonly network: (networkId: string) => NetworkAssignment | undefined;
  readonly content: ReadContent;
}

/** Whose tasks they are, and where their files are put, as the engine sees it. */
export interface DockerTasksOptions {
  readonly clusterId: string;
  readonly nodeId: string;
  readonly filesDirectory: string;
}

/** The runtime that runs this node's tasks as containers of its engine. */
export function dockerRuntime(deps: DockerTasksDeps, options: DockerTasksOptions): DockerRuntime {
  const { clock, log, engine, content } = deps;
  const { client, watcher } = engine;
  const pid = (): number => enginePid(client.socketPath);
  const { filesDirectory, ...owner } = options;
  return new DockerRuntime(
    {
      clock,
      log,
      client: new RunClient(client),
      watcher,
      networks: {
        ensure: async (networkId) => {
          const network = deps.network(networkId);
          if (network === undefined) {
            throw new Error(`Cannot attach to network ${networkId}: this node does not know it`);
          }
          // The engine's resolver asks by IPv4 alone, and would leave others to the container itself.
          const name = await deps.networks.ensure(network);
          return { name, nameservers: [network.gateway] };
        },
        release: (networkId) => deps.networks.release(networkId),
      },
      files: new DockerFiles({ log, run: runCommand, content, enginePid: pid }, filesDirectory),
      content,
      procDirectory: () => {
        try {
          return pathInEngine(pid(), '/proc');
        } catch {
          return undefined; // the engine is away
        }
      },
    },
    owner,
  );
}

/** What {@link EngineTaskNetworks} work with. */
export interface EngineTaskNetworksDeps {
  readonly log: Log;
  readonly client: Pick<EngineClient, 'networks' | 'createNetwork' | 'removeNetwork'>;
  /** Which of the engine's networks stand for which of the cluster's. */
  readonly book: Pick<DriverState, 'networks'>;
}

/** A label of networks of the engine that the agent has made for tasks, and removes. */
const OURS_LABEL = 'weft.made-for-tasks';

/** Networks of the engine that tasks of this node are on: those that are there, and what is made where there is none. */
export class EngineTaskNetworks implements TaskNetworks {
  readonly #deps: EngineTaskNetworksDeps;
  /** Networks that are being made for tasks, by the cluster's id. BOUNDED by the cluster's networks. */
  readonly #ensuring = new Map<string, Promise<string>>();

  constructor(deps: EngineTaskNetworksDeps) {
    this.#deps = deps;
  }

  /**
   * Makes the engine know a network, for tasks of this node. Repeatable.
   *
   * @returns what the engine calls it
   * @throws {Error} with a sentence, if it does not
   */
  ensure(network: NetworkAssignment): Promise<string> {
    const pending = this.#ensuring.get(network.id);
    if (pending !== undefined) return pending;
    const made = this.#ensure(network).finally(() => this.#ensuring.delete(network.id));
    this.#ensuring.set(network.id, made);
    return made;
  }

  /** No task of this node needs a network any more: it goes from the engine, if it was made for tasks. */
  async release(networkId: string): Promise<void> {
    const { client } = this.#deps;
    for (const { id, labels } of await this.#standingFor(networkId)) {
      if (labels[OURS_LABEL] === undefined) continue;
      await client.removeNetwork(id).catch((error: unknown) => {
        const fields = { networkId, error: String(error) };
        this.#deps.log.info(fields, 'a network that was made for tasks stays: containers use it');
      });
    }
  }

  async #ensure(network: NetworkAssignment): Promise<string> {
    const standing = await this.#standingFor(network.id);
    const known = standing.find((one) => this.#takesTasks(one, network));
    if (known !== undefined) return known.name;
    const { subnet, gateway, subnet6, gateway6 } = network;
    const name = await this.#nameForTasks(network);
    const config = [{ subnet, gateway }];
    if (subnet6 !== undefined && gateway6 !== undefined) {
      config.push({ subnet: subnet6, gateway: gateway6 });
    }
    const options = { [NETWORK_OPTION]: network.name };
    await this.#deps.client.createNetwork({
      name,
      driver: DRIVER_NAME,
      attachable: true,
      options,
      ipam: { driver: DRIVER_NAME, options, config },
      internal: network.internal ?? false,
      ipv6: subnet6 !== undefined,
      labels: { [OURS_LABEL]: 'true' },
    });
    return name;
  }

  /**
   * Whether tasks can be on a network of the engine: it lets nobody choose an address on one whose subnet
   * was not given (moby `daemon/container_operations.go`), and what is internal there alone has no way out.
   */
  #takesTasks({ id, internal, labels }: EngineNetwork, network: NetworkAssignment): boolean {
    if (labels[OURS_LABEL] !== undefined) return true; // also if what was asked is not remembered
    const asked = this.#deps.book.networks.get(id)?.asked;
    const hasSubnets =
      asked?.subnet !== undefined && (network.subnet6 === undefined || asked.subnet6 !== undefined);
    return hasSubnets && internal === (network.internal ?? false);
  }

  /** Its name in the cluster, unless a network that tasks cannot be on has that name here. */
  async #nameForTasks({ name }: NetworkAssignment): Promise<string> {
    const networks = await this.#deps.client.networks(() => true);
    return networks.some((one) => one.name === name) ? `${name}.tasks` : name;
  }

  async #standingFor(clusterId: string): Promise<readonly EngineNetwork[]> {
    const networks = await this.#deps.client.networks(isOurDriver);
    return networks.filter(({ id }) => this.#deps.book.networks.get(id)?.clusterId === clusterId);
  }
}
