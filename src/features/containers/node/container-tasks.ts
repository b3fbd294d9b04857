import type { Clock, Log } from '../../../core/capabilities.ts';
import { operationFailed } from '../../../core/coded-error.ts';
import type { EngineClient } from '../../../io/docker/engine-client.ts';
import type { EngineNetwork } from '../../../io/docker/engine-objects.ts';
import { enginePid, pathInEngine } from '../../../io/docker/engine-process.ts';
import { RunClient } from '../../../io/docker/run-client.ts';
import { runCommand } from '../../../io/process.ts';
import type { HostEngine } from '../../../node/common/shared-deps.ts';
import { TASK_NETWORK_LABEL } from '../../../protocol/options/network-options.ts';
import type { NetworkAssignment } from '../../../protocol/session-protocol.ts';
import { DockerFiles } from '../../../runtime/docker/docker-files.ts';
import { DockerRuntime, type DockerRuntimeDeps } from '../../../runtime/docker/docker-runtime.ts';
import { DockerVolumes, type DockerVolumesDeps } from '../../../runtime/docker/docker-volumes.ts';
import { ResolverFiles } from '../../../runtime/docker/resolver-files.ts';
import type { ReadContent } from '../../../runtime/task-confinement.ts';
import { NETWORK_OPTION } from '../driver/address-pools.ts';
import type { DriverState } from '../driver/driver-state.ts';
import { DRIVER_NAME, isOurDriver } from '../driver/engine-follower.ts';

/** Local Docker networks through which tasks attach to cluster networks. */
export interface TaskNetworks {
  /** Returns the name of a suitable Docker network, created if needed. Errors are for the user. */
  ensure(network: NetworkAssignment): Promise<string>;
  /** Releases a network that no task of this node needs any more. */
  release(networkId: string): Promise<void>;
}

export interface DockerTasksDeps
  extends Pick<DockerRuntimeDeps, 'mountsOf' | 'images' | 'logs'>,
    Pick<DockerVolumesDeps, 'scope' | 'journal'> {
  readonly clock: Clock;
  readonly log: Log;
  readonly engine: HostEngine;
  readonly networks: TaskNetworks;
  readonly network: (networkId: string) => NetworkAssignment | undefined;
  readonly content: ReadContent;
}

/** The directory of the tasks' files is a path as dockerd sees it. */
export interface DockerTasksOptions {
  readonly clusterId: string;
  readonly nodeId: string;
  readonly filesDirectory: string;
  readonly servesNames: boolean;
}

export interface EngineTaskNetworksDeps {
  readonly log: Log;
  readonly client: Pick<EngineClient, 'networks' | 'createNetwork' | 'removeNetwork'>;
  /** Mapping from local Docker networks to the cluster networks that they represent. */
  readonly driverState: Pick<DriverState, 'networks'>;
}

export function dockerRuntime(deps: DockerTasksDeps, options: DockerTasksOptions): DockerRuntime {
  const { clock, log, engine, content } = deps;
  const { client, watcher } = engine;
  const pid = (): number => enginePid(client.socketPath);
  const { filesDirectory, servesNames, ...owner } = options;
  const ofEngine = { enginePid: pid, engineInfo: () => client.info() };
  const volumes = new DockerVolumes({
    ...deps,
    client: new RunClient(client),
    watcher,
    enginePid: pid,
  });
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
            throw operationFailed(
              `Cannot attach to network ${networkId}: this node does not know it`,
            );
          }
          // Only the IPv4 gateway, because Docker's embedded DNS server does not forward to IPv6.
          const name = await deps.networks.ensure(network);
          return { name, nameservers: servesNames ? [network.gateway] : [] };
        },
        release: (networkId) => deps.networks.release(networkId),
      },
      files: new DockerFiles({ log, run: runCommand, content, ...ofEngine }, filesDirectory),
      resolvers: new ResolverFiles(ofEngine),
      images: deps.images,
      logs: deps.logs,
      mountsOf: deps.mountsOf,
      volumes,
      procDirectory: () => {
        try {
          return pathInEngine(pid(), '/proc');
        } catch {
          return undefined; // The engine is unreachable.
        }
      },
    },
    owner,
  );
}

export class EngineTaskNetworks implements TaskNetworks {
  readonly #deps: EngineTaskNetworksDeps;
  /** Pending creations by cluster network id. BOUNDED by the cluster's networks. */
  readonly #ensuring = new Map<string, Promise<string>>();

  constructor(deps: EngineTaskNetworksDeps) {
    this.#deps = deps;
  }

  ensure(network: NetworkAssignment): Promise<string> {
    const pending = this.#ensuring.get(network.id);
    if (pending !== undefined) return pending;
    const made = this.#ensure(network).finally(() => this.#ensuring.delete(network.id));
    this.#ensuring.set(network.id, made);
    return made;
  }

  /** Removes the Docker network, if the agent created it for tasks. */
  async release(networkId: string): Promise<void> {
    const { client } = this.#deps;
    for (const { id, labels } of await this.#engineNetworksOf(networkId)) {
      if (labels[TASK_NETWORK_LABEL] === undefined) continue;
      await client.removeNetwork(id).catch((error: unknown) => {
        const fields = { networkId, error: String(error) };
        this.#deps.log.info(fields, 'cannot remove a task network: containers still use it');
      });
    }
  }

  async #ensure(network: NetworkAssignment): Promise<string> {
    const candidates = await this.#engineNetworksOf(network.id);
    const known = candidates.find((one) => this.#suitsTasks(one, network));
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
      // `docker swarm leave` disconnects all containers from attachable networks, whatever their
      // driver. A local network accepts containers without this flag.
      attachable: false,
      options,
      ipam: { driver: DRIVER_NAME, options, config },
      internal: network.internal ?? false,
      ipv6: subnet6 !== undefined,
      labels: { [TASK_NETWORK_LABEL]: 'true' },
    });
    return name;
  }

  /**
   * Checks whether tasks can attach to an engine network. The engine allows static addresses only
   * on networks created with an explicit subnet (moby `daemon/container_operations.go`). The
   * `internal` flag must match the cluster network's, or tasks could lose external connectivity.
   */
  #suitsTasks({ id, internal, labels }: EngineNetwork, network: NetworkAssignment): boolean {
    if (labels[TASK_NETWORK_LABEL] !== undefined) return true; // This Docker network label survives a loss of driver state.
    const asked = this.#deps.driverState.networks.get(id)?.asked;
    const hasSubnets =
      asked?.subnet !== undefined && (network.subnet6 === undefined || asked.subnet6 !== undefined);
    return hasSubnets && internal === (network.internal ?? false);
  }

  /**
   * Returns the name for a new Docker network: the cluster network's name, plus `.tasks` if that
   * name is taken. In Swarm mode, any name may be taken: a worker lists a network of the Swarm only
   * while a local task uses that network.
   */
  async #nameForTasks({ name }: NetworkAssignment): Promise<string> {
    const networks = await this.#deps.client.networks(() => true);
    const mayBeTaken = networks.some((one) => one.name === name || one.scope === 'swarm');
    return mayBeTaken ? `${name}.tasks` : name;
  }

  async #engineNetworksOf(clusterId: string): Promise<readonly EngineNetwork[]> {
    const networks = await this.#deps.client.networks(isOurDriver);
    return networks.filter(
      ({ id }) => this.#deps.driverState.networks.get(id)?.clusterId === clusterId,
    );
  }
}
