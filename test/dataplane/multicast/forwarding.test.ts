import { test } from 'tap';
import { GATEWAY_MAC } from '../../../src/core/net/address.ts';
import { linkLocalOf } from '../../../src/core/net/address-words.ts';
import { formatIp } from '../../../src/core/net/ip.ts';
import { PROTO_TCP } from '../../../src/core/net/packet.ts';
import { QUERY_INTERVAL_MS } from '../../../src/dataplane/multicast/membership-messages.ts';
import { GSO_UDP_L4 } from '../../../src/dataplane/offload.ts';
import { BLUE, NOW_MS, namesOf } from '../world.ts';
import { MulticastWorld, toGroup } from './multicast-world.ts';
import { JOIN, membershipFrame, olderMessage, report } from './reports.ts';

const [ALICE, BOB, PEER] = [1, 2, 0];
const REMOTE = { from: '240.0.1.13:5353' };

test('a frame reaches the other members, and never goes from one peer to another', (t) => {
  const world = new MulticastWorld();
  t.same(world.deliver('alice', toGroup()), [BOB, PEER]);
  t.same(world.deliver(BLUE, toGroup(REMOTE)), [ALICE, BOB]);
  const { mac } = namesOf('alice');
  const from = `[${formatIp(linkLocalOf(mac).toIp())}]:5353`;
  const mdns = { from, fromMac: mac, to: '[ff02::fb]:5353', toMac: 0x3333_0000_00fb };
  t.same(world.deliver('alice', toGroup(mdns)), [BOB, PEER], 'link-local source');
  world.multicast.snooping.remove(world.ports.bob);
  t.same(world.deliver('alice', toGroup()), [PEER], 'a removed port gets nothing');
  t.same(world.events, [{ kind: 'membershipsEnded', portId: BOB }]);
  t.end();
});

test('the switch drops forged frames, and those that no member has asked for', (t) => {
  const world = new MulticastWorld();
  const [alice, remote] = [namesOf('alice').mac, namesOf('remote').mac];
  for (const [from, spec, reason] of [
    ['alice', { to: '239.129.1.1:5353' }, 'no-members'],
    ['alice', { to: '224.0.0.1:5353', toMac: 0x0100_5e00_0001 }, 'multicast'],
    ['alice', { to: '255.255.255.255:67', toMac: 0xffff_ffff_ffff }, 'multicast'],
    ['alice', { toMac: 0xffff_ffff_ffff }, 'multicast'],
    ['alice', { to: '240.0.1.12:5353' }, 'multicast'],
    ['alice', { protocol: PROTO_TCP }, 'multicast'],
    ['alice', { from: '240.0.1.12:5353', fromMac: alice }, 'spoofed'],
    ['carol', { from: '240.0.2.11:5353' }, 'multicast'],
    ['host', { fromMac: world.ports.host.mac }, 'multicast'],
    [BLUE, {}, 'spoofed-vtep'],
    [BLUE, { fromMac: remote }, 'spoofed-vtep'],
    [BLUE, { fromMac: GATEWAY_MAC }, 'multicast'],
    [BLUE, { from: '240.0.1.99:5353' }, 'multicast'],
  ] as const) {
    t.equal(world.deliver(from, toGroup(spec)), `drop ${reason}`, JSON.stringify([from, spec]));
  }
  const query = membershipFrame(4, olderMessage(0x11, '0.0.0.0'));
  t.equal(world.deliver('alice', query), 'drop multicast');
  t.end();
});

test('rules judge each copy, and all fragments by the port of the first', (t) => {
  const world = new MulticastWorld();
  world.judge.rules = ({ server, serverPort }, judgment) => {
    judgment.isAllowed = server.toIp() !== namesOf('bob').address || serverPort === 5353;
  };
  const fragment = { ...REMOTE, payload: new Uint8Array(16), moreFragments: true };
  const later = (identification: number) =>
    toGroup({ ...fragment, identification, fragmentOffset: 24 });
  t.same(world.deliver(BLUE, toGroup({ ...fragment, identification: 1 })), [ALICE, BOB]);
  t.same(world.deliver(BLUE, toGroup({ ...fragment, identification: 2, to: '239.1.1.1:9' })), [
    ALICE,
  ]);
  t.same(world.deliver(BLUE, later(1)), [ALICE, BOB]);
  t.same(world.deliver(BLUE, later(2)), [ALICE]);
  t.same(world.deliver(BLUE, later(257)), [ALICE], 'no first fragment');
  t.equal(world.counters.drops().rule, 3);
  t.end();
});

test('the rate limit counts each copy of each segment, also for a remote sender', (t) => {
  const world = new MulticastWorld(20);
  Object.assign(world.offload, { gsoType: GSO_UDP_L4, gsoBytes: 10 });
  const superframe = toGroup({ payload: new Uint8Array(95) });
  t.same(world.deliver('alice', superframe), [BOB, PEER]);
  t.same(world.deliver('alice', superframe), []);
  t.equal(world.counters.drops()['multicast-limited'], 10);
  const copies = Array.from({ length: 50 }).flatMap(() => [
    ...world.deliver(BLUE, toGroup(REMOTE)),
  ]);
  t.equal(copies.length, 20);
  t.end();
});

test('an IPv6 sender learns that its packet exceeds the path MTU', (t) => {
  const world = new MulticastWorld();
  world.tooBigMtuBytes = 1280;
  const replicate = (frame: Uint8Array): number => {
    world.sendBytes('alice', frame);
    return world.multicast.replicate(world.offload, NOW_MS);
  };
  const from = `[${namesOf('alice').address6}]:5353`;
  t.equal(replicate(toGroup({ from, to: '[ff02::fb]:5353', toMac: 0x3333_0000_00fb })), 1280);
  t.end();
});

test('the querier asks at the start, periodically, and after it has dropped reports', (t) => {
  const world = new MulticastWorld();
  const { snooping } = world.multicast;
  const queriesAt = (afterMs: number): number[] => {
    snooping.sweep(NOW_MS + afterMs);
    return world.queried.splice(0);
  };
  const everyPort = [ALICE, ALICE, BOB, BOB];
  snooping.serve(NOW_MS);
  t.same(queriesAt(-1), everyPort, 'one round, although the time of a sweep can lag');
  t.same(queriesAt(2_000), everyPort, 'new ports');
  const join = report([JOIN, '239.1.1.1']);
  for (let sent = 0; sent < 200; sent += 1) world.deliver('alice', join);
  t.equal(world.deliver('alice', join), 'drop report-limited');
  t.equal(world.events.length, 200);
  t.same(world.events[0], { kind: 'membershipReport', vni: BLUE, portId: ALICE, frame: join });
  t.same(queriesAt(3_000), [ALICE, ALICE]);
  t.same(queriesAt(QUERY_INTERVAL_MS - 1), []);
  t.same(queriesAt(QUERY_INTERVAL_MS), everyPort);
  t.end();
});
