import type { ServiceSpec } from '../../protocol/docker/service-spec.ts';
import type { UnconfirmedNode } from '../../protocol/messages/confirmation-messages.ts';
import { accessLabelsOf } from '../../protocol/options/access-labels.ts';
import { ADDRESS_LABEL } from '../../protocol/options/floating-addresses.ts';
import { denyByDefaultOf } from '../../protocol/options/traffic-rules.ts';
import { limitsAccess } from '../objects/access-limits.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import { CLUSTER_KEY } from '../state/record-keys.ts';

/** Protection of a service, a network or the cluster, with the revisions of its last changes. */
interface Protection {
  /** Rules, port restrictions, network default or encryption, as text for comparisons. */
  readonly limits: string;
  readonly limitedAt: number;
  readonly ports: ReadonlySet<string>;
  readonly closedAt: number;
}

/**
 * Record of the changes that no node may miss: those of access limits and encryption, and removed
 * ports. To a new leader, all limits are new, and so is the last update of each service.
 */
export class ProtectiveChanges {
  readonly #state: ClusterState;
  /** Protections by object ID. BOUNDED by the services and networks. */
  #protections: ReadonlyMap<string, Protection> = new Map();
  #readAt = 0;
  #revision = 0;

  constructor(state: ClusterState) {
    this.#state = state;
  }

  /** Revision of the last such change, or 0. */
  get revision(): number {
    this.#read();
    return this.#revision;
  }

  /** Lists the objects with such a change after `revision`. A network's counts for its services. */
  since(revision: number): Pick<UnconfirmedNode, 'Objects' | 'OpenPorts'> {
    if (revision >= this.revision) return { Objects: [], OpenPorts: [] };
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
    const protections = new Map<string, Protection>();
    const note = (id: string, limits: string, spec?: ServiceSpec, previous?: ServiceSpec): void => {
      const known = this.#protections.get(id) ?? unprotected(previous);
      const ports = portsOf(spec);
      const limitedAt = known.limits === limits ? known.limitedAt : revision;
      const closedAt = [...known.ports].every((port) => ports.has(port))
        ? known.closedAt
        : revision;
      protections.set(id, { limits, limitedAt, ports, closedAt });
      this.#revision = Math.max(this.#revision, limitedAt, closedAt);
    };
    for (const service of state.all('services')) {
      const { id, spec, previous } = service;
      const limits = limitsAccess(service) ? JSON.stringify(accessLabelsOf(spec.Labels)) : '';
      note(id, limits, spec, previous?.spec);
    }
    for (const { id, spec } of state.all('networks')) note(id, denyByDefaultOf(spec.Options) ?? '');
    const cluster = state.get(CLUSTER_KEY);
    if (cluster?.encryption !== undefined) note(cluster.id, cluster.encryption);
    this.#protections = protections;
  }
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
