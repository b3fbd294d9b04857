import { setImmediate as endOfTurn } from 'node:timers/promises';
import { test } from 'tap';
import {
  FOLLOWED_MAX,
  type LogSource,
  serviceLogs,
} from '../../../../src/features/dashboard/node/service-log-feed.ts';
import type { TaskRow } from '../../../../src/protocol/dashboard-types.ts';
import { readAll, sampleTask } from './sample-reports.ts';

/** Follows `web` on the node `a`, while the cluster goes through the given lists of tasks. */
function follow(
  role: 'manager' | 'worker',
  rounds: readonly TaskRow[][],
  logs: LogSource['follow'],
) {
  async function* states() {
    for (const tasks of rounds) {
      yield { tasks, viewer: { hostname: 'a', nodeId: 'a', version: '1', role } };
      await endOfTurn();
    }
  }
  const messages = serviceLogs({ states, follow: logs }, 'web', new AbortController().signal);
  return readAll(messages).then((all) =>
    all.map((one) => ('isCanary' in one ? `canary: ${one.text}` : one.text)),
  );
}

async function* oneLine(id: string): ReturnType<LogSource['follow']> {
  if (id === 'web.9') throw new Error('its node is down');
  yield { timestampMs: 1, stream: 'stdout', line: `from ${id}`, partial: false };
}

test("marks a canary's lines", async (t) => {
  const tasks = [sampleTask('web.1'), { ...sampleTask('web.1', { id: 'new' }), isCanary: true }];
  t.same(await follow('manager', [tasks], oneLine), ['from web.1', 'canary: from new']);
});

test('follows each task once, also a task that starts later', async (t) => {
  const first = [sampleTask('web.1', { nodeId: 'b' }), sampleTask('db.1', { nodeId: 'a' })];
  const rounds = [
    [...first, sampleTask('web.2', { nodeId: 'a', state: 'preparing' })],
    [...first, sampleTask('web.2', { nodeId: 'a' })],
    [...first, sampleTask('web.9', { nodeId: 'b' })],
  ];
  t.same(await follow('manager', rounds, oneLine), [
    'from web.1',
    'from web.2',
    'The log of web.9 has ended: its node is down',
  ]);
  t.same(await follow('worker', rounds, oneLine), [
    "This worker shows only the tasks on a. A manager's dashboard shows all tasks.",
    'from web.2',
  ]);
});

test('follows a bounded number of tasks, and says so', async (t) => {
  const tasks = Array.from({ length: 100 }, (_, slot) => sampleTask(`web.${slot}`));
  let opened = 0;
  const endless = () => {
    opened += 1;
    return new ReadableStream();
  };
  t.match(await follow('manager', [tasks, tasks], endless), [/follows 32 tasks/]);
  t.equal(opened, FOLLOWED_MAX);
});
