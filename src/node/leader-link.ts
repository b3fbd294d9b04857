import { isDeepStrictEqual } from 'node:util';
import type { HostSubnet } from '../core/net/host-subnet.ts';
import { formatHostPort, isIpAddress, splitHostPort } from '../core/net/ip.ts';
import { MANAGER_PORT } from '../protocol/manager-port.ts';
import { PEER_ROUTES } from '../protocol/peer-routes.ts';
import type {
  AssignmentSet,
  DiscoveredContainer,
  NodeDescription,
} from '../protocol/session-protocol.ts';
import type { FeatureSet } from './common/feature-set.ts';
import type { AssignmentCache } from './files/assignment-cache.ts';
import { sourceAddressOf } from './files/identity.ts';
import type { ClusterGossip } from './gossip/cluster-gossip.ts';
import type { InterfaceNames } from './host-network/interface-names.ts';
import type { NodeDeps, NodeOptions } from './node-options.ts';
import { AddressLeases } from './session/address-leases.ts';
import type { IdentityClaim } from './session/identity-claim.ts';
import { locateManagers, ManagerRequests } from './session/manager-requests.ts';
import { NetworkLookups } from './session/network-lookups.ts';
import { SessionClient, type SessionClientDeps } from './session/session-client.ts';
import type { SitePaths } from './underlay/site-paths.ts';

/** Interval in which a node checks that other sites reach it. */
const OUTSIDE_CHECK_MS = 5_000;

export interface LeaderLinkDeps extends NodeDeps {
  readonly site: Pick<SitePaths, 'isUnheard'>;
  readonly known: AssignmentCache;
  readonly claim: IdentityClaim;
  readonly peers: ClusterGossip;
  readonly features: FeatureSet;
  readonly trust: SessionClientDeps['trust'];
  /** Sources of the status reports. */
  readonly reports: Pick<
    SessionClientDeps,
    'allStatuses' | 'portConflicts' | 'gossipKeys' | 'revision' | 'taskLog'
  >;
  readonly assigned: (assignments: AssignmentSet) => void;
}

/** Everything for which a node needs a manager: the session, address leases and lookups. */
export class LeaderLink {
  readonly session: SessionClient;
  readonly requests: ManagerRequests;
  readonly leases: AddressLeases;
  readonly networkLookups: NetworkLookups;
  readonly #deps: LeaderLinkDeps;
  readonly #options: NodeOptions;
  readonly #interfaces: Pick<InterfaceNames, 'described'>;
  #manager: string | undefined;
  #isAddressMissing: boolean;
  #isUnheardOutside = false;
  #hostSubnets: readonly HostSubnet[] | undefined;
  #isRemoved = false;

  constructor(deps: LeaderLinkDeps, options: NodeOptions) {
    const { scope, random, known, trust, features } = deps;
    this.#deps = deps;
    this.#options = options;
    this.#isAddressMissing = options.isAddressMissing;
    const requests = new ManagerRequests({
      trust,
      managers: () => this.managersToAsk,
    });
    this.requests = requests;
    this.leases = new AddressLeases({
      log: scope.log,
      random,
      nodeId: options.identity.nodeId,
      disk: deps.io.disk,
      file: `${options.stateDir}/address-leases.json`,
      request: (body) => requests.call(PEER_ROUTES.AddressLease, { body }),
      network: (id) => known.network(id),
      recoveryId: () => known.current?.recovery?.id,
      alsoUsed: () => features.all.flatMap((one) => [...(one.leasedNetworks?.() ?? [])]),
    });
    this.networkLookups = new NetworkLookups({
      request: (body) => requests.call(PEER_ROUTES.NetworkLookup, { body }),
      network: (id) => known.network(id),
    });
    this.session = this.#makeSession();
    this.#interfaces = deps.io.host.interfaceNames(scope, () => this.session.descriptionChanged());
    this.#checkOutside();
  }

  /** Address (`host:port`) of the connected manager. */
  get manager(): string | undefined {
    return this.#manager;
  }

