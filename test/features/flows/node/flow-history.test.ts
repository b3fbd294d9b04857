import { test } from 'tap';
import { PROTO_ICMPV6, PROTO_UDP } from '../../../../src/core/net/packet.ts';
import { addPairMetrics } from '../../../../src/features/flows/node/pair-metrics.ts';
import { PAIRS_MAX } from '../../../../src/features/flows/node/pair-table.ts';
import { Metrics } from '../../../../src/io/metrics.ts';
import { VTEP_KEY } from '../../../../src/node/gossip/announcements.ts';
import { FLOW_ENDS as RECORDED_ENDS } from '../../../../src/protocol/messages/recorded-flow.ts';
import { mergePairs } from '../../../../src/protocol/pair-statistics.ts';
import { FLOW_ENDS, FLOW_REFUSALS } from '../../../../src/routing-mesh/connections/flow-event.ts';
import { DB, DB_VIP, FlowRig, INGRESS_VIP, RULE, START_MS, service, WEB } from './flow-rig.ts';

const REFUSED = { kind: 'refused', refusal: 'rule', rule: RULE } as const;

test('a record names both parties, and keeps every field of its event', async (t) => {
  const rig = new FlowRig();
  const node = rig.start('a');
  node.report({
    ...{ vip: DB_VIP, clientPort: 65_535, startMs: START_MS - 1_500, connectUs: 250 },
    ...{ clientBytes: 2 ** 40, serverBytes: 9, rule: RULE, trialRule: -5, usedFastPath: true },
  });
  const [flow] = await node.find();
  t.strictSame(flow, {
    id: flow?.id,
    time: '2026-01-01T00:00:00.000Z',
    ...{ node: 'a', nodeId: 'a-id', network: 'app', protocol: 'tcp' },
    source: {
      ...{ kind: 'task', name: 'web', service: 'web', serviceId: 'web-id', task: 'web.1' },
      ...{ taskId: 'web.1-id', node: 'a', nodeId: 'a-id', address: WEB, port: 65_535 },
    },
    destination: {
      ...{ kind: 'task', name: 'db', service: 'db', serviceId: 'db-id', task: 'db.1' },
      ...{ taskId: 'db.1-id', node: 'b', nodeId: 'b-id', address: DB, port: 5432 },
    },
    via: { address: DB_VIP, port: 5432 },
    ...{ verdict: 'accepted', reason: 'rule', rule: 'db/deny-from=web', trialRule: '#-5' },
    ...{ end: 'closed', sentBytes: 2 ** 40, receivedBytes: 9, connectMs: 0.25 },
    ...{ durationMs: 1_500, fastPath: true },
  });
  t.strictSame(await node.find(`id:${flow?.id}`), [flow]);
});

test('every end and every refusal of the data plane has a name', async (t) => {
  const node = new FlowRig().start('a');
  node.report(...FLOW_ENDS.slice(1).map((end) => ({ end })));
  t.same(new Set((await node.find()).map(({ end }) => end)), new Set(RECORDED_ENDS.slice(1)));
  node.report(...FLOW_REFUSALS.slice(1).map((refusal) => ({ kind: 'refused' as const, refusal })));
  t.same(
    (await node.find('refused')).map(({ reason, end }) => end ?? reason),
    ['cut', ...FLOW_REFUSALS.slice(1)],
  );
});

test('parties that are not tasks have names', async (t) => {
  const node = new FlowRig().start('a');
  node.announce('a', '10.0.1.7', '', 'toolbox');
  const published = { isFromHost: true, vip: INGRESS_VIP };
  node.report(
    { from: '10.0.1.7' },
    { from: '203.0.113.9', ...published },
    { from: DB, ...published },
    { from: '192.0.2.2', isFromHost: true, vip: '240.86.31.144' },
    { from: '10.0.0.9', isFromHost: true },
    { to: '10.0.1.200' },
    { to: DB_VIP },
    { from: 'fd00:1::5', to: 'fd00:1::6', protocol: PROTO_ICMPV6 },
  );
  t.same(
    (await node.find()).map(({ source, destination, via }) =>
      [source.kind, source.name, destination.task ?? destination.name, via?.port].join(' ').trim(),
    ),
    [
      'container toolbox db.1',
      'outside outside db.1 15432',
      'outside outside db.1 15432',
      'host host:b db.1 8080',
      'host host:a db.1',
      'task web unknown',
      'task web db',
      'task web db.1',
    ],
  );
  t.match(await node.find('from:containers'), [{ source: { name: 'toolbox' } }]);
});

