import { test } from 'tap';
import {
  formatPortRestrictions,
  joinRestrictions,
  parsePortRestrictions,
  restrictionFinder,
  toRestriction,
} from '../../../src/protocol/options/port-restrictions.ts';

test('the label of restricted ports has one canonical spelling', (t) => {
  for (const [given, canonical] of [
    ['', ''],
    ['80,on=eth1,from=10.0.0.0/8', '80/tcp,from=10.0.0.0/8,on=eth1'],
    ['81,on=[0::1]\n80,on=::1 82/udp,on=::1', '80-81/tcp,on=::1 82/udp,on=::1'],
    ['0:53-54/udp,from=10.0.0.1/32,from=10.0.0.1', '0:53-54/udp,from=10.0.0.1'],
    ['80,from=any 81,on=0.0.0.0', ''],
  ] as const) {
    t.equal(formatPortRestrictions(parsePortRestrictions(given)), canonical, given);
    t.strictSame(parsePortRestrictions(canonical), parsePortRestrictions(given));
  }
  t.end();
});

test('an invalid restriction is refused with the expected form', (t) => {
  for (const [given, message] of [
    ['80', /expected a published port with from= or on=/],
    ['80,form=10.0.0.0/8', /expected a published port/],
    ['80,from=10.0.0.0/8,10.1.0.0/16', /expected a published port/],
    ['0,on=lo', /expected a published port/],
    ['90-80,on=lo', /expected a published port/],
    ['80,from=', /from="": expected an address/],
    ['80,from=10.0.0.1/8', /host bits are set/],
    ['80,from=any,from=10.0.0.1', /expected "any" alone/],
    ['80,on=eth1"}', /expected an interface/],
    ['80,on=eth*', /expected an interface/],
    ['80,on=sixteen-letters-', /expected an interface/],
    ['80,on=10.0.0.256', /expected an interface/],
    ['80,on=lo 79-81,on=lo', /port 80\/tcp twice/],
    ['1-65535,on=lo', /expected 1000 at most/],
  ] as const) {
    t.throws(() => parsePortRestrictions(given), { name: 'RangeError', message }, given);
  }
  t.end();
});

test('joining two restrictions admits no further client', (t) => {
  const [a, b] = [toRestriction(['10.0.0.1'], ['eth0']), toRestriction(['10.0.0.2'], ['eth0'])];
  t.strictSame(joinRestrictions(a, b), { from: ['10.0.0.1', '10.0.0.2'], on: ['eth0'] });
  t.equal(joinRestrictions(a, toRestriction(['10.0.0.2'], ['eth1'])), undefined);
  t.equal(joinRestrictions(a, undefined), undefined);
  t.end();
});

test('a port with an automatic number has the restriction of its target', (t) => {
  const find = restrictionFinder({
    Labels: { 'weft.publish': '0:80,on=lo' },
    EndpointSpec: { Ports: [{ TargetPort: 80 }, { TargetPort: 80, PublishedPort: 8080 }] },
  });
  t.strictSame(find({ TargetPort: 80, PublishedPort: 30_000 }), { from: [], on: ['lo'] });
  t.equal(find({ TargetPort: 80, PublishedPort: 8080 }), undefined);
  t.end();
});
