import type { SessionBindings } from '../../manager/session/session-api.ts';
import type { LeaderOrFollower, ManagerServerOptions } from './leader-or-follower.ts';
import { readBody } from './leader-proxy.ts';
import { PULSE_PATH } from './leader-pulse.ts';

const RECOVERY_PATH = '/weft/v1/recovery';

/**
 * Serves the routes between managers, which work while this one is locked or lacks a quorum.
 *
 * @returns undefined for any other route
 */
export function answerManager(
  request: Request,
  peer: SessionBindings['peer'],
  options: ManagerServerOptions,
  running: LeaderOrFollower | undefined,
): Response | Promise<Response> | undefined {
  const { pathname } = new URL(request.url);
  const isRecovery = pathname === RECOVERY_PATH && request.method === 'POST';
  if (pathname !== PULSE_PATH && !isRecovery) return undefined;
  const isManager = peer.kind === 'node' && peer.identity.role === 'manager';
  if (!isManager || peer.identity.clusterId !== options.clusterId()) {
    return Response.json({ message: 'only managers may use this route' }, { status: 403 });
  }
  if (isRecovery) return receiveRecovery(request, peer.identity.nodeId, options);
  if (running?.election === undefined || !running.manager.isLeading) {
    return Response.json({ message: 'this manager does not lead' }, { status: 503 });
  }
  return new Response(running.election.pulses());
}

async function receiveRecovery(
  request: Request,
  nodeId: string,
  options: ManagerServerOptions,
): Promise<Response> {
  const body = await readBody(request);
  const text = body instanceof Uint8Array ? Buffer.from(body).toString() : '';
  try {
    options.recovery()?.watch.receiveAnnouncement(nodeId, JSON.parse(text));
    return new Response(null, { status: 204 });
  } catch {
    return Response.json({ message: 'expected a recovery in JSON' }, { status: 400 });
  }
}
