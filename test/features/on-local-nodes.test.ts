import { test } from 'tap';
import { parseIpv4 } from '../../src/core/net/address.ts';
import { PROTO_TCP, PROTO_UDP, TCP_SYN } from '../../src/core/net/packet.ts';
import { OUTLIERS } from '../../src/features/balancing/node/outliers-feature.ts';
import { DASHBOARD } from '../../src/features/dashboard/node/dashboard-feature.ts';
import { FEATURES } from '../../src/features/feature-list.ts';
import { ZoneBuilder } from '../../src/node/dns/zone-builder.ts';
import type { Feature } from '../../src/node/feature.ts';
import { ejectionKey } from '../../src/node/gossip/ejection-index.ts';
import { applyChange } from '../../src/protocol/assignment-changes.ts';
import type { DoctorCode } from '../../src/protocol/doctor-codes.ts';
import type { AssignmentChange, ServiceAssignment } from '../../src/protocol/session-protocol.ts';
import { ethernetFrame } from '../dataplane/frames.ts';
import { JOIN, report } from '../dataplane/multicast/reports.ts';
import { eventually } from '../support/lab/cluster.ts';
import { type LocalHost, localNodes, NETWORK } from '../support/sim/local-nodes.ts';

const SERVICES = [
  { id: 'web', name: 'web', vips: [{ networkId: NETWORK.id, address: '240.0.1.2' }], ports: [] },
  { id: 'db', name: 'db', vips: [], ports: [], rules: { allowFrom: 'web' } },
  { id: 'app', name: 'app', vips: [], ports: [] },
];
const PAYLOAD = Buffer.from('a payload of the test');

async function json(host: LocalHost, path: string) {
  return JSON.parse(await (await host.request(path)).text());
}

test('features work together on two nodes', async (t) => {
  const networks = [{ ...NETWORK, multicast: { copiesPerSecond: 1_000 } }];
  const hosts = await localNodes(t, 2, { services: SERVICES, networks });
  const [one, two] = hosts as [LocalHost, LocalHost];
  const app = await one.addTask('app.1', '240.0.1.10');
  const web = await two.addTask('web.1', '240.0.1.11');
  await two.addTask('db.1', '240.0.1.12');
  const from = '240.0.1.10:4000';

  await t.test('diagnostics show the gossip and the traffic of the peer', async (t) => {
    app.send(ethernetFrame({ protocol: PROTO_UDP, from, to: '240.0.1.2:53', payload: PAYLOAD }));
    const frame = await web.receive();
    t.equal(frame.readUInt32BE(30), parseIpv4('240.0.1.11'), 'the VIP leads to the backend');
    t.match(await json(one, '/weft/gossip/members'), {
      members: [{ id: 'node1' }, { id: 'node2' }],
    });
    t.match(await json(one, '/weft/endpoints?service=web'), { endpoints: [{ nodeId: 'node2' }] });
    t.match((await one.metrics()).join('\n'), /^weft_peer_tx_datagrams_total.*"node2".* [1-9]/m);
  });

  await t.test("the recorder returns the other node's packets", async (t) => {
    const response = await one.request('/weft/recorder/packets?sinceMs=60000&node=node2');
    const file = Buffer.from(await response.arrayBuffer());
    t.ok(file.includes(Buffer.from([240, 0, 1, 10, 240, 0, 1, 11])), 'with their addresses');
    t.notOk(file.includes(PAYLOAD), 'without their payload');
  });

  await t.test('a refusal by a rule appears in the records of every node', async (t) => {
    app.send(ethernetFrame({ protocol: PROTO_TCP, from, to: '240.0.1.12:80', tcpFlags: TCP_SYN }));
    for (const host of hosts) {
      const refused = await eventually('the refusal is recorded', async () => {
        const { flows } = await json(host, '/weft/flows/records');
        return flows.find(({ verdict }: { verdict: string }) => verdict === 'refused');
      });
      t.match(refused, { source: { service: 'app' }, destination: { service: 'db' } });
    }
  });

  await t.test('an ejection reaches the status, the metrics and the dashboard', async (t) => {
    await one.addTask('web.2', '240.0.1.13');
    const ejection = { reason: 'frozen', port: 80, sinceMs: 1, durationMs: 30_000, count: 1 };
    two.node.peers.announce(ejectionKey('web', 'web.1'), ejection);
    await two.node.settled([]);
    t.match(one.node.features.use(OUTLIERS).board.list(), [{ task: 'web.1' }]);
    t.match(two.node.problems, [/^Task web.1 is ejected/]);
    t.match((await one.metrics()).join('\n'), /^weft_backend_ejected.*"web.1".* 1$/m);
    t.match(one.node.features.use(DASHBOARD).journal.events, [{ text: /web.1 was ejected/ }]);
  });

  await t.test('multicast reaches a member on the other node, also after a restart', async (t) => {
    web.send(report([JOIN, '239.1.1.1']));
    const knowsGroup = () => [...one.node.view.others()].some(({ key }) => key === 'groups/n');
    await eventually('the group is gossiped', async () => knowsGroup() || undefined);
    await one.node.settled([]);
    const to = { to: '239.1.1.1:5000', toMac: 0x0100_5e01_0101 };
    app.send(ethernetFrame({ protocol: PROTO_UDP, from, ...to, payload: PAYLOAD }));
    t.ok((await web.receive()).includes(PAYLOAD));
    await two.lifecycle.close();
    await one.lifecycle.close();
    await one.start();
    t.ok(knowsGroup(), 'the cache has kept the group of the silent node');
  });

  t.strictSame([...one.errors, ...two.errors], []);
});

