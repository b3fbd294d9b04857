import type { AddressRequest, AddressResponse } from '../../protocol/session-protocol.ts';
import { applyAddressRequest } from '../objects/leases.ts';
import type { ManagerContext } from '../state/manager-context.ts';

const NONE: ReadonlySet<string> = new Set();

/**
 * Handler of the nodes' requests for address leases. Each request is atomic, and concurrent
 * requests share a store transaction. Remembers the leases requested during each session, because
 * an older status report from the node does not list them.
 */
export class LeaseRequests {
  readonly #context: ManagerContext;
  /** Leases requested in each node's session. BOUNDED by the lease limit per node. */
  readonly #claimed = new Map<string, Set<string>>();

  constructor(context: ManagerContext) {
    this.#context = context;
  }

  /** The node's first report may omit the leases requested after it was built. */
  sessionOpened(nodeId: string): void {
    this.#claimed.set(nodeId, new Set());
  }

  sessionEnded(nodeId: string): void {
    this.#claimed.delete(nodeId);
  }

  /** Returns the leases that a node has requested in its session and not released. */
  claimedBy(nodeId: string): ReadonlySet<string> {
    return this.#claimed.get(nodeId) ?? NONE;
  }

  /** Resolves once the changes are durable. Throws UNAUTHENTICATED for a former node. */
  async answer(nodeId: string, request: AddressRequest): Promise<AddressResponse> {
    const { state, writer, clock } = this.#context;
    const claimed = this.#claimed.get(nodeId);
    for (const { leaseId } of request.claims) claimed?.add(leaseId);
    const response = await writer.write((draft) =>
      applyAddressRequest(draft, nodeId, request, clock.epochMs()),
    );
    // Stop tracking the address leases that were refused or released.
    for (const leaseId of [...request.releases, ...request.claims.map((claim) => claim.leaseId)]) {
      if (state.find('leases', leaseId) === undefined) claimed?.delete(leaseId);
    }
    return response;
  }
}
