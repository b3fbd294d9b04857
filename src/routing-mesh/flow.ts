import { AddressWords } from '../core/net/address-words.ts';
import {
  ATTEMPT,
  CLIENT,
  CLIENT_PORT,
  type ConnectionRecords,
  MADE,
  ORIGINAL_OWNER,
  OWNER,
  PORTS,
  SERVER,
  STATUS,
  VIP,
  VTEP,
  VTEP_PORT,
} from './connections/connection-records.ts';
import { HAS_NAT, HAS_RETURN, IS_HAIRPIN } from './connections/connection-status.ts';
import { CLIENT_SIDE, NO_CONNECTION, SERVER_SIDE } from './connections/connection-table.ts';
import type { Found } from './connections/connection-tracker.ts';
import { scopeOf } from './connections/flow-key.ts';
import { Rewrite } from './nat.ts';
import type { VtepOrigin } from './verdict.ts';

/** Action for a packet that no mapping concerns. */
export const ACTION_NONE = 0;
/** Action for packets from a client to a VIP: DNAT to the backend. */
export const ACTION_FORWARD = 1;
/** Action for replies from the backend: undo the DNAT. */
export const ACTION_REVERSE = 2;
/** Action for replies to an outside client: send to the node where it entered. */
export const ACTION_RETURN = 3;

/** Copy of a connection's mapping, as it applies to the packets of one side. The object is reused. */
export class Flow implements Found {
  /** Slot of the record. If {@link NO_CONNECTION}, the status and the action are 0. */
  slot: number = NO_CONNECTION;
  side: number = CLIENT_SIDE;
  status = 0;
  action: number = ACTION_NONE;
  /** Number of backends that the load balancer tried for this flow before the current backend. */
  attempt = 0;
  /** Time at which the flow's backend was picked, in 10 ms ticks. */
  made = 0;
  /** VNI on which packets are forwarded after NAT, or HOST_SCOPE for the host interface. */
  outScope = 0;
  /** Addresses and ports after NAT. */
  readonly rewrite: Rewrite = new Rewrite();
  /** VTEP through which an outside client entered. Valid only for a return flow. */
  readonly vtep: AddressWords = new AddressWords();
  vtepPort = 0;

  read(records: ConnectionRecords, slot: number, side: number): void {
    const status = slot === NO_CONNECTION ? 0 : records.get(slot, STATUS);
    this.slot = slot;
    this.side = side;
    this.status = status;
    this.action = ACTION_NONE;
    if ((status & HAS_RETURN) !== 0) {
      if (side === SERVER_SIDE) this.action = ACTION_RETURN;
      records.readAddress(slot, VTEP, this.vtep);
      this.vtepPort = records.get(slot, VTEP_PORT);
    } else if ((status & HAS_NAT) !== 0 && side !== CLIENT_SIDE) this.#readNat(records);
  }

  /** Checks whether this is a return flow through a VTEP. */
  leadsTo({ vtep, vtepPort }: VtepOrigin): boolean {
    return (this.status & HAS_RETURN) !== 0 && this.vtepPort === vtepPort && this.vtep.equals(vtep);
  }

  /** Checks whether another flow rewrites and forwards packets as this flow does. */
  hasSameEffect({ action, outScope, rewrite, vtep }: Flow): boolean {
    if (action !== this.action || action === ACTION_NONE) return action === this.action;
    if (action === ACTION_RETURN) return vtep.equals(this.vtep);
    const own = this.rewrite;
    return (
      outScope === this.outScope &&
      rewrite.sourcePort === own.sourcePort &&
      rewrite.destinationPort === own.destinationPort &&
      rewrite.source.equals(own.source) &&
      rewrite.destination.equals(own.destination)
    );
  }

  #readNat(records: ConnectionRecords): void {
    const { slot, rewrite } = this;
    const ports = records.get(slot, PORTS);
    const isReply = this.side === SERVER_SIDE;
    const client = (this.status & IS_HAIRPIN) === 0 ? CLIENT : SERVER;
    this.action = isReply ? ACTION_REVERSE : ACTION_FORWARD;
    this.attempt = records.get(slot, ATTEMPT);
    this.made = records.get(slot, MADE);
    this.outScope = scopeOf(records.get(slot, isReply ? ORIGINAL_OWNER : OWNER));
    records.readAddress(slot, isReply ? VIP : CLIENT, rewrite.source);
    records.readAddress(slot, isReply ? client : SERVER, rewrite.destination);
    rewrite.sourcePort = isReply ? ports & 0xffff : ports >>> 16;
    rewrite.destinationPort = isReply ? records.get(slot, CLIENT_PORT) : ports & 0xffff;
  }
}