test('a flow keeps the names of its start after its address has a new holder', async (t) => {
  const rig = new FlowRig();
  const node = rig.start('a');
  node.report({});
  rig.epochMs += 1_000;
  node.withdraw('b', DB);
  rig.services = [service('web'), service('cache')];
  node.announce('a', DB, 'cache', 'cache.1');
  await Promise.resolve();
  rig.epochMs += 1_000;
  node.report({ startMs: START_MS + 500 }, {});
  const holders = async () =>
    (await node.find()).map(({ destination: { service, task, node } }) => [service, task, node]);
  const before = ['db', 'db.1', 'b'];
  t.same(await holders(), [before, before, ['cache', 'cache.1', 'a']]);
  t.equal((await node.find('to:db')).length, 2, 'the removed service is still a valid term');

  node.withdraw('a', DB);
  await Promise.resolve();
  rig.epochMs += 3_600_000;
  node.report({});
  t.same((await holders()).at(-1), [undefined, undefined, undefined]);
});

test('a query lists an open flow once, with its current bytes', async (t) => {
  const rig = new FlowRig();
  const node = rig.start('a');
  const flow = { id: 9, clientPort: 9, startMs: START_MS };
  node.report({ ...flow, kind: 'open' });
  rig.epochMs += 5_000;
  node.source.open = [rig.event({ ...flow, kind: 'open', clientBytes: 700 })];
  const open = await node.find();
  t.match(open, [{ end: 'open', sentBytes: 700, durationMs: 5_000 }]);
  node.report({ ...flow, clientBytes: 800 });
  const ended = await node.find();
  t.same([open.length, ended.length], [1, 1]);
  t.match(ended, [{ id: open[0]?.id, end: 'closed', sentBytes: 800 }]);
});

test('a query merges the newest records of all nodes, and names a missing node', async (t) => {
  const rig = new FlowRig();
  const [a, b, c] = [rig.start('a'), rig.start('b'), rig.start('c')];
  for (const [serverPort, node] of [b, a, b, a, c].entries()) {
    rig.epochMs += 1_000;
    node.report({ serverPort, ...(serverPort === 2 && REFUSED) });
  }
  c.stop();
  const result = await a.flows.query({}, { limit: 3 });
  t.same(
    result.flows.map(({ node, destination }) => `${node} ${destination.port}`),
    ['a 1', 'b 2', 'a 3'],
  );
  t.match(result, { hasMore: true, notices: [{ message: /^Node c is missing: its agent has/ }] });
  t.equal((await a.find('since:2s')).length, 2);
});

test('an unknown name is an error with a suggestion', async (t) => {
  const node = new FlowRig().start('a');
  const party = 'a service, task or container';
  await t.rejects(node.find('to:db,webb'), {
    status: 404,
    message: `Cannot find ${party} named "webb": did you mean web?`,
  });
  await t.rejects(node.find('network:ap'), /a network named "ap": did you mean app\?$/);
  await t.rejects(node.find('node:nowhere'), /a node named "nowhere"$/);
  t.same(
    await node.find('from:x*,containers,host,host:b,outside,web.1,10.9.9.9 node:a network:app'),
    [],
  );
});

