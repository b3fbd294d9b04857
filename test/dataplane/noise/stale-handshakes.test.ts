import { test } from 'tap';
import { INITIATION_INTERVAL_MS, URGENT_RETRY_MS } from '../../../src/dataplane/noise/constants.ts';
import {
  MESSAGE_INITIATION,
  MESSAGE_RESPONSE,
} from '../../../src/dataplane/noise/handshake-messages.ts';
import { NoiseSim, type SimNode } from '../../support/sim/noise-sim.ts';

/** Absences that end before the peer's first initiation, just after one, and between two. */
const AWAY_MS = [3_000, 16_000, 18_000, 21_500, 24_000, 27_000, 43_000];

/** Lets the agent of `own` exit and return, while its peer sends. Nothing has read `queued` yet. */
function afterAbsence(awayMs: number, winsTie: boolean) {
  const sim = new NoiseSim(2);
  const nodes = sim.nodes.toSorted((a, b) => Buffer.compare(a.keys.publicKey, b.keys.publicKey));
  const [own, peer] = (winsTie ? nodes : nodes.toReversed()) as [SimNode, SimNode];
  const exchange = () => [sim.send(own, peer), sim.send(peer, own)].every(Boolean);
  sim.run(8, exchange);
  sim.introduce(own, []);
  const queued: Uint8Array[] = [];
  sim.loses = (_from, _to, bytes) => {
    if (bytes[0] === MESSAGE_INITIATION) queued.push(bytes);
    return true;
  };
  for (let ms = 0; ms < awayMs; ms += 100) {
    sim.send(peer, own);
    sim.advance(100);
  }
  sim.loses = () => false;
  sim.introduce(own, sim.nodes);
  own.log.length = 0;
  own.drops.length = 0;
  const read = (datagrams: readonly Uint8Array[]) => {
    for (const bytes of datagrams) sim.perform(own, own.channels.receive(peer.endpoint, bytes));
  };
  return { sim, own, peer, queued, read, exchange };
}

for (const winsTie of [true, false]) {
  const agent = `a returning agent with the ${winsTie ? 'smaller' : 'larger'} key`;

  for (const sendsFirst of [true, false]) {
    const order = `${sendsFirst ? 'before' : 'after'} it reads stale initiations`;

    test(`${agent} needs no retry if it sends ${order}`, async (t) => {
      for (const awayMs of AWAY_MS) {
        const { sim, own, peer, queued, read, exchange } = afterAbsence(awayMs, winsTie);
        if (sendsFirst) sim.send(own, peer);
        read(queued);
        sim.send(own, peer);
        sim.deliver();
        sim.advance(INITIATION_INTERVAL_MS);
        t.ok(exchange(), `after ${awayMs} ms`);
        const logged = own.log.length;
        const results = new Set<boolean>();
        sim.run(100, () => results.add(exchange()));
        t.same(own.log.slice(logged), [], 'no handshake is left over');
        sim.run(100, () => results.add(exchange()));
        t.same([...results], [true], 'the next rekey loses nothing');
      }
    });

    test(`${agent} and a full socket needs at most one retry if it sends ${order}`, async (t) => {
      for (const awayMs of AWAY_MS) {
        const { sim, own, peer, queued, read, exchange } = afterAbsence(awayMs, winsTie);
        if (sendsFirst) sim.send(own, peer);
        read(queued.slice(0, 1));
        sim.send(own, peer);
        sim.deliver();
        sim.advance(URGENT_RETRY_MS);
        sim.send(own, peer);
        sim.deliver();
        t.ok(exchange(), `after ${awayMs} ms`);
      }
    });
  }

  test(`${agent} and nothing to send answers only the first and the newest initiation`, async (t) => {
    const { sim, own, peer, queued, read } = afterAbsence(43_000, winsTie);
    const sent = () => own.log.flatMap((one) => (one.kind === 'send' ? [one.bytes[0]] : []));
    read(queued);
    sim.advance(INITIATION_INTERVAL_MS - 1);
    t.same(sent(), [MESSAGE_RESPONSE]);
    sim.advance(1);
    t.same(sent(), [MESSAGE_RESPONSE, MESSAGE_RESPONSE]);
    t.same(own.drops, ['flood', 'flood', 'flood', 'flood']);
    t.ok(sim.send(peer, own));
  });
}

for (const [lagMs, boundMs] of [
  [1_200, 2_200],
  [1_900, 2_900],
  [2_500, 4_500],
] as const) {
  test(`a peer that needs ${lagMs} ms for each response is reached after ${boundMs} ms`, async (t) => {
    const sim = new NoiseSim(2);
    const [own, peer] = sim.nodes as [SimNode, SimNode];
    const due = new Map<number, Uint8Array>();
    sim.loses = (_from, _to, bytes) => {
      if (bytes[0] === MESSAGE_INITIATION) due.set(sim.clock.nowMs() + lagMs, bytes);
      return bytes[0] === MESSAGE_INITIATION;
    };
    while (!sim.send(own, peer) && sim.clock.nowMs() < 10_000) {
      sim.deliver();
      sim.advance(100);
      const bytes = due.get(sim.clock.nowMs());
      if (bytes !== undefined) sim.perform(peer, peer.channels.receive(own.endpoint, bytes));
      sim.deliver();
    }
    t.equal(sim.clock.nowMs(), boundMs);
    t.ok(sim.send(peer, own));
  });
}