test("the doctor reports the failed check of another node's feature", async (t) => {
  const failed = {
    severity: 'fault',
    code: 'cable' as DoctorCode,
    text: 'the cable is loose',
  } as const;
  const cable: Feature = {
    name: 'cable',
    create: ({ view }) => ({
      api: undefined,
      check: async () => (view.self === 'node2' ? [failed] : []),
    }),
  };
  const [one] = await localNodes(t, 2, {}, [...FEATURES, cable]);
  const { findings } = await json(one!, '/weft/doctor');
  t.match(
    findings.filter(({ code }: { code: string }) => code === 'cable'),
    [{ severity: 'fault', nodes: ['node2'], text: 'On node2, the cable is loose.' }],
  );
});

test('a change of one service reads no other service, and sends the same commands', async (t) => {
  let reads = 0;
  /** Counts the reads of a service's fields, except those for the file of the assignments. */
  const counted = (service: ServiceAssignment): ServiceAssignment =>
    new Proxy(service, {
      get(target, field) {
        if (field === 'toJSON') return () => target;
        reads += 1;
        return Reflect.get(target, field);
      },
    });
  const serviceOn = (networkId: string, id: string, address: string): ServiceAssignment => ({
    ...{ id, name: id, vips: [{ networkId, address }], names: [{ networkId, aliases: [] }] },
    ...{ ports: [], rules: { allowFrom: 'web' } },
  });
  const workBeside = async (count: number) => {
    const others = Array.from({ length: count / 10 }, (_, index) => ({
      ...{ ...NETWORK, id: `n${index}`, name: `n${index}`, vni: 5_000 + index },
      ...{ subnet: `240.1.${index}.0/24`, gateway: `240.1.${index}.1` },
    }));
    const services = others.flatMap(({ id }, index) =>
      Array.from({ length: 10 }, (_, at) =>
        counted(serviceOn(id, `${id}-${at}`, `240.1.${index}.${at + 2}`)),
      ),
    );
    const networks = [NETWORK, ...others];
    const leaderFeatures = ['traffic-rules'];
    const [host] = (await localNodes(t, 1, { networks, services, leaderFeatures })) as [LocalHost];
    const { dataPlane, view, known } = host.node;
    const zones = new ZoneBuilder(view);
    let assignments = known.current!;
    const change = async (services: ServiceAssignment[], removedServices: string[] = []) => {
      const unchanged = { networks: [], tasks: [], nodes: [] };
      const given = { ...unchanged, services, removedServices } as unknown as AssignmentChange;
      assignments = applyChange(assignments, given);
      await host.assign(assignments);
      zones.define(assignments);
      return zones.changes().networks.length;
    };
    await change([serviceOn(NETWORK.id, 'first', '240.0.1.3')]);
    await host.addTask('first.1', '240.0.1.10');
    const sent = [
      t.capture(dataPlane, 'apply', dataPlane.apply),
      t.capture(dataPlane, 'notify', dataPlane.notify),
    ];
    reads = 0;
    const web = serviceOn(NETWORK.id, 'web', '240.0.1.2');
    const changedZones = [await change([web])];
    await host.addTask('web.1', '240.0.1.11');
    changedZones.push(await change([{ ...web, rules: { allowFrom: 'first' } }]));
    changedZones.push(await change([], ['web']));
    const commands = sent.flatMap((calls) => calls().flatMap(({ args }) => args[0]));
    t.same(host.errors, []);
    return { reads, changedZones, commands: commands.map(({ kind }) => kind).sort() };
  };
  const few = await workBeside(10);
  t.match(few, { reads: 0, changedZones: [1, 1, 1] });
  t.ok(few.commands.includes('setService') && few.commands.includes('removeService'));
  t.same(await workBeside(1_000), few);
});
