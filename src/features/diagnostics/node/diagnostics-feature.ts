import type { Feature } from '../../../node/feature.ts';
import { OUTLIERS } from '../../balancing/node/outliers-feature.ts';
import { Diagnostics } from './diagnostics.ts';
import { diagnosticsApi } from './diagnostics-api.ts';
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
