import { type Test, test } from 'tap';
import { RING_ROWS } from '../../../../src/features/flows/node/flow-history.ts';
import { flowRecordsApi } from '../../../../src/features/flows/node/flows-feature.ts';
import type { FlowQueryResult } from '../../../../src/protocol/messages/flow-messages.ts';
import { parseFlowTerms } from '../../../../src/protocol/messages/flow-terms.ts';
import { eventually } from '../../../support/lab/cluster.ts';
import { FlowRig, type RigNode, START_MS } from './flow-rig.ts';

/** Follower that describes each record as `NODE PORT END`, and each notice by its message. */
async function follow(t: Test, rig: FlowRig, node: RigNode, terms = '', limit = 0) {
  t.teardown(() => rig.stop());
  const results = node.flows.follow(parseFlowTerms(terms), { limit });
  const seen: string[] = [];
  const next = async (): Promise<FlowQueryResult> => {
    const result = (await results.next()).value as FlowQueryResult;
    seen.push(...result.notices.map(({ message }) => message));
    seen.push(...result.flows.map((one) => `${one.node} ${one.destination.port} ${one.end}`));
    return result;
  };
  await next();
  const until = async (line: string): Promise<string[]> => {
    while (!seen.includes(line)) await next();
    return seen.splice(0);
  };
  return { next, until };
}

test('a follower gets the past once, and then new records in the order of time', async (t) => {
  const rig = new FlowRig();
  const [a, b] = [rig.start('a'), rig.start('b')];
  a.report({ serverPort: 1 });
  const { until } = await follow(t, rig, a, 'port:1-9', 10);
  const [short, long] = [4, 5].map((id) => ({ id, clientPort: id, serverPort: id }));
  b.report({ serverPort: 3, timeMs: START_MS + 3 }, { serverPort: 80 });
  a.report({ serverPort: 2, timeMs: START_MS + 2 });
  rig.epochMs += 10;
  a.report({ ...short, kind: 'open' }, { ...short }, { ...long, kind: 'open' });
  t.same(await until('a 5 open'), [
    'a 1 closed',
    'a 2 closed',
    'b 3 closed',
    'a 4 closed',
    'a 5 open',
  ]);
  a.report({ ...long });
  t.same(await until('a 5 closed'), ['a 5 closed']);
});

test('a follower reads a node that answers, although gossip does not know the node', async (t) => {
  const rig = new FlowRig();
  const [a, b] = [rig.start('a'), rig.start('b')];
  rig.unknown.add('b');
  const { until } = await follow(t, rig, a);
  b.report({ serverPort: 1 });
  t.same(await until('b 1 closed'), ['b 1 closed']);
});

test('a follower reads nodes that restart or join, and repeats no record', async (t) => {
  const rig = new FlowRig();
  const [a, b] = [rig.start('a'), rig.start('b')];
  const { until } = await follow(t, rig, a);
  b.report({ serverPort: 1 });
  await until('b 1 closed');
  b.stop();
  await until('Node b is missing: its agent has stopped');
  rig.start('b').report({ serverPort: 2 });
  t.same(await until('b 2 closed'), [
    'Node b is back: its agent has restarted, and unread records are lost',
    'b 2 closed',
  ]);
  rig.start('c').report({ serverPort: 3, timeMs: START_MS - 3_600_000 }, { serverPort: 4 });
  t.same(await until('c 4 closed'), ['c 4 closed']);
});

test('a slow follower holds few records, and learns how many it has lost', async (t) => {
  const rig = new FlowRig();
  const node = rig.start('a');
  const all = await follow(t, rig, node);
  const refused = await follow(t, rig, node, 'refused');
  node.report({ kind: 'refused', refusal: 'no-backend', serverPort: 1 });
  await all.next();
  const flood = 2 * RING_ROWS.ordinary;
  for (let count = 0; count < flood; count += 1) node.report({});
  t.same(await refused.until('a 1 undefined'), ['a 1 undefined'], 'the refused record remains');

  let [received, lost] = [0, 0];
  while (received + lost < flood) {
    const { flows, notices } = await all.next();
    received += flows.length;
    for (const { count = 0 } of notices) lost += count;
    if (flows.length > 1_000) t.fail(`the follower held ${flows.length} records`);
  }
  t.same([received, lost], [RING_ROWS.ordinary, flood - RING_ROWS.ordinary]);
  node.source.lost = 3;
  node.report({});
  await refused.until('Node a discarded 3 records before they were read');
});

test('the route streams JSON lines, and stops following when its client leaves', async (t) => {
  const rig = new FlowRig();
  t.teardown(() => rig.stop());
  const { flows } = rig.start('a');
  const signals: (AbortSignal | undefined)[] = [];
  const api = flowRecordsApi(() => ({
    query: (terms, options) => flows.query(terms, options),
    follow: (terms, options) => {
      signals.push(options.signal);
      return flows.follow(terms, options);
    },
  }));
  const reader = (
    await api.request('/weft/flows/records?follow=1&terms=refused')
  ).body!.getReader();
  const line = new TextDecoder().decode((await reader.read()).value);
  t.equal(line, '{"flows":[],"hasMore":false,"notices":[]}\n');
  await reader.cancel();
  await eventually('the follower ends', async () => signals[0]?.aborted || undefined);
});
