import { setImmediate as endOfTurn } from 'node:timers/promises';
import { test } from 'tap';
import type { Clock } from '../../../../src/core/capabilities.ts';
import {
  FIRST_SILENCE_MS,
  QUERIES_PER_ROUND_MAX,
  ReportCollector,
  SILENCE_MS,
} from '../../../../src/features/dashboard/node/report-collector.ts';
import type { NodeQueries, QueriedNode } from '../../../../src/node/queries/node-queries.ts';
import { PAIRS_MAX, reportSchema } from '../../../../src/protocol/messages/dashboard-messages.ts';
import { NOW_MS, sampleNode, samplePair, sampleReport, sampleTask } from './sample-reports.ts';

/** Starts a collector whose queries stay open until the test answers them. */
function startCollector(nodes: readonly QueriedNode[]) {
  const time = { ms: 0 };
  const clock = { nowMs: () => time.ms, epochMs: () => NOW_MS + time.ms } as Clock;
  const open = new Map<string, PromiseWithResolvers<unknown>>();
  const asked: string[] = [];
  const json = (id: string) => {
    asked.push(id);
    open.set(id, Promise.withResolvers());
    return open.get(id)?.promise;
  };
  const collector = new ReportCollector(clock, {
    nodes: () => nodes,
    json: json as NodeQueries['json'],
  });
  return {
    time,
    open,
    collector,
    /** Starts a round, and returns the nodes that it has asked. */
    round: (): string[] => {
      void collector.poll(new AbortController().signal);
      return asked.splice(0);
    },
    answer: async (id: string, nowMs = clock.epochMs()): Promise<void> => {
      open.get(id)?.resolve(sampleReport({ nowMs }));
      await endOfTurn();
    },
    silent: () => collector.observations().flatMap(({ node, silence }) => (silence ? node.id : [])),
  };
}

test('a slow node delays no other node, and counts as silent until it answers', async (t) => {
  const { time, round, answer, silent, collector } = startCollector([
    sampleNode('a'),
    sampleNode('b'),
  ]);
  t.same(round(), ['a', 'b']);
  await answer('a');
  time.ms = SILENCE_MS;
  t.same(silent(), [], 'the first query has more time');
  time.ms = FIRST_SILENCE_MS;
  t.same(silent(), ['b']);
  t.same(round(), ['a'], 'a node has one query at a time');
  await answer('b');
  t.same(silent(), []);
  time.ms += SILENCE_MS;
  t.same(silent(), ['a']);
  t.match(collector.observations()[0], { last: { atMs: NOW_MS } }, 'the last report remains');
});

test('a failed query silences a node until its next answer', async (t) => {
  const { round, answer, open, collector, silent } = startCollector([sampleNode('a')]);
  round();
  open.get('a')?.reject(new Error('connection refused'));
  await endOfTurn();
  t.same(round(), ['a']);
  t.match(collector.observations(), [{ silence: 'connection refused' }]);
  await answer('a');
  t.same(silent(), []);
});

test('dead and older nodes get no queries, and the nodes of a large cluster take turns', async (t) => {
  const live = Array.from({ length: QUERIES_PER_ROUND_MAX + 2 }, (_, n) => sampleNode(`n${n}`));
  const others = [sampleNode('dead', { state: 'dead' }), sampleNode('old', { isTooOld: true })];
  const { round, answer, silent } = startCollector([...others, ...live]);
  const ids = live.map(({ id }) => id);
  t.same(round(), ids.slice(0, -2));
  await Promise.all(ids.map((id) => answer(id)));
  t.same(round().slice(0, 2), ids.slice(-2));
  t.same(silent(), ['dead']);
});

test('corrects a wrong clock, but not the delay of an answer', async (t) => {
  const { time, round, answer, collector } = startCollector([sampleNode('a'), sampleNode('b')]);
  round();
  time.ms = 3_000;
  await answer('a', NOW_MS);
  await answer('b', NOW_MS + time.ms + 600_000);
  t.same(
    collector.observations().map(({ last }) => last?.offsetMs),
    [0, -600_000],
  );
});

test("bounds the texts and lists of another node's report", (t) => {
  const pairs = Array.from({ length: PAIRS_MAX + 1 }, () => samplePair('a', 'b', {}));
  const tasks = [sampleTask('web.1', { error: 'x'.repeat(100_000) })];
  const report = reportSchema.parse(sampleReport({ pairs, tasks }));
  t.equal(report.pairs.length, PAIRS_MAX);
  t.equal(report.tasks[0]?.error?.length, 1_000);
  t.notOk(reportSchema.safeParse({ ...sampleReport(), tasks: [{ id: 1 }] }).success);
  t.end();
});

test('another node cannot propose a command of its choice', async (t) => {
  const findings = ['weft unlock', 'weft status; reboot', 'weft status\nreboot'].map(
    (command) => ({ severity: 'fault', text: 'Broken', command }) as const,
  );
  t.same(
    reportSchema.parse(sampleReport({ findings })).findings.map(({ command }) => command),
    ['weft unlock', 'weft status', 'weft status'],
  );
});
