import { ConnectionReviews, type ForbiddenListener } from '../connections/connection-reviews.ts';
import {
  ConnectionTracker,
  type ConnectionTrackerDeps,
} from '../connections/connection-tracker.ts';
import type { FlowEnd } from '../connections/flow-event.ts';
import type { FlowJudge, FlowParties } from '../connections/flow-judge.ts';
import { AddressWords } from '../core/net/address-words.ts';
import { PROTO_TCP } from '../core/net/packet.ts';
import type { TableChanges } from '../fast-path/table-changes.ts';
import type { FlowEnds } from '../io/routing/conntrack.ts';
import { Flow } from '../routing-mesh/flow-entry.ts';
import { FlowKey, packOwner, packPorts } from '../routing-mesh/flow-key.ts';
import type { Mesh } from '../routing-mesh/mesh.ts';
import type { IsGone } from '../routing-mesh/orphan-flows.ts';
import { HOST_SCOPE } from '../routing-mesh/verdict.ts';
import type { Endpoint } from '../vxlan/fdb.ts';
import { FlowHook } from './flow-hook.ts';
import { FlowRefuser, type FlowRefuserDeps } from './flow-refuser.ts';
import { GoneFlowProbes } from './gone-flow-probes.ts';
import type { Peer } from './peers.ts';
import type { Port } from './port.ts';
import type { Switch } from './switch.ts';

/** Time after the start by which gossip has announced all endpoints that still exist. */
const ADOPTION_MS = 30_000;

export interface ThreadTrackingDeps extends ConnectionTrackerDeps, FlowRefuserDeps {
  readonly judge: FlowJudge;
}

/** A packet thread's part of connection tracking. Installs the hook in the switch. */
export class ThreadTracking {
  readonly tracker: ConnectionTracker;
  readonly #judge: FlowJudge;
  readonly #mesh: Mesh;
  readonly #networks: Switch['networks'];
  readonly #refuser: FlowRefuser;
  readonly #reviews: ConnectionReviews;
  readonly #goneFlows: GoneFlowProbes;
  readonly #isFirst: boolean;
  /** Generation of the judge at the end of the last batch of commands. */
  #generation: number;
  #isServing = false;
  #adoptionEndMs = Number.POSITIVE_INFINITY;

  /** @param isFirst - True for the thread that has adopted the table, before the others start. */
  constructor(deps: ThreadTrackingDeps, isFirst: boolean) {
    const tracker = new ConnectionTracker(deps);
    const refuser = new FlowRefuser(deps);
    this.tracker = tracker;
    this.#judge = deps.judge;
    this.#generation = deps.judge.generation;
    this.#mesh = deps.mesh;
    this.#networks = deps.decide.networks;
    this.#refuser = refuser;
    this.#reviews = new ConnectionReviews(tracker);
    this.#goneFlows = new GoneFlowProbes({ mesh: deps.mesh, refuser });
    this.#isFirst = isFirst;
    if (isFirst) this.#reviews.forgetJudgments();
    deps.mesh.avoid(tracker);
    deps.decide.hook = new FlowHook({ ...deps, tracker, refuser });
  }

  /** Judges the connections of the previous agent. Call before the first packet. */
  serve(nowMs: number): void {
    this.#isServing = true;
    this.#adoptionEndMs = nowMs + ADOPTION_MS;
    this.tracker.log.setTime(nowMs);
    this.#judgeAgain();
  }

  /** Ends the connections that a batch of commands has forbidden, or whose endpoint has gone. */
  follow({ departed, arrived }: TableChanges, nowMs: number): void {
    const hasNewRules = this.#judge.generation !== this.#generation;
    this.#generation = this.#judge.generation;
    if (hasNewRules || !arrived.isEmpty) this.tracker.rulesVersion += 1;
    if (!this.#isServing) return;
    this.tracker.log.setTime(nowMs);
    if (!departed.isEmpty) {
      this.#endOrphans(({ scope, client, server }) =>
        endOf(departed.has(scope, client), departed.has(scope, server)),
      );
      // An endpoint that gets a new TAP leaves and returns in one batch.
      const isGone: IsGone = (scope, address) =>
        departed.has(scope, address) && this.#find(scope, address) === undefined;
      this.#mesh.endOrphans(isGone, nowMs);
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
    this.tracker.log.setTime(nowMs);
    const [key, translated, flow] = [new FlowKey(), new FlowKey(), new Flow()];
    for (const { source, sourcePort, destination, destinationPort } of flows) {
      const [client, vip] = [AddressWords.of(source), AddressWords.of(destination)];
      key.set(
        packOwner(HOST_SCOPE, PROTO_TCP),
        client,
        vip,
        packPorts(sourcePort, destinationPort),
      );
      if (!this.#mesh.readFlow(key, flow)) continue;
      const { outScope, rewrite } = flow;
      if (this.#find(outScope, rewrite.destination)?.port !== undefined) continue;
      const ports = packPorts(rewrite.sourcePort, rewrite.destinationPort);
      translated.set(packOwner(outScope, PROTO_TCP), rewrite.source, rewrite.destination, ports);
      this.tracker.close(translated, 'client-gone');
      this.#mesh.endFlow(key);
    }
  }

  /** Reports unanswered flows, and removes idle ones. */
  sweep(nowMs: number): void {
    this.tracker.log.setTime(nowMs);
    if (!this.#isFirst || !this.#isServing) return;
    this.#reviews.sweep();
    this.#goneFlows.sweep(nowMs);
    if (nowMs < this.#adoptionEndMs) return;
    this.#adoptionEndMs = Number.POSITIVE_INFINITY;
    this.#endOrphans((flow) => this.#endOfAdopted(flow));
    this.#mesh.endOrphans((scope, address) => this.#find(scope, address) === undefined, nowMs);
    this.#goneFlows.start(nowMs);
  }

  /** Ends connections. Only those of a remaining local task wait for the return of the other end. */
  #endOrphans(endOfFlow: (flow: FlowParties) => FlowEnd): void {
    this.#reviews.endOrphans(
      endOfFlow,
      ({ scope, client, server }) =>
        (this.#find(scope, client)?.port ?? this.#find(scope, server)?.port) !== undefined,
    );
  }

  #find(scope: number, address: AddressWords): Endpoint<Port, Peer> | undefined {
    return this.#networks.get(scope)?.find(address);
  }

  /** Finds the endpoint that a TCP connection has lost while no agent ran. Other flows time out. */
  #endOfAdopted(flow: FlowParties): FlowEnd {
    if (flow.protocol !== PROTO_TCP) return 'none';
    const network = this.#networks.get(flow.scope);
    const isClientTask = !flow.isFromHost && !flow.isRouted;
    const isClientGone = isClientTask && network?.find(flow.client) === undefined;
    return endOf(isClientGone, network?.find(flow.server) === undefined);
  }

  #judgeAgain(isAffected?: (flow: FlowParties) => boolean): void {
    const provoke: ForbiddenListener = (flow, key) => this.#refuser.provoke(flow, key);
    this.#reviews.judgeAgain(this.#judge, provoke, isAffected);
  }
}

function endOf(isClientGone: boolean, isServerGone: boolean): FlowEnd {
  if (isServerGone) return 'server-gone';
  return isClientGone ? 'client-gone' : 'none';
}
