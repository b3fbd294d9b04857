import { formatHostPort } from '../../core/ip.ts';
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
} from '../../manager/protocol/session-protocol.ts';

/** What {@link ManagerRequests} works with. */
export interface ManagerRequestsDeps {
  /** What the node proves itself with now. */
  readonly trust: () => ManagerTrust;
  /** `host:port` of those that may answer, the likeliest first. */
  readonly managers: () => readonly string[];
}

/**
 * What a node asks of managers by itself. It asks one after the other: a refusal is final, silence is not, nor is
 * the answer of one that cannot do it now. All methods throw {@link HttpError}.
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

  /** Asks for what it takes to be a manager. */
  async invitation(): Promise<unknown> {
    return await this.#ask((client) => client.invitation());
  }

  /** Reads the origin and the objects of a recovered cluster. */
  async inventory(): Promise<unknown> {
    return await this.#ask((client) => client.inventory());
  }

  /** Says that the node is gone for good. */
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

/** Others would say the same. A status of 5xx is of one manager: it knows no leader, or is about to leave. */
export function isRefusal({ detail }: HttpError): boolean {
  return detail.code === 'STATUS' && detail.status < 500;
}

/** Facts that {@link locateManagers} compares the known addresses with. */
export interface ManagerLocation {
  /** The nodes as the managers described them last. */
  readonly nodes: readonly Pick<NodeAssignment, 'id' | 'address'>[];
  /** Returns the address that gossip has for a live node. */
  readonly addressOf: (nodeId: string) => string | undefined;
}

/**
 * Adds the present addresses of managers that have moved since they were last heard of. Gossip hears of a move without
 * a manager.
 *
 * @param managers - `host:port`, the likeliest first.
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
