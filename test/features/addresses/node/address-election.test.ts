import { test } from 'tap';
import {
  AddressElection,
  RECOVERY_MS,
} from '../../../../src/features/addresses/node/address-election.ts';
import {
  AddressOffers,
  rankNodes,
} from '../../../../src/features/addresses/node/address-offers.ts';
import { PeerLiveness, TICK_MS } from '../../../../src/features/addresses/node/peer-liveness.ts';
import { vacancyWarnings } from '../../../../src/protocol/address-holders.ts';
import { seededRandom } from '../../../support/seed.ts';
import { AddressSim, placeOf, SUSPICION_TICKS } from './address-sim.ts';

const ADDRESS = '192.0.2.100';
const WORKERS = ['w1', 'w2', 'w3', 'w4'];
const [FIRST = '', SECOND = '', THIRD = '', FOURTH = ''] = rankNodes(ADDRESS, WORKERS);
/** Ticks within which a takeover must happen, and ticks after which everything has settled. */
const TAKEOVER = 1_500 / TICK_MS;
const SETTLED = 60;

/** Starts a cluster in which only the workers may hold the address. */
function started(managers = ['m1'], workers = WORKERS): AddressSim {
  const sim = new AddressSim([...managers, ...workers], [ADDRESS]);
  if (workers.length > 0) sim.setEligible(workers);
  sim.run(20);
  return sim;
}

function stateOf(sim: AddressSim): object {
  return { holders: sim.holders(ADDRESS), clients: sim.clientCache.get(ADDRESS), moves: sim.moves };
}

function heldBy(node: string, moves: number): object {
  return { holders: [node], clients: node, moves };
}

function stop(sim: AddressSim, ...ids: readonly string[]): void {
  for (const id of ids) sim.node(id).runs = false;
}

test('the first node by hash holds the address, and every node knows', async (t) => {
  const sim = started();
  t.strictSame(stateOf(sim), heldBy(FIRST, 1));
  for (const { election } of sim.nodes) {
    t.strictSame(election.offers.holders(), [{ address: ADDRESS, nodeId: FIRST }]);
  }
});

test('the first live standby takes over in time, and keeps the address', async (t) => {
  for (const [failed, next] of [
    [[FIRST], SECOND],
    [[FIRST, SECOND], THIRD],
    [[FIRST, SECOND, THIRD], FOURTH],
  ] as const) {
    const sim = started();
    stop(sim, ...failed);
    sim.run(TAKEOVER);
    t.strictSame(stateOf(sim), heldBy(next, 2));
    for (const id of failed) sim.restart(id);
    sim.run(SETTLED);
    t.strictSame(stateOf(sim), heldBy(next, 2));
  }
});

test('a stall of a second and lost checks move nothing', async (t) => {
  const sim = started();
  for (const node of sim.nodes) {
    node.runs = false;
    sim.run(4);
    node.runs = true;
    sim.run(4);
  }
  sim.loss = 0.05;
  sim.run(400);
  t.strictSame(stateOf(sim), heldBy(FIRST, 1));
});

test('a holder that wakes from a long stall gives way', async (t) => {
  const sim = started();
  stop(sim, FIRST);
  sim.run(SETTLED);
  sim.node(FIRST).runs = true;
  sim.run(SETTLED);
  t.strictSame(stateOf(sim), heldBy(SECOND, 2));
});

test('a holder whose clients return from another node repairs their connections', async (t) => {
  const faults = {
    stall: (sim: AddressSim, isOn: boolean) => Object.assign(sim.node('m1'), { runs: !isOn }),
    cut: (sim: AddressSim, isOn: boolean) => sim.cut(isOn ? ['m1'] : []),
  };
  for (const [name, set] of Object.entries(faults)) {
    for (const ticks of [8, 12, 20, SETTLED]) {
      const sim = new AddressSim(['m1', ...WORKERS], [ADDRESS]);
      for (const eligible of [['m1'], ['m1', ...WORKERS]]) {
        sim.setEligible(eligible);
        sim.run(20);
      }
      // After the cut the workers serve the clients' link.
      set(sim, true);
      for (const node of sim.nodes) node.link = Number(name === 'cut' && node.id === 'm1');
      sim.run(ticks);
      set(sim, false);
      sim.run(SETTLED);
      const [holder] = sim.holders(ADDRESS);
      t.notOk(sim.outdated.has(`${ADDRESS} ${holder}`), `${name} of ${ticks} ticks`);
    }
  }
});

