import type { Feature } from '../../node/feature.ts';
import { addMulticastMetrics, type MulticastSources } from './multicast-metrics.ts';
import { NodeMulticast } from './node-multicast.ts';

export const MULTICAST: Feature<MulticastSources> = {
  name: 'multicast',
  create({ view, peers, dataPlane }, scope) {
    const multicast = new NodeMulticast({
      scope,
      view,
      announce: (key, value) => peers.announce(key, value),
      notify: (commands) => dataPlane.notify(commands),
    });
    dataPlane.onMembership = (event) => multicast.receive(event);
    return {
      api: { multicast, dataPlane },
      define: ({ networks }) => multicast.define(networks),
      viewChanged: () => multicast.follow(),
    };
  },
  metrics: addMulticastMetrics,
};
