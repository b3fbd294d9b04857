import { formatHostPort, splitHostPort } from '../../core/net/ip.ts';
import { HttpError, type HttpRequestOptions } from '../../io/http/http-client.ts';
import type { Caller } from '../../io/pki/tls-options.ts';
import { MANAGER_PORT } from '../../protocol/manager-port.ts';
import { PEER_ROUTES } from '../../protocol/peer-routes.ts';
import type { Output, PeerRoute, Sent } from '../../protocol/route.ts';
import type { NodeAssignment, RestartNotice } from '../../protocol/session-protocol.ts';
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

  /** Reports that the agent will return. Throws after {@link ANNOUNCEMENT_TIMEOUT_MS} too. */
  async announceRestart(body: RestartNotice): Promise<void> {
    const signal = AbortSignal.timeout(ANNOUNCEMENT_TIMEOUT_MS);
    await this.call(PEER_ROUTES.RestartAnnounce, { body, signal });
  }

  async call<R extends PeerRoute>(
    route: R,
    sent: Sent<R> & HttpRequestOptions,
  ): Promise<Output<R>> {
    let last: HttpError | undefined;
    for (const manager of this.#deps.managers()) {
      try {
        return await new ManagerClient(manager, this.#deps.trust).call(route, sent);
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