test('a new holder suspects other nodes, unless it has watched a long hold', async (t) => {
  const long = RECOVERY_MS / TICK_MS;
  const suspectsAfter = (fault: (sim: AddressSim) => void): readonly string[] | undefined => {
    const sim = started();
    sim.run(long);
    fault(sim);
    sim.run(SETTLED);
    return sim.suspects;
  };
  t.strictSame(
    suspectsAfter((sim) => stop(sim, FIRST)),
    [],
  );
  const restart = (sim: AddressSim) => {
    stop(sim, FIRST);
    for (const id of [SECOND, THIRD, FOURTH]) sim.restart(id);
  };
  t.strictSame(suspectsAfter(restart), [FIRST, THIRD, FOURTH]);
  const shortHold = (sim: AddressSim) => {
    stop(sim, FIRST);
    sim.run(SETTLED);
    stop(sim, SECOND);
  };
  t.strictSame(suspectsAfter(shortHold), [FIRST, FOURTH]);
});

test('a drain or a stop leaves no tick without a holder', async (t) => {
  for (const retire of [
    (sim: AddressSim) => sim.setEligible(WORKERS.filter((id) => id !== FIRST)),
    (sim: AddressSim) => sim.setLocal(FIRST, { isStopping: true }),
  ]) {
    const sim = started();
    retire(sim);
    sim.run(2, () => t.equal(sim.holders(ADDRESS).length, 1));
    t.strictSame(stateOf(sim), heldBy(SECOND, 2));
  }
});

test('a holder without a link or without a successor releases at once', async (t) => {
  const sim = started(['m1'], [FIRST, SECOND]);
  sim.setLocal(FIRST, { hasLink: false });
  t.strictSame(sim.holders(ADDRESS), []);
  sim.run(TAKEOVER);
  t.strictSame(stateOf(sim), heldBy(SECOND, 2));
  sim.setLocal(SECOND, { isStopping: true });
  t.strictSame(sim.node(SECOND).election.offers.holders(), [
    { address: ADDRESS, reason: 'no-node' },
  ]);
});

test('the small side of a partition gives up, and healing moves nothing', async (t) => {
  for (const sharesLink of [false, true]) {
    for (const [side, holder, moves] of [
      [[FIRST], SECOND, 2],
      [[FIRST, SECOND], THIRD, 2],
      [[SECOND], FIRST, 1],
    ] as const) {
      const sim = started();
      sim.cut(side, { sharesLink });
      sim.run(TAKEOVER);
      t.equal(sim.clientCache.get(ADDRESS), holder);
      sim.run(SETTLED);
      t.strictSame(stateOf(sim), heldBy(holder, moves));
      sim.cut([]);
      sim.run(SETTLED);
      t.strictSame(stateOf(sim), heldBy(holder, moves));
    }
  }
});

test('a broken path between the holder and its standby leaves one holder', async (t) => {
  const sim = started();
  sim.brokenPath = [FIRST, SECOND];
  sim.run(SETTLED);
  t.strictSame(stateOf(sim), heldBy(SECOND, 2));
  // The standby may not probe without end, so it waits for gossip to drop the claim.
  stop(sim, SECOND);
  sim.run(SUSPICION_TICKS + TAKEOVER);
  t.strictSame(stateOf(sim), heldBy(FIRST, 3));
});

test('a standby that has not heard of an address does not block the others', async (t) => {
  const older = '192.0.2.99';
  const sim = new AddressSim(['m1', ...WORKERS], [older, ADDRESS]);
  sim.setEligible(WORKERS);
  sim.node(FIRST).election.assign([{ address: older, nodeIds: WORKERS }], ['m1']);
  sim.run(SETTLED);
  t.strictSame(sim.holders(ADDRESS), [SECOND]);
});

