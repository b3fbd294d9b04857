import { type Packet, TCP_ACK, TCP_RST, TCP_SYN } from '../core/net/packet.ts';
import { NO_BACKEND } from './backend-choice.ts';
import { restoreSyn, saveAnswer } from './client-segment.ts';
import { BACKENDS_HASH, type ConnectionRecords } from './connections/connection-records.ts';
import {
  awaitsAck,
  BACKEND_PENDING,
  IS_HELD,
  IS_REJECTED,
  IS_SEARCHING,
  IS_SLOW,
  IS_TRYING,
  isEndedGuess,
  isLive,
} from './connections/connection-status.ts';
import { BEFORE_NAT } from './connections/connection-table.ts';
import type { ConnectionWriter } from './connections/connection-writer.ts';
import { FlowKey, scopeOf } from './connections/flow-key.ts';
import { ACTION_FORWARD, Flow } from './flow.ts';
import type { BackendTarget, Service, ServiceTable } from './service-table.ts';
import type { FollowedClient, FollowUp } from './verdict.ts';

/** Maximum number of backends that may refuse a SYN in a row. */
const SYN_TRIES_MAX = 8;
/** Number of attempts after which only the client repeats an unanswered SYN. It may have given up. */
const SILENT_TRIES_MAX = 3;
/** Maximum number of backends that are asked for the connection of a mid-stream segment. */
const GUESSES_MAX = 64;

/** Checks whether a backend's packet needs {@link BackendAttempts.evaluate}. Most packets do not. */
export function decidesAttempt(status: number, tcpFlags: number): boolean {
  if ((tcpFlags & TCP_RST) !== 0 && awaitsAck(status)) return true;
  return (tcpFlags & TCP_SYN) !== 0 || (status & (BACKEND_PENDING | IS_TRYING)) !== 0;
}

/**
 * Checks whether a service's backends have changed since a TCP flow got its backend. The flow's count
 * of tries then says nothing about the remaining backends, so a new round must begin.
 */
export function hasChangedSince(
  service: Service,
  records: ConnectionRecords,
  slot: number,
): boolean {
  return records.get(slot, BACKENDS_HASH) !== service.backendsHash;
}

/** Checks whether a SYN that `tried` backends have not accepted may go to a further backend. */
export function hasUntried(service: Service, tried: number, tcpPort: number): boolean {
  return tried < SYN_TRIES_MAX && tried < service.choices(tcpPort);
}

/** Checks whether a search that has asked `asked` backends may ask a further one. */
export function hasUnasked(service: Service, asked: number): boolean {
  return asked < Math.min(service.targets.length, GUESSES_MAX);
}

/** Returns the backend that follows a flow's backend in the service's order, even if it drains. */
export function backendAfter({ targets }: Service, flow?: Flow): BackendTarget | undefined {
  const index = flow === undefined ? NO_BACKEND : indexOfBackend(targets, flow);
  return targets[index === NO_BACKEND ? 0 : (index + 1) % targets.length];
}

export function hasDrainingBackend({ backends, targets }: Service, flow: Flow): boolean {
  return backends[indexOfBackend(targets, flow)]?.state === 'draining';
}

function indexOfBackend(targets: readonly BackendTarget[], { outScope, rewrite }: Flow): number {
  for (let index = 0; index < targets.length; index++) {
    const target = targets[index];
    if (target?.scope === outScope && target.address.equals(rewrite.destination)) return index;
  }
  return NO_BACKEND;
}

/**
 * Evaluator of a backend's first answer to a TCP flow. A reset refuses a SYN, or shows that a
 * mid-stream segment went to the wrong backend. Allocates nothing.
 */
export class BackendAttempts {
  readonly #services: ServiceTable;
  readonly #writer: ConnectionWriter;
  readonly #forward = new Flow();
  readonly #original = new FlowKey();

  constructor(services: ServiceTable, writer: ConnectionWriter) {
    this.#services = services;
    this.#writer = writer;
  }

  /**
   * Marks the flow as rejected if another try follows, or ends the attempt if the backend has
   * accepted. Takes the table's lock.
   *
   * @param replies - Key of the backend's packet.
   * @param client - Output.
   */
  evaluate(replies: FlowKey, view: DataView, packet: Packet, client: FollowedClient): FollowUp {
    const { table } = this.#writer;
    table.lock();
    const slot = this.#writer.find(replies, false);
    this.#forward.read(table.records, slot, BEFORE_NAT);
    // Another thread may have moved the flow to the next backend since the lookup.
    let followUp: FollowUp = (packet.tcpFlags & TCP_RST) !== 0 ? 'discard' : 'none';
    if (this.#forward.action === ACTION_FORWARD) {
      this.#resumeIfRefused(view, packet);
      table.records.readOriginal(slot, client.key);
      client.segment.load(table.records, slot);
      followUp = this.#evaluate(view, packet, client);
    }
    table.unlock();
    return followUp;
  }

