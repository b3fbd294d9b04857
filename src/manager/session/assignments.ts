import { toBase64 } from '../../core/base64.ts';
import { formatHostPort } from '../../core/net/ip.ts';
import type { Assignments } from '../../protocol/assignment-changes.ts';
import { NAMESPACE_LABEL } from '../../protocol/docker/namespace.ts';
import { isIngressPort } from '../../protocol/docker/service-spec.ts';
import { graceTimesOf } from '../../protocol/options/cluster-labels.ts';
import { encryptionOf } from '../../protocol/options/encryption-mode.ts';
import { isHttpProxy, PROXY_OPTIONS } from '../../protocol/options/http-routes.ts';
import { multicastOf } from '../../protocol/options/network-options.ts';
import { runtimeOf } from '../../protocol/options/runtimes.ts';
import { readPolicies } from '../../protocol/options/service-policies.ts';
import { migrationOf } from '../../protocol/options/swarm-migration.ts';
import { denyByDefaultOf } from '../../protocol/options/traffic-rules.ts';
import { NODE_FEATURES } from '../../protocol/options/version-gates.ts';
import type {
  ContentAssignment,
  LivenessAssignment,
  NetworkAssignment,
  NodeAssignment,
  ServiceAssignment,
  TaskAssignment,
} from '../../protocol/session-protocol.ts';
import { restrictionsOf, rulesOf } from '../objects/access-limits.ts';
import type { PartWork, SharedAssignments } from '../orchestration/term.ts';
import { CONTENT_TABLES, isTemplate } from '../spec/content-spec.ts';
import { isEncrypted, isFastPathOff, isReachedByHosts } from '../spec/network-spec.ts';
import { filesOf } from '../spec/task-files.ts';
import { clusterOf, hostReachOf } from '../state/cluster.ts';
import type { ClusterState, StateView } from '../state/cluster-state.ts';
import { httpNetworkOf } from '../state/lookup.ts';
import { REMOVALS_KEY, type TableName, type Tables } from '../state/record-keys.ts';
import type {
  ClusterRecord,
  ContentRecord,
  NetworkRecord,
  NodeRecord,
  RegistryAuth,
  ServiceRecord,
  TaskRecord,
} from '../state/records.ts';
import { isFinished, isLive, wasDispatched } from '../state/task-states.ts';
import { authorityOf, certificateAssignment } from '../trust/cluster-ca.ts';
import { gossipKeysOf, gossipSettingsOf } from '../trust/gossip-keys.ts';
import { diskAssignment, neededImages } from './disk-assignment.ts';
import { wantedDevices } from './host-assignment.ts';
import { portAssignment } from './task-assignment.ts';
import { expandedAssignment, type LazyContent, renderedContents } from './template-assignment.ts';

/** Maximum number of gossip seeds sent to a node. One reachable seed is enough to join. */
const GOSSIP_SEEDS_MAX = 8;

/** Converts each record only once, so that all nodes share it and can compare by identity. */
export class AssignmentBuilder {
  readonly #view: ClusterState;
  /** Assignments that every node receives, cached until their table changes. */
  readonly #shared = new Map<TableName, SharedTable>();
  readonly #managers: () => readonly string[];
  readonly #parts: readonly PartWork[];
  #networks = new WeakMap<NetworkRecord, NetworkAssignment>();
  /** Value of the cluster setting with which the cached networks were built. */
  #hostReach: boolean | undefined;
  readonly #services = new WeakMap<ServiceRecord, ServiceAssignment>();
  readonly #tasks = new WeakMap<TaskRecord, TaskAssignment>();
  readonly #nodes = new WeakMap<NodeRecord, NodeAssignment>();
  /** Cached gossip seeds, with the revision of the nodes. */
  #seeds: { readonly changedAt: number; readonly nodes: readonly NodeRecord[] } | undefined;
  /** Cached verdict on the nodes, with the records from which it was computed. */
  #liveness:
    | {
        readonly changedAt: number;
        readonly cluster: ClusterRecord;
        readonly assignment: LivenessAssignment;
      }
    | undefined;

