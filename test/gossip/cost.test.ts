// Tests the cost of seeds, changes and idling, measured in push/pulls, packets and ticks.
import { test } from 'tap';
import type { Effect } from '../../src/gossip/effects.ts';
import { MachineTime } from '../../src/gossip/machine-time.ts';
import { SEEDS_MAX } from '../../src/gossip/reconnector.ts';
import { Wire } from '../../src/gossip/wire.ts';
import { NodeGossipCipher } from '../../src/node/gossip/gossip-cipher.ts';
import { seededRandom } from '../support/seed.ts';
import { GossipSim } from '../support/sim/gossip-sim.ts';

/** Creates an idle cluster without periodic push/pulls. */
function idleCluster(count: number): GossipSim {
  const sim = new GossipSim({ seed: 1, compression: false, tuning: { pushPullIntervalMs: 1e9 } });
  sim.addKnown(count, 1);
  sim.run(10_000);
  return sim;
}

/** Creates an idle cluster whose members have each lost a ping. */
function lossyCluster(count: number): GossipSim {
  const sim = idleCluster(count);
  sim.loss = 1;
  sim.run(1_000);
  sim.loss = 0;
  sim.run(30_000);
  return sim;
}

/** Counts the packets per member for one change, excluding the three packets of an idle second. */
function packetsOfChange(sim: GossipSim, value: number): number {
  const before = sim.packets;
  change(sim, value);
  sim.run(1_000);
  return Math.round((sim.packets - before) / sim.running().length) - 3;
}

/** Announces a change and drops its packet to `member`. */
function changeMissedBy(sim: GossipSim, member: string): void {
  sim.partition((from, to) => from === 'n0' && to === member);
  change(sim, 1);
  sim.run(6);
  sim.heal();
}

function exchanges(effects: readonly Effect[]): readonly string[] {
  return effects.flatMap((effect) => (effect.kind === 'pushPull' ? effect.to.address : []));
}

function change(sim: GossipSim, value: number): void {
  sim.get('n0').gossip.table.setLocal('task', value);
  sim.announce('n0');
}

test('gossip join() contacts only newly listed seed nodes, seek() also retries old ones, and both skip current members', async (t) => {
  const sim = idleCluster(3);
  const ask = (way: 'join' | 'seek', ...names: string[]): readonly string[] =>
    exchanges(
      sim.get('n0').gossip[way](
        names.map((name) => sim.peer(name)),
        sim.nowMs,
      ),
    );
  t.same(ask('join', 'n0', 'n1', 'n8'), ['10.0.0.8']);
  t.same(ask('join', 'n1', 'n2', 'n8'), []);
  t.same(ask('seek', 'n1', 'n8'), ['10.0.0.8']);
  t.same(ask('join', 'n1'), []);
  t.same(ask('join', 'n1', 'n8'), ['10.0.0.8'], 'a seed that is listed again is new');
  for (let index = 0; index < SEEDS_MAX; index++) ask('join', `n${100 + index}`);
  t.equal(ask('join', 'n20', 'n21', 'n22', 'n23').length, 3, 'three at a time');
  t.same(ask('seek', 'n9'), ['10.0.0.9'], 'old seeds are evicted');
});

test('a node that finds no members retries its seed nodes one full interval after the join attempt', async (t) => {
  const sim = new GossipSim({ seed: 1 });
  const node = sim.add('n0', []);
  sim.run(1_900);
  node.gossip.join([sim.peer('n1')], sim.nowMs);
  sim.run(1_900);
  t.equal(node.packets, 0);
  sim.run(200);
  t.equal(node.packets, 1);
});

test('only a few members of a large cluster contact a newly listed seed node', async (t) => {
  const sim = idleCluster(60);
  const joinAll = (...names: string[]): number => {
    const seeds = names.map((name) => sim.peer(name));
    return sim.running().flatMap(({ gossip }) => exchanges(gossip.join(seeds, sim.nowMs))).length;
  };
  t.equal(joinAll('n0', 'n1'), 0);
  const count = joinAll('n0', 'n1', 'n99');
  t.ok(count >= 1 && count <= 8, `${count} exchanges`);
});

