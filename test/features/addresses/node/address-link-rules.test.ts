// Tests dead links and the rates of ARP and ND. The simulator itself asserts the limits of each frame.
import { test } from 'tap';
import { rankNodes } from '../../../../src/features/addresses/node/address-offers.ts';
import { seededRandom } from '../../../support/seed.ts';
import { AddressSim, DEAD_LINK_TICKS, SECOND_TICKS } from './address-sim.ts';

const [ADDRESS, ADDRESS6] = ['192.0.2.100', '2001:db8::100'];
const NODES = ['m1', 'w1', 'w2'];
const [FIRST = '', SECOND = '', THIRD = ''] = rankNodes(ADDRESS, NODES);
const MINUTE = 60 * SECOND_TICKS;

function started(ids = NODES, addresses = [ADDRESS]): AddressSim {
  const sim = new AddressSim(ids, addresses);
  sim.run(MINUTE / 2);
  return sim;
}

const stateOf = (sim: AddressSim) => [
  sim.holders(ADDRESS),
  sim.clientCache.get(ADDRESS),
  sim.moves,
];

test('an address leaves a dead link with one holder at a time, and does not return', async (t) => {
  const sim = started();
  const counts = new Set<number>();
  sim.node(FIRST).link = 1;
  sim.run(DEAD_LINK_TICKS, () => counts.add(sim.holders(ADDRESS).length));
  t.strictSame(stateOf(sim), [[SECOND], SECOND, 2]);
  t.notOk(counts.has(0));
  t.ok(sim.node(FIRST).election.isLinkDead(ADDRESS));
  sim.node(FIRST).link = 0;
  sim.run(MINUTE);
  t.notOk(sim.node(FIRST).election.isLinkDead(ADDRESS));
  t.strictSame(stateOf(sim), [[SECOND], SECOND, 2]);
});

test('a standby with a dead link takes nothing, even as the last node', async (t) => {
  const sim = started();
  sim.node(SECOND).link = 1;
  sim.run(MINUTE);
  t.strictSame(stateOf(sim), [[FIRST], FIRST, 1]);
  sim.setLocal(FIRST, { isStopping: true });
  sim.run(MINUTE);
  t.strictSame(stateOf(sim), [[THIRD], THIRD, 2]);
  sim.setLocal(THIRD, { isStopping: true });
  sim.run(MINUTE);
  t.strictSame(sim.holders(ADDRESS), []);
});

test('between two nodes, the questions of clients show whose link is dead', async (t) => {
  const [holder = '', standby = ''] = rankNodes(ADDRESS, ['m1', 'w1']);
  for (const [dead, next, moves] of [
    [holder, standby, 2],
    [standby, holder, 1],
  ] as const) {
    const sim = started([holder, standby]);
    sim.node(dead).link = 1;
    sim.run(MINUTE);
    t.strictSame(stateOf(sim), [[holder], holder, 1], 'silence moves nothing');
    sim.hasClient = true;
    sim.run(DEAD_LINK_TICKS);
    t.strictSame(stateOf(sim), [[next], next, moves]);
  }
});

test('clients bring an address back from a majority behind a failed uplink', async (t) => {
  const sim = started();
  sim.hasClient = true;
  for (const id of [SECOND, THIRD]) sim.node(id).link = 1;
  sim.run(MINUTE / 2);
  const { moves } = sim;
  sim.run(MINUTE);
  t.strictSame(stateOf(sim), [[FIRST], FIRST, moves]);
});

test('isolated ports, older agents and lost frames move nothing', async (t) => {
  for (const change of [
    { isolatesPorts: true },
    { older: [FIRST] },
    { older: [SECOND, THIRD] },
    { loss: 0.05 },
  ]) {
    const sim = started();
    Object.assign(sim, { hasClient: true }, change);
    sim.run(2 * MINUTE);
    t.strictSame(stateOf(sim), [[FIRST], FIRST, 1], JSON.stringify(change));
    t.notOk(sim.nodes.some(({ election }) => election.isLinkDead(ADDRESS)));
  }
});

test('a holder without a successor keeps its address, and announces it when its link returns', async (t) => {
  const sim = started();
  sim.setEligible([FIRST]);
  sim.node(FIRST).link = 1;
  sim.run(MINUTE);
  t.ok(sim.node(FIRST).election.isLinkDead(ADDRESS));
  sim.clientCache.clear();
  sim.node(FIRST).link = 0;
  sim.run(2 * SECOND_TICKS);
  t.strictSame(stateOf(sim), [[FIRST], FIRST, 1]);
});

test('a move has two ARP announcements or three advertisements, and so has a new MAC', async (t) => {
  for (const [address, count] of [
    [ADDRESS, 2],
    [ADDRESS6, 3],
  ] as const) {
    const sim = started(['m1', 'm2', 'm3'], [address]);
    sim.node(sim.holders(address)[0]!).runs = false;
    const next = sim.node(rankNodes(address, ['m1', 'm2', 'm3'])[1]!);
    next.frames = [];
    sim.run(2 * MINUTE);
    t.strictSame(
      next.frames.map(({ kind }) => kind),
      Array(count).fill('announce'),
    );
    sim.setLocal(next.id, { mac: 'other' });
    sim.run(MINUTE);
    t.equal(next.frames.length, 2 * count);
  }
});

test('many addresses move at once, and all other frames wait for the budget', async (t) => {
  const addresses = Array.from({ length: 20 }, (_, at) => [
    `192.0.2.${at + 1}`,
    `2001:db8::${at + 1}`,
  ]).flat();
  for (const local of [{ isStopping: true }, { hasLink: false }]) {
    const sim = started(['m1', 'w1'], addresses);
    sim.setLocal('m1', local);
    sim.run(2);
    t.strictSame(
      addresses.map((one) => sim.clientCache.get(one)),
      addresses.map(() => 'w1'),
    );
    sim.run(MINUTE / 2);
  }
});

test('probes for an address of another host slow down to one per minute', async (t) => {
  const sim = new AddressSim(['m1'], [ADDRESS]);
  sim.foreign.add(ADDRESS);
  sim.run(2 * MINUTE);
  sim.node('m1').frames = [];
  sim.run(5 * MINUTE);
  t.equal(sim.node('m1').frames.length, 5);
  sim.foreign.clear();
  sim.run(MINUTE + 2 * SECOND_TICKS);
  t.strictSame(sim.holders(ADDRESS), ['m1']);
});

test('random dead links end with one announced holder on a live link', async (t) => {
  for (let seed = 1; seed <= Number(process.env.ADDRESS_SIM_RUNS ?? 5); seed++) {
    const random = seededRandom(seed);
    const sim = new AddressSim([...NODES, 'w3', 'w4'], [ADDRESS, ADDRESS6], seed);
    for (let step = 0; step < 6; step++) {
      const spared = sim.nodes.slice(step % 4, (step % 4) + 2);
      for (const [index, node] of sim.nodes.entries()) {
        node.link = spared.includes(node) || random.next() < 0.5 ? 0 : index + 1;
      }
      sim.run(Math.floor(random.next() * 60));
    }
    sim.run(MINUTE / 2);
    for (const address of sim.addresses) {
      const announced = sim.clientCache.get(address) ?? '';
      t.strictSame(
        [sim.holders(address), sim.node(announced).link],
        [[announced], 0],
        `seed ${seed}`,
      );
    }
  }
});
