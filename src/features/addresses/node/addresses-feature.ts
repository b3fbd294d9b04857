import type { Feature } from '../../../node/feature.ts';
import { NodeAddresses } from './node-addresses.ts';

export const ADDRESSES: Feature<NodeAddresses> = {
  name: 'floating addresses',
  create(node, scope) {
    const { deps, options, peers, paths, queries, known, dataPlane, publishedPorts } = node;
    const addresses = new NodeAddresses(
      {
        scope,
        runDir: options.runDir,
        random: deps.random,
        peers,
        roundTripOf: paths.roundTripOf,
        queries,
        known,
        connectionTable: dataPlane.flows.records,
        tableClock: dataPlane.flows.clock,
        apply: (commands) => dataPlane.apply(commands),
        forwarded: () => publishedPorts.floating,
      },
      options.identity,
    );
    return {
      api: addresses,
      restore: () => addresses.restore(),
      define: (assignments, before) => addresses.define(assignments, before),
      published: (assignments) => addresses.assign(assignments),
      sessionChanged: () => addresses.recount(),
      handOver: () => addresses.handOver(),
      addressHolders: () => addresses.holders(),
      status: () => ({ floatingAddresses: addresses.status() }),
      // A removed node no longer hears the holders.
      problems: () => (node.leader.isRemoved ? [] : addresses.warnings),
    };
  },
  metrics(metrics, addresses) {
    metrics.add({
      'weft_floating_address_held{address}': {
        help: '1 if this node holds the floating address, otherwise 0.',
        read: () =>
          addresses()
            ?.status()
            .map(({ address, isHeld }) => [address, isHeld]),
      },
      weft_floating_address_takeovers_total: {
        help: 'Times that this node has taken a floating address.',
        read: () => addresses()?.takeovers,
      },
    });
  },
};
