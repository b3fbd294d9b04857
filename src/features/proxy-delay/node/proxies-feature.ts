import type { Feature } from '../../../node/feature.ts';
import { FLOWS } from '../../flows/node/flows-feature.ts';
import { DirectClients } from './direct-clients.ts';
import { awaitProxies } from './proxy-delay.ts';

/** Support for clients that connect to the tasks' own addresses, as Traefik does. */
export const PROXIES: Feature<DirectClients> = {
  name: 'proxies',
  create({ features, dataPlane, peers, view, known }, scope) {
    const flows = features.use(FLOWS);
    const clients = new DirectClients({
      scope,
      directory: flows.directory,
      listConnections: (visit) => dataPlane.flows.listRecent(visit),
      announce: (key, value) => {
        peers.announce(key, value);
        // A request for confirmation reaches a draining task's node sooner than gossip does.
        if (value) void peers.settled([]);
      },
    });
    view.addTopic(clients);
    flows.listen((event) => clients.observe(event));
    // A stop that an agent restart has interrupted must know the clients from before the restart.
    const adopted = Promise.withResolvers<void>();
    return {
      api: clients,
      forwarding: () => scope.detach('direct clients', clients.adopt().finally(adopted.resolve)),
      delayStop: async (task) => {
        await adopted.promise;
        return await awaitProxies({ scope, known, clients }, task);
      },
    };
  },
};
