import { test } from 'tap';
import { AddressWords } from '../../../../src/core/net/address-words.ts';
import { parseIp } from '../../../../src/core/net/ip.ts';
import { CanaryErrors } from '../../../../src/features/http/node/canary-errors.ts';
import { FlowEvent } from '../../../../src/routing-mesh/connections/flow-event.ts';
import { PROXY, routed, SampleNode, VIP } from './sample-proxies.ts';

const [OLD, NEW] = ['10.0.1.3', '10.0.1.4'];

function flow(server: string, clientPort: number, startMs: number, vip = VIP): FlowEvent {
  const event = Object.assign(new FlowEvent(), { clientPort, startMs });
  event.server.copy(AddressWords.of(parseIp(server)));
  event.vip.copy(AddressWords.of(parseIp(vip)));
  return event;
}

test('each 5xx response counts once, for the task of its connection', async (t) => {
  const node = new SampleNode(t);
  const ring = [`${VIP} 40001 5000 5010`, 'Proxy web stopped', `${VIP} 40002 5000 9000`];
  const flows = [
    flow(OLD, 40_001, 1_000), // An earlier use of the port.
    flow(OLD, 40_001, 5_001, '10.0.9.3'),
    flow(NEW, 40_001, 5_001),
    flow(OLD, 40_002, 7_000), // A held connection.
    flow(NEW, 40_003, 9_500),
    flow(NEW, 40_004, 9_900),
  ];
  let reads = 0;
  node.sockets.set('proxy', () => {
    reads += 1;
    return ring.join('\n');
  });
  node.announce('shop', 'old', OLD);
  node.announce('shop', 'new', NEW);
  const errors = new CanaryErrors({
    tableClock: { toEpochMs: (ms) => ms },
    scope: node.scope,
    known: node,
    view: node,
    proxies: node,
    listConnections: async (visit) => flows.forEach(visit),
  });
  const results = errors.addedTo({ counts: () => new Map([['old', { good: 9, failed: 1 }]]) });
  const after = async (balancing: object) => {
    node.services = [PROXY, routed('shop', 'shop.test:80', { balancing })];
    errors.wake();
    await node.time.advance(1_000);
    return Object.fromEntries(results.counts('shop'));
  };
  const canary = { share: 0.1, taskIds: ['new'] };

  await after({});
  t.equal(reads, 0, 'without a canary, the agent does nothing');
  const old = { good: 9, failed: 1, httpErrors: 1 };
  t.same(await after({ canary }), { old, new: { good: 0, failed: 0, httpErrors: 1 } });
  // The ring has overflowed, and the second port belongs to a later request by now.
  ring.splice(0, 3, `${VIP} 40003 9500 9501`, `${VIP} 40004 9500 9501`);
  t.same(await after({ canary }), { old, new: { good: 0, failed: 0, httpErrors: 2 } });
  t.same(await after({}), { old: { good: 9, failed: 1 } });
});
