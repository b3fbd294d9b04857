import { operationFailed } from '../../../core/coded-error.ts';
import { Selection } from '../../../core/list-changes.ts';
import { parseIpv4 } from '../../../core/net/address.ts';
import { parseIp, parseIpv6 } from '../../../core/net/ip.ts';
import { portRanges } from '../../../core/net/port-ranges.ts';
import { canHaveIpv6, configureInterface, type InterfaceConfig } from '../../../io/linux/netns.ts';
import {
  clearContainer,
  type NameRedirect,
  redirectNames,
  setUpContainer,
  setUpUdpReplies,
} from '../../../io/nftables/container-rules.ts';
import { deleteLink } from '../../../io/routing/links.ts';
import { setUpMulticast } from '../../../io/routing/multicast-interface.ts';
import { SavedValue } from '../../../io/versioned-file.ts';
import type { HostEngine } from '../../../node/common/shared-deps.ts';
import type { Node } from '../../../node/node.ts';
import { type AddressLeases, LABELLED } from '../../../node/session/address-leases.ts';
import { announcedOf, followReadiness } from '../../../node/tasks/readiness.ts';
import type {
  DiscoveredContainer,
  LabelRefusal,
  NetworkAssignment,
  ServiceAssignment,
} from '../../../protocol/session-protocol.ts';
import { standbyNames } from '../../../runtime/docker/swarm-tasks.ts';
import { DiscoveredContainers } from '../driver/discovered-containers.ts';
import type { SeenContainer } from '../driver/label-placement.ts';
import type { ContainerNetworks } from './container-networks.ts';
import type { ContainerResolvers } from './container-resolvers.ts';
import {
  DiscoveredEndpoints,
  type DiscoveredRecord,
  type DiscoveredStatus,
  savedReports,
} from './discovered-endpoints.ts';
import {
  type AddedInterface,
  type ContainerNamespaceOps,
  DiscoveredInterfaces,
  deviceOf,
  type LabelLease,
  type WantedInterface,
} from './discovered-interfaces.ts';

/** Watches Docker for containers with `weft.*` labels, and gives them overlay endpoints. */
export class ContainerDiscovery {
  readonly #node: Node;
  readonly #engine: HostEngine;
  readonly #networks: ContainerNetworks;
  readonly #file: SavedValue<readonly DiscoveredRecord[]>;
  readonly #containers: DiscoveredContainers;
  readonly #migrating = new Selection<ServiceAssignment>((one) => one.migration !== undefined);
  readonly #endpoints: DiscoveredEndpoints;
  #records: readonly DiscoveredRecord[] = [];
  #unwatch = async (): Promise<void> => {};

  constructor(node: Node, engine: HostEngine, networks: ContainerNetworks) {
    const { scope, known, ports, transport, leader } = node;
    const { clock, log, schedule } = scope;
    this.#node = node;
    this.#engine = engine;
    this.#networks = networks;
    // The saved state is useless after a reboot.
    const { runDir } = node.options;
    this.#file = new SavedValue(`${runDir}/labelled-containers.json`, () => this.#records);
    this.#containers = new DiscoveredContainers({
      client: engine.client,
      allowsImageLabels: engine.allowsImageLabels === true,
      savedInherited: (id) => {
        const record = this.#records.find((one) => one.id === id);
        return record && (record.inherited ?? []);
      },
      clock,
      log,
      schedule,
      changed: () => this.changed(),
    });
    const network = (id: string) => known.network(id);
    this.#endpoints = new DiscoveredEndpoints({
      scope,
      ports,
      containers: () => this.#containers.all,
      surroundings: () => ({
        networks: known.networks,
        services: known.services,
        clusterNetworkOf: (id) => networks.clusterNetworkOf(id),
      }),
      interfaces: new DiscoveredInterfaces({
        log,
        ports,
        network,
        mtuBytes: (one) => transport.mtuBytesOn(one),
        lease: (wanted) => this.#lease(wanted, network(wanted.networkId)),
        giveBack: (networkId, address) => leader.leases.giveBack(networkId, address),
        enginePath: (path) => networks.enginePath(path),
        inside: insideOf(networks.resolvers),
      }),
      listening: (...args) => this.#listening(...args),
      save: (records) => this.#save(records),
      reported: () => leader.session.labelsChanged(),
    });
  }

  /** Restores the previous agent's interfaces. Services and networks must be known. */
  async restore(): Promise<void> {
    // Needs no validation: only agents write the file, atomically, and a reboot deletes it.
    const saved = await this.#file.read().catch(() => undefined);
    this.#records = (saved ?? []) as readonly DiscoveredRecord[];
    await this.#endpoints.restore(this.#records);
    await this.#leases.keepOnly((...at) => this.#endpoints.isUsed(...at), LABELLED);
  }

  start(): void {
    const containers = this.#containers;
    this.#unwatch = this.#engine.watcher.follow({
      connected: () => containers.connected(),
      event: (event) => containers.event(event),
    });
  }

  /** Reconciles after a change of the assignments or of Docker's networks. */
  changed(): void {
    const migrating = this.#migrating.of(this.#node.known.services);
    this.#networks.resolvers.setSwarmNames(standbyNames(migrating));
    this.#endpoints.changed();
  }

  refused(refusals: readonly LabelRefusal[]): void {
    this.#endpoints.refused(refusals);
  }

  /** Until Docker has listed its containers, the previous agent's report applies, if known. */
  get reports(): readonly DiscoveredContainer[] | undefined {
    return this.#endpoints.reports ?? savedReports(this.#records);
  }

  get status(): readonly DiscoveredStatus[] {
    return this.#endpoints.status;
  }

  /** Returns the procfs directory of a container that joins a service by label. */
  processDirectory(id: string): string | undefined {
    const pid = this.#endpoints.pidOf(id);
    return pid === undefined ? undefined : this.#networks.enginePath(`/proc/${pid}`);
  }

  /** Leaves the containers' interfaces in place for the next agent. */
  async close(): Promise<void> {
    this.#containers.close();
    await this.#unwatch();
    await this.#file.save().catch(() => undefined); // Wait for any file write in progress.
  }

  /** Removes the interfaces that the agent added to containers. */
  async remove(): Promise<void> {
    this.#containers.close();
    await this.#unwatch();
    await this.#endpoints.removeAll();
    await this.#file.remove();
  }

  get #leases(): AddressLeases {
    return this.#node.leader.leases;
  }

  async #lease(
    { name, service }: WantedInterface,
    network: NetworkAssignment | undefined,
  ): Promise<LabelLease> {
    if (network === undefined)
      throw operationFailed('Cannot lease an address: the network is gone');
    const lease = await this.#leases.take(network, {}, { purpose: LABELLED, service });
    this.#leases.name(network.id, lease.address, name);
    return lease;
  }

  /** Waits until a container is ready. Polling goes on until it listens on all target ports. */
  async #listening(
    { container }: SeenContainer,
    serviceId: string,
    targets: readonly number[],
  ): Promise<void> {
    const { ports, view } = this.#node;
    const { log, signal } = this.#node.scope;
    const { id } = container;
    const { promise: ready, resolve } = Promise.withResolvers<void>();
    const follow = async () =>
      await followReadiness(this.#networks.enginePath(`/proc/${container.pid}`), {
        sockets: this.#node.deps.io.host.sockets,
        ports: targets,
        ...announcedOf(view, { id, serviceId }, targets),
        report: ({ isReady, closed }) => {
          ports.closePorts(id, portRanges(closed));
          if (isReady) resolve();
        },
        signal,
      });
    follow()
      .catch((error: unknown) => {
        log.debug({ container: container.name, error: String(error) }, 'engine is unreachable');
      })
      .finally(resolve);
    await ready;
  }

  async #save(records: readonly DiscoveredRecord[]): Promise<void> {
    this.#records = records;
    try {
      await this.#file.save();
    } catch (error) {
      this.#node.scope.log.error({ error: String(error) }, 'cannot save the discovered containers');
    }
  }
}