test('an idle node sends one ping, one ack and one anti-entropy summary per second, and sleeps in between', async (t) => {
  const sim = idleCluster(20);
  const before = sim.packets;
  sim.run(10_000);
  t.equal(sim.packets - before, 20 * 3 * 10);
  const sleepsMs = sim.running().map(({ gossip }) => gossip.nextDeadlineMs() - sim.nowMs);
  t.ok(Math.max(...sleepsMs) > 800);
});

test('gossip encryption uses each nonce once, although nonces are generated in batches', async (t) => {
  const wire = new Wire({ random: seededRandom(1), cipher: new NodeGossipCipher() });
  wire.setKeys([new Uint8Array(32)], { seal: true, strict: true });
  const packets = Array.from({ length: 200 }, () => wire.sealPacket([Uint8Array.of(8, 1)], false));
  t.equal(new Set(packets.map(String)).size, 200);
});

test('the gossip clock advances by the full length of a planned sleep, but by a capped amount after a process stall', async (t) => {
  const time = new MachineTime(0, 250);
  t.equal(time.advance(1_000, 1_000), 1_000);
  t.equal(time.advance(60_000, 2_000), 2_250);
  t.equal(time.advance(120_000), 2_500);
});

for (const count of [20, 60]) {
  test(`an endpoint change costs each of ${count} members one gossip packet`, async (t) => {
    const sim = idleCluster(count);
    t.equal(packetsOfChange(sim, 1), 1);
    t.ok(sim.converged());
  });
}

test('for five minutes after a lost ping, a node sends every endpoint change twice', async (t) => {
  const sim = lossyCluster(20);
  t.equal(packetsOfChange(sim, 1), 2);
  sim.run(260_000);
  t.equal(packetsOfChange(sim, 2), 2);
  sim.run(10_000);
  t.equal(packetsOfChange(sim, 3), 1);
  t.ok(sim.converged());
});

test('a member that misses an endpoint change receives it in the next anti-entropy round', async (t) => {
  const sim = idleCluster(20);
  changeMissedBy(sim, 'n5');
  t.not(sim.visible('n5'), sim.visible('n0'));
  sim.run(1_020);
  t.equal(sim.visible('n5'), sim.visible('n0'));
});

test('a single mismatch of anti-entropy summaries triggers no extra anti-entropy rounds', async (t) => {
  const sim = idleCluster(20);
  changeMissedBy(sim, 'n5');
  sim.run(2_000);
  t.ok(sim.converged());
  const before = sim.packets;
  sim.run(2_000);
  t.equal(sim.packets - before, 20 * 3 * 2);
});

test('an endpoint change reaches a member that the originating node cannot reach directly', async (t) => {
  const sim = idleCluster(20);
  sim.partition((from, to) => from === 'n0' && to === 'n5');
  change(sim, 1);
  sim.run(2_000);
  t.equal(sim.visible('n5'), sim.visible('n0'));
});

test('a member recovers a lost endpoint change through its retransmission or through the next change', async (t) => {
  const sim = lossyCluster(20);
  for (const [index, makeUp] of [() => sim.run(200), () => change(sim, 9)].entries()) {
    sim.loss = 1;
    change(sim, index);
    sim.loss = 0;
    makeUp();
    sim.run(6);
    t.ok(sim.converged());
  }
});

test('an endpoint change that all members have confirmed is not retransmitted', async (t) => {
  const sim = lossyCluster(20);
  const before = sim.packets;
  change(sim, 1);
  sim.run(6); // A request that overtakes the change would cause a fetch.
  sim.requestConfirmation('n0');
  sim.run(994);
  t.ok(sim.converged());
  t.equal(Math.round((sim.packets - before) / 20), 3 + 3, 'change, request and response');
});

test('confirming an earlier endpoint change does not cancel the retransmission of a later change', async (t) => {
  const sim = lossyCluster(20);
  change(sim, 1);
  sim.requestConfirmation('n0');
  sim.loss = 1;
  change(sim, 2);
  sim.loss = 0;
  sim.run(206);
  t.ok(sim.converged());
});
