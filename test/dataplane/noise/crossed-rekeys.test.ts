// After a freeze or a partition, both peers rekey at once, and still send with the old session.
import { test } from 'tap';
import { CROSSING_MS, INITIATION_INTERVAL_MS } from '../../../src/dataplane/noise/constants.ts';
import { decodeHandshake } from '../../../src/dataplane/noise/handshake-messages.ts';
import { seededRandom } from '../../support/seed.ts';
import { NoiseSim, type SimNode } from '../../support/sim/noise-sim.ts';

const ORDERS = 25;
const STEPS = 40;

/** Returns the number of messages that two peers lose while they read their queued handshakes. */
function lossesAfter(silentSeconds: number, order: number): number {
  const sim = new NoiseSim(2, order);
  const [a, b] = sim.nodes as [SimNode, SimNode];
  const exchange = () => [sim.send(a, b), sim.send(b, a)];
  sim.run(8, exchange);

  const queues = new Map(sim.nodes.map((node) => [node, [] as Uint8Array[]]));
  // Without the keepalives, data on the old session can follow each response.
  let carriesData = false;
  sim.loses = (_from, to, bytes) => {
    if (decodeHandshake(bytes) === undefined) return !carriesData;
    queues.get(to!)!.push(bytes);
    return true;
  };
  sim.run(silentSeconds, exchange);

  let losses = 0;
  const send = (from: SimNode, to: SimNode) => {
    carriesData = true;
    if (!sim.send(from, to)) losses += 1;
    carriesData = false;
  };
  const read = (from: SimNode, to: SimNode) => {
    const bytes = queues.get(to)!.shift();
    if (bytes !== undefined) sim.perform(to, to.channels.receive(from.endpoint, bytes));
    sim.deliver();
  };
  const steps = [
    ...[send, read, read].flatMap((step) => [() => step(a, b), () => step(b, a)]),
    ...[INITIATION_INTERVAL_MS, CROSSING_MS].map((ms) => () => sim.advance(ms)),
  ];
  const random = seededRandom(order);
  for (let step = 0; step < STEPS; step += 1) steps[Math.floor(random.next() * steps.length)]!();
  return losses;
}

for (const seconds of [17, 19, 24]) {
  test(`the handshakes after ${seconds} s of silence lose no data, in any order`, async (t) => {
    const orders = Array.from({ length: ORDERS }, (_, order) => order);
    t.same(
      orders.filter((order) => lossesAfter(seconds, order) > 0),
      [],
    );
  });
}
