import type { DataPlane } from '../../../dataplane/data-plane.ts';
import { pickCounters } from '../../../node/common/pick-counters.ts';
import type { Feature } from '../../../node/feature.ts';
import { NodeMulticast } from './node-multicast.ts';

export const MULTICAST: Feature<{ multicast: NodeMulticast; dataPlane: DataPlane }> = {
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
  metrics(metrics, current) {
    metrics.add({
      'weft_multicast_groups{network}': {
        help: 'Multicast groups with members on this node.',
        read: () =>
          current()
            ?.multicast.groupCounts()
            .map((one) => [one.network, one.groups]),
      },
      'weft_multicast_copies_total{to}': {
        help: 'Copies of multicast datagrams that this node made for its members and for other nodes.',
        read: () =>
          pickCounters(current()?.dataPlane.counters.traffic(), {
            endpoint: 'multicast-port-copies',
            peer: 'multicast-peer-copies',
          }),
      },
      weft_multicast_refused_joins_total: {
        help: 'Reports of a multicast group that exceeded a limit on the number of groups.',
        read: () => current()?.multicast.refusedJoins,
      },
    });
  },
};