function insideOf(resolvers: ContainerResolvers): ContainerNamespaceOps {
  /** Returns the servers whose queries go to weft, or undefined if this interface has no DNS. */
  const queriesOf = (made: AddedInterface): NameRedirect['queries'] | undefined => {
    const { asksNames, hasEngineResolver = false } = made;
    const upstreams = asksNames === undefined ? undefined : resolvers.upstreams();
    if (asksNames === undefined || upstreams === undefined) return undefined;
    if (asksNames.length > 0) return asksNames.map(parseIp);
    return hasEngineResolver && upstreams.isHostAsked ? 'container' : upstreams.servers;
  };
  const addResolver = (made: AddedInterface): void => {
    const { id: containerId, sandboxKey, address, isSwarmTask = false } = made;
    const queries = queriesOf(made);
    const own = queries === 'container' ? {} : { upstreams: made.asksNames ?? [] };
    resolvers.setSandbox(made, sandboxKey);
    resolvers.set(parseIpv4(address), queries && { containerId, sandboxKey, isSwarmTask, ...own });
  };
  return {
    canHaveIpv6,
    addResolver,
    removeResolver: (made) => {
      resolvers.set(parseIpv4(made.address), undefined);
      resolvers.setSandbox(made, undefined);
    },
    setUp: async (netnsPath, config, { network, made }) => {
      await configureInterface(netnsPath, config);
      const addresses = addressesAndGatewaysOf(config, network);
      const { name, hasManyQueues = false } = config;
      await setUpContainer(netnsPath, { name, hasManyQueues, isOnBridge: true, ...addresses });
      if (network.multicast) await setUpMulticast(netnsPath, name, config.ipv6 !== undefined);
      addResolver(made);
      const queries = queriesOf(made);
      if (queries !== undefined)
        await redirectNames(netnsPath, { queries, device: name, ...addresses });
      await setUpUdpReplies(netnsPath, { name, ...addresses }, network);
    },
    remove: async (netnsPath, made) => {
      await deleteLink(deviceOf(made), netnsPath);
      await clearContainer(netnsPath, addressesOf(made));
      if (made.asksNames !== undefined) await redirectNames(netnsPath, undefined);
    },
  };
}

function addressesOf({ address, address6 }: AddedInterface) {
  return {
    address: parseIpv4(address),
    ...(address6 === undefined ? {} : { address6: parseIpv6(address6) }),
  };
}

function addressesAndGatewaysOf(
  { address, ipv6 }: InterfaceConfig,
  { gateway, gateway6 }: NetworkAssignment,
) {
  return {
    address,
    gateway: parseIpv4(gateway),
    ...(ipv6 === undefined || gateway6 === undefined
      ? {}
      : { address6: ipv6.address, gateway6: parseIpv6(gateway6) }),
  };
}