  /** @param managers - Returns the `host:port` of every manager. */
  constructor(view: ClusterState, managers: () => readonly string[], parts: readonly PartWork[]) {
    this.#view = view;
    this.#managers = managers;
    this.#parts = parts;
  }

  /** @param node - Record from the start of the session. The node may have changed or gone since. */
  build(node: NodeRecord): Assignments {
    const cluster = clusterOf(this.#view);
    const current = this.#view.find('nodes', node.id);
    const { role, ingressAddress, ingressAddress6 } = current ?? node;
    this.#noteHostReach(hostReachOf(cluster));
    const records = [...this.#view.tasksOfNode(node.id)].filter(wasDispatched);
    const tasks = mapOf(records, (record) =>
      memoise(this.#tasks, record, (task) => expandedAssignment(task, node)),
    );
    const { proxyContents, ...shared } = this.#sharedAssignments();
    return {
      leaderFeatures: NODE_FEATURES,
      clusterId: cluster.id,
      nodeId: node.id,
      ingressAddress,
      ingressAddress6,
      networks: this.#table('networks', (networks) =>
        mapOf(networks, (record) =>
          memoise(this.#networks, record, (network) => networkAssignment(network, cluster)),
        ),
      ),
      ...shared,
      tasks,
      contents: this.#contentsOf(records, node, proxyContents),
      encryption: encryptionOf(cluster),
      disk: diskAssignment(cluster),
      managers: this.#managers(),
      certificate: certificateAssignment(authorityOf(this.#view), role),
      gossipSeeds: this.#seedsFor(node),
      gossip: gossipSettingsOf(this.#view, cluster),
      // A removed node's session ends a moment later, and must not carry the next key.
      gossipKeys: current && gossipKeysOf(this.#view),
      recovery: cluster.recovery,
      liveness: this.#livenessOf(cluster),
      bannedNodeIds: this.#view.get(REMOVALS_KEY)?.nodeIds,
    };
  }

  #sharedAssignments(): SharedAssignments {
    let shared: SharedAssignments = {
      services: this.#table('services', (services) => {
        const ingress = [...this.#view.all('networks')].find((network) => network.ingress)?.id;
        return mapOf(services, (record) =>
          memoise(this.#services, record, (service) =>
            serviceAssignment(this.#view, service, ingress),
          ),
        );
      }),
      nodes: this.#table('nodes', (nodes) =>
        mapOf([...nodes].filter(hasChannelKey), (record) =>
          memoise(this.#nodes, record, nodeAssignment),
        ),
      ),
      addresses: undefined,
      rulesRevision: undefined,
    };
    for (const part of this.#parts) {
      const fields = part.assign?.(shared);
      if (fields !== undefined) shared = { ...shared, ...fields };
    }
    return shared;
  }

  #livenessOf(cluster: ClusterRecord): LivenessAssignment {
    const changedAt = this.#view.changedAt('nodes');
    if (this.#liveness?.changedAt !== changedAt || this.#liveness.cluster !== cluster) {
      const down = [...this.#view.all('nodes')].filter(({ state }) => state === 'down');
      const downNodeIds = down.map(({ id }) => id).sort();
      const assignment = { downNodeIds, ...graceTimesOf(cluster.labels) };
      this.#liveness = { changedAt, cluster, assignment };
    }
    return this.#liveness.assignment;
  }

  #seedsFor({ id }: NodeRecord): string[] {
    const changedAt = this.#view.changedAt('nodes');
    if (this.#seeds?.changedAt !== changedAt)
      this.#seeds = { changedAt, nodes: gossipSeeds(this.#view) };
    return this.#seeds.nodes
      .filter((other) => other.id !== id)
      .slice(0, GOSSIP_SEEDS_MAX)
      .map((other) => formatHostPort(other.advertiseAddress, other.gossipPort));
  }

  #noteHostReach(hostReach: boolean): void {
    if (hostReach === this.#hostReach) return;
    this.#hostReach = hostReach;
    this.#networks = new WeakMap();
    this.#shared.delete('networks');
  }

  /**
   * Collects the secrets, configs, certificates and credentials of the tasks that may still start or
   * run. A node receives no other secrets, and of a template only the results.
   */
  #contentsOf(
    tasks: readonly TaskRecord[],
    node: NodeRecord,
    proxy: SharedAssignments['proxyContents'],
  ): ReadonlyMap<string, LazyContent> {
    const contents = new Map<string, LazyContent>();
    for (const task of tasks) {
      if (!isLive(task) || isFinished(task.status.state)) continue;
      for (const { kind, contentId } of filesOf(task.spec.ContainerSpec)) {
        const record = this.#view.find(CONTENT_TABLES[kind], contentId);
        if (record === undefined || isTemplate(record.spec)) continue;
        contents.set(contentId, () => contentAssignment(record));
      }
      for (const [id, content] of renderedContents(this.#view, task, node))
        contents.set(id, content);
      if (task.serviceId === proxy?.serviceId)
        for (const [id, content] of proxy.contents) contents.set(id, content);
      const auth = this.#authOf(task);
      if (auth !== undefined) contents.set(auth.id, () => authAssignment(auth));
    }
    return contents;
  }

  #authOf({ serviceId, serviceLabels, registryAuthId }: TaskRecord): RegistryAuth | undefined {
    if (registryAuthId === undefined || runtimeOf(serviceLabels) !== 'docker') return undefined;
    const { registryAuths = [] } = this.#view.find('services', serviceId) ?? {};
    return registryAuths.find(({ id }) => id === registryAuthId);
  }

  /** Converts a table, and caches the result until the table changes. */
  #table<N extends TableName, A>(
    table: N,
    make: (records: Iterable<Tables[N]>) => ReadonlyMap<string, A>,
  ): ReadonlyMap<string, A> {
    const changedAt = this.#view.changedAt(table);
    const known = this.#shared.get(table);
    // The cast is safe: a table's cached value always comes from the same function.
    if (known?.changedAt === changedAt) return known.assignments as ReadonlyMap<string, A>;
    const assignments = make(this.#view.all(table));
    this.#shared.set(table, { changedAt, assignments });
    return assignments;
  }
}

interface SharedTable {
  readonly changedAt: number;
  readonly assignments: ReadonlyMap<string, unknown>;
}

function mapOf<R extends { readonly id: string }, A>(
  records: Iterable<R>,
  make: (record: R) => A,
): ReadonlyMap<string, A> {
  return new Map(Array.from(records, (record) => [record.id, make(record)]));
}

function memoise<R extends object, A>(known: WeakMap<R, A>, record: R, make: (record: R) => A): A {
  let assignment = known.get(record);
  if (assignment === undefined) {
    assignment = make(record);
    known.set(record, assignment);
  }
  return assignment;
}

export function networkAssignment(
  network: NetworkRecord,
  cluster: ClusterRecord | undefined,
): NetworkAssignment {
  const { id, name, vni, subnet, gateway, subnet6, gateway6, ingress, spec, isRemoved } = network;
  const ipv6 = subnet6 === undefined || gateway6 === undefined ? {} : { subnet6, gateway6 };
  const encryption = isEncrypted(spec) ? { encrypted: true } : {};
  const hostReach = isReachedByHosts(spec, hostReachOf(cluster));
  const multicast = multicastOf(spec.Options);
  const denyByDefault = denyByDefaultOf(spec.Options);
  return {
    id,
    name,
    vni,
    subnet,
    gateway,
    ...ipv6,
    ingress,
    ...(network.isHttp && { isHttp: true }),
    ...encryption,
    hostReach,
    ...(isFastPathOff(spec) ? { fastPath: false } : {}),
    ...(multicast && { multicast }),
    ...(denyByDefault === undefined ? {} : { denyByDefault }),
    ...(spec.Internal === true && !ingress ? { internal: true } : {}),
    ...(spec.Attachable === true ? { attachable: true } : {}),
    ...(isRemoved === true ? { removed: true } : {}),
  };
}

/** Checks whether a node has reported its public key and has not left the cluster. */
function hasChannelKey({ hasLeft, description }: NodeRecord): boolean {
  return hasLeft !== true && description.publicKey !== undefined;
}

function nodeAssignment(node: NodeRecord): NodeAssignment {
  const { id, description, advertiseAddress, dataPathPort } = node;
  return {
    id,
    publicKey: description.publicKey ?? '',
    address: advertiseAddress,
    ...(description.localAddress === undefined ? {} : { localAddress: description.localAddress }),
    dataPathPort,
  };
}

function contentAssignment({ id, spec }: ContentRecord): ContentAssignment {
  return { id, data: spec.Data };
}

function authAssignment({ id, value }: RegistryAuth): ContentAssignment {
  return { id, data: toBase64(new TextEncoder().encode(value)) };
}

function serviceAssignment(
  view: StateView,
  service: ServiceRecord,
  ingressId: string | undefined,
): ServiceAssignment {
  const ingressVip = service.vips.find((vip) => vip.networkId === ingressId);
  const servesIpv6 = view.find('networks', service.networkIds[0] ?? '')?.subnet6 !== undefined;
  const ingressVip6 = servesIpv6 ? ingressVip?.address6 : undefined;
  const migration = migrationOf(service.spec);
  const rules = rulesOf(service);
  const { spec, routes } = service;
  const stack = spec.Labels?.[NAMESPACE_LABEL];
  const httpId = httpNetworkOf(view)?.id;
  const httpVip = service.vips.find((vip) => vip.networkId === httpId);
  const isOwn = (networkId: string): boolean => networkId !== ingressId && networkId !== httpId;
  return {
    id: service.id,
    name: service.spec.Name ?? '',
    vips: service.vips.filter((vip) => isOwn(vip.networkId)),
    ...(ingressVip === undefined ? {} : { ingressVip: ingressVip.address }),
    ...(ingressVip6 === undefined ? {} : { ingressVip6 }),
    ...ingressPorts(service),
    ...wantedDevices(service),
    ...neededImages(service),
    names: service.networkIds
      .filter(isOwn)
      .map((networkId) => ({ networkId, aliases: aliasesOf(service, networkId) })),
    ...(migration === undefined ? {} : { migration }),
    ...(rules === undefined ? {} : { rules }),
    ...(stack === undefined ? {} : { stack }),
    ...(readPolicies(service.spec.Labels).replicas && { isAutoscaled: true }),
    ...(routes && httpVip && { http: { vip: httpVip.address, routes } }),
    ...(isHttpProxy(spec.Labels) && {
      httpProxy: { usesAcme: spec.Labels?.[PROXY_OPTIONS.proxy.label] === 'acme' },
    }),
  };
}

function ingressPorts(
  service: ServiceRecord,
): Pick<ServiceAssignment, 'ports' | 'restrictedPorts' | 'floatingPorts'> {
  const restrictionOf = restrictionsOf(service);
  const all = service.ports.filter(isIngressPort).map((port) => {
    const restriction = restrictionOf(port);
    return portAssignment({ ...port, ...(restriction && { restriction }) });
  });
  if (service.addresses !== undefined) return { ports: [], floatingPorts: all };
  const { ports = [], restrictedPorts } = Object.groupBy(all, ({ restriction }) =>
    restriction === undefined ? 'ports' : 'restrictedPorts',
  );
  return { ports, ...(restrictedPorts && { restrictedPorts }) };
}

function aliasesOf({ spec }: ServiceRecord, networkId: string): readonly string[] {
  const { Networks = [] } = spec.TaskTemplate;
  return Networks.find(({ Target }) => Target === networkId)?.Aliases ?? [];
}

/**
 * Lists candidates for gossip seeds: ready nodes first, and managers before workers. Older nodes
 * come first, so that a join does not change a full list. The list has one spare entry, because no
 * node is its own seed.
 */
function gossipSeeds(view: StateView): readonly NodeRecord[] {
  const rank = (node: NodeRecord): number =>
    Number(node.role !== 'manager') + 2 * Number(node.state !== 'ready');
  return [...view.all('nodes')]
    .filter((node) => node.state !== 'down')
    .sort((a, b) => rank(a) - rank(b) || a.createdAtMs - b.createdAtMs || (a.id < b.id ? -1 : 1))
    .slice(0, GOSSIP_SEEDS_MAX + 1);
}
