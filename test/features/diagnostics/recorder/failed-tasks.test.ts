import { readdirSync, statSync, writeFileSync } from 'node:fs';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import { Scope } from '../../../../src/core/scope.ts';
import {
  FailedTasks,
  KEPT_MS,
} from '../../../../src/features/diagnostics/recorder/failed-tasks.ts';
import { FAILED_TASKS_MAX } from '../../../../src/protocol/messages/recorder-messages.ts';
import { packetAt, recordingOf } from './recordings.ts';

/** Directory of failed tasks, with a test clock. */
class Rig {
  readonly directory: string;
  nowMs = 1_000_000;
  timer: { readonly atMs: number; readonly run: () => void } | undefined;
  scope!: Scope;

  constructor(t: Test) {
    this.directory = `${t.testdir()}/failed`;
  }

  async start(): Promise<FailedTasks> {
    const clock = { nowMs: () => this.nowMs - 500, epochMs: () => this.nowMs };
    const schedule = (atMs: number, run: () => void) => {
      this.timer = { atMs: atMs + 500, run };
      return () => {
        this.timer = undefined;
      };
    };
    this.scope = new Scope({ clock, log: SILENT_LOG, schedule });
    const failed = new FailedTasks(this.scope, this.directory);
    await failed.loadSaved();
    return failed;
  }

  fail(failed: FailedTasks, service: string, taskId: string, packets = [packetAt(1)]) {
    const task = { taskId, task: `${service}.1`, service, failedAtMs: this.nowMs++ };
    return failed.keep(task, service, () => recordingOf(packets));
  }
}

test('a file survives a restart, and is removed after an hour without a request', async (t) => {
  const rig = new Rig(t);
  const first = await rig.start();
  await rig.fail(first, 'web', 'a');
  await rig.fail(first, 'web', 'a', [packetAt(2)]);
  await rig.fail(first, 'web', 'silent', []);
  await rig.fail(first, 'web', '../outside');
  await rig.scope.close();
  writeFileSync(`${rig.directory}/1.web.b.json.new`, '{');
  const second = await rig.start();
  t.same(readdirSync(rig.directory), ['1000000.web.a.json']);
  t.match(await second.list(), [{ taskId: 'a', task: 'web.1', packets: 1 }]);
  t.same((await second.read('a')).packets, [packetAt(1)]);
  t.equal(rig.timer?.atMs, 1_000_000 + KEPT_MS);
  rig.nowMs = 1_000_000 + KEPT_MS;
  rig.timer?.run();
  await rig.scope.close();
  t.same(readdirSync(rig.directory), []);
  t.equal(rig.timer, undefined);
});

test('a crash loop displaces only the files of its own service', async (t) => {
  const rig = new Rig(t);
  const failed = await rig.start();
  await rig.fail(failed, 'db', 'rare');
  for (let count = 0; count < 40; count++) await rig.fail(failed, 'web', `loop${count}`);
  const ids = (await failed.list()).map(({ taskId }) => taskId);
  t.same([ids[0], ids[1], ids.at(-1)], ['rare', 'loop9', 'loop39']);
  t.equal(readdirSync(rig.directory).length, FAILED_TASKS_MAX);
});

test('a file has the newest packets within its limits, and states the gap', async (t) => {
  const rig = new Rig(t);
  const failed = await rig.start();
  const many = (comment: string) =>
    Array.from({ length: 9_000 }, (_, at) => packetAt(at, { comment }));
  await rig.fail(failed, 'web', 'many', many(''));
  const { head, packets } = await failed.read('many');
  t.same([[...packets].length, head.gaps], [4_000, [{ ring: 'all', untilUs: 5_000 }]]);
  await rig.fail(failed, 'web', 'long', many('é'.repeat(1_000)));
  t.equal([...(await failed.read('long')).packets].at(-1)?.timeUs, 8_999);
  t.ok(statSync(`${rig.directory}/1000001.web.long.json`).size < 1.1 * 1024 * 1024);
});

test('a damaged file is neither listed nor sent', async (t) => {
  const rig = new Rig(t);
  await rig.fail(await rig.start(), 'web', 'a');
  writeFileSync(`${rig.directory}/1000000.web.a.json`, '{"version":1}');
  const failed = await rig.start();
  t.same(await failed.list(), []);
  await t.rejects(failed.read('a'), /no readable file/);
});
