// Restarts of a node whose record exceeds a packet. The simulator checks every event.
import { test } from 'tap';
import { PADDING } from '../../src/node/gossip/announcements.ts';
import { TASK } from '../support/samples/endpoint-value.ts';
import { SEED } from '../support/seed.ts';
import { GossipSim, type SimNode } from '../support/sim/gossip-sim.ts';

const SEEDS = 5;
const NETWORKS = {
  'a good network': {},
  'a network that loses and reorders packets': { loss: 0.2, duplication: 0.1, delayMs: [1, 80] },
} as const;

function keysOf(count: number): string[] {
  return Array.from({ length: count }, (_, index) => `endpoint/blue/10.0.1.${index}`);
}

function fill({ gossip }: SimNode, keys: readonly string[], state = 'active'): void {
  const taskId = 't'.repeat(25);
  for (const key of keys) gossip.table.setLocal(key, { ...TASK, taskId, state, names: [key] });
}

/** Starts five nodes. `n1` has the lasting `keys`, and one endpoint that no restart keeps. */
function cluster(options: ConstructorParameters<typeof GossipSim>[0], keys: readonly string[]) {
  const sim = new GossipSim({ ...options, compression: false });
  sim.addMany(5);
  sim.lasting.set('n1', new Set(keys));
  fill(sim.get('n1'), ['ended', ...keys]);
  sim.runUntil(() => sim.converged(), 60_000);
  return sim;
}

for (const [network, faults] of Object.entries(NETWORKS)) {
  for (const count of [4, 6, 16, 30, 60]) {
    test(`restarts with ${count} endpoints remove only ended endpoints, on ${network}`, (t) => {
      const keys = keysOf(count);
      for (let seed = SEED; seed < SEED + SEEDS; seed++) {
        const sim = cluster({ seed, ...faults }, keys);
        // The second and third agent end while their records still spread.
        for (const [index, lifeMs] of [30, 250, 100].entries()) {
          sim.kill('n1');
          sim.run(500);
          fill(sim.add('n1', ['n0', 'n2'], 2 + index), keys);
          sim.announce('n1');
          sim.run(lifeMs);
          fill(sim.get('n1'), keys.slice(0, 2), 'draining');
          sim.announce('n1');
        }
        t.not(
          sim.runUntil(() => sim.converged(), 60_000),
          undefined,
        );
        for (const name of sim.nodes.keys()) t.equal(sim.visible(name), sim.visible('n1'), name);
      }
      t.end();
    });
  }
}

test('a padded record reaches every peer in one piece, as older agents need it', (t) => {
  const keys = keysOf(16);
  for (let seed = SEED; seed < SEED + SEEDS; seed++) {
    const sim = cluster({ seed, loss: 0.1 }, keys);
    sim.kill('n1');
    for (const node of sim.running()) node.events.length = 0;
    const restarted = sim.add('n1', ['n0'], 2);
    restarted.gossip.table.setLocal(PADDING.key, PADDING.value);
    fill(restarted, keys, 'draining');
    sim.announce('n1');
    sim.runUntil(() => sim.converged(), 60_000);
    for (const name of ['n0', 'n2', 'n3', 'n4']) {
      const sizes = sim
        .get(name)
        .events.flatMap(({ event }) => (event.kind === 'endpoints' ? event.changed.length : []));
      t.same(sizes, [keys.length], name);
    }
  }
  t.end();
});
