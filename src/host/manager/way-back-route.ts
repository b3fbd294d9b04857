import { Hono } from 'hono';
import type { Log } from '../../core/capabilities.ts';
import { type ProbeSender, probedPortName } from '../../io/port-probes.ts';
import { PEER_HEADER } from '../../manager/session/session-api.ts';
import { planWayBack } from '../../manager/session/way-back.ts';
import type { StateView } from '../../manager/state/cluster-state.ts';
import { limitBody } from '../../protocol/http/body-limit.ts';
import { answerErrors } from '../../protocol/http/http-errors.ts';
import { parseBody } from '../../protocol/http/request-body.ts';
import { wayBackSchema } from '../../protocol/messages/session-schemas.ts';

const PATH = '/weft/v1/way-back';
const BODY_BYTES_MAX = 64 * 1024;

export interface WayBackRouteDeps {
  readonly log: Log;
  /** ID of this manager's node. */
  readonly nodeId: string;
  readonly sender: Pick<ProbeSender, 'send'>;
}

/**
 * Probes a host that wants to join, and returns undefined for any other request. A follower does so
 * too, because only the manager that a host calls sees its source address. A request causes at most
 * four small probes, and the response tells nothing about them.
 *
 * @param from - Source address of the request's connection.
 */
export function answerWayBack(
  { log, nodeId, sender }: WayBackRouteDeps,
  view: StateView,
  request: Request,
  from: string,
): Response | Promise<Response> | undefined {
  // The leader answers 404 to what an older follower has forwarded, and the host joins untested.
  if (!request.url.endsWith(PATH) || request.headers.has(PEER_HEADER)) return undefined;
  const app = new Hono();
  answerErrors(app, log);
  app.post(PATH, limitBody(BODY_BYTES_MAX), async (context) => {
    const asked = parseBody(wayBackSchema, await context.req.text());
    const way = planWayBack(view, asked, from);
    if (asked.probe !== undefined) {
      const { nonce, missing } = asked.probe;
      const ports = way.ports.filter((port) => missing.includes(probedPortName(port)));
      await sender.send(way.address, ports, nonce, ownSource(view, nodeId));
    }
    const own = view.find('nodes', nodeId);
    if (own === undefined || own.description.localAddress !== undefined) return context.json(way);
    return context.json({ ...way, manager: { host: own.advertiseAddress, port: own.gossipPort } });
  });
  return app.fetch(request);
}

/** Returns the source address of this node's gossip, which the host's firewall must admit. */
function ownSource(view: StateView, nodeId: string): string | undefined {
  const node = view.find('nodes', nodeId);
  if (node === undefined || node.isAddressMissing === true) return undefined;
  return node.description.localAddress ?? node.advertiseAddress;
}
