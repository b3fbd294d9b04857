import { z } from 'zod';
import type { AddressRequest, AddressResponse } from '../../protocol/session-protocol.ts';
import { applyAddressRequest, LEASES_PER_NODE_MAX } from '../objects/leases.ts';
import type { ManagerContext } from '../state/manager-context.ts';

/** Maximum number of address leases that a node may ask for in one request. */
const CLAIMS_MAX = 256;
const RELEASES_MAX = LEASES_PER_NODE_MAX;

/**
 * Schema of an address lease's ID. The format cannot collide with the IDs of other cluster objects.
 */
export const leaseIdSchema: z.ZodString = z
  .string('expected a string')
  .regex(/^[0-9a-f]{32}$/, 'expected 32 hexadecimal digits');

const addressSchema = z
  .string('expected an address')
  .max(64, 'expected an address')
  .exactOptional();

export const addressRequestSchema: z.ZodType<AddressRequest> = z.object({
  claims: z
    .array(
      z.object({
        leaseId: leaseIdSchema,
        networkId: z.string('expected the id of a network').max(64, 'expected the id of a network'),
        address: addressSchema,
        address6: addressSchema,
        // Truncate a long container name instead of rejecting it, because the name is only for
        // display.
        container: z
          .string('expected a string')
          .transform((name) => name.slice(0, 256))
          .exactOptional(),
        service: z.string('expected the name of a service').max(64).exactOptional(),
      }),
    )
    .max(CLAIMS_MAX, `expected ${CLAIMS_MAX} claims at most`),
  releases: z.array(leaseIdSchema).max(RELEASES_MAX, `expected ${RELEASES_MAX} at most`),
});

const NONE: ReadonlySet<string> = new Set();

/**
 * Handler of the nodes' requests for address leases. Each request is atomic, and concurrent
 * requests share a store transaction. Remembers the leases requested during each session, because
 * an older status report from the node does not list them.
 */
export class LeaseRequests {
  readonly #context: ManagerContext;
  /**
   * IDs of the address leases that each node has requested during its current session. Each set is
   * BOUNDED by the lease limit per node.
   */
  readonly #claimed = new Map<string, Set<string>>();

  constructor(context: ManagerContext) {
    this.#context = context;
  }

  /**
   * Starts tracking the address leases that a node requests. The node's first status report may
   * omit leases that were requested after the report was built.
   */
  sessionOpened(nodeId: string): void {
    this.#claimed.set(nodeId, new Set());
  }

  /** Stops tracking the address lease requests of a node whose session has ended. */
  sessionEnded(nodeId: string): void {
    this.#claimed.delete(nodeId);
  }

  /**
   * Returns the address leases that a node has requested during its current session and has not
   * released.
   */
  claimedBy(nodeId: string): ReadonlySet<string> {
    return this.#claimed.get(nodeId) ?? NONE;
  }

  /**
   * Releases and grants the address leases in a node's request.
   *
   * @returns the response, once the changes are durable
   * @throws {ManagerError} UNAUTHENTICATED if the node no longer belongs to the cluster
   */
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