test('a node that returns from isolation waits for a slow holder to answer', async (t) => {
  const sim = started();
  sim.cut([FIRST]);
  sim.run(SETTLED);
  sim.cut([]);
  stop(sim, SECOND);
  sim.run(2);
  t.strictSame(sim.holders(ADDRESS), []);
  sim.node(SECOND).runs = true;
  sim.run(SETTLED);
  t.strictSame(stateOf(sim), heldBy(SECOND, 2));
});

test('a false death in gossip does not move the address of a holder that answers', async (t) => {
  const sim = started();
  sim.declaredDead = FIRST;
  sim.run(8);
  sim.declaredDead = undefined;
  sim.run(SETTLED);
  t.strictSame(stateOf(sim), heldBy(FIRST, 1));
  t.strictSame([...sim.reporters], []);
});

test('a node whose suspicion of the holder expires around the end of its cut takes nothing', async (t) => {
  const workers = [...WORKERS, 'w5', 'w6'];
  const [holder = '', ...others] = rankNodes(ADDRESS, workers);
  for (const node of others) {
    for (let ticks = SUSPICION_TICKS - 4; ticks <= SUSPICION_TICKS + 6; ticks++) {
      const sim = started(['m1'], workers);
      sim.cut([node]);
      sim.run(ticks);
      sim.cut([]);
      sim.declaredDead = holder;
      sim.run(8);
      sim.declaredDead = undefined;
      sim.run(SETTLED);
      t.strictSame(stateOf(sim), heldBy(holder, 1), `${node} after ${ticks} ticks`);
    }
  }
});

test('the side with the managers overrules a silent holder without having watched it', async (t) => {
  const workers = [...WORKERS, 'w5', 'w6'];
  const ranked = rankNodes(ADDRESS, workers);
  const sim = started(['m1'], workers);
  sim.cut(ranked.slice(0, -1), { sharesLink: true });
  sim.run(SETTLED);
  t.strictSame(sim.holders(ADDRESS), ranked.slice(-1));
});

test('an isolated manager gives up', async (t) => {
  const managers = ['m1', 'm2', 'm3'];
  const [first = '', second = ''] = rankNodes(ADDRESS, managers);
  const sim = started(managers, []);
  sim.cut([first]);
  sim.run(SETTLED);
  t.strictSame(stateOf(sim), heldBy(second, 2));
});

test('the side with the managers wins against a large side', async (t) => {
  for (const [side, winner] of [
    [[FIRST, SECOND, THIRD], FOURTH],
    [[SECOND, THIRD, FOURTH], FIRST],
  ] as const) {
    for (const sharesLink of [false, true]) {
      const sim = started();
      sim.cut(side, { sharesLink });
      sim.run(SETTLED);
      t.equal(sim.holders(ADDRESS).length, sharesLink ? 1 : 2);
      sim.cut([]);
      sim.clientCache.set(ADDRESS, side[0]);
      sim.run(TAKEOVER);
      t.strictSame(sim.holders(ADDRESS), [winner]);
      t.equal(sim.clientCache.get(ADDRESS), winner, 'the winner announces again');
    }
  }
});

test('without managers, the workers take over down to the last one', async (t) => {
  const managers = ['m1', 'm2', 'm3', 'm4', 'm5'];
  const sim = started(managers);
  stop(sim, ...managers);
  sim.run(SETTLED);
  t.strictSame(stateOf(sim), heldBy(FIRST, 1));
  for (const [index, next] of [SECOND, THIRD, FOURTH].entries()) {
    stop(sim, ...sim.holders(ADDRESS));
    sim.run(TAKEOVER);
    t.strictSame(stateOf(sim), heldBy(next, index + 2));
    sim.run(8);
  }
});

test('an address of an unknown host stays unheld until that host is gone', async (t) => {
  const sim = new AddressSim(['m1', 'w1'], [ADDRESS]);
  sim.foreign.add(ADDRESS);
  sim.run(SETTLED);
  t.strictSame(sim.node('m1').election.offers.holders(), [{ address: ADDRESS, reason: 'in-use' }]);
  t.ok(sim.reporters.has(rankNodes(ADDRESS, ['m1', 'w1'])[0] ?? ''));
  sim.foreign.clear();
  sim.run(SETTLED);
  t.equal(sim.holders(ADDRESS).length, 1);
});

