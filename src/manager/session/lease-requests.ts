import { z } from 'zod';
import type { Clock } from '../../core/capabilities.ts';
import { applyAddressRequest, LEASES_PER_NODE_MAX } from '../objects/leases.ts';
import type { AddressRequest, AddressResponse } from '../protocol/session-protocol.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import type { StateWriter } from '../state/state-writer.ts';

/** Of each in one request. */
const CLAIMS_MAX = 256;
const RELEASES_MAX = LEASES_PER_NODE_MAX;

/** A lease's id: no object of the cluster has one like it. */
export const leaseIdSchema: z.ZodString = z
  .string('expected a string')
  .regex(/^[0-9a-f]{32}$/, 'expected 32 hexadecimal digits');

const addressSchema = z
  .string('expected an address')
  .max(64, 'expected an address')
  .exactOptional();

/** Reads an {@link AddressRequest}. */
export const addressRequestSchema: z.ZodType<AddressRequest> = z.object({
  claims: z
    .array(
      z.object({
        leaseId: leaseIdSchema,
        networkId: z.string('expected the id of a network').max(64, 'expected the id of a network'),
        address: addressSchema,
        address6: addressSchema,
        // What is longer is cut: a name is for people.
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
 * Answers what nodes ask of addresses, one transaction for a request and the same one for several that
 * come together. It remembers what a node claims in its session: a report that was made before would
 * seem to say that the node does not have it.
 */
export class LeaseRequests {
  readonly #state: ClusterState;
  readonly #writer: StateWriter;
  readonly #clock: Clock;
  /** By node with a session. BOUNDED by the leases that a node may have. */
  readonly #claimed = new Map<string, Set<string>>();

  constructor(deps: {
    readonly state: ClusterState;
    readonly writer: StateWriter;
    readonly clock: Clock;
  }) {
    const { state, writer, clock } = deps;
    this.#state = state;
    this.#writer = writer;
    this.#clock = clock;
  }

  /** A node's first report is to come, and lists what it had claimed by then. */
  sessionOpened(nodeId: string): void {
    this.#claimed.set(nodeId, new Set());
  }

  /** No report of a node is to come. */
  sessionEnded(nodeId: string): void {
    this.#claimed.delete(nodeId);
  }

  /** Leases that a node has claimed since its session was opened, and has not given back. */
  claimedBy(nodeId: string): ReadonlySet<string> {
    return this.#claimed.get(nodeId) ?? NONE;
  }

  /**
   * Takes back and gives.
   *
   * @returns once it is durable
   * @throws {ManagerError} UNAUTHENTICATED if the node is no member any more
   */
  async answer(nodeId: string, request: AddressRequest): Promise<AddressResponse> {
    const claimed = this.#claimed.get(nodeId);
    for (const { leaseId } of request.claims) claimed?.add(leaseId);
    const response = await this.#writer.write((draft) =>
      applyAddressRequest(draft, nodeId, request, this.#clock.epochMs()),
    );
    // What was refused, and what was given back.
    for (const leaseId of [...request.releases, ...request.claims.map((claim) => claim.leaseId)]) {
      if (this.#state.find('leases', leaseId) === undefined) claimed?.delete(leaseId);
    }
    return response;
  }
}
