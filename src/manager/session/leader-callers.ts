import type { Context } from 'hono';
import { errorText } from '../../core/coded-error.ts';
import type { NodeRole } from '../../protocol/docker/docker-api.ts';
import { ManagerError } from '../../protocol/http/manager-error.ts';
import { parseBody } from '../../protocol/http/request-body.ts';
import { tokenSchema } from '../../protocol/messages/session-schemas.ts';
import { PEER_HEADER } from '../../protocol/peer-routes.ts';
import type { Peer } from '../../protocol/pki/node-identity.ts';
import type { StateView } from '../state/cluster-state.ts';
import { type Admission, authenticateToken, type Joiner } from './admission.ts';

/** TLS client identity that the manager's server passes with each request from a node. */
export interface SessionBindings {
  readonly peer: Peer;
}

type PeerContext = Context<{ Bindings: SessionBindings }>;

/** Returns the leader's authentication for each kind of caller. */
export function leaderCallers(view: StateView, admission: Admission) {
  const peerOf = ({ req, env }: PeerContext): Peer => {
    const forwarded = req.header(PEER_HEADER);
    if (forwarded === undefined) return env.peer;
    try {
      admission.authenticateManager(env.peer);
    } catch (error) {
      throw refusalOfRelay(env.peer, error);
    }
    return JSON.parse(forwarded) as Peer; // The forwarding manager verified the TLS client.
  };
  return {
    token: async (context: PeerContext): Promise<Joiner> => ({
      peer: peerOf(context),
      role: await roleOfJoiner(view, context.req),
    }),
    member: (context: PeerContext) => admission.authenticate(peerOf(context)),
    manager: (context: PeerContext) => admission.authenticateManager(peerOf(context)),
    follower: (context: PeerContext) => admission.authenticateManager(context.env.peer),
    certified: (context: PeerContext) => admission.identify(peerOf(context)),
    formerManager: (context: PeerContext) => admission.authenticateFormerManager(peerOf(context)),
  };
}

/** Returns the role that the token in a request's body grants, or throws UNAUTHENTICATED. */
export async function roleOfJoiner(
  view: StateView,
  request: Pick<Request, 'text'>,
): Promise<NodeRole> {
  return authenticateToken(view, parseBody(tokenSchema, await request.text()).token);
}

/**
 * Makes the error UNAVAILABLE if a former manager has relayed a request, because an authentication
 * error would tell the node that it was removed. Workers and strangers get the original error.
 */
function refusalOfRelay(peer: Peer, cause: unknown): unknown {
  const identity = peer.kind === 'none' ? undefined : peer.identity;
  const isMember = cause instanceof ManagerError && cause.detail.code === 'FORBIDDEN';
  if (identity === undefined || (identity.role === 'worker' && isMember)) return cause;
  return new ManagerError({ code: 'UNAVAILABLE' }, `ask another manager: ${errorText(cause)}`, {
    cause,
  });
}
