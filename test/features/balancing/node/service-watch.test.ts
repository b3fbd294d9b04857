import { test } from 'tap';
import { PROTO_UDP } from '../../../../src/core/net/packet.ts';
import { ServiceWatch } from '../../../../src/features/balancing/node/service-watch.ts';
import { EndpointIndex } from '../../../../src/node/gossip/endpoint-index.ts';
import type { FlowEvent } from '../../../../src/routing-mesh/connections/flow-event.ts';
import { type EventWish, FlowRig } from '../../flows/node/flow-rig.ts';

const BACKEND = {
  ...{ networkId: 'n', address: '10.0.1.6', address6: 'fd00:1::6', mac: '02:00:00:00:00:06' },
  ...{ serviceId: 's', taskId: 't', state: 'active', primary: true },
};

/** Returns the backend's counts after one accepted connection and the given further event. */
function countsAfter(wish: EventWish, isPeeked = false): string {
  const view = new EndpointIndex('self');
  view.change({ node: 'self', added: [{ key: 'e', value: BACKEND }], changed: [], removed: [] });
  const watch = new ServiceWatch(view, 's', () => 0);
  const rig = new FlowRig();
  watch.observe(rig.event({ kind: 'open', to: wish.to ?? BACKEND.address }));
  const event = rig.event(wish);
  if (!isPeeked) watch.observe(event);
  const peek = (_: number, flow: FlowEvent) => isPeeked && Object.assign(flow, event) === flow;
  watch.tick(0, { peek });
  const { good, failed } = watch.detector.counts.get('t') ?? {};
  return `${good} good, ${failed} failed`;
}

test('only the backend can fail a connection', async (t) => {
  t.equal(countsAfter({ end: 'port-closed' }), '0 good, 1 failed');
  t.equal(countsAfter({ kind: 'unanswered' }), '0 good, 1 failed');
  const harmless: readonly EventWish[] = [
    { end: 'no-answer' }, // The same connection has had its `unanswered` event.
    { end: 'client-reset' },
    { end: 'rule' },
    { kind: 'refused', refusal: 'rule' },
    { end: 'port-closed', protocol: PROTO_UDP },
  ];
  for (const wish of harmless) t.equal(countsAfter(wish), '0 good, 0 failed', JSON.stringify(wish));
});

test('one byte or a FIN from the server is an answer, and acknowledgments are not', async (t) => {
  t.equal(countsAfter({ end: 'fin' }), '1 good, 0 failed');
  for (const [to, bareBytes] of [
    [BACKEND.address, 74 + 2 * 66],
    [BACKEND.address6, 94 + 2 * 86],
  ] as const) {
    const wish = { to, end: 'client-reset', serverPackets: 3 } as const;
    for (const isPeeked of [false, true]) {
      t.equal(countsAfter({ ...wish, serverBytes: bareBytes }, isPeeked), '0 good, 0 failed');
      t.equal(countsAfter({ ...wish, serverBytes: bareBytes + 1 }, isPeeked), '1 good, 0 failed');
    }
  }
});

test('data on a later connection in the same slot is no answer', async (t) => {
  t.equal(countsAfter({ startMs: 1, serverBytes: 1_000 }, true), '0 good, 0 failed');
});
