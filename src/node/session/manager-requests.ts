import { formatHostPort, splitHostPort } from '../../core/net/ip.ts';
import { HttpError } from '../../io/http/http-client.ts';
import type { Caller } from '../../io/pki/tls-options.ts';
import { MANAGER_PORT } from '../../protocol/manager-port.ts';
import type {
  AddressRequest,
  AddressResponse,
  CertificateRequest,
  CertificateResponse,
  DrainProgress,
  NetworkAssignment,
  NetworkRequest,
  NodeAssignment,
  RestartNotice,
} from '../../protocol/session-protocol.ts';
import { ManagerClient } from './manager-client.ts';

/** Maximum time by which the announcement of a restart delays an agent's exit. */
const ANNOUNCEMENT_TIMEOUT_MS = 1_500;

export interface ManagerRequestsDeps {
  readonly trust: () => Caller;
  /** Returns the managers' addresses (`host:port`), with the most likely to respond first. */
  readonly managers: () => readonly string[];
}

/**
 * Client for single requests, which tries the managers in order. A 4xx response is final. All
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

  /** Reports that the agent will return. Throws after {@link ANNOUNCEMENT_TIMEOUT_MS} too. */
  async announceRestart(notice: RestartNotice): Promise<void> {
    const signal = AbortSignal.timeout(ANNOUNCEMENT_TIMEOUT_MS);
    await this.#ask((client) => client.announceRestart(notice, signal));
  }

  async drainProgress(signal: AbortSignal): Promise<DrainProgress> {
    return await this.#ask((client) => client.drainProgress(signal));
  }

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

/** Checks for a 4xx status, which every manager would return. A 5xx concerns only one. */
export function isRefusal({ detail }: HttpError): boolean {
  return detail.code === 'STATUS' && detail.status < 500;
}

export interface ManagerLocation {
  /** IDs and addresses of the nodes, as the leader last sent them. */
  readonly nodes: readonly Pick<NodeAssignment, 'id' | 'address'>[];
  /** Returns the address that gossip reports for a live node. */
  readonly addressOf: (nodeId: string) => string | undefined;
}

/**
 * Adds the new addresses of moved managers, which gossip reports even without a manager. `managers`
 * are `host:port`, with the most likely to respond first.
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
