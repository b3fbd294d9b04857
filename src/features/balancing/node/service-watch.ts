import type { RoundTripOf } from '../../../core/distance.ts';
import { AddressMap } from '../../../core/net/address-map.ts';
import { PROTO_TCP } from '../../../core/net/packet.ts';
import type { Announcer, EndpointIndex } from '../../../node/gossip/endpoint-index.ts';
import { FlowEvent } from '../../../routing-mesh/connections/flow-event.ts';
import { type DetectorEffect, type EjectedTasks, OutlierDetector } from './outlier-detector.ts';

/** Size of a frame with a bare TCP acknowledgment that has timestamps. */
const ACK_BYTES = { ipv4: 66, ipv6: 86 } as const;
/** Size of the further options in a SYN-ACK: MSS and window scale. */
const SYN_OPTION_BYTES = 8;

/** Reader of single entries of the connection table. */
export interface ConnectionPeek {
  /** Copies the entry of the flow with an event's `id` into `flow`. Returns false for a free slot. */
  peek(id: number, flow: FlowEvent): boolean;
}

/** Buffer for {@link ConnectionPeek}. */
const PEEKED = new FlowEvent();

/** Translator of one service's flow events into the inputs of its detector. */
export class ServiceWatch {
  readonly serviceId: string;
  readonly detector: OutlierDetector;
  readonly #view: Pick<EndpointIndex, 'ofService'>;
  /** Task IDs by address, and nodes by task ID. Both maps are BOUNDED by the endpoint table. */
  #byAddress = new AddressMap<string>();
  #homes = new Map<string, Announcer>();
  #isOutdated = true;

  constructor(view: Pick<EndpointIndex, 'ofService'>, serviceId: string, roundTripOf: RoundTripOf) {
    this.#view = view;
    this.serviceId = serviceId;
    this.detector = new OutlierDetector((taskId) => {
      const home = this.#homes.get(taskId);
      return home === undefined ? 0 : roundTripOf(home.node);
    });
  }

  get taskIds(): ReadonlySet<string> {
    this.#update();
    return new Set(this.#homes.keys());
  }

  /** True if the service has more than one active backend. */
  get hasChoice(): boolean {
    this.#update();
    return this.#homes.size > 1;
  }

  /** Returns the node of an active backend. */
  homeOf(taskId: string): Announcer | undefined {
    this.#update();
    return this.#homes.get(taskId);
  }

  /** Notes that the service's endpoints have changed. */
  outdate(): void {
    this.#isOutdated = true;
  }

  /** Takes the event of a flow to one of the service's VIPs. Returns true if ticks are due. */
  observe(event: FlowEvent): boolean {
    if (event.protocol !== PROTO_TCP) return false;
    this.#update();
    const taskId = this.#byAddress.find(event.server);
    if (taskId === undefined) return false;
    const { detector } = this;
    const { kind, end, serverPort } = event;
    if (kind === 'open') detector.accepted(taskId, serverPort, event);
    else if (kind === 'unanswered') detector.failed(taskId, serverPort, 'unanswered');
    else if (end === 'port-closed') detector.failed(taskId, serverPort, 'refused');
    else if (end === 'fin' || (kind === 'end' && hasServerData(event))) {
      detector.answered(taskId, serverPort, event);
    }
    return !detector.isIdle;
  }

  tick(nowMs: number, connections: ConnectionPeek, ejected?: EjectedTasks): DetectorEffect[] {
    this.#update();
    return this.detector.tick(
      nowMs,
      ({ id, startMs }) =>
        connections.peek(id, PEEKED) && PEEKED.startMs === startMs && hasServerData(PEEKED),
      ejected,
    );
  }

  #update(): void {
    if (!this.#isOutdated) return;
    this.#isOutdated = false;
    this.#byAddress = new AddressMap();
    this.#homes = new Map();
    for (const { by, record } of this.#view.ofService(this.serviceId)) {
      const { taskId, state, address, address6 } = record;
      if (state !== 'active') continue;
      this.#homes.set(taskId, by);
      this.#byAddress.set(address, taskId);
      if (address6 !== undefined) this.#byAddress.set(address6, taskId);
    }
    this.detector.keep(new Set(this.#homes.keys()));
  }
}

/**
 * Infers from the counts whether a server has sent data, which spares the packet path any work.
 * Can miss a few bytes from a server without timestamps. That costs only a check.
 */
function hasServerData({ server, serverPackets, serverBytes }: FlowEvent): boolean {
  const ackBytes = server.isIpv4 ? ACK_BYTES.ipv4 : ACK_BYTES.ipv6;
  return serverBytes > serverPackets * ackBytes + SYN_OPTION_BYTES;
}
