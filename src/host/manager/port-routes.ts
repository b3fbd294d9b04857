import type { Duplex } from 'node:stream';
import { Hono } from 'hono';
import type { PeerHandler } from '../../io/http/http-server.ts';
import { agreeToUpgrade, refuseUpgrade, type Upgrade } from '../../io/http/upgrade.ts';
import { roleOfJoiner, type SessionBindings } from '../../manager/session/leader-callers.ts';
import type { StateView } from '../../manager/state/cluster-state.ts';
import { answerErrors } from '../../protocol/http/http-errors.ts';
import { ManagerError } from '../../protocol/http/manager-error.ts';
import { servePeerRoutes } from '../../protocol/http/route-server.ts';
import {
  ELECTION_ROUTES,
  LEADER_ROUTES,
  PEER_HEADER,
  PORT_TEST_ROUTES,
} from '../../protocol/peer-routes.ts';
import type { NodeIdentity, Peer } from '../../protocol/pki/node-identity.ts';
import type { RecoveredSide } from '../../protocol/recovery.ts';
import { matchRoute, type PeerRoutes } from '../../protocol/route.ts';
import type { LeaderProxy } from './leader-proxy.ts';
import { type PortTestRouteDeps, portTestApi } from './port-test-route.ts';

const JOIN_ROUTES: PeerRoutes = { ...PORT_TEST_ROUTES, NodeJoin: LEADER_ROUTES.NodeJoin };

export interface PortRoutesDeps extends PortTestRouteDeps {
  readonly clusterId: () => string | undefined;
  /** Checks the saved list of managers, which needs no quorum. */
  readonly isEtcdPeer: (nodeId: string) => boolean;
  /** Returns undefined unless this manager leads. */
  readonly pulses: () => ReadableStream<Uint8Array> | undefined;
  readonly onRecovery: (nodeId: string, side: RecoveredSide) => void;
  readonly upgrades: readonly Upgrade[];
  /** Returns undefined if the cluster store is not open. May wait for a manager that starts. */
  readonly ready: () => Promise<{ state: StateView; proxy: LeaderProxy } | undefined>;
  /** Returns the response that explains why the store is not open. */
  readonly refusal: () => Response;
}

/** Entry of the manager port. Serves this manager's own routes, and passes on the leader's. */
export class PortRoutes {
  readonly #deps: PortRoutesDeps;
  readonly #election = new Hono<{ Bindings: SessionBindings }>();
  readonly #portTest: ReturnType<typeof portTestApi>;

  constructor(deps: PortRoutesDeps) {
    this.#deps = deps;
    this.#portTest = portTestApi(deps);
    answerErrors(this.#election, deps.log);
    servePeerRoutes(
      this.#election,
      ELECTION_ROUTES,
      { certifiedManager: ({ env }) => certifiedManager(env.peer, deps.clusterId()) },
      {
        LeaderPulse: () => deps.pulses() ?? refusePulses(),
        RecoveryAnnounce: ({ caller, body }) => deps.onRecovery(caller.nodeId, body),
      },
    );
  }

  readonly answer: PeerHandler = async (request, { peer, from, vouch }) => {
    const { pathname } = new URL(request.url);
    const isIn = (routes: PeerRoutes): boolean =>
      Object.values(routes).some((route) => matchRoute(route, request.method, pathname));
    if (isIn(ELECTION_ROUTES)) return await this.#election.fetch(request, { peer });
    const ready = await this.#deps.ready();
    if (ready === undefined) return this.#deps.refusal();
    if (peer.kind !== 'node' && isIn(JOIN_ROUTES) && (await hasToken(ready.state, request)))
      vouch?.();
    // The leader answers 404 to what an older follower has forwarded, and the host joins untested.
    if (isIn(PORT_TEST_ROUTES) && !request.headers.has(PEER_HEADER))
      return await this.#portTest.fetch(request, { view: ready.state, from });
    return await ready.proxy.session(request, { peer });
  };

  /** Passes a connection to the receiver of its route, or refuses it. */
  upgrade(method: string, path: string, socket: Duplex, peer: Peer): void {
    for (const { route, receiver } of this.#deps.upgrades) {
      const match = matchRoute(route, method, path);
      if (match === undefined || peer.kind !== 'node') continue;
      const awaited = receiver(match.id);
      if (awaited === undefined) continue;
      const { nodeId, role } = peer.identity;
      const admits = {
        etcdPeer: role === 'manager' && this.#deps.isEtcdPeer(nodeId),
        awaited: nodeId === awaited.nodeId,
      };
      if (!admits[route.caller]) continue;
      agreeToUpgrade(socket, route.upgrade);
      awaited.take(socket);
      return;
    }
    refuseUpgrade(socket);
  }
}

/** Checks the join token of a client without a certificate, whose body the server has limited. */
async function hasToken(view: StateView, request: Request): Promise<boolean> {
  return (await roleOfJoiner(view, request.clone()).catch(() => undefined)) !== undefined;
}

function certifiedManager(peer: Peer, clusterId: string | undefined): NodeIdentity {
  const identity = peer.kind === 'node' ? peer.identity : undefined;
  if (identity?.role === 'manager' && identity.clusterId === clusterId) return identity;
  throw new ManagerError({ code: 'FORBIDDEN' }, 'only managers may use this route');
}

function refusePulses(): never {
  throw new ManagerError({ code: 'UNAVAILABLE' }, 'this manager does not lead');
}