test('the announcement of the first holder is no conflict, although it precedes the claim', async (t) => {
  t.strictSame([...started().reporters], []);
});

test('a successor that hears of a drain before the holder is no conflict', async (t) => {
  const sim = started();
  sim.setEligible([SECOND, THIRD], [sim.node(SECOND), sim.node(FIRST)]);
  sim.run(SETTLED);
  t.strictSame(stateOf(sim), heldBy(SECOND, 2));
  t.strictSame([...sim.reporters], []);
});

test('a holder reports an unknown host that announces its address', async (t) => {
  const sim = started();
  sim.node(FIRST).unread.add(ADDRESS);
  sim.run(SETTLED);
  t.strictSame(stateOf(sim), heldBy(FIRST, 1));
  t.strictSame([...sim.reporters], [FIRST]);
});

test('a successor has the last word against a removed holder, in both families', async (t) => {
  for (const address of [ADDRESS, '2001:db8::100']) {
    const [removed = '', successor = ''] = rankNodes(address, WORKERS);
    for (let pause = 1; pause <= 24; pause++) {
      const sim = new AddressSim(['m1', ...WORKERS], [address]);
      sim.setEligible(WORKERS);
      sim.run(SETTLED);
      stop(sim, removed);
      sim.declaredDead = removed;
      sim.setEligible(WORKERS.filter((id) => id !== removed));
      while (sim.holders(address).length === 0) sim.run(1);
      // The removed node defends the address, and later repeats its announcement.
      for (const ticks of [5, pause]) {
        sim.run(ticks);
        sim.clientCache.set(address, removed);
        sim.node(successor).unread.add(address);
      }
      sim.run(2_250 / TICK_MS);
      t.equal(sim.clientCache.get(address), successor, `${address} after ${pause} ticks`);
    }
  }
});

test('a holder defends its address against an unknown host once in 10 s', async (t) => {
  const sim = started();
  stop(sim, FIRST);
  sim.run(2 * SETTLED);
  const holder = sim.node(SECOND);
  holder.frames = [];
  sim.run(30_000 / TICK_MS, () => holder.unread.add(ADDRESS));
  t.equal(holder.frames.length, 6, 'three series of two announcements');
});

test('an address without a holder causes a warning, unless the nodes are still choosing', async (t) => {
  const sim = new AddressSim(['m1'], [ADDRESS]);
  const warnings = () => vacancyWarnings(sim.node('m1').election.offers.holders()).join();
  t.equal(warnings(), '');
  sim.foreign.add(ADDRESS);
  sim.run(SETTLED);
  t.match(warnings(), `${ADDRESS}: another host answers`);
  sim.foreign.clear();
  sim.run(SETTLED);
  t.equal(warnings(), '');
  sim.setLocal('m1', { hasLink: false });
  t.match(warnings(), `${ADDRESS}: no live node`);
});

test('a node takes a new address only after its own link is ready', async (t) => {
  const election = new AddressElection(seededRandom(1), 'm1');
  election.assign(
    [ADDRESS, '192.0.2.101'].map((address) => ({ address, nodeIds: ['m1'] })),
    ['m1'],
  );
  election.setLocal({ places: new Map([[ADDRESS, placeOf(ADDRESS)]]), isStopping: false });
  const effects = Array.from({ length: SETTLED }, () => election.tick()).flat();
  t.strictSame(
    effects.filter(({ kind }) => kind === 'acquired'),
    [{ kind: 'acquired', address: ADDRESS, from: [], suspects: [] }],
  );
});

test('a node behind NAT does not judge its link by another site with the same subnet', async (t) => {
  const sim = new AddressSim(['m1', ...WORKERS], [ADDRESS]);
  sim.isBehindNat = true;
  sim.setEligible([FIRST]);
  for (const node of sim.nodes) {
    node.link = node.id === FIRST ? 0 : 1;
    sim.restart(node.id);
  }
  sim.run(SETTLED);
  t.strictSame(sim.holders(ADDRESS), [FIRST]);
  t.notOk(sim.nodes.some(({ election }) => election.isLinkDead(ADDRESS)));
});

