import { formatHostPort } from '../../core/net/ip.ts';
import { HttpError } from '../../io/http-client.ts';
import {
  MANAGER_PORT,
  ManagerClient,
  type ManagerTrust,
  splitHostPort,
} from '../../io/manager-client.ts';
import type {
  AddressRequest,
  AddressResponse,
  CertificateRequest,
  CertificateResponse,
  NetworkAssignment,
  NetworkRequest,
  NodeAssignment,
  RestartNotice,
} from '../../protocol/session-protocol.ts';

/** Maximum time by which the announcement of a restart delays an agent's exit. */
const ANNOUNCEMENT_TIMEOUT_MS = 1_500;

export interface ManagerRequestsDeps {
  /** Returns the node's current certificate and trusted CAs. */
  readonly trust: () => ManagerTrust;
  /** Returns the managers' addresses (`host:port`), with the most likely to respond first. */
  readonly managers: () => readonly string[];
}

/**
 * Client for a node's single HTTP requests to the managers. Tries the managers in order. A 4xx
 * response is final. After a 5xx response or no response, the client tries the next manager. All
 * methods throw {@link HttpError}.
 */
export class ManagerRequests {
  readonly #deps: ManagerRequestsDeps;

  constructor(deps: ManagerRequestsDeps) {
    this.#deps = deps;
  }

  async addresses(request: AddressRequest): Promise<AddressResponse> {
    return await this.#ask((client) => client.addresses(request));
  }

  async renewCertificate(request: CertificateRequest): Promise<CertificateResponse> {
    return await this.#ask((client) => client.renewCertificate(request));
  }

  /** Requests the store settings and encryption key that this node needs to become a manager. */
  async invitation(): Promise<unknown> {
    return await this.#ask((client) => client.invitation());
  }

  /** Requests the history of cluster recoveries and the list of cluster objects from a manager. */
  async inventory(): Promise<unknown> {
    return await this.#ask((client) => client.inventory());
  }

  /**
   * Reports that this node's agent exits and will return.
   *
   * @throws {Error} also if no leader has confirmed within {@link ANNOUNCEMENT_TIMEOUT_MS}
   */
  async announceRestart(notice: RestartNotice): Promise<void> {
    const signal = AbortSignal.timeout(ANNOUNCEMENT_TIMEOUT_MS);
    await this.#ask((client) => client.announceRestart(notice, signal));
  }

  /** Reports that this node leaves the cluster permanently. */
  async leave(): Promise<void> {
    await this.#ask((client) => client.leave());
  }

  async network(request: NetworkRequest): Promise<NetworkAssignment> {
    return await this.#ask((client) => client.network(request));
  }

  async #ask<Answer>(ask: (client: ManagerClient) => Promise<Answer>): Promise<Answer> {
    let last: HttpError | undefined;
    for (const manager of this.#deps.managers()) {
      try {
        return await ask(new ManagerClient(manager, this.#deps.trust));
      } catch (error) {
        if (!(error instanceof HttpError) || isRefusal(error)) throw error;
        last = error;
      }
    }
    throw (
      last ?? new HttpError({ code: 'UNREACHABLE', systemCode: 'ENOENT' }, 'No manager is known')
    );
  }
}

/**
 * Checks whether an HTTP error has a 4xx status, which every manager would return too. A 5xx status
 * concerns only one manager, which may lack a leader or be leaving.
 */
export function isRefusal({ detail }: HttpError): boolean {
  return detail.code === 'STATUS' && detail.status < 500;
}

/**
 * Sources of node addresses from which {@link locateManagers} finds managers whose IP address has
 * changed.
 */
export interface ManagerLocation {
  /** IDs and addresses of the nodes, as the leader last sent them. */
  readonly nodes: readonly Pick<NodeAssignment, 'id' | 'address'>[];
  /** Returns the address that gossip reports for a live node. */
  readonly addressOf: (nodeId: string) => string | undefined;
}

/**
 * Extends a list of manager addresses with the new addresses of managers whose IP address has
 * changed. Gossip reports a new address even while no manager is reachable.
 *
 * @param managers - Known addresses (`host:port`), with the most likely to respond first.
 */
export function locateManagers(
  managers: readonly string[],
  { nodes, addressOf }: ManagerLocation,
): readonly string[] {
  const located = managers.flatMap((manager) => {
    const { host, port } = splitHostPort(manager, MANAGER_PORT);
    const node = nodes.find(({ address }) => address === host);
    const address = node && addressOf(node.id);
    return address === undefined ? [manager] : [formatHostPort(address, port), manager];
  });
  return [...new Set(located)];
}
