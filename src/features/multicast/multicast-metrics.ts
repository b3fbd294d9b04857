import type { DataPlane } from '../../dataplane/data-plane.ts';
import type { Metrics } from '../../io/metrics.ts';
import type { NodeMulticast } from './node-multicast.ts';

export interface MulticastSources {
  readonly multicast: NodeMulticast;
  readonly dataPlane: Pick<DataPlane, 'counters'>;
}

/** Adds the metrics of multicast to `metrics`. They have no samples outside a cluster. */
export function addMulticastMetrics(
  metrics: Metrics,
  node: () => MulticastSources | undefined,
): void {
  metrics.add({
    name: 'weft_multicast_groups',
    kind: 'gauge',
    help: 'Multicast groups with members on this node.',
    labels: ['network'],
    read: () =>
      (node()?.multicast.groupCounts() ?? []).map(({ groups, ...labels }) => ({
        labels,
        value: groups,
      })),
  });
  metrics.add({
    name: 'weft_multicast_copies_total',
    kind: 'counter',
    help: 'Copies of multicast datagrams that this node made for its members and for other nodes.',
    labels: ['to'],
    read: () => {
      const traffic = node()?.dataPlane.counters.traffic();
      if (traffic === undefined) return [];
      return [
        { labels: { to: 'endpoint' }, value: traffic['multicast-port-copies'] },
        { labels: { to: 'peer' }, value: traffic['multicast-peer-copies'] },
      ];
    },
  });
  metrics.addValue({
    name: 'weft_multicast_refused_joins_total',
    kind: 'counter',
    help: 'Reports of a multicast group that exceeded a limit on the number of groups.',
    read: () => node()?.multicast.refusedJoins,
  });
}
