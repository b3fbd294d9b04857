import type { NetworkAssignment, NetworkRequest } from '../../protocol/session-protocol.ts';

/** Timeout for the leader to assign a network that this node has requested. */
const ASSIGNMENT_TIMEOUT_MS = 10_000;

export interface NetworkLookupsDeps {
  readonly request: (request: NetworkRequest) => Promise<Pick<NetworkAssignment, 'id'>>;
  readonly network: (networkId: string) => NetworkAssignment | undefined;
}

/** Requests for networks that the leader has not assigned to this node yet. */
export class NetworkLookups {
  readonly #deps: NetworkLookupsDeps;
  /** Callbacks that wait for an assignment. The set is BOUNDED by the pending requests. */
  readonly #waiters = new Set<() => void>();

  constructor(deps: NetworkLookupsDeps) {
    this.#deps = deps;
  }

  /**
   * Asks for a network, and waits for its assignment, without which the data plane cannot use it.
   * Throws an `HttpError` if no manager responds, or the manager refuses.
   */
  async request(request: NetworkRequest): Promise<NetworkAssignment> {
    const { id } = await this.#deps.request(request);
    return await this.#whenAssigned(id);
  }

  networksChanged(): void {
    for (const check of this.#waiters) check();
  }

  #whenAssigned(id: string): Promise<NetworkAssignment> {
    return new Promise((resolve, reject) => {
      const check = (): void => {
        const network = this.#deps.network(id);
        if (network === undefined) return;
        end();
        resolve(network);
      };
      const timer = setTimeout(() => {
        end();
        reject(
          new Error(
            'the manager created the network but has not assigned it to this node: try again',
          ),
        );
      }, ASSIGNMENT_TIMEOUT_MS);
      const end = (): void => {
        clearTimeout(timer);
        this.#waiters.delete(check);
      };
      this.#waiters.add(check);
      check();
    });
  }
}
