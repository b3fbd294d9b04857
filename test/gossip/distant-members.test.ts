// Gossip with default settings between three sites, in virtual time.
import { test } from 'tap';
import { SEED } from '../support/seed.ts';
import { GossipSim } from '../support/sim/gossip-sim.ts';

const TEN_MINUTES_MS = 600_000;

const siteOf = (name: string): number => Number(name.slice(1)) % 3;

function sites(count: number, betweenMs: number): GossipSim {
  const sim = new GossipSim({
    seed: SEED,
    loss: 0.01,
    compression: false,
    packetBytesMax: 1_280 - 40 - 8,
    roundTripMs: (from, to) => (siteOf(from) === siteOf(to) ? 0 : betweenMs),
  });
  sim.addMany(count);
  return sim;
}

function suspicions(sim: GossipSim): number {
  const events = sim.running().flatMap((node) => node.events);
  return events.filter(({ event }) => event.kind === 'member' && event.change === 'suspected')
    .length;
}

for (const roundTripMs of [150, 300, 600]) {
  test(`at ${roundTripMs} ms and 1 % loss, only a dead member is suspected`, async (t) => {
    const sim = sites(5, roundTripMs);
    sim.run(TEN_MINUTES_MS);
    t.ok(sim.converged());
    t.equal(suspicions(sim), 0);
    sim.kill('n2');
    const isDead = () => sim.running().every(({ name }) => sim.stateOf(name, 'n2') === 'dead');
    const tookMs = sim.runUntil(isDead, 20_000);
    t.ok(tookMs, `dead after ${tookMs} ms`);
  });

  test(`at ${roundTripMs} ms and 1 % loss, all members confirm each change`, async (t) => {
    const sim = sites(9, roundTripMs);
    sim.runUntil(() => sim.converged(), 60_000);
    const { gossip, events } = sim.get('n0');
    for (let change = 0; change < 50; change++) {
      gossip.table.setLocal('task', change);
      sim.requestConfirmation('n0');
      sim.run(6_000);
    }
    const missing = events.flatMap(({ event }) =>
      event.kind === 'settled' ? [event.missing] : [],
    );
    t.same(missing, Array(50).fill([]));
  });
}

test('every packet fits an MTU of 1280', async (t) => {
  const sim = sites(40, 40);
  for (const { gossip } of sim.running()) {
    for (let entry = 0; entry < 20; entry++)
      gossip.table.setLocal(`${entry}`, 'x'.repeat(70 * entry));
  }
  t.ok(sim.runUntil(() => sim.converged(), 60_000));
  t.equal(sim.oversized, 0);
});
