import { isSameJson } from '../../core/json-values.ts';
import { formatHostPort } from '../../core/net/ip.ts';
import type { Assignments } from '../../protocol/assignment-changes.ts';
import { NAMESPACE_LABEL } from '../../protocol/docker/namespace.ts';
import { isIngressPort } from '../../protocol/docker/service-spec.ts';
import { httpAssignment } from '../../protocol/http-protocol.ts';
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
import {
  allTasksOfService,
  type ClusterState,
  type RecordChange,
  type StateView,
  versionsOf,
} from '../state/cluster-state.ts';
import { httpNetworkOf } from '../state/lookup.ts';
import { indexOf, subsetOf } from '../state/record-indexes.ts';
import { REMOVALS_KEY } from '../state/record-keys.ts';
import type {
  AuthorityRecord,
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
import { AssignmentTable } from './assignment-table.ts';
import { diskAssignment, neededImages } from './disk-assignment.ts';
import { wantedDevices } from './host-assignment.ts';
import { portAssignment } from './task-assignment.ts';
import { expandedAssignment, type LazyContent, renderedContents } from './template-assignment.ts';

/** Maximum number of gossip seeds sent to a node. One reachable seed is enough to join. */
const GOSSIP_SEEDS_MAX = 8;

const INGRESS_NETWORKS = subsetOf('networks', ({ ingress }) => ingress);
const TASKS_BY_CONTENT = indexOf('tasks', ({ spec }) =>
  filesOf(spec.ContainerSpec).map(({ contentId }) => contentId),
);

export interface AssignmentSources {
  /** Returns the `host:port` of every manager. */
  readonly managers: () => readonly string[];
  readonly parts: readonly PartWork[];
}

type OwnAssignments = Pick<Assignments, 'tasks' | 'contents'>;
type NodeFields = 'nodeId' | 'ingressAddress' | 'ingressAddress6' | 'certificate' | 'gossipSeeds';

/** Assignments of every node, with the sources of the fields that differ by node. */
interface Common extends Pick<SharedAssignments, 'proxyContents'> {
  readonly fields: Omit<Assignments, NodeFields | keyof OwnAssignments>;
  readonly authority: AuthorityRecord;
  readonly seeds: readonly Seed[];
}

interface Seed {
  readonly id: string;
  readonly address: string;
}

/** Last assignments of a node, with the inputs from which they were built. */
interface Built {
  readonly node: NodeRecord;
  readonly common: Common;
  readonly assignments: Assignments;
}

/**
 * Builder of the nodes' assignments, which converts only what has changed. Whatever is unchanged
 * keeps its identity, and all nodes share the common parts, so sessions compare by identity. A new
 * builder gives equal results.
 */
export class AssignmentBuilder {
  readonly #view: ClusterState;
  readonly #sources: AssignmentSources;
  readonly #networks: AssignmentTable<'networks', NetworkAssignment>;
  readonly #services: AssignmentTable<'services', ServiceAssignment>;
  readonly #nodes: AssignmentTable<'nodes', NodeAssignment>;
  readonly #tasks = new WeakMap<TaskRecord, TaskAssignment>();
  /** Results by node ID, until the node or one of its tasks changes. BOUNDED by the nodes. */
  readonly #built = new Map<string, Built>();
  /** Value of the cluster setting with which the networks were built. */
  #hostReach: boolean | undefined;
  #common: Common | undefined;
  /** Revision of the state that `#common` reflects. Undefined if another source has changed. */
  #commonAt: number | undefined;
  /** Facts that follow from all nodes, until one changes. */
  #survey: { readonly seeds: readonly Seed[]; readonly downNodeIds: readonly string[] } | undefined;

  /** Follows `view` until `signal` aborts. */
  constructor(view: ClusterState, signal: AbortSignal, sources: AssignmentSources) {
    this.#view = view;
    this.#sources = sources;
    this.#networks = new AssignmentTable(view, signal, 'networks', (network) =>
      networkAssignment(network, clusterOf(view)),
    );
    this.#services = new AssignmentTable(view, signal, 'services', (service) => {
      const [ingress] = view.select(INGRESS_NETWORKS);
      return serviceAssignment(view, service, ingress?.id);
    });
    this.#nodes = new AssignmentTable(view, signal, 'nodes', (node) =>
      hasChannelKey(node) ? nodeAssignment(node) : undefined,
    );
    view.follow((change) => this.#forget(change), signal);
  }

  /** Makes the next build ask the sources again, although the state has not changed. */
  expire(): void {
    this.#commonAt = undefined;
  }

  /** Checks whether a node's own record or tasks have changed since its last build. */
  hasOwnChanges(nodeId: string): boolean {
    return !this.#built.has(nodeId);
  }

  /** Returns an object that keeps its identity until the assignments of all nodes change. */
  get shared(): object {
    return this.#currentCommon();
  }

  /** @param node - Record from the start of the session. The node may have changed or gone since. */
  build(node: NodeRecord): Assignments {
    const common = this.#currentCommon();
    const known = this.#built.get(node.id);
    if (known?.common === common) return known.assignments;
    const current = this.#view.find('nodes', node.id);
    const { role, ingressAddress, ingressAddress6 } = current ?? node;
    const { fields, proxyContents, authority, seeds } = common;
    const hasSameTasks = known !== undefined && known.common.proxyContents === proxyContents;
    const { tasks, contents } = hasSameTasks ? known.assignments : this.#ownOf(node, proxyContents);
    const assignments: Assignments = {
      ...fields,
      nodeId: node.id,
      ingressAddress,
      ingressAddress6,
      tasks,
      contents,
      certificate: certificateAssignment(authority, role),
      gossipSeeds: seeds
        .filter(({ id }) => id !== node.id)
        .slice(0, GOSSIP_SEEDS_MAX)
        .map(({ address }) => address),
      // A removed node's session ends a moment later, and must not carry the next key.
      gossipKeys: current && fields.gossipKeys,
    };
    if (current !== undefined) this.#built.set(node.id, { node, common, assignments });
    return assignments;
  }

  #forget(change: RecordChange): void {
    const { table, id } = change;
    if (table === 'nodes') {
      this.#survey = undefined;
      this.#built.delete(id);
    } else if (table === 'tasks') {
      if (!this.#keepsAssignment(change.before, change.after))
        this.#forgetNodesOf(versionsOf(change));
    } else if (table === 'services') {
      const hasAuths = versionsOf(change).some(({ registryAuths }) => registryAuths !== undefined);
      if (hasAuths) this.#forgetNodesOf(allTasksOfService(this.#view, id));
    } else if (table === 'secrets' || table === 'configs') {
      this.#forgetNodesOf(this.#view.select(TASKS_BY_CONTENT, id));
    }
  }

  /** Checks for a change that the task's node need not learn, such as most of its own reports. */
  #keepsAssignment(before: TaskRecord | undefined, after: TaskRecord | undefined): boolean {
    const known = this.#built.get(before?.nodeId ?? '');
    if (known === undefined || before === undefined || after?.nodeId !== known.node.id)
      return false;
    if (!wasDispatched(after) || needsContents(before) !== needsContents(after)) return false;
    const sent = known.assignments.tasks.get(after.id);
    if (sent === undefined || !isSameJson(sent, expandedAssignment(after, known.node)))
      return false;
    this.#tasks.set(after, sent);
    return true;
  }

  #forgetNodesOf(tasks: Iterable<TaskRecord>): void {
    for (const { nodeId = '' } of tasks) this.#built.delete(nodeId);
  }

  #ownOf(node: NodeRecord, proxy: SharedAssignments['proxyContents']): OwnAssignments {
    const records = [...this.#view.tasksOfNode(node.id)].filter(wasDispatched);
    const tasks = new Map<string, TaskAssignment>();
    for (const record of records) {
      const task = this.#tasks.get(record) ?? expandedAssignment(record, node);
      this.#tasks.set(record, task);
      tasks.set(record.id, task);
    }
    return { tasks, contents: this.#contentsOf(records, node, proxy) };
  }

  #currentCommon(): Common {
    const known = this.#common;
    if (known !== undefined && this.#commonAt === this.#view.revision) return known;
    const { proxyContents, ...shared } = this.#sharedAssignments();
    const { seeds, downNodeIds } = this.#surveyNodes();
    const fields = keepEqual(known?.fields, { ...this.#clusterFields(downNodeIds), ...shared });
    const authority = authorityOf(this.#view);
    const isSame =
      known?.fields === fields &&
      known.proxyContents === proxyContents &&
      known.authority === authority &&
      isSameJson(known.seeds, seeds);
    this.#common = isSame
      ? known
      : { fields, ...(proxyContents && { proxyContents }), authority, seeds };
    this.#commonAt = this.#view.revision;
    return this.#common;
  }

  #clusterFields(downNodeIds: readonly string[]): Omit<Common['fields'], keyof SharedAssignments> {
    const cluster = clusterOf(this.#view);
    if (hostReachOf(cluster) !== this.#hostReach) this.#networks.expire();
    this.#hostReach = hostReachOf(cluster);
    return {
      leaderFeatures: NODE_FEATURES,
      clusterId: cluster.id,
      networks: this.#networks.current(),
      encryption: encryptionOf(cluster),
      disk: diskAssignment(cluster),
      managers: this.#sources.managers(),
      gossip: gossipSettingsOf(this.#view, cluster),
      gossipKeys: gossipKeysOf(this.#view),
      recovery: cluster.recovery,
      liveness: { downNodeIds, ...graceTimesOf(cluster.labels) },
      bannedNodeIds: this.#view.get(REMOVALS_KEY)?.nodeIds,
    };
  }

  #sharedAssignments(): SharedAssignments {
    let shared: SharedAssignments = {
      services: this.#services.current(),
      nodes: this.#nodes.current(),
      addresses: undefined,
      rulesRevision: undefined,
    };
    for (const part of this.#sources.parts) shared = { ...shared, ...part.assign?.(shared) };
    return shared;
  }

  #surveyNodes(): { readonly seeds: readonly Seed[]; readonly downNodeIds: readonly string[] } {
    this.#survey ??= {
      seeds: gossipSeeds(this.#view).map(({ id, advertiseAddress, gossipPort }) => ({
        id,
        address: formatHostPort(advertiseAddress, gossipPort),
      })),
      downNodeIds: [...this.#view.all('nodes')]
        .filter(({ state }) => state === 'down')
        .map(({ id }) => id)
        .sort(),
    };
    return this.#survey;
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
      if (!needsContents(task)) continue;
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
}

function needsContents(task: TaskRecord): boolean {
  return isLive(task) && !isFinished(task.status.state);
}

/** Returns `next` with the objects of `known` where they are equal, or `known` if all are. */
function keepEqual<Fields extends object>(known: Fields | undefined, next: Fields): Fields {
  if (known === undefined) return next;
  const kept = { ...next };
  let isSame = true;
  for (const name in next) {
    const isEqual =
      next[name] instanceof Map ? next[name] === known[name] : isSameJson(next[name], known[name]);
    if (isEqual) kept[name] = known[name];
    isSame &&= isEqual;
  }
  return isSame ? known : kept;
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
  return { id, data: new TextEncoder().encode(value).toBase64() };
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
    ...(routes && httpVip && { http: httpAssignment(httpVip.address, routes) }),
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
