import type { FlowKey } from '../routing-mesh/connections/flow-key.ts';
import type { Mesh } from '../routing-mesh/mesh.ts';
import type { FlowRefuser } from './flow-refuser.ts';

/** Time that a backend's last segments get to arrive, after gossip has overtaken them. */
const IN_FLIGHT_MS = 250;
/** Maximum time by which another packet thread has applied a removal earlier. */
const THREAD_LAG_MS = 2_000;
/** Number of passes over the flows after a removal. A probe or its answer may get lost. */
const PASSES = 4;
/** Maximum number of probes per sweep, so that the clients' answers fit into a TAP's queue. */
const PROBES_MAX = 1_024;

export interface GoneFlowProbesDeps {
  readonly mesh: Pick<Mesh, 'visitGone'>;
  readonly refuser: Pick<FlowRefuser, 'provokeClient'>;
}

/**
 * Prober of the idle clients of backends that have gone. A probe makes the client send a segment,
 * which the routing mesh answers with a reset.
 */
export class GoneFlowProbes {
  readonly #deps: GoneFlowProbesDeps;
  #passesLeft = 0;
  /** Time of the first removal that the passes cover. Flows that closed earlier had a reset. */
  #sinceMs = 0;
  /** Slot at which the current pass continues. */
  #slot = 0;

  constructor(deps: GoneFlowProbesDeps) {
    this.#deps = deps;
  }

  /** Starts the passes. Call after the mesh has closed the flows of endpoints that have gone. */
  start(nowMs: number): void {
    if (this.#passesLeft === 0) this.#sinceMs = nowMs;
    this.#passesLeft = PASSES;
  }

  /** Continues the passes. Call once per second. */
  sweep(nowMs: number): void {
    if (this.#passesLeft === 0) return;
    const { mesh, refuser } = this.#deps;
    const first = this.#slot;
    let found = 0;
    const visit = (key: FlowKey, idleMs: number): boolean => {
      if (nowMs - idleMs < this.#sinceMs - THREAD_LAG_MS) return true;
      if (idleMs >= IN_FLIGHT_MS) refuser.provokeClient(key);
      return ++found < PROBES_MAX;
    };
    this.#slot = mesh.visitGone(first, visit);
    if (this.#slot > 0) return;
    this.#passesLeft = first === 0 && found === 0 ? 0 : this.#passesLeft - 1;
  }
}
