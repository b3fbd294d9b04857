// Runs gossip nodes without agents, which announce 100,000 endpoints on one network. The nodes join
// the cluster when a line arrives on standard input.
import { once } from 'node:events';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { SYSTEM_CLOCK } from '../../src/io/system.ts';
import { GossipTransport } from '../../src/node/gossip/gossip-transport.ts';
import { knowingNodes, onNetwork, ownersOf } from './gossip-table-load.ts';

/** Gossip port of the first node. Each further node uses the next port. */
const GOSSIP_PORT = 17_946;

const [address = '', seed = '', key = '', networkId = '', first = '', perNode = ''] =
  process.argv.slice(2);
const owners = onNetwork(ownersOf(Number(perNode)), networkId, first).map((owner, index) => {
  return { ...owner, address, port: GOSSIP_PORT + index };
});
const nodes = knowingNodes(owners, Buffer.from(key, 'base64'), () => true);
const transports = nodes.map(
  (gossip) =>
    new GossipTransport({ gossip, clock: SYSTEM_CLOCK, log: SILENT_LOG }, { onEvent: () => {} }),
);
for (const transport of transports) await transport.start();
console.log('ready');
await once(process.stdin, 'data');
transports[0]?.join([{ address: seed, port: 7_946 }]);
