import { AddressWords } from '../core/net/address-words.ts';
import { PROTO_TCP } from '../core/net/packet.ts';
import type { FlowEnds } from '../io/routing/conntrack.ts';
import {
  ConnectionReviews,
  type ForbiddenListener,
} from '../routing-mesh/connections/connection-reviews.ts';
import { awaitsBackend } from '../routing-mesh/connections/connection-status.ts';
import type { ConnectionTracker } from '../routing-mesh/connections/connection-tracker.ts';
import type { FlowJudge, FlowParties } from '../routing-mesh/connections/flow-judge.ts';
import { FlowKey, packOwner, packPorts } from '../routing-mesh/connections/flow-key.ts';
import { ACTION_FORWARD, Flow } from '../routing-mesh/flow.ts';
import type { Mesh } from '../routing-mesh/mesh.ts';
import { HOST_SCOPE } from '../routing-mesh/verdict.ts';
import type { Endpoint } from '../vxlan/fdb.ts';
import type { TableChanges } from './fast-path/bpf/table-changes.ts';
import { FlowHook } from './flow-hook.ts';
import { FlowRefuser, type FlowRefuserDeps } from './flow-refuser.ts';
import { GoneFlowProbes } from './gone-flow-probes.ts';
import type { Peer } from './peers.ts';
import type { Port } from './port.ts';
import type { Switch } from './switch.ts';
import type { ThreadRetries } from './thread-retries.ts';

/** Time after the start by which gossip has announced all endpoints that still exist. */
const ADOPTION_MS = 30_000;

/** Function that checks whether an end of a connection has gone. */
type IsGone = (
  scope: number,
  address: AddressWords,
  hasMapping: boolean,
  protocol: number,
) => boolean;

export interface ThreadTrackingDeps extends FlowRefuserDeps {
  readonly judge: FlowJudge;
  readonly retries: Pick<ThreadRetries, 'repeatSyn' | 'repeatSearch'>;
}

/** A packet thread's part of connection tracking. */
export class ThreadTracking {
  /** Part that sees each packet, as the switch's hook. The other methods run between packets. */
  readonly hook: FlowHook;
  readonly #tracker: ConnectionTracker;
  readonly #judge: FlowJudge;
  readonly #mesh: Mesh;
  readonly #switch: Switch;
  readonly #retries: ThreadTrackingDeps['retries'];
  readonly #refuser: FlowRefuser;
  readonly #reviews: ConnectionReviews;
  readonly #goneFlows: GoneFlowProbes;
  readonly #isFirst: boolean;
  /** Generation of the judge at the end of the last batch of commands. */
  #generation: number;
  #isServing = false;
  #adoptionEndMs = Number.POSITIVE_INFINITY;

  readonly #repeatStuck = (slot: number): void => {
    const { table, writer } = this.#tracker;
    const retries = this.#retries;
    if (!awaitsBackend(writer.status(slot))) retries.repeatSearch(table.records, slot);
    else if (this.#mesh.path.attempts.mayMoveSyn(slot)) retries.repeatSyn(table.records, slot);
  };

  /** @param isFirst - True for the thread that has adopted the table, before the others start. */
  constructor(deps: ThreadTrackingDeps, isFirst: boolean) {
    const { tracker } = deps.mesh;
    const refuser = new FlowRefuser(deps);
    this.hook = new FlowHook({ ...deps, refuser });
    this.#tracker = tracker;
    this.#judge = deps.judge;
    this.#generation = deps.judge.generation;
    this.#mesh = deps.mesh;
    this.#switch = deps.vswitch;
    this.#retries = deps.retries;
    this.#refuser = refuser;
    this.#reviews = new ConnectionReviews(tracker);
    this.#goneFlows = new GoneFlowProbes({ mesh: deps.mesh, refuser });
    this.#isFirst = isFirst;
    if (isFirst) this.#reviews.forgetJudgments();
  }

  /** Judges the connections of the previous agent. Call before the first packet. */
  serve(nowMs: number): void {
    this.#isServing = true;
    this.#adoptionEndMs = nowMs + ADOPTION_MS;
    this.#tracker.table.setTime(nowMs);
    this.#judgeAgain();
  }

