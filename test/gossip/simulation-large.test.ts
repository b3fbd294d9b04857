import { test } from 'tap';
import { SEED } from '../support/seed.ts';
import { GossipChaos } from '../support/sim/gossip-chaos.ts';
import { GossipSim } from '../support/sim/gossip-sim.ts';

const NODES = 1_000;
const ENDPOINTS = 100;

test(`${NODES} nodes with ${ENDPOINTS} endpoints each converge after loss, restarts and partitions`, (t) => {
  const sim = new GossipSim({
    seed: SEED,
    loss: 0.05,
    duplication: 0.02,
    delayMs: [0.2, 80],
    compression: false,
    onEvent: () => {},
  });
  sim.addKnown(NODES, ENDPOINTS);
  t.ok(sim.converged(), 'they begin knowing each other');
  const chaos = new GossipChaos(sim, {
    durationMs: 4_000,
    changes: 25,
    restarts: 0.5,
    stalls: 1,
    blocks: 0.5,
    clockJumps: 2,
    cutOff: 3,
    deaf: 1,
  });
  chaos.run();
  const healMs = sim.runUntil(() => sim.converged(), 180_000);
  t.ok(healMs !== undefined, `equal ${healMs} ms after it ended (replay with --seed ${SEED})`);
  const expected = chaos.expected();
  for (const name of ['n0', 'n1', `n${NODES - 1}`]) {
    t.ok(sim.visible(name) === expected, `${name} sees exactly the announced endpoints`);
  }
  t.end();
});
