import { test } from 'tap';
import { FlowKey, packOwner } from '../../src/connections/flow-key.ts';
import { PROTO_TCP, PROTO_UDP } from '../../src/core/net/packet.ts';

function keyOf(protocol: number, ports = 1): FlowKey {
  return Object.assign(new FlowKey(), { owner: packOwner(4096, protocol), ports });
}

/** Counts packets at the time `now`, and returns the numbers of those that earn an entry. */
function earning(candidates: FlowCandidates, key: FlowKey, packets: number, now = 0): number[] {
  const numbers = Array.from({ length: packets }, (_, index) => index + 1);
  return numbers.filter(() => candidates.count(key, now));
}

test('every fourth segment of a TCP flow earns an entry', (t) => {
  const candidates = new FlowCandidates();
  t.strictSame(earning(candidates, keyOf(PROTO_TCP, 2), 3), []);
  t.strictSame(earning(candidates, keyOf(PROTO_TCP), 9), [4, 8]);
  t.strictSame(earning(candidates, keyOf(PROTO_TCP, 2), 1), [1], 'flows are counted apart');
  t.end();
});

test('datagrams earn an entry only if they are many and not one burst', (t) => {
  const candidates = new FlowCandidates();
  t.strictSame(earning(candidates, keyOf(PROTO_UDP), 100, 0), []);
  t.strictSame(earning(candidates, keyOf(PROTO_UDP), 1, 2), [1]);
  t.strictSame(earning(candidates, keyOf(PROTO_UDP, 2), 1, 0), []);
  t.strictSame(earning(candidates, keyOf(PROTO_UDP, 2), 7, 100), [7]);
  t.end();
});

test('a forgotten flow starts again', (t) => {
  const candidates = new FlowCandidates();
  earning(candidates, keyOf(PROTO_TCP), 3);
  candidates.forget(keyOf(PROTO_TCP));
  t.strictSame(earning(candidates, keyOf(PROTO_TCP), 4), [4]);
  t.end();
});

test('a thousand flows that alternate all earn an entry', (t) => {
  const candidates = new FlowCandidates();
  const keys = Array.from({ length: 1_000 }, (_, ports) => keyOf(PROTO_TCP, ports));
  const round = (): number => keys.filter((key) => candidates.count(key, 0)).length;
  t.strictSame([round(), round(), round(), round()], [0, 0, 0, keys.length]);
  t.end();
});
