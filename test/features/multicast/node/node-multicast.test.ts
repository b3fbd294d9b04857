import { test } from 'tap';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import { formatIp } from '../../../../src/core/net/ip.ts';
import { Scope } from '../../../../src/core/scope.ts';
import type { Json } from '../../../../src/core/store.ts';
import { MEMBERSHIP_MS } from '../../../../src/dataplane/multicast/membership-messages.ts';
import { NodeMulticast } from '../../../../src/features/multicast/node/node-multicast.ts';
import { EndpointIndex } from '../../../../src/node/gossip/endpoint-index.ts';
import { JOIN, LEAVE, type RecordSpec, report } from '../../../dataplane/multicast/reports.ts';
import { FakeTime } from '../../../support/manager/manager-lab.ts';

const PLAIN = {
  id: 'n',
  name: 'lan',
  vni: 7,
  subnet: '10.0.0.0/24',
  gateway: '10.0.0.1',
  ingress: false,
};
const LAN = { ...PLAIN, multicast: { copiesPerSecond: 100 } };

function start() {
  const time = new FakeTime();
  const view = new EndpointIndex('self');
  const announced: (Json | undefined)[] = [];
  const commands: string[] = [];
  const multicast = new NodeMulticast({
    scope: new Scope({ clock: time, log: SILENT_LOG, schedule: time.schedule }),
    view,
    announce: (_key, value) => announced.push(value),
    notify: (all) => {
      for (const one of all) {
        if (one.kind === 'setMulticast') commands.push(one.limit ? 'on' : 'off');
        else
          commands.push(
            [formatIp(one.group), ...one.portIds, ...one.vteps.map(formatIp)].join(' '),
          );
      }
    },
  });
  const send = (portId: number, record: RecordSpec): void =>
    multicast.receive({ kind: 'membershipReport', vni: 7, portId, frame: report(record) });
  const hear = (key: string, value: Json): void => {
    view.change({ node: 'peer', added: [{ key, value }], changed: [], removed: [] });
    multicast.follow();
  };
  return { time, view, announced, commands, multicast, send, hear };
}

test('a node announces a group from its first member until its last one has gone', async (t) => {
  const { time, announced, commands, multicast, send } = start();
  multicast.define([LAN]);
  for (const portId of [1, 2]) send(portId, [JOIN, 'ff02::fb']);
  await time.advance(1_000);
  multicast.receive({ kind: 'membershipsEnded', portId: 1 });
  t.same(commands, ['on', 'ff02::fb 1', 'ff02::fb 1 2', 'ff02::fb 2']);
  await time.advance(MEMBERSHIP_MS - 2_000);
  t.same(announced, [{ groups: ['ff02::fb'] }]);
  await time.advance(32_000);
  t.same([commands.at(-1), announced.slice(1)], ['ff02::fb', [undefined]], 'expired');
});

test('a task that joins and leaves in a loop causes one announcement per second', async (t) => {
  const { time, announced, multicast, send } = start();
  multicast.define([LAN]);
  for (let turn = 0; turn < 200; turn += 1) {
    send(1, [JOIN, `239.0.0.${turn + 1}`]);
    send(1, [LEAVE, `239.0.0.${turn}`]);
    await time.advance(50);
  }
  t.ok(announced.length <= 5 + 10, `${announced.length} announcements in 10 s`);
  await time.advance(2_000);
  t.same(announced.at(-1), { groups: ['239.0.0.200'] }, 'the last state is announced');
});

test('the groups of a peer follow its VTEP, and may arrive before their network', (t) => {
  const { view, commands, multicast, hear } = start();
  multicast.define([PLAIN]);
  hear('groups/n', { groups: ['239.0.0.1', '10.0.0.1', 'x', '224.0.0.1'] });
  t.same(commands, [], 'a network without the option gets no command');
  multicast.define([LAN]);
  hear('vtep', { address: '192.0.2.1', port: 4789 });
  hear('vtep', { address: '192.0.2.2', port: 4789 });
  t.match([...view.others()], [{ key: 'groups/n', value: { groups: ['239.0.0.1'] } }], 'cached');
  view.drop('peer');
  multicast.follow();
  multicast.define([]);
  const group = ['239.0.0.1', '239.0.0.1 192.0.2.1', '239.0.0.1 192.0.2.2', '239.0.0.1'];
  t.same(commands, ['on', ...group, 'off']);
  t.end();
});