  /** Checks whether a flow's unanswered SYN has an attempt and a backend left. Needs the lock. */
  mayMoveSyn(slot: number): boolean {
    const { records } = this.#writer.table;
    this.#forward.read(records, slot, BEFORE_NAT);
    records.readOriginal(slot, this.#original);
    const service = this.#serviceOf(this.#original);
    if (service === undefined || this.#forward.attempt >= SILENT_TRIES_MAX) return false;
    const tcpPort = this.#original.ports & 0xffff;
    const index = indexOfBackend(service.targets, this.#forward);
    return service.choices(tcpPort) > (service.choice.serves(index, tcpPort) ? 1 : 0);
  }

  /**
   * Resumes the attempt if a backend refuses the retransmission of a SYN that it had accepted. The
   * SYN-ACK was lost, and the backend has stopped listening since.
   */
  #resumeIfRefused(view: DataView, { tcpFlags, l4Start }: Packet): void {
    const { records } = this.#writer.table;
    const { slot, status, attempt } = this.#forward;
    if (!awaitsAck(status) || tcpFlags !== (TCP_RST | TCP_ACK)) return;
    // A refusal has the sequence number 0, unlike an abort (RFC 9293 section 3.10.7.1).
    if (view.getInt32(l4Start + 4) !== 0) return;
    if (!restoreSyn(records, slot, (view.getInt32(l4Start + 8) - 1) | 0)) return;
    this.#writer.mark(slot, IS_TRYING, true);
    // At the first backend, the flag stems from a repeated SYN-ACK, and no backend was silent.
    if (attempt === 0) this.#writer.mark(slot, IS_SLOW, false);
    this.#forward.read(records, slot, BEFORE_NAT);
  }

  #evaluate(view: DataView, packet: Packet, client: FollowedClient): FollowUp {
    const { slot, status } = this.#forward;
    // A late reset would end a connection that another backend may have.
    if (isEndedGuess(status)) return 'discard';
    const { tcpFlags, l4Start } = packet;
    const sequence = view.getInt32(l4Start + 4);
    const isGuess = (status & IS_SEARCHING) !== 0;
    if ((tcpFlags & TCP_RST) !== 0) {
      // The right backend also refuses a keepalive, until the ACK has completed its handshake.
      if (isGuess && client.segment.isOfKeepalive(sequence)) return 'discard';
      return this.#mayTryAgain(view, packet, client) ? this.#reject() : 'none';
    }
    if (isGuess && !client.segment.isAnsweredBy(view, packet)) {
      // The backend has another connection with these ports, which entered at another node.
      const followUp = this.#reject();
      return isSearching(status) ? followUp : 'discard';
    }
    // A SYN-ACK can have another sequence number than an earlier one that carried a SYN cookie.
    const answersSyn = (status & IS_TRYING) !== 0 || (tcpFlags & TCP_SYN) !== 0;
    if (answersSyn && (tcpFlags & TCP_ACK) !== 0)
      saveAnswer(this.#writer.table.records, slot, sequence);
    if ((status & BACKEND_PENDING) !== 0) this.#writer.mark(slot, BACKEND_PENDING, false);
    return (status & IS_HELD) === 0 ? 'none' : 'accepted';
  }

  /** Ends the connection to this backend, and leaves the mapping to the next try. */
  #reject(): FollowUp {
    const { slot, status } = this.#forward;
    this.#writer.close(slot, 'port-closed');
    this.#writer.mark(slot, IS_REJECTED, true);
    if ((status & IS_REJECTED) !== 0) return 'discard';
    return (status & IS_TRYING) !== 0 ? 'retry' : 'search';
  }

  /** Checks whether a reset answers the client's first segment, and the client can do better. */
  #mayTryAgain(view: DataView, { tcpFlags, l4Start }: Packet, client: FollowedClient): boolean {
    // A host without the connection sets ACK only in its answer to a SYN (RFC 9293 section 3.10.7.1).
    if ((tcpFlags & TCP_ACK) === 0) return this.#mayGuessAgain(client);
    const { slot, status, attempt } = this.#forward;
    const service = this.#serviceOf(client.key);
    if (service === undefined || (status & IS_TRYING) === 0) return false;
    if (!client.segment.isSynOf(view.getInt32(l4Start + 8))) return false;
    if (service.holdMs > 0 || (status & IS_SLOW) !== 0) return true;
    if (hasChangedSince(service, this.#writer.table.records, slot)) return true;
    return hasUntried(service, attempt + 1, client.key.ports & 0xffff);
  }

  #mayGuessAgain(client: FollowedClient): boolean {
    const { slot, status, attempt } = this.#forward;
    const service = this.#serviceOf(client.key);
    if (service === undefined || !isSearching(status)) return false;
    return (
      hasUnasked(service, attempt + 1) || hasChangedSince(service, this.#writer.table.records, slot)
    );
  }

  /** Finds a client's service. The host also reaches the VIPs of a backend's network. */
  #serviceOf({ owner, destination }: FlowKey): Service | undefined {
    return (
      this.#services.find(scopeOf(owner), destination) ??
      this.#services.find(this.#forward.outScope, destination)
    );
  }
}

/** Checks whether a flow is a guess whose client has not given up. */
function isSearching(status: number): boolean {
  return (status & IS_SEARCHING) !== 0 && (isLive(status) || (status & IS_REJECTED) !== 0);
}
