import { type Packet, TCP_ACK, TCP_RST, TCP_SYN } from '../core/net/packet.ts';
import { Flow, NO_SLOT } from './flow-entry.ts';
import { type FlowKey, scopeOf } from './flow-key.ts';
import type { FlowTable } from './flow-table.ts';
import type { BackendTarget, Service, ServiceTable } from './service-table.ts';
import {
  FLOW_ESTABLISHED,
  FLOW_SYN_SENT,
  MARK_GUESSED,
  MARK_HELD,
  MARK_REFUSED,
  MARK_UNANSWERED,
  nextTcpStatus,
} from './tcp-tracking.ts';
import type { FollowedClient, FollowUp } from './verdict.ts';

/** Maximum number of backends that may refuse a SYN in a row. */
const SYN_TRIES_MAX = 8;
/** Maximum number of backends that are asked for the connection of a mid-stream segment. */
const GUESSES_MAX = 64;
const TRIAL_BITS: number = (MARK_GUESSED | MARK_HELD | MARK_REFUSED) << 8;

/** Checks whether a backend's packet needs {@link BackendTrials.judge}. Most packets do not. */
export function decidesTrial(status: number, tcpFlags: number): boolean {
  if ((tcpFlags & TCP_SYN) !== 0) return true;
  return (status & TRIAL_BITS) !== 0 || (status & 0xff) === FLOW_SYN_SENT;
}

/**
 * Returns the status of a flow after a hidden reset. A wrong guess closes, because the next try may
 * never come, and an established flow would stay for days.
 */
function refusedStatus(status: number): number {
  const isSyn = (status & 0xff) === FLOW_SYN_SENT;
  return (isSyn ? status : nextTcpStatus(status, TCP_RST, false)) | (MARK_REFUSED << 8);
}

/** Checks whether a SYN that `tried` backends have not accepted may go to a further backend. */
export function hasUntried(service: Service, tried: number, tcpPort: number): boolean {
  return tried < SYN_TRIES_MAX && tried < service.choices(tcpPort);
}

/** Returns the backend that follows a flow's backend in the service's order, even if it drains. */
export function backendAfter({ targets }: Service, flow?: Flow): BackendTarget | undefined {
  for (let index = 0; flow !== undefined && index < targets.length - 1; index++) {
    const target = targets[index];
    if (target?.scope === flow.outScope && target.address.equals(flow.rewrite.destination)) {
      return targets[index + 1];
    }
  }
  return targets[0];
}

/**
 * Judge of a backend's first answer to a TCP flow. A reset refuses a SYN, or shows that a mid-stream
 * segment went to the wrong backend. Allocates nothing.
 */
export class BackendTrials {
  readonly #services: ServiceTable;
  readonly #flows: FlowTable;
  readonly #forward = new Flow();

  constructor(services: ServiceTable, flows: FlowTable) {
    this.#services = services;
    this.#flows = flows;
  }

  /**
   * Marks the flow as refused if another try follows, or ends the trial if the backend has
   * accepted. Takes the flow table's lock.
   *
   * @param replies - Key of the backend's packet.
   * @param client - Output.
   */
  judge(replies: FlowKey, view: DataView, packet: Packet, client: FollowedClient): FollowUp {
    const flows = this.#flows;
    const { entries } = flows;
    flows.lock();
    const reverse = flows.find(replies);
    const forward = reverse === NO_SLOT ? NO_SLOT : entries.pair(reverse);
    const isReset = (packet.tcpFlags & TCP_RST) !== 0;
    // Another thread may have moved the flow to the next backend since the lookup.
    let followUp: FollowUp = isReset && forward === NO_SLOT ? 'discard' : 'none';
    if (forward !== NO_SLOT) {
      entries.readKey(forward, client.key);
      entries.read(forward, this.#forward);
      entries.readSegment(forward, client.segment);
      const { status } = this.#forward;
      const isGuess = (status & (MARK_GUESSED << 8)) !== 0;
      if (isGuess && !isReset && !client.segment.isAnsweredBy(view, packet)) {
        // The backend has another connection with these ports, which entered at another node.
        flows.setStatus(forward, refusedStatus(status));
        followUp = this.#mayGuessAgain(client) ? this.#repetition() : 'discard';
      } else if (!isReset) {
        // A SYN-ACK can have another sequence number than an earlier one that carried a SYN cookie.
        const answersSyn = (status & 0xff) === FLOW_SYN_SENT || (packet.tcpFlags & TCP_SYN) !== 0;
        if (answersSyn && (packet.tcpFlags & TCP_ACK) !== 0) {
          client.segment.read(view, packet);
          entries.setSegment(forward, client.segment);
        }
        flows.setStatus(forward, status & ~TRIAL_BITS);
        if ((status & (MARK_HELD << 8)) !== 0) followUp = 'accepted';
      } else if (isGuess && client.segment.isOfKeepalive(view.getInt32(packet.l4Start + 4))) {
        // The right backend also refuses a keepalive, until the ACK has completed its handshake.
        followUp = 'discard';
      } else if (this.#mayTryAgain(view, packet, client)) {
        flows.setStatus(forward, refusedStatus(status));
        followUp = this.#repetition();
      }
    }
    flows.unlock();
    return followUp;
  }

  #repetition(): FollowUp {
    const { status } = this.#forward;
    if ((status & (MARK_REFUSED << 8)) !== 0) return 'discard';
    return (status & 0xff) === FLOW_SYN_SENT ? 'retry' : 'search';
  }

  /** Checks whether a reset answers the client's first segment, and the client can do better. */
  #mayTryAgain(view: DataView, { tcpFlags, l4Start }: Packet, client: FollowedClient): boolean {
    // A host without the connection sets ACK only in its answer to a SYN (RFC 9293 section 3.10.7.1).
    if ((tcpFlags & TCP_ACK) === 0) return this.#mayGuessAgain(client);
    const { status, attempt } = this.#forward;
    const service = this.#serviceOf(client);
    if (service === undefined || (status & 0xff) !== FLOW_SYN_SENT) return false;
    if (!client.segment.isSynOf(view.getInt32(l4Start + 8))) return false;
    if (service.holdMs > 0 || (status & (MARK_UNANSWERED << 8)) !== 0) return true;
    return hasUntried(service, attempt + 1, client.key.ports & 0xffff);
  }

  #mayGuessAgain(client: FollowedClient): boolean {
    const { status, attempt } = this.#forward;
    const isOpen = (status & 0xff) === FLOW_ESTABLISHED || (status & (MARK_REFUSED << 8)) !== 0;
    const isGuess = isOpen && (status & (MARK_GUESSED << 8)) !== 0;
    const backends = this.#serviceOf(client)?.targets.length ?? 0;
    return isGuess && attempt + 1 < Math.min(backends, GUESSES_MAX);
  }

  /** Finds a client's service. The host also reaches the VIPs of a backend's network. */
  #serviceOf({ key: { owner, destination } }: FollowedClient): Service | undefined {
    return (
      this.#services.find(scopeOf(owner), destination) ??
      this.#services.find(this.#forward.outScope, destination)
    );
  }
}
