import { mkdirSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import type { Mount } from '../../../src/protocol/docker/container-spec.ts';
import { IMAGE_VOLUME_DAYS } from '../../../src/protocol/docker/named-volumes.ts';
import { NO_VOLUMES } from '../../../src/protocol/messages/volume-reports.ts';
import type { TaskAssignment } from '../../../src/protocol/session-protocol.ts';
import { VolumeJournal } from '../../../src/runtime/docker/volume-journal.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { dockerTask, dockerWorld, NEVER_ABORTED, OWNER } from './docker-fixtures.ts';

const NAMES = ['data', 'log'];
const DAY_MS = 86_400_000;

async function start(t: Test) {
  const world = await dockerWorld(t);
  const tasks = world.runtime();
  await tasks.adopt([]);
  const run = async (task: TaskAssignment): Promise<TaskAssignment> => {
    await tasks.prepare(task, NEVER_ABORTED);
    await tasks.start(task);
    return task;
  };
  return { ...world, tasks, run };
}

function boundTask(boundAtMs: number, createdAtMs?: number): TaskAssignment {
  const mounts = NAMES.map((Source): Mount => ({ Type: 'volume', Source, Target: `/${Source}` }));
  const facts = { claim: { service: 'web', slot: 1 }, ...(createdAtMs && { createdAtMs }) };
  const volumes = NAMES.map((id) => ({ id, target: `/${id}`, ...facts }));
  return dockerTask({ mounts }, { binding: { boundAtMs, volumes } });
}

test('a task is refused if a volume is missing or replaced, and creates none', async (t) => {
  const { docker, journal, run, time } = await start(t);
  const createdAtMs = time.epochMs;
  await run(boundTask(1));
  time.epochMs += 1;
  await run(boundTask(2, createdAtMs));
  t.match(
    journal.report.uses,
    NAMES.map((id) => ({ id, boundAtMs: 2, createdAtMs })),
  );
  t.same(journal.report.named[1], { id: 'log', name: 'log', createdAtMs, usedAtMs: time.epochMs });
  docker.disk.delete('log');
  t.match(await run(boundTask(3, createdAtMs)).catch((error: unknown) => error), {
    detail: { code: 'NODE_FAULT', reason: 'volume log is missing' },
  });
  t.same([...docker.disk.keys()], ['data']);
  await run(boundTask(4));
  await t.rejects(run(boundTask(5, createdAtMs)), /volume log is replaced$/);
  docker.disk.set('log', { Options: { type: 'nfs' } });
  await t.resolves(run(boundTask(6, createdAtMs)), 'remote data has no age');
  docker.refuse = (request) => {
    if (request === 'POST /containers/create') docker.disk.delete('data');
    return undefined;
  };
  await t.rejects(run(boundTask(7, createdAtMs)), /volume data is replaced$/, 'a late prune');
});

test("a volume without weft's label has the age of its directory", async (t) => {
  const { docker, journal, run, folder } = await start(t);
  const Mountpoint = join(folder, 'data', '_data');
  mkdirSync(Mountpoint, { recursive: true });
  docker.disk.set('data', { Mountpoint });
  await run(boundTask(1));
  const { birthtimeMs } = statSync(join(folder, 'data'));
  t.equal(journal.report.named[0]?.createdAtMs, Math.floor(birthtimeMs));
});

test('a task of a restored state does not start again', async (t) => {
  const { run } = await start(t);
  await t.rejects(run({ ...boundTask(1), hasUsedVolumes: true }), /outdated record/);
  await run(boundTask(2));
  await t.rejects(run(boundTask(2)), /outdated record/);
});

test('the journal survives a restart and damage, and forgets missing volumes', async (t) => {
  const { docker, journal, volumes, run, folder, scope, time } = await start(t);
  const path = join(folder, 'volumes.json');
  const load = async (clusterId = OWNER.clusterId) => {
    const next = new VolumeJournal({ scope, onChanged: () => {} }, { path, clusterId });
    await next.loadSaved();
    return next.report;
  };
  await run(boundTask(1));
  t.same(await load(), journal.report);
  t.same(await load('other'), NO_VOLUMES);
  writeFileSync(path, '');
  t.same(await load(), NO_VOLUMES);
  docker.disk.clear();
  await volumes.survey();
  t.same(
    journal.report.named.map(({ createdAtMs }) => createdAtMs),
    [undefined, undefined],
  );
  time.epochMs += 7 * DAY_MS;
  await volumes.survey();
  t.same(journal.report, NO_VOLUMES);
});

test("each slot's last volumes of an image stay until they expire", async (t) => {
  const { docker, journal, volumes, tasks, run, time } = await start(t);
  docker.imagePaths = ['/a', '/b', '/named', '/scratch'];
  const mounts: Mount[] = [
    { Type: 'volume', Source: 'f'.repeat(64), Target: '/named' },
    { Type: 'volume', Target: '/scratch/' },
  ];
  const task = (id: string, slot: string) =>
    dockerTask({ mounts }, { id, name: `db.${slot}.${id}` });
  const kept = async () => {
    await volumes.survey();
    return journal.report.images.map(({ taskId, path }) => taskId + path).sort();
  };
  for (const [id, slot] of Object.entries({ old: '1', last: '1', two: '2', once: 'run' })) {
    await run(task(id, slot));
  }
  await tasks.prepare(task('unstarted', '1'), NEVER_ABORTED);
  for (const id of ['last', 'old', 'two', 'once', 'unstarted']) await tasks.remove(id);
  time.nowMs += DAY_MS;
  await kept();
  await journal.loadSaved();
  time.epochMs += 365 * DAY_MS;
  t.equal((await kept()).length, 4, 'a start with a wrong clock deletes nothing');
  time.nowMs += (IMAGE_VOLUME_DAYS - 1) * DAY_MS - 1;
  t.same(await kept(), ['last/a', 'last/b', 'two/a', 'two/b']);
  t.equal(docker.disk.size, 5);
  time.nowMs += 1;
  t.same(await kept(), []);
  t.same([...docker.disk.keys()], [mounts[0]?.Source], 'the named volume stays');
});

test('the first start on a deleted volume causes a warning', async (t) => {
  const { docker, run, scope, time } = await start(t);
  await run(boundTask(1));
  const warnings = t.capture(scope.log, 'warn');
  docker.disk.delete('log');
  time.epochMs += 1;
  for (const boundAtMs of [2, 3]) await run(boundTask(boundAtMs));
  t.same(
    warnings.args().flatMap(([fields]) => ('volume' in fields ? fields.volume : [])),
    ['log'],
  );
});

test('a deleted or restored volume is reported before the next survey', async (t) => {
  const { docker, journal, run } = await start(t);
  await run(boundTask(1));
  docker.disk.delete('log');
  docker.tell('volume', 'destroy', 'log');
  await eventually('the journal misses it', async () => journal.report.named[1]?.expiresAtMs);
  docker.disk.set('log', { Mountpoint: '/volumes/log/_data' });
  docker.tell('volume', 'create', 'log');
  const probe = async () => journal.report.named[1]?.createdAtMs !== undefined || undefined;
  t.ok(await eventually('the journal has the volume', probe));
});
