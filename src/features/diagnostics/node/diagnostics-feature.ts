import type { Hono } from 'hono';
import { LocalApiError } from '../../../node/common/local-api-error.ts';
import { inCluster, localRoutes } from '../../../node/common/local-routes.ts';
import type { Feature } from '../../../node/feature.ts';
import { DIAGNOSTIC_ROUTES } from '../../../protocol/messages/diagnostic-messages.ts';
import { RULE_ROUTES } from '../../../protocol/messages/rule-messages.ts';
import { TRACE_ROUTES } from '../../../protocol/messages/trace-messages.ts';
import { OUTLIERS } from '../../balancing/node/outliers-feature.ts';
import { Diagnostics } from './diagnostics.ts';
import { addFastPathMetrics } from './fast-path-report.ts';
import { namesAddresses } from './name-lookup.ts';
import { addPeerMetrics } from './peer-report.ts';

export const DIAGNOSTICS: Feature<Diagnostics> = {
  name: 'diagnostics',
  create(node, scope) {
    const { board } = node.features.use(OUTLIERS);
    const diagnostics = new Diagnostics(node, () => board.list());
    scope.own(diagnostics.captures);
    return {
      api: diagnostics,
      status: () => ({
        names: node.names && namesAddresses(node.names),
        peers: diagnostics.peers(),
      }),
    };
  },
  routes: diagnosticsApi,
  metrics(metrics, diagnostics) {
    addFastPathMetrics(metrics, diagnostics);
    addPeerMetrics(metrics, () => diagnostics()?.peers() ?? []);
  },
};

export function diagnosticsApi(current: () => Diagnostics | undefined): Hono {
  const routes = { ...DIAGNOSTIC_ROUTES, ...RULE_ROUTES, ...TRACE_ROUTES };
  const diagnostics = (): Diagnostics => inCluster(current());
  return localRoutes(routes, {
    Capture: ({ query: { id, ...request } }) => diagnostics().captures.start(id, request),
    CaptureEnd: ({ id }) => {
      if (diagnostics().captures.end(id)) return;
      throw new LocalApiError(404, `Cannot end the capture ${id}: it is not running`);
    },
    Flows: ({ query }) => diagnostics().flows(query),
    Endpoints: ({ query }) => ({ endpoints: diagnostics().endpoints(query) }),
    EndpointsConfirm: async ({ query }) => ({
      missing: await diagnostics().confirm(query.service),
    }),
    EndpointDigests: () => ({ digests: diagnostics().digests() }),
    Names: () => diagnostics().names(),
    NameLookup: async ({ query }) => ({ answers: await diagnostics().lookUp(query) }),
    GossipMembers: () => ({ members: diagnostics().members() }),
    Rules: ({ query }) => ({ rules: diagnostics().rules(query.service) }),
    RulesCheck: ({ query }) => diagnostics().checkRules(query),
    Trace: ({ body }) => diagnostics().tracer.trace(body),
  });
}
