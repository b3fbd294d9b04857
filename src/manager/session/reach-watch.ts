import { causeOf, isPresent } from '../objects/node-absence.ts';
import { availabilityOf } from '../objects/node-shutdown.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { NodeRecord, ReachCause } from '../state/records.ts';

/** Interval between two checks. Time passes in checks, so a stall counts against no node. */
export const REACH_CHECK_MS = 1_000;
/** Number of checks that must find a node dead. */
const DEAD_CHECKS = 30;
/** Number of checks in a row that clear an alive node which only others can ping. */
const ALIVE_CHECKS = 60;
/** Minimum number of lost peers of an isolated leader. One lost host of two is that host's fault. */
const ISOLATED_PEERS_MIN = 2;

/** Gossip of the leader's host. */
export interface LeaderGossip {
  members(): readonly { readonly name: string; readonly state: string }[];
  /** Pings members, and reports each that answers. */
  ping(nodeIds: readonly string[], onAnswer: (nodeId: string) => void): void;
}

interface ReachWatchDeps {
  readonly state: StateView;
  readonly gossip: LeaderGossip;
  /** Checks whether a node has a session, and is not the leader. */
  readonly isPeer: (nodeId: string) => boolean;
  readonly onChanged: (nodeId: string) => void;
}

interface Lost {
  deadChecks: number;
  aliveChecks: number;
  verdict?: ReachCause;
}

/**
 * Finds the nodes that have a session, but that gossip holds dead or has never seen. A node with
 * outgoing connections only refutes its death about every 30 s. Its time as dead therefore adds up
 * until it answers a ping. A node that only its own site reaches says so, and counts as dead too.
 */
export class ReachWatch {
  readonly #deps: ReachWatchDeps;
  /** Nodes that have not answered since gossip held them dead. BOUNDED by the nodes. */
  readonly #lost = new Map<string, Lost>();

  /** Takes over the verdicts of the previous leader. */
  constructor(deps: ReachWatchDeps, leaderId: string | undefined) {
    this.#deps = deps;
    for (const node of deps.state.all('nodes')) {
      const verdict = causeOf(node);
      if (node.id === leaderId || (verdict !== 'unreachable' && verdict !== 'unheard')) continue;
      this.#lost.set(node.id, { deadChecks: DEAD_CHECKS, aliveChecks: 0, verdict });
    }
  }

  verdictOf(nodeId: string): ReachCause | undefined {
    return this.#lost.get(nodeId)?.verdict;
  }

  check(): void {
    const { state, gossip, isPeer } = this.#deps;
    for (const nodeId of this.#lost.keys()) {
      if ((state.find('nodes', nodeId)?.state ?? 'down') === 'down') this.#lost.delete(nodeId);
    }
    const nodes = [...state.all('nodes')].filter(
      (node) => isPresent(node) && node.isAddressMissing !== true,
    );
    const peers = nodes.filter(({ id }) => isPeer(id));
    const states = new Map(gossip.members().map(({ name, state }) => [name, state]));
    for (const { id, description } of peers) if (description.isUnheardOutside) states.delete(id);
    const returned = peers.map(({ id }) => id).filter((id) => this.#count(id, states.get(id)));
    if (returned.length > 0) gossip.ping(returned, (nodeId) => this.#clear(nodeId));
    this.#judge(nodes, peers);
  }

  /** Counts a check of a node. Returns true if the node is lost, but gossip lists it as live. */
  #count(nodeId: string, memberState: string | undefined): boolean {
    const isLive = memberState === 'alive' || memberState === 'suspect';
    if (isLive && !this.#lost.has(nodeId)) return false;
    const lost = this.#lost.get(nodeId) ?? { deadChecks: 0, aliveChecks: 0 };
    this.#lost.set(nodeId, lost);
    if (!isLive) lost.deadChecks += 1;
    lost.aliveChecks = memberState === 'alive' ? lost.aliveChecks + 1 : 0;
    if (lost.aliveChecks >= ALIVE_CHECKS) this.#clear(nodeId);
    return isLive;
  }

  #judge(nodes: readonly NodeRecord[], peers: readonly NodeRecord[]): void {
    const isOverdue = ({ id }: NodeRecord): boolean =>
      (this.#lost.get(id)?.deadChecks ?? 0) >= DEAD_CHECKS;
    const isIsolated =
      peers.length >= ISOLATED_PEERS_MIN && peers.every(({ id }) => this.#lost.has(id));
    // Gossip loses or finds the peers one by one, so the verdicts wait for the last.
    if (isIsolated && !peers.every(isOverdue)) return;
    const hasOthers = nodes.some((node) => availabilityOf(node) === 'active' && !isOverdue(node));
    const verdict = isIsolated || !hasOthers ? 'unheard' : 'unreachable';
    for (const { id } of peers.filter(isOverdue)) {
      const lost = this.#lost.get(id);
      if (lost === undefined || lost.verdict === verdict) continue;
      lost.verdict = verdict;
      this.#deps.onChanged(id);
    }
  }

  #clear(nodeId: string): void {
    const wasJudged = this.verdictOf(nodeId) !== undefined;
    this.#lost.delete(nodeId);
    if (wasJudged) this.#deps.onChanged(nodeId);
  }
}
