import { test } from 'tap';
import { formatIp, parseIp } from '../../../src/core/net/ip.ts';
import { MEMBERSHIP_MS, readReport } from '../../../src/dataplane/multicast/membership-messages.ts';
import {
  ENDPOINT_GROUPS_MAX,
  Memberships,
  NETWORK_GROUPS_MAX,
  NODE_GROUPS_MAX,
} from '../../../src/dataplane/multicast/memberships.ts';
import { JOIN, LEAVE, membershipFrame, olderMessage, type RecordSpec, report } from './reports.ts';

const PORT = { vni: 7, portId: 1 };
const [IS_IN, ALLOW, BLOCK] = [1, 5, 6];
const read = (frame: Uint8Array): string[] =>
  readReport(frame).map(({ type, group }) => `${type} ${formatIp(group)}`);

test('reports and leaves of all versions become records', (t) => {
  t.same(read(membershipFrame(4, olderMessage(0x16, '224.0.0.251'))), ['is-ex 224.0.0.251']);
  t.same(read(membershipFrame(4, olderMessage(0x17, '239.1.1.1'))), ['to-in 239.1.1.1']);
  t.same(read(membershipFrame(6, olderMessage(131, 'ff02::fb'))), ['is-ex ff02::fb']);
  t.same(read(membershipFrame(6, olderMessage(132, 'ff05::2'))), ['to-in ff05::2']);
  t.same(read(report([ALLOW, 'ff3e::1', 'fd00::1'], [9, 'ff05::1'], [JOIN, 'ff05::2'])), [
    'allow ff3e::1',
    'to-ex ff05::2',
  ]);
  t.end();
});

test('damaged reports, queries and groups that networks do not carry yield no record', (t) => {
  const damaged = report([JOIN, '239.1.1.1']);
  damaged[damaged.length - 1] = 2;
  t.same(read(damaged), [], 'wrong checksum');
  t.same(read(membershipFrame(4, [0x22, 0, 0, 0, 0, 0, 0, 1, JOIN, 0, 0, 1, 239, 1, 1, 1])), []);
  t.same(read(membershipFrame(4, olderMessage(0x11, '239.1.1.1'))), [], 'query');
  for (const group of [
    '224.0.0.1',
    '10.0.0.1',
    'ff02::1',
    'ff02::1:ff00:5',
    'ff01::5',
    'fd00::1',
  ]) {
    t.same(read(report([JOIN, group])), [], group);
  }
  t.end();
});

test('a membership lasts until the endpoint gives up its last source', (t) => {
  const group = '232.1.1.1';
  const memberships = new Memberships();
  const steps: readonly (readonly [RecordSpec, boolean])[] = [
    [[BLOCK, group, '10.0.0.1'], false],
    [[ALLOW, group, '10.0.0.1'], true],
    [[IS_IN, group, '10.0.0.2'], true],
    [[BLOCK, group, '10.0.0.1'], true],
    [[BLOCK, group, '10.0.0.2'], false],
    [[JOIN, group], true],
    [[BLOCK, group, '10.0.0.1'], true],
    [[ALLOW, group, '10.0.0.1'], true],
    [[LEAVE, group, '10.0.0.3'], true],
    [[BLOCK, group, '10.0.0.3'], false],
    [[JOIN, group], true],
    [[LEAVE, group], false],
  ];
  let wasMember = false;
  for (const [record, isMember] of steps) {
    const changes = memberships.report(PORT, readReport(report(record)), 0);
    t.same(memberships.membersOf(7, parseIp(group)), isMember ? [1] : [], record.join(' '));
    t.equal(changes.length, isMember === wasMember ? 0 : 1);
    wasMember = isMember;
  }
  t.ok(memberships.isEmpty);
  t.end();
});

test('a membership expires unless a report renews it', (t) => {
  const memberships = new Memberships();
  memberships.report(PORT, readReport(report([JOIN, '239.0.0.1'], [JOIN, '239.0.0.2'])), 0);
  memberships.report(PORT, readReport(report([2, '239.0.0.2'])), 1);
  t.same(memberships.expire(MEMBERSHIP_MS - 1), []);
  t.same(memberships.expire(MEMBERSHIP_MS), [{ vni: 7, group: parseIp('239.0.0.1') }]);
  t.same(memberships.removePort(1), [{ vni: 7, group: parseIp('239.0.0.2') }]);
  t.ok(memberships.isEmpty);
  t.end();
});

test('the groups of an endpoint, a network and a node are bounded', (t) => {
  const memberships = new Memberships();
  const join = (vni: number, portId: number, first: number, length: number): number => {
    const records = Array.from({ length }, (_, index) => ({
      type: 'to-ex' as const,
      group: 0xef00_0000 + first + index,
      sources: [],
    }));
    return memberships.report({ vni, portId }, records, 0).length;
  };
  t.equal(join(0, 0, 0, 100), ENDPOINT_GROUPS_MAX);
  t.equal(memberships.refusedJoins, 100 - ENDPOINT_GROUPS_MAX);
  let groups = ENDPOINT_GROUPS_MAX;
  for (let port = 1; port < 100; port += 1)
    groups += join(Math.floor(port / 5), port, port * 100, 64);
  t.equal(memberships.groupsOf(0).length, NETWORK_GROUPS_MAX);
  t.equal(groups, NODE_GROUPS_MAX);
  t.equal(join(0, 100, 0, 1), 1, 'a known group takes further members');
  t.end();
});