test('a pair counts each flow once, and the bytes of open flows as they grow', async (t) => {
  const rig = new FlowRig();
  const node = rig.start('a');
  const flowAt = (id: number) => ({ id, clientPort: id, startMs: START_MS });
  const [long, silent] = [{ ...flowAt(900), connectUs: 2_000 }, flowAt(901)];
  node.report(
    { ...long, kind: 'open' },
    { ...silent, kind: 'unanswered' },
    { ...silent, end: 'no-answer', clientBytes: 100 },
    { protocol: PROTO_UDP, serverPort: 53, end: 'idle', connectUs: 9e6 },
    REFUSED,
    REFUSED,
  );
  node.source.open = [rig.event({ ...long, kind: 'open', clientBytes: 900 })];
  const [first] = await node.flows.pairs();
  t.match(first, {
    ...{ source: { name: 'web' }, destination: { name: 'db' }, ports: ['5432/tcp', '53/udp'] },
    ...{ accepted: 3, failed: 1, refused: 2, openConnections: 1, connectMs: 2 },
    problems: [
      { outcome: 'failed', reason: 'unanswered', count: 1 },
      { outcome: 'refused', rule: 'db/deny-from=web', port: 5432, count: 2 },
    ],
  });
  t.equal((await node.find('failed')).length, 1);
  t.match(await node.find(`id:${first?.problems[1]?.flowId}`), [{ verdict: 'refused' }]);
  t.match(mergePairs([first!, first!]), [{ accepted: 6, problems: [{ count: 2 }, { count: 4 }] }]);

  rig.epochMs += 4_000;
  node.source.open = [];
  t.match(await node.flows.history.pairs(), [{ sentBytes: 1_000 }], 'a late end loses no bytes');
  node.report({ ...long, clientBytes: 4_900 });
  t.match(await node.flows.pairs(), [{ accepted: 3, sentBytesPerSecond: 1_000, openFlows: 0 }]);
  rig.epochMs += 61_000;
  t.same((await node.flows.pairs())[0]?.problems, []);
});

test('a restarted agent does not count the open flows of its predecessor again', async (t) => {
  const rig = new FlowRig();
  t.teardown(() => rig.stop());
  const node = rig.start('a');
  const flow = { id: 9, startMs: START_MS - 60_000 };
  node.source.open = [rig.event({ ...flow, kind: 'open', clientBytes: 1e9 })];
  void node.flows.run();
  node.source.open = [];
  node.report({ ...flow, clientBytes: 1e9 + 5 });
  t.match(await node.flows.history.pairs(), [{ accepted: 0, sentBytes: 5 }]);
});

test('pairs beyond the limit share one pair, and removed services make room', async (t) => {
  const rig = new FlowRig();
  const node = rig.start('a');
  const names = Array.from({ length: 24 }, (_, index) => `s${index}`);
  const addressOf = (index: number) => `10.0.1.${100 + index}`;
  rig.services = names.map(service);
  for (const [index, name] of names.entries()) node.announce('a', addressOf(index), name, name);
  for (const from of names.keys()) {
    for (const to of names.keys()) node.report({ from: addressOf(from), to: addressOf(to) });
  }
  const pairs = await node.flows.pairs();
  t.equal(pairs.length, PAIRS_MAX + 1);
  t.match(pairs.at(-1), { source: { name: 'other' }, accepted: 24 * 24 - PAIRS_MAX });

  rig.services = [service('s0'), service('s23')];
  await node.flows.pairs();
  node.report({ from: addressOf(23), to: addressOf(0) }, { from: addressOf(1), to: addressOf(0) });
  t.same(
    (await node.flows.pairs()).map(({ source, destination }) => source.name + destination.name),
    ['s0s0', 's0s23', 's23s0', 'otherother'],
  );
});

test('the metrics have one series per pair, also after a node has left and returned', async (t) => {
  const rig = new FlowRig();
  const node = rig.start('a');
  const fromHost = { from: '192.0.2.2', isFromHost: true, connectUs: 3_000 };
  node.report(fromHost);
  node.view.drop('b-id');
  node.report(REFUSED);
  const value = { address: '192.0.2.2', port: 4789, hostname: 'b' };
  node.view.change({ node: 'b-id', added: [{ key: VTEP_KEY, value }], changed: [], removed: [] });
  node.report(fromHost);
  const metrics = new Metrics();
  addPairMetrics(metrics, () => node.flows.history);
  const wanted = /^weft_(pair_connect_seconds_(count|bucket.*"0.00)|.*(verdict="refused"|"rule"))/;
  t.same(
    (await metrics.text()).split('\n').filter((line) => wanted.test(line)),
    [
      'weft_pair_flows_total{source="web",destination="db",verdict="refused"} 1',
      'weft_pair_flows_total{source="(host:b)",destination="db",verdict="refused"} 0',
      'weft_flow_refusals_total{reason="rule"} 1',
      'weft_pair_connect_seconds_bucket{source="(host:b)",destination="db",le="0.001"} 0',
      'weft_pair_connect_seconds_bucket{source="(host:b)",destination="db",le="0.005"} 1',
      'weft_pair_connect_seconds_count{source="(host:b)",destination="db"} 1',
    ],
  );
});