test('random faults end with one announced holder per address', async (t) => {
  const ids = ['m1', 'm2', 'm3', ...WORKERS];
  const addresses = ['192.0.2.1', '192.0.2.2'];
  for (let seed = 1; seed <= Number(process.env.ADDRESS_SIM_RUNS ?? 5); seed++) {
    const random = seededRandom(seed);
    const some = (): string[] => ids.filter(() => random.next() < 0.3);
    const sim = new AddressSim(ids, addresses, seed);
    for (let step = 0; step < 8; step++) {
      sim.cut(some(), { sharesLink: random.next() < 0.5 });
      for (const node of sim.nodes) node.runs = random.next() < 0.8;
      for (const id of some()) sim.restart(id);
      sim.run(Math.floor(random.next() * 30));
    }
    sim.cut([]);
    for (const node of sim.nodes) node.runs = true;
    sim.run(30);
    const announced = addresses.map((address) => [sim.clientCache.get(address)]);
    t.strictSame(
      addresses.map((address) => sim.holders(address)),
      announced,
      `seed ${seed}`,
    );
  }
});

test('the number of checks depends on the addresses, not on the nodes', async (t) => {
  const sim = started(
    ['m1'],
    Array.from({ length: 30 }, (_, index) => `w${index}`),
  );
  const before = sim.checks;
  sim.run(1);
  t.equal(sim.checks - before, 3 + 1 + 2 + 3);
});

test('a replayed answer does not keep a peer alive', async (t) => {
  const liveness = new PeerLiveness(seededRandom(1), 'self');
  const partners = new Set(['peer']);
  const { nonce } = liveness.checks(partners)[0]!;
  for (let tick = 0; tick < SETTLED; tick++) {
    liveness.answered(nonce);
    liveness.advance();
    liveness.checks(partners);
  }
  t.ok(liveness.hasFailed('peer'));
});

test('a reachability check outlasts a lost packet to a distant manager, but no holder’s failure', async (t) => {
  const liveness = new PeerLiveness(seededRandom(1), 'self');
  liveness.setWitnesses({ managers: ['far'], workers: ['holder', 'other'] });
  liveness.measure((node) => (node === 'far' ? 300 : 0));
  const tick = (...partners: string[]) => {
    liveness.advance();
    return liveness.checks(new Set(partners)).find(({ node }) => node === 'far')?.nonce;
  };
  liveness.checkReach();
  for (let nonce = tick(); nonce !== undefined; nonce = tick()) liveness.answered(nonce);

  while (tick('holder') === undefined); // The first check gets lost.
  const second = tick('holder')!;
  tick('holder');
  t.equal(liveness.reach, 'managers', 'the answer to the second check is still under way');
  t.notOk(liveness.hasFailed('holder'));
  liveness.answered(second);
  while (!liveness.hasFailed('holder')) tick('holder');
  t.equal(liveness.reach, 'managers');
});

test('an invalid offer counts as none', async (t) => {
  const offers = new AddressOffers();
  offers.assign([{ address: ADDRESS, nodeIds: ['w1'] }]);
  const valid = { subnets: ['192.0.2.0/24'], claims: { [ADDRESS]: 1 }, inUse: [] };
  for (const value of [7, { ...valid, subnets: ['x'] }, { ...valid, claims: { [ADDRESS]: -1 } }]) {
    offers.set('w1', valid);
    offers.set('w1', value);
    t.strictSame(offers.holders(), [{ address: ADDRESS, reason: 'no-node' }]);
  }
});

test('a holder that wakes announces only after a successor’s claim could have arrived', async (t) => {
  const sim = started();
  sim.run(SETTLED);
  sim.clientCache.set(ADDRESS, SECOND);
  sim.node(FIRST).election.woke();
  sim.run(1_000 / TICK_MS);
  t.equal(sim.clientCache.get(ADDRESS), SECOND);
  sim.run(1);
  t.equal(sim.clientCache.get(ADDRESS), FIRST);
});
