import { Hono } from 'hono';
import type { Log } from '../../core/capabilities.ts';
import { type ProbeSender, probedPortName } from '../../io/port-probes.ts';
import { roleOfJoiner } from '../../manager/session/leader-callers.ts';
import { planPortTest } from '../../manager/session/port-test-plan.ts';
import type { StateView } from '../../manager/state/cluster-state.ts';
import { answerErrors } from '../../protocol/http/http-errors.ts';
import { servePeerRoutes } from '../../protocol/http/route-server.ts';
import { PORT_TEST_ROUTES } from '../../protocol/peer-routes.ts';

export interface PortTestRouteDeps {
  readonly log: Log;
  /** ID of this manager's node. */
  readonly nodeId: string;
  readonly sender: Pick<ProbeSender, 'send'>;
}

interface PortTestBindings {
  readonly view: StateView;
  /** Source address of the request's connection. */
  readonly from: string;
}

/**
 * Builds the route that probes a host that wants to join. A request causes at most four small
 * probes, and the response tells nothing about them.
 */
export function portTestApi(deps: PortTestRouteDeps): Hono<{ Bindings: PortTestBindings }> {
  const { log, nodeId, sender } = deps;
  const app = new Hono<{ Bindings: PortTestBindings }>();
  answerErrors(app, log);
  servePeerRoutes(
    app,
    PORT_TEST_ROUTES,
    { token: ({ env, req }) => roleOfJoiner(env.view, req) },
    {
      async PortTestProbe({ caller: role, body }, { env: { view, from } }) {
        const plan = planPortTest(view, body, role, from);
        if (body.probe !== undefined) {
          const { nonce, missing } = body.probe;
          const ports = plan.ports.filter((port) => missing.includes(probedPortName(port)));
          await sender.send(plan.address, ports, nonce, ownSource(view, nodeId));
        }
        const own = view.find('nodes', nodeId);
        if (own === undefined || own.description.localAddress !== undefined) return plan;
        return { ...plan, manager: { host: own.advertiseAddress, port: own.gossipPort } };
      },
    },
  );
  return app;
}

/** Returns the source address of this node's gossip, which the host's firewall must admit. */
function ownSource(view: StateView, nodeId: string): string | undefined {
  const node = view.find('nodes', nodeId);
  if (node === undefined || node.isAddressMissing === true) return undefined;
  return node.description.localAddress ?? node.advertiseAddress;
}
