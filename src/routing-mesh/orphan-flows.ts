import type { AddressWords } from '../core/net/address-words.ts';
import { ACTION_FORWARD, ACTION_REVERSE, Flow } from './flow-entry.ts';
import { FlowKey, scopeOf } from './flow-key.ts';
import type { FlowTable } from './flow-table.ts';
import { FLOW_CLOSING, FLOW_ESTABLISHED } from './tcp-tracking.ts';
import { HOST_SCOPE } from './verdict.ts';

/** Function that checks whether the endpoint with an address on a network has gone. */
export type IsGone = (scope: number, address: AddressWords) => boolean;

/**
 * Removes the flows that have lost their client or their server. A TCP connection without its server
 * only closes, so that the client's next segment still gets a reset. Takes the table's lock.
 */
export function endOrphanFlows(flows: FlowTable, isGone: IsGone): void {
  if (flows.isEmpty) return;
  const key = new FlowKey();
  const flow = new Flow();
  for (let slot = flows.nextUsed(0); slot < flows.capacity; slot = flows.nextUsed(slot + 1)) {
    if (!flows.readSlot(slot, key, flow) || flow.action === ACTION_REVERSE) continue;
    // The source is the client of a NAT flow, and the server of a return flow.
    const scope = scopeOf(key.owner);
    const isSourceGone = scope !== HOST_SCOPE && isGone(scope, key.source);
    const isNat = flow.action === ACTION_FORWARD;
    if (!isSourceGone && !(isNat && isGone(flow.outScope, flow.rewrite.destination))) continue;
    flows.lock();
    if (flows.isUsed(slot) && flows.entries.hasKey(slot, key)) {
      const status = flows.entries.status(slot);
      const state = status & 0xff;
      if (isSourceGone || (state !== FLOW_ESTABLISHED && state !== FLOW_CLOSING))
        flows.remove(slot);
      else if (state === FLOW_ESTABLISHED) {
        flows.touch(slot);
        flows.setStatus(slot, (status & ~0xff) | FLOW_CLOSING);
      }
    }
    flows.unlock();
  }
}
