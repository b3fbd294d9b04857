import type { ServiceSpec } from '../../protocol/docker/service-spec.ts';
import type { UnconfirmedNode } from '../../protocol/messages/confirmation-messages.ts';
import { accessLabelsOf } from '../../protocol/options/access-labels.ts';
import { ADDRESS_LABEL } from '../../protocol/options/floating-addresses.ts';
import { formatRoutes } from '../../protocol/options/http-routes.ts';
import { isProtected } from '../../protocol/options/route-options.ts';
import { denyByDefaultOf } from '../../protocol/options/traffic-rules.ts';
import { limitsAccess } from '../objects/access-limits.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import { CLUSTER_KEY } from '../state/record-keys.ts';
import type { ServiceRecord } from '../state/records.ts';

/** Protection of a service, a network or the cluster, with the revisions of its last changes. */
interface Protection {
  /** Rules, port restrictions, protected routes, network default or encryption, as text for comparisons. */
  readonly limits: string;
  readonly limitedAt: number;
  readonly ports: ReadonlySet<string>;
  readonly closedAt: number;
}

type Missed = Pick<UnconfirmedNode, 'Objects' | 'OpenPorts'>;

/**
 * Record of the changes that no node may miss: those of access limits and encryption, and removed
 * ports. To a new leader, all limits are new, and so is the last update of each service.
 */
export class ProtectiveChanges {
  readonly #state: ClusterState;
  /** Protections by object ID. BOUNDED by the services and networks. */
  readonly #protections = new Map<string, Protection>();
  /** IDs of the services and networks that have changed since the last reading. */
  readonly #unread: Set<string>;
  /** Results of `since` by revision, which most nodes share. BOUNDED by the nodes. */
  readonly #missed = new Map<number, Missed>();
  #readAt = 0;
  #revision = 0;

  /** Follows `state` until `signal` aborts. */
  constructor(state: ClusterState, signal: AbortSignal) {
    this.#state = state;
    this.#unread = new Set(
      [...state.all('services'), ...state.all('networks')].map(({ id }) => id),
    );
    state.follow(({ table, id }) => {
      if (table === 'services' || table === 'networks') this.#unread.add(id);
    }, signal);
  }

  /** Revision of the last such change, or 0. */
  get revision(): number {
    this.#read();
    return this.#revision;
  }

  /** Lists the objects with such a change after `revision`. A network's counts for its services. */
  since(revision: number): Missed {
    if (revision >= this.revision) return { Objects: [], OpenPorts: [] };
    const missed = this.#missed.get(revision) ?? this.#findSince(revision);
    this.#missed.set(revision, missed);
    return missed;
  }

  #findSince(revision: number): Missed {
    const ids = [...this.#protections.keys()];
    const isLimited = (id: string) => (this.#protections.get(id)?.limitedAt ?? 0) > revision;
    return {
      Objects: ids.filter(
        (id) => isLimited(id) || this.#state.find('services', id)?.networkIds.some(isLimited),
      ),
      OpenPorts: ids.filter((id) => (this.#protections.get(id)?.closedAt ?? 0) > revision),
    };
  }

  #read(): void {
    const state = this.#state;
    const revision = Math.max(
      state.changedAt('services'),
      state.changedAt('networks'),
      state.revisionOf(CLUSTER_KEY),
    );
    if (revision === this.#readAt) return;
    this.#readAt = revision;
    this.#missed.clear();
    const note = (id: string, limits: string, spec?: ServiceSpec, previous?: ServiceSpec): void => {
      const known = this.#protections.get(id) ?? unprotected(previous);
      const ports = portsOf(spec);
      const limitedAt = known.limits === limits ? known.limitedAt : revision;
      const closedAt = [...known.ports].every((port) => ports.has(port))
        ? known.closedAt
        : revision;
      this.#protections.set(id, { limits, limitedAt, ports, closedAt });
      this.#revision = Math.max(this.#revision, limitedAt, closedAt);
    };
    for (const id of this.#unread) {
      const service = state.find('services', id);
      const network = state.find('networks', id);
      if (service !== undefined) note(id, limitsOf(service), service.spec, service.previous?.spec);
      else if (network !== undefined) note(id, denyByDefaultOf(network.spec.Options) ?? '');
      else this.#protections.delete(id);
    }
    this.#unread.clear();
    const cluster = state.get(CLUSTER_KEY);
    if (cluster?.encryption !== undefined) note(cluster.id, cluster.encryption);
  }
}

function limitsOf(service: ServiceRecord): string {
  const labels = limitsAccess(service) ? JSON.stringify(accessLabelsOf(service.spec.Labels)) : '';
  const { routes = [] } = service;
  return routes.some(isProtected) ? labels + formatRoutes(routes) : labels;
}

function unprotected(spec: ServiceSpec | undefined): Protection {
  return { limits: '', limitedAt: 0, ports: portsOf(spec), closedAt: 0 };
}

/** Names each published port with its addresses, because a port that moves closes at its old place. */
function portsOf(spec: ServiceSpec | undefined): Set<string> {
  const addresses = spec?.Labels?.[ADDRESS_LABEL];
  return new Set(
    spec?.EndpointSpec?.Ports?.map(({ PublishMode, PublishedPort, TargetPort, Protocol }) =>
      [
        addresses,
        PublishMode || 'ingress',
        PublishedPort || 0,
        TargetPort,
        Protocol || 'tcp',
      ].join(),
    ),
  );
}
