import { appendFile, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { mock } from 'node:test';
import { type Test, test } from 'tap';
import { SYSTEM_DISK } from '../../../src/io/disk.ts';
import { openSpare } from '../../../src/io/linux/fd-store.ts';
import { EndpointCache } from '../../../src/node/gossip/endpoint-cache.ts';
import { EndpointIndex, type VisibleEntry } from '../../../src/node/gossip/endpoint-index.ts';
import { fill, tmpfsDirectory } from '../../support/lab/full-directory.ts';
import { TASK } from '../../support/samples/endpoint-value.ts';
import { STOPPED_CLOCK, timerScope } from '../../support/scopes.ts';

const KEY = 'endpoint/blue/10.0.1.5';
const GRACE = { restartGraceMs: 40_000, silenceGraceMs: 20_000, outageGraceMs: 100_000 };
const NODES = ['b', 'c', 'd', 'self'].map((id) => ({ id }));

/** Creates an endpoint table entry, which is a VTEP by default. */
function entry(
  node: string,
  key = 'vtep',
  value: VisibleEntry['value'] = { address: `192.0.2.${node.charCodeAt(0)}`, port: 4789 },
): VisibleEntry {
  return { node, key, value };
}

/** Creates the endpoint cache of the node `self`, backed by the file at `path`. */
function makeCache(t: Test, path: string, spareFd?: number) {
  let expired = 0;
  const view = new EndpointIndex('self');
  const onChanged = (): void => {
    expired += 1;
  };
  const scope = timerScope(STOPPED_CLOCK);
  const cache = new EndpointCache(
    { disk: SYSTEM_DISK, scope, view, graceTimes: () => GRACE, onChanged },
    { path, spareFd },
  );
  t.teardown(() => scope.close());
  const report = (...entries: readonly VisibleEntry[]): void => {
    for (const { node, key, value } of entries) {
      cache.change({ node, added: [{ key, value }], changed: [], removed: [] });
    }
  };
  const forget = (node: string, ...removed: readonly string[]): void =>
    cache.change({ node, added: [], changed: [], removed });
  /** Reports a node's death, as gossip does. */
  const silence = (node: string, ...removed: readonly string[]): void => {
    cache.setMember(node, 'dead');
    cache.change({ node, added: [], changed: [], removed, isSilent: true });
  };
  const shown = () => [...view.others()];
  return { scope, cache, view, report, forget, silence, shown, expired: () => expired };
}

/** Replaces `setTimeout` with a mock that only the test advances. */
function stopClock(t: Test): void {
  mock.timers.enable({ apis: ['setTimeout'] });
  t.teardown(() => mock.timers.reset());
}

/** Advances the mock clock like the clock of an agent that is not stalled. */
function pass(seconds: number): void {
  for (let second = 0; second < seconds; second++) mock.timers.tick(1_000);
}

/** Creates a cache with the peers `b`, `c` and `d`. Gossip has declared `b` dead, which has a task. */
function withSilentNode(t: Test) {
  stopClock(t);
  const made = makeCache(t, join(t.testdir(), 'endpoints.jsonl'));
  made.report(entry('b'), entry('b', KEY, TASK), entry('c'), entry('d'));
  made.silence('b', 'vtep', KEY);
  const keysOf = (node: string): string[] =>
    made.shown().flatMap((one) => (one.node === node ? one.key : []));
  return { ...made, keysOf };
}

async function fileWith(t: Test, lines: readonly unknown[]): Promise<string> {
  const path = join(t.testdir(), 'endpoints.jsonl');
  const texts = lines.map((line) => (typeof line === 'string' ? line : JSON.stringify(line)));
  await writeFile(path, texts.map((text) => `${text}\n`).join(''));
  return path;
}

/** Returns the entries that the next agent would load from the file. */
async function nextShows(t: Test, path: string): Promise<VisibleEntry[]> {
  const next = makeCache(t, path);
  await next.cache.load();
  return next.shown();
}

for (const [name, reported, gone, expected] of [
  ['all cached peers are loaded', [], undefined, [entry('b'), entry('b', KEY, TASK), entry('c')]],
  [
    'entries of this node are never cached',
    [entry('self')],
    undefined,
    [entry('b'), entry('b', KEY, TASK), entry('c')],
  ],
  [
    'a complete report of a node replaces its cached entries',
    [entry('b')],
    undefined,
    [entry('c'), entry('b')],
  ],
  [
    'a dead node keeps its cached entries',
    [],
    ['b', 'dead'],
    [entry('b'), entry('b', KEY, TASK), entry('c')],
  ],
  ['a node that has left is forgotten', [], ['b', 'left'], [entry('c')]],
  [
    'a suspect node keeps its cached entries',
    [],
    ['b', 'suspect'],
    [entry('b'), entry('b', KEY, TASK), entry('c')],
  ],
  [
    'nothing stays cached once all nodes are reported',
    [entry('b'), entry('c')],
    undefined,
    [entry('b'), entry('c')],
  ],
] as const) {
  test(`endpoints cached on disk are used for nodes that gossip has not yet reported: ${name}`, async (t) => {
    stopClock(t);
    const path = await fileWith(t, [entry('self'), entry('b'), entry('b', KEY, TASK), entry('c')]);
    const { cache, report, shown } = makeCache(t, path);
    t.same(shown(), [], 'the index is empty before load()');
    await cache.load();
    report(...reported);
    if (gone !== undefined) cache.setMember(gone[0], gone[1]);
    t.same(shown(), expected);
    const nodes = new Set(expected.map(({ node }) => node));
    const isReported = (node: string): boolean => reported.some((one) => one.node === node);
    for (const node of ['b', 'c', 'self']) {
      t.equal(cache.isCached(node), nodes.has(node) && !isReported(node), node);
    }
  });
}

test('a cached endpoint stays until the complete record of its node lacks the endpoint', async (t) => {
  stopClock(t);
  const [kept, gone] = [entry('b', KEY, TASK), entry('b', 'gone', { ...TASK, taskId: 'gone' })];
  const path = await fileWith(t, [entry('b'), kept, gone]);
  const { cache, shown } = makeCache(t, path);
  await cache.load();
  cache.change({ node: 'b', added: [entry('b')], changed: [], removed: [], isPartial: true });
  t.same(shown(), [entry('b'), kept, gone]);
  cache.change({ node: 'b', added: [kept], changed: [], removed: [] });
  t.same(shown(), [entry('b'), kept]);
  await cache.flush();
  t.same(await nextShows(t, path), [entry('b'), kept]);
});

test('a cached endpoint entry does not reappear after its node deletes the entry', async (t) => {
  stopClock(t);
  const { cache, report, forget, shown } = makeCache(t, await fileWith(t, [entry('b')]));
  await cache.load();
  report(entry('b'));
  forget('b', 'vtep');
  t.same(shown(), []);
});

test('a service is marked as changed only once when gossip repeats the endpoints already loaded from the disk cache', async (t) => {
  stopClock(t);
  const { cache, view, report } = makeCache(
    t,
    await fileWith(t, [entry('b'), entry('b', KEY, TASK)]),
  );
  await cache.load();
  t.same([...view.takeTouched().services], ['web']);
  report(entry('b'), entry('b', KEY, TASK));
  t.same([...view.takeTouched().services], ['web']);
  t.same([...view.takeTouched().services], []);
});

test('a cached node falls silent after 15 seconds, and expires after the grace time', async (t) => {
  stopClock(t);
  const entries = [entry('b'), entry('b', KEY, TASK)];
  const { cache, view, shown, expired } = makeCache(t, await fileWith(t, entries));
  const isSilent = () => [...view.announced()].map(({ by }) => by.isSilent);
  await cache.load();
  pass(14);
  t.same([isSilent(), expired()], [[false], 0]);
  pass(1);
  t.same([isSilent(), expired()], [[true], 1]);
  pass(39);
  t.same(shown(), entries);
  pass(1);
  t.same([shown(), expired()], [[], 2]);
});

test('a silent node keeps its entries while the leader does not give it up', async (t) => {
  const { cache, keysOf, expired } = withSilentNode(t);
  cache.judge({ nodes: NODES, liveness: { ...GRACE, downNodeIds: ['c'] } });
  pass(1_000);
  t.same(
    [keysOf('b'), keysOf('c')],
    [['vtep', KEY], ['vtep']],
    'a living node stays, even if down',
  );
  cache.judge({ nodes: NODES, liveness: { ...GRACE, downNodeIds: ['b'] } });
  t.same([keysOf('b'), expired()], [[], 1]);
});

for (const [name, verdicts] of [
  ['is down', { nodes: NODES, liveness: { ...GRACE, downNodeIds: ['c'] } }],
  ['was removed', { nodes: NODES.filter(({ id }) => id !== 'c') }],
] as const) {
  test(`a node that ${name} loses its entries when it falls silent`, async (t) => {
    const { cache, keysOf, silence } = withSilentNode(t);
    cache.judge(verdicts);
    silence('c', 'vtep');
    t.same([keysOf('b'), keysOf('c')], [['vtep', KEY], []]);
  });
}

for (const [name, verdicts] of [
  ['without a session', undefined],
  ['with an older leader', { nodes: NODES }],
] as const) {
  test(`${name}, a silent node loses its entries after the grace time`, async (t) => {
    const { cache, keysOf, silence } = withSilentNode(t);
    cache.judge({ nodes: NODES, liveness: { ...GRACE, downNodeIds: ['c'] } });
    pass(100);
    cache.judge(verdicts);
    pass(38);
    mock.timers.tick(600_000);
    t.same(keysOf('b'), ['vtep', KEY], 'a stall of this agent counts as a second');
    pass(1);
    t.same(keysOf('b'), []);
    silence('c', 'vtep');
    t.same(keysOf('c'), ['vtep'], 'an earlier verdict no longer counts');
  });
}

test('without a session, most nodes that fall silent get the grace time of an outage', async (t) => {
  const { keysOf, silence, shown } = withSilentNode(t);
  silence('c', 'vtep');
  pass(99);
  t.same([keysOf('b'), keysOf('c')], [['vtep', KEY], ['vtep']]);
  pass(1);
  t.same(shown(), [entry('d')]);
});

test('a silent node loses its entries when it leaves, or returns without them', async (t) => {
  const { cache, view, keysOf, report, silence } = withSilentNode(t);
  report(entry('b'));
  t.same(keysOf('b'), ['vtep']);
  report(entry('b', KEY, TASK));
  t.match([...view.announced()], [{ by: { isSilent: false, isSuspect: false } }]);
  silence('b', 'vtep', KEY);
  cache.setMember('b', 'left');
  t.same(keysOf('b'), []);
});

test('a living node takes the addresses of a silent node', async (t) => {
  const { view, keysOf, report, silence } = withSilentNode(t);
  report(entry('a'), entry('a', KEY, { ...TASK, taskId: 'new' }), entry('d', KEY, TASK));
  t.same(keysOf('b'), ['vtep'], 'the later claim wins');
  silence('d', 'vtep', KEY);
  t.same([keysOf('d'), [...view.ofService('web')].length], [['vtep'], 1], 'so does the earlier');
  report({ ...entry('b'), node: 'rejoined' });
  t.same(keysOf('b'), [], 'a host that joins again replaces its earlier node');
});

test('the ejections of a silent node end at once', async (t) => {
  const { view, report, silence } = withSilentNode(t);
  const ejection = { reason: 'frozen', port: 80, sinceMs: 0, durationMs: 1, count: 1 };
  report(entry('c', 'ejection/web/t1', ejection));
  t.ok(view.ejections.of('web'));
  silence('c', 'vtep', 'ejection/web/t1');
  t.equal(view.ejections.of('web'), undefined);
});

test('an endpoint loaded from the disk cache does not expire if gossip confirms the endpoint in time', async (t) => {
  stopClock(t);
  const { cache, report, shown } = makeCache(t, await fileWith(t, [entry('b'), entry('c')]));
  await cache.load();
  report(entry('c'));
  pass(55);
  t.same(shown(), [entry('c')]);
});

test('a closed endpoint cache never expires its entries', async (t) => {
  stopClock(t);
  const { scope, cache, expired } = makeCache(t, await fileWith(t, [entry('b')]));
  await cache.load();
  await scope.close();
  pass(60);
  t.equal(expired(), 0);
});

for (const [name, lines] of [
  ['invalid JSON', ['{"node":']],
  ['a line that is not an entry', [{ node: 'b' }]],
  ['no lines', []],
  ['an entry without value', [entry('a'), { node: 'b', key: 'vtep' }]],
  ['an entry without node', [{ key: 'vtep', value: 1 }]],
  ['an entry with an extra field', [entry('a'), { ...entry('b'), isGone: true }]],
  ['an empty line', [entry('a'), '']],
] as const) {
  test(`an endpoint cache file with ${name} counts as empty`, async (t) => {
    stopClock(t);
    const { cache, shown, expired } = makeCache(t, await fileWith(t, lines));
    await cache.load();
    t.same(shown(), []);
    pass(60);
    t.equal(expired(), 0, 'and nothing expires');
  });
}

test('a missing endpoint cache file counts as empty', async (t) => {
  const { cache, shown } = makeCache(t, join(t.testdir(), 'endpoints.jsonl'));
  await cache.load();
  t.same(shown(), []);
});

test('a truncated endpoint cache file yields all its complete lines', async (t) => {
  stopClock(t);
  const lines = [entry('b'), entry('b', KEY, TASK), { node: 'c', key: 'vtep', isGone: true }];
  const path = await fileWith(t, lines);
  const whole = await readFile(path, 'utf8');
  const shown = [[], [entry('b')], [entry('b'), entry('b', KEY, TASK)]];
  for (let length = 0; length <= whole.length; length += 1) {
    await writeFile(path, whole.slice(0, length));
    const ended = whole.slice(0, length).split('\n').length - 1;
    t.same(await nextShows(t, path), shown[Math.min(ended, 2)], `${length} characters`);
  }
});

test('endpoint cache writes are batched, and a restarted agent reads the latest state', async (t) => {
  stopClock(t);
  const path = join(t.testdir(), 'run', 'endpoints.jsonl');
  const { cache, report, forget } = makeCache(t, path);
  report(entry('b'));
  report(entry('b'), entry('c'));
  mock.timers.tick(249);
  await t.rejects(readFile(path), { code: 'ENOENT' }, 'not written at once');
  mock.timers.tick(1);
  forget('b', 'vtep');
  const moved = entry('c', 'vtep', { address: '192.0.2.3', port: 4790 });
  report(moved, entry('self'));
  await cache.flush();
  t.same(await nextShows(t, path), [moved]);
});

test('each change appends only the changed entries to the endpoint cache file', async (t) => {
  stopClock(t);
  const path = join(t.testdir(), 'endpoints.jsonl');
  const { cache, report, forget } = makeCache(t, path);
  const lines = async (): Promise<unknown[]> => {
    mock.timers.tick(250);
    await cache.flush();
    return (await readFile(path, 'utf8'))
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line));
  };
  report(entry('b'), entry('b', KEY, TASK));
  const begun = [entry('b'), entry('b', KEY, TASK)];
  t.same(await lines(), begun);
  report(entry('b', KEY, { ...TASK, state: 'draining' }));
  const drained = [...begun, entry('b', KEY, { ...TASK, state: 'draining' })];
  t.same(await lines(), drained);
  forget('b', KEY);
  t.same(await lines(), [...drained, { node: 'b', key: KEY, isGone: true }]);
  t.same(await nextShows(t, path), [entry('b')]);
  t.same(await readdir(dirname(path)), ['endpoints.jsonl']);
});