  /** Addresses of the managers, with the connected manager first. */
  get likelyManagers(): readonly string[] {
    const likely = this.#locate(this.#deps.known.current?.managers ?? this.#firstManagers());
    return [...new Set(this.#manager === undefined ? likely : [this.#manager, ...likely])];
  }

  /** Addresses for single requests. A clone has none, since its leave would end the original. */
  get managersToAsk(): readonly string[] {
    return this.#deps.claim.hold === undefined ? this.likelyManagers : [];
  }

  /** True if no interface of this host has the node's source address. */
  get isAddressMissing(): boolean {
    return this.#isAddressMissing;
  }

  /** True once the node knows of its removal from the cluster. */
  get isRemoved(): boolean {
    return this.#isRemoved;
  }

  get reachProblem(): string | undefined {
    if (!this.#isUnheardOutside) return undefined;
    const { advertiseAddress, dataPathPort } = this.#options.identity;
    return `No other site reaches this node at ${advertiseAddress} on ${dataPathPort}/udp. Open its ports, or give it another --advertise-addr`;
  }

  addressMissing(isMissing: boolean): void {
    this.#isAddressMissing = isMissing;
    this.session.descriptionChanged();
  }

  /** Searches for managers and gossip members at further addresses, given as `HOST[:PORT]`. */
  seek(managers: readonly string[]): void {
    const hosts = managers.map((manager) => splitHostPort(manager, MANAGER_PORT).host);
    const { gossipPort } = this.#options.identity;
    this.#deps.peers.seek(hosts.filter(isIpAddress).map((one) => formatHostPort(one, gossipPort)));
    this.session.seek(managers);
  }

  /** Tells the leader which subnets this host needs, so that new networks avoid them. */
  async describeSubnets(): Promise<void> {
    const subnets = await this.#deps.io.host.subnets();
    if (isDeepStrictEqual(subnets, this.#hostSubnets)) return;
    this.#hostSubnets = subnets;
    this.session.descriptionChanged();
  }

  #checkOutside(): void {
    const { scope, site, peers } = this.#deps;
    const isUnheard = site.isUnheard((nodeId) => peers.addressOf(nodeId) !== undefined);
    if (isUnheard !== this.#isUnheardOutside) {
      this.#isUnheardOutside = isUnheard;
      const { advertiseAddress: address } = this.#options.identity;
      if (isUnheard) scope.log.warn({ address }, 'no other site reaches the advertised address');
      this.session.descriptionChanged();
    }
    scope.after(OUTSIDE_CHECK_MS, () => this.#checkOutside());
  }

  #makeSession(): SessionClient {
    const { scope, trust, recoveries, known, peers, features, reports } = this.#deps;
    const { advertiseAddress: address, managers } = this.#options.identity;
    return new SessionClient(
      {
        ...reports,
        scope,
        trust,
        claim: this.#deps.claim,
        description: () => this.#description(),
        events: {
          assigned: (assignments) => {
            peers.judge(assignments);
            this.#deps.assigned(assignments);
          },
          connected: (manager) => this.#connected(manager),
          removed: () => {
            this.#isRemoved = true;
            this.#deps.onRemoved();
          },
          requested: (message) => {
            for (const one of features.all) one.requested?.(message);
          },
          recovered: (side) => void recoveries.follow(side),
          labelsRefused: (refusals) => {
            for (const containers of features.labelled) containers.refused(refusals);
          },
        },
        advertised: () => ({ address, isMissing: this.#isAddressMissing }),
        locate: (addresses) => this.#locate(addresses),
        leases: () => this.leases.ids,
        labelled: () => this.#labelReports(),
        volumes: () => features.all.flatMap((one) => one.volumes?.() ?? [])[0],
        followed: () => recoveries.followed,
        managerState: this.#deps.managerState,
        assignedRecovery: () => known.current?.recovery,
      },
      managers,
    );
  }

  #description(): NodeDescription {
    const own: NodeDescription = {
      ...this.#options.description,
      ...(this.#hostSubnets && { hostSubnets: this.#hostSubnets }),
      ...(this.#isUnheardOutside && { isUnheardOutside: true }),
      ...this.#interfaces.described,
      tls: this.#deps.certificate.description,
    };
    return this.#deps.features.all.reduce((node, one) => one.describe?.(node) ?? node, own);
  }

  /** Returns the containers that join services by label, or undefined while they are unknown. */
  #labelReports(): readonly DiscoveredContainer[] | undefined {
    const lists = this.#deps.features.labelled.map(({ reports }) => reports);
    const reports = lists.flatMap((list) => list ?? []);
    return reports.length === 0 && lists.includes(undefined) ? undefined : reports;
  }

  #connected(manager: string | undefined): void {
    const { features, peers, scope } = this.#deps;
    this.#manager = manager;
    for (const one of features.all) one.sessionChanged?.(manager !== undefined);
    if (manager === undefined) peers.judge(undefined);
    else {
      scope.log.info({ manager }, 'connected to a manager');
      void this.leases.tend();
    }
  }

  /** Returns the managers of the join. They may be long gone, so a manager also tries itself. */
  #firstManagers(): readonly string[] {
    const { role, managers, listenAddress } = this.#options.identity;
    if (role !== 'manager' || !this.#deps.known.isLost) return managers;
    const { port } = splitHostPort(listenAddress, MANAGER_PORT);
    return [formatHostPort(this.#ownAddress(), port), ...managers];
  }

  #ownAddress(): string {
    const own = sourceAddressOf(this.#options.identity);
    if (!this.#isAddressMissing) return own;
    return own.includes(':') ? '::1' : '127.0.0.1';
  }

  /** Adds the addresses at which gossip now sees the given managers. */
  #locate(managers: readonly string[]): readonly string[] {
    const { nodeId } = this.#options.identity;
    return locateManagers(managers, {
      nodes: this.#deps.known.current?.nodes ?? [],
      addressOf: (id) => (id === nodeId ? this.#ownAddress() : this.#deps.peers.addressOf(id)),
    });
  }
}
