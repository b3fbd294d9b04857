import { test } from 'tap';
import {
  HELD_SYNS_MAX,
  HeldSyns,
  type ReleasedSyn,
  type UnservedSyn,
} from '../../src/dataplane/held-syns.ts';
import { SynHolder } from '../../src/dataplane/syn-holder.ts';

/** Returns a SYN whose switch port names the client. */
function syn(client: number, fields: Partial<UnservedSyn> = {}): UnservedSyn {
  const names = { client: String(client), server: 'db:5432', serviceId: 'db', portId: client };
  const frame = new Uint8Array(0);
  return { kind: 'syn', ...names, sequence: 1, holdMs: 1_000, isRefused: false, frame, ...fields };
}

function textOf(released: readonly ReleasedSyn[]): string {
  return released.map(({ release, portId }) => `${release} ${portId}`).join(', ');
}

test('one SYN tests the backends, and the others of its port follow', async (t) => {
  const syns = new HeldSyns();
  for (const client of [1, 2, 3]) syns.hold(syn(client), 0);
  syns.hold(syn(4, { server: 'db:80' }), 0);
  t.equal(textOf(syns.changeBackends('web', 0)), '');
  t.equal(textOf(syns.changeBackends('db', 0)), 'try 1, try 4');
  syns.hold(syn(4, { server: 'db:80' }), 200);
  t.equal(textOf(syns.accept('1', 250)), 'try 2, try 3');
  t.equal(textOf(syns.accept('2', 250)), '', 'no SYN is released twice');
  t.same([syns.counts(), syns.waitSeconds.sum], [new Map([['db', 2]]), 0.5]);
});

test('only backends that refuse are polled', async (t) => {
  const syns = new HeldSyns();
  syns.hold(syn(1), 0);
  t.equal(textOf(syns.advance(50)), 'try 1', 'a backend may have arrived just before the SYN');
  syns.hold(syn(1), 50);
  t.equal(textOf(syns.advance(100)), '');
  syns.hold(syn(1, { isRefused: true }), 100);
  t.equal(textOf(syns.advance(150)), 'try 1');
  syns.changeBackends('db', 150);
  syns.hold(syn(1), 150);
  t.equal(textOf(syns.advance(200)), 'try 1', 'a change during a try is not missed');
});

test('a try without a result is repeated', async (t) => {
  const syns = new HeldSyns();
  syns.hold(syn(1, { holdMs: 5_000 }), 0);
  t.same(
    [0, 999, 1_000].map((nowMs) => textOf(syns.advance(nowMs))),
    ['try 1', '', 'try 1'],
  );
});

test('a port scan gets a few tries per round, in turn', async (t) => {
  const syns = new HeldSyns();
  const scan = (port: number) => syn(port, { server: `db:${port}`, isRefused: true });
  for (let port = 1; port <= 6; port++) syns.hold(scan(port), 0);
  for (const { portId } of syns.advance(50)) syns.hold(scan(portId), 50);
  t.equal(textOf(syns.advance(100)), 'try 5, try 6, try 1, try 2');
});

test('a retransmission does not prolong a hold, but a new connection starts its own', async (t) => {
  const syns = new HeldSyns();
  for (const client of [1, 2]) syns.hold(syn(client), 0);
  syns.hold(syn(1), 900);
  syns.hold(syn(2, { sequence: 2 }), 900);
  t.equal(textOf(syns.advance(1_000)), 'expired 1, try 2');
  t.equal(textOf(syns.hold(syn(1), 1_001)), 'expired 1', 'also if it crosses the reset');
  t.equal(textOf(syns.advance(1_900)), 'expired 2');
  t.same([syns.size, syns.outcomes], [0, { accepted: 0, expired: 2, evicted: 1 }]);
});

test('services share a full table equally', async (t) => {
  const syns = new HeldSyns();
  let client = 0;
  for (const [serviceId, count] of Object.entries({ a: 5_000, b: 5_000, quiet: 2 })) {
    for (let sent = 0; sent < count; sent++) syns.hold(syn(client++, { serviceId }), 0);
  }
  const share = HELD_SYNS_MAX / 2 - 1;
  t.same(Object.fromEntries(syns.counts()), { a: share, b: share, quiet: 2 });
});

test('a watcher hears of the first waiting client of each service', async (t) => {
  const holder = new SynHolder(() => {});
  t.teardown(() => holder.close());
  const woken: string[] = [];
  holder.watch((serviceId) => woken.push(serviceId));
  for (const client of [1, 2]) holder.receive(syn(client));
  for (const _ of [1, 2]) holder.receive({ kind: 'datagram', serviceId: 'dns', holdMs: 3_600_000 });
  holder.receive({ kind: 'datagram', serviceId: 'past', holdMs: 0 });
  t.same(woken, ['db', 'dns', 'past']);
  t.same(Object.fromEntries(holder.counts()), { db: 2, dns: 1 });
});