test('an endpoint cache file that has grown too large is compacted', async (t) => {
  stopClock(t);
  const path = join(t.testdir(), 'endpoints.jsonl');
  const { cache, report } = makeCache(t, path);
  const long = (taskId: string): VisibleEntry =>
    entry('b', KEY, { ...TASK, taskId: taskId.repeat(20_000) });
  report(entry('b'));
  await cache.flush();
  let largest = 0;
  for (const letter of ['p', 'q', 'r', 's', 't', 'u', 'v', 'w']) {
    report(long(letter));
    await cache.flush();
    largest = Math.max(largest, (await readFile(path)).length);
  }
  t.ok(largest > 65_536 && largest < 131_072, `${largest} bytes`);
  t.same(await nextShows(t, path), [entry('b'), long('w')]);
});

test("the first write replaces the previous agent's endpoint cache file, including a truncated line", async (t) => {
  stopClock(t);
  const path = await fileWith(t, [entry('b'), entry('c')]);
  await appendFile(path, '{"node":"d');
  const { cache, report } = makeCache(t, path);
  await cache.load();
  report(entry('c'), entry('e'));
  await cache.flush();
  t.same(await nextShows(t, path), [entry('b'), entry('c'), entry('e')]);
});

test('a failed endpoint cache write is harmless, and a later change rewrites the file', async (t) => {
  const directory = t.testdir({ file: '' });
  const blocked = join(directory, 'file', 'endpoints.jsonl');
  const { cache, report } = makeCache(t, blocked);
  report(entry('b'));
  await cache.flush();
  await t.rejects(readFile(blocked), { code: 'ENOTDIR' });
  const path = join(directory, 'endpoints.jsonl');
  const other = makeCache(t, path);
  other.report(entry('b'));
  await other.cache.flush();
  await rm(path);
  other.report(entry('c'));
  await other.cache.flush();
  await t.rejects(readFile(path), { code: 'ENOENT' }, 'an append does not recreate the file');
  other.report(entry('d'));
  await other.cache.flush();
  t.same(await nextShows(t, path), [entry('b'), entry('c'), entry('d')]);
});

test('the next agent gets the changes that a full file system refused', {
  skip: process.getuid?.() !== 0 && 'needs root',
}, async (t) => {
  const directory = tmpfsDirectory(t, '64k');
  const spareFd = openSpare(undefined, 'endpoints');
  const entries = [entry('a', 'vtep'), entry('b', 'vtep')];
  for (const added of entries) {
    const { scope, cache, report } = makeCache(t, join(directory, 'endpoints.jsonl'), spareFd);
    await cache.load();
    report(added);
    await scope.close();
    fill(directory);
  }
  const { cache, shown } = makeCache(t, join(directory, 'endpoints.jsonl'), spareFd);
  await cache.load();
  t.same(shown(), entries);
});
