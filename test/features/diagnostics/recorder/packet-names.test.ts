import { test } from 'tap';
import { macOfIpv4, parseIpv4 } from '../../../../src/core/net/address.ts';
import { PROTO_TCP } from '../../../../src/core/net/packet.ts';
import { dropIndex } from '../../../../src/dataplane/counters.ts';
import { LAYOUT } from '../../../../src/dataplane/fast-path/bpf/bytecode.ts';
import type { PacketRecord } from '../../../../src/dataplane/fast-path/bpf/record-rings.ts';
import { PacketNames } from '../../../../src/features/diagnostics/recorder/packet-names.ts';
import type { PacketFilter } from '../../../../src/features/diagnostics/recorder/recording.ts';
import { ethernetFrame, macOf } from '../../../dataplane/frames.ts';

function endpoint(name: string, text: string, untilUs = Number.POSITIVE_INFINITY) {
  const [serviceId = '', , taskId = ''] = name.split('.');
  const address = parseIpv4(text);
  const place = { networkId: 'n', address, mac: macOfIpv4(address), primary: true };
  return {
    record: { ...place, serviceId, taskId, names: [name], state: 'active' as const },
    untilUs,
  };
}

const names = new PacketNames({
  assignments: {
    networks: [
      { id: 'n', name: 'app', vni: 7, subnet: '10.0.1.0/24', gateway: '10.0.1.1', ingress: false },
    ],
    services: [
      { id: 'web', name: 'web', vips: [], ports: [] },
      {
        id: 'db',
        name: 'db',
        vips: [{ networkId: 'n', address: '10.0.1.9' }],
        ingressVip: '10.0.0.9',
        ports: [],
      },
    ],
  },
  endpoints: [
    endpoint('web.1.endedtask', '10.0.1.2', 100),
    endpoint('web.2.newtask', '10.0.1.2'),
    endpoint('db.1.dbtask', '10.0.1.3'),
  ],
  ruleName: (rule) => (rule === 5 ? 'db/not-in-allow-from' : undefined),
});

function comment(to: string, changes: Partial<PacketRecord> = {}, filter: PacketFilter = {}) {
  const headers = ethernetFrame({ from: '10.0.1.2:1000', to: `${to}:80`, protocol: PROTO_TCP });
  const verdict = { drop: 0, rule: 0, omitted: 0, receiver: 0, frameBytes: 54 };
  const record = { timeUs: 200, vni: 7, sender: LAYOUT.fromTask, headers, ...verdict, ...changes };
  return names.describe(record, filter, 0)?.comment;
}

test('a comment names the parties at the time of the packet, and the verdict', (t) => {
  const receiver = macOf('10.0.1.3:80');
  t.equal(comment('10.0.1.3', { timeUs: 50, receiver }), 'web.1 > db.1');
  t.equal(comment('10.0.1.9', { receiver }), 'web.2 > VIP of db > db.1');
  t.equal(comment('10.0.0.9'), 'web.2 > VIP of db');
  t.equal(
    comment('10.0.1.77', { drop: dropIndex('no-route') + 1 }),
    'web.2 > 10.0.1.77; dropped: no-route',
  );
  t.equal(
    comment('10.0.1.1', { rule: 5 }),
    'web.2 > gateway; refused by rule db/not-in-allow-from',
  );
  t.equal(
    comment('10.0.1.3', { vni: 8, rule: 6 }),
    '10.0.1.2 > 10.0.1.3; refused by rule number 6',
  );
  t.equal(comment('10.0.1.3', { headers: new Uint8Array(5) }), 'unknown > unknown');
  t.end();
});

test('a filter matches the sender, the VIP and the backend', (t) => {
  const receiver = macOf('10.0.1.3:80');
  const matches = (filter: PacketFilter) => comment('10.0.1.9', { receiver }, filter) !== undefined;
  for (const task of ['db.1', 'dbtask', 'db.1.dbtask', 'newtas']) t.ok(matches({ task }), task);
  t.ok(matches({ network: 'app', service: 'db', task: 'web.2' }));
  for (const filter of [{ task: 'web.1' }, { task: 'new' }, { network: 'x' }, { service: 'x' }]) {
    t.notOk(matches(filter), JSON.stringify(filter));
  }
  t.same(names.unknown({ network: 'app', service: 'x', task: 'web.1' }), ['service']);
  t.end();
});