  /** Ends the connections that a batch of commands has forbidden, or whose endpoint has gone. */
  follow({ departed, arrived }: TableChanges, nowMs: number): void {
    const hasNewRules = this.#judge.generation !== this.#generation;
    this.#generation = this.#judge.generation;
    if (hasNewRules || !arrived.isEmpty) this.#tracker.rulesVersion += 1;
    if (!this.#isServing) return;
    this.#tracker.table.setTime(nowMs);
    if (!departed.isEmpty) {
      // An endpoint that gets a new TAP leaves and returns in one batch, and keeps its mappings.
      this.#endOrphans(
        (scope, address, hasMapping) =>
          departed.has(scope, address) && !(hasMapping && this.#find(scope, address) !== undefined),
      );
      this.#goneFlows.start(nowMs);
    }
    if (hasNewRules) this.#judgeAgain();
    else if (!arrived.isEmpty) {
      this.#judgeAgain(
        ({ scope, client, server }) =>
          arrived.has(scope, client) ||
          arrived.has(scope, server) ||
          client.isLinkLocal ||
          server.isLinkLocal,
      );
    }
  }

  /**
   * Ends the flows and connections of clients that now enter through another node. A local backend
   * keeps its flow, which is its only way to the client until the client's next segment replaces it.
   */
  endHostFlows(flows: readonly FlowEnds[], nowMs: number): void {
    if (!this.#isFirst) return;
    this.#tracker.table.setTime(nowMs);
    const [key, flow] = [new FlowKey(), new Flow()];
    for (const { source, sourcePort, destination, destinationPort } of flows) {
      const [client, vip] = [AddressWords.of(source), AddressWords.of(destination)];
      const ports = packPorts(sourcePort, destinationPort);
      key.set(packOwner(HOST_SCOPE, PROTO_TCP), client, vip, ports);
      this.#tracker.read(key, flow);
      if (flow.action !== ACTION_FORWARD) continue;
      const isLocal = this.#find(flow.outScope, flow.rewrite.destination)?.port !== undefined;
      if (!isLocal) this.#mesh.path.removeFlow('client-gone', key);
    }
  }

  /** Reports unanswered flows, and removes idle ones. */
  sweep(nowMs: number): void {
    this.#tracker.table.setTime(nowMs);
    if (!this.#isFirst || !this.#isServing) return;
    this.#reviews.sweep(this.#repeatStuck);
    this.#goneFlows.sweep(nowMs);
    if (nowMs < this.#adoptionEndMs) return;
    this.#adoptionEndMs = Number.POSITIVE_INFINITY;
    // Other flows without a mapping time out.
    this.#endOrphans(
      (scope, address, hasMapping, protocol) =>
        (hasMapping || protocol === PROTO_TCP) && this.#find(scope, address) === undefined,
    );
    this.#goneFlows.start(nowMs);
  }

  /** Ends connections. Only those of a remaining local task wait for the return of the other end. */
  #endOrphans(isGone: IsGone): void {
    this.#reviews.endOrphans(
      ({ scope, protocol, client, server, isFromHost, isRouted }, hasMapping) => {
        if (!isFromHost && !isRouted && isGone(scope, client, hasMapping, protocol))
          return 'client-gone';
        return isGone(scope, server, hasMapping, protocol) ? 'server-gone' : 'none';
      },
      ({ scope, client, server }) =>
        (this.#find(scope, client)?.port ?? this.#find(scope, server)?.port) !== undefined,
      (slot) => this.#retries.repeatSyn(this.#tracker.table.records, slot),
    );
  }

  #find(scope: number, address: AddressWords): Endpoint<Port, Peer> | undefined {
    return this.#switch.networks.get(scope)?.find(address);
  }

  #judgeAgain(isAffected?: (flow: FlowParties) => boolean): void {
    const provoke: ForbiddenListener = (flow, key) => this.#refuser.provoke(flow, key);
    this.#reviews.judgeAgain(this.#judge, provoke, isAffected);
  }
}
