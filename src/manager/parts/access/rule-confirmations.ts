import type { Hono } from 'hono';
import { accessLabelsOf } from '../../../core/options/access-labels.ts';
import { denyByDefaultOf } from '../../../core/options/traffic-rules.ts';
import { serveRoutes } from '../../../protocol/http/route-server.ts';
import {
  CONFIRMATION_ROUTES,
  type UnconfirmedNode,
} from '../../../protocol/messages/rule-messages.ts';
import type { RulesReport, StatusReport } from '../../../protocol/session-protocol.ts';
import type { ApiContext } from '../../api/api-context.ts';
import { limitsAccess } from '../../objects/access-limits.ts';
import { hasFeature } from '../../objects/node-features.ts';
import type { PartWork, SharedAssignments } from '../../orchestration/term.ts';
import { clusterOf, membersOf } from '../../state/cluster.ts';
import type { ClusterState } from '../../state/cluster-state.ts';
import { CLUSTER_KEY } from '../../state/record-keys.ts';
import type { NodeRecord } from '../../state/records.ts';

/** Access limits or encryption of an object, with the store revision at which the leader saw them. */
interface Limits {
  readonly text: string;
  readonly revision: number;
}

/**
 * Record of the traffic rules, port restrictions, network defaults and encryption that each node has
 * in force. The assignments carry a revision, and a node reports that number once it has saved and
 * applied them. A new leader learns the numbers from the nodes' next reports.
 */
export class RuleConfirmations implements PartWork {
  readonly #state: ClusterState;
  /** Limits by the ID of their object. The map is BOUNDED by the services and networks. */
  #limits: ReadonlyMap<string, Limits> = new Map();
  /** Last reports by node ID. The map is BOUNDED by the nodes. */
  readonly #reports = new Map<string, RulesReport>();
  #readAt = 0;
  /** Store revision of the last change of any limit. 0 if this leader has seen no limit. */
  #revision = 0;

  constructor(state: ClusterState) {
    this.#state = state;
  }

  assign(): Partial<SharedAssignments> {
    this.#read();
    return { rulesRevision: this.#revision };
  }

  /** Records a node's report. The first report after an agent restart confirms nothing new. */
  reported(nodeId: string, { rules: report }: StatusReport): void {
    if (report === undefined) return;
    this.#read();
    // After a restore, a node may still report a revision of the lost state.
    if (report.revision > this.#revision) return;
    const revision = Math.max(report.revision, this.#reports.get(nodeId)?.revision ?? 0);
    this.#reports.set(nodeId, { ...report, revision });
  }

  /** Lists the nodes that have not confirmed the current limits of an object. */
  unconfirmed(): UnconfirmedNode[] {
    this.#read();
    const nodes = membersOf(this.#state);
    return nodes.flatMap((node) => {
      const { revision = 0, fault } = this.#reports.get(node.id) ?? {};
      if (revision >= this.#revision) return [];
      const isNewer = (id: string): boolean => (this.#limits.get(id)?.revision ?? 0) > revision;
      const services = [...this.#state.all('services')].filter(
        ({ id, networkIds }) => isNewer(id) || networkIds.some(isNewer),
      );
      const networks = [...this.#state.all('networks')].filter(({ id }) => isNewer(id));
      const cluster = [clusterOf(this.#state)].filter(({ id }) => isNewer(id));
      const objects = [...services, ...networks, ...cluster].map(({ id }) => id);
      if (objects.length === 0) return [];
      const { hostname } = node.description;
      return [{ ID: node.id, Hostname: hostname, ...obstacleOf(node, fault), Objects: objects }];
    });
  }

  #read(): void {
    const state = this.#state;
    for (const id of this.#reports.keys()) {
      if (state.find('nodes', id) === undefined) this.#reports.delete(id);
    }
    const revision = Math.max(
      state.changedAt('services'),
      state.changedAt('networks'),
      state.revisionOf(CLUSTER_KEY),
    );
    if (revision === this.#readAt) return;
    this.#readAt = revision;
    const limits = new Map<string, Limits>();
    const note = (id: string, text: string): void => {
      const known = this.#limits.get(id) ?? { text: '', revision: 0 };
      if (known.text !== text) this.#revision = revision;
      limits.set(id, known.text === text ? known : { text, revision });
    };
    for (const service of state.all('services')) {
      const { id, spec } = service;
      note(id, limitsAccess(service) ? JSON.stringify(accessLabelsOf(spec.Labels)) : '');
    }
    for (const { id, spec } of state.all('networks')) note(id, denyByDefaultOf(spec.Options) ?? '');
    const cluster = state.get(CLUSTER_KEY);
    if (cluster?.encryption !== undefined) note(cluster.id, cluster.encryption);
    this.#limits = limits;
  }
}

export function confirmationRoutes(app: Hono, _: ApiContext, work: () => RuleConfirmations): void {
  serveRoutes(app, CONFIRMATION_ROUTES, { RuleUnconfirmedList: () => work().unconfirmed() });
}

function obstacleOf(
  { state, description }: NodeRecord,
  fault: string | undefined,
): Pick<UnconfirmedNode, 'State' | 'Reason'> {
  if (state === 'down') return { State: 'down', Reason: 'it is down' };
  if (!hasFeature(description, 'rule-confirmation')) {
    return { State: 'too-old', Reason: 'it runs an older weft, which cannot confirm rules' };
  }
  return { State: 'awaited', Reason: fault ?? 'its agent has not answered' };
}
