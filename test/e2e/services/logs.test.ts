// Tests the logs, task names, job runs and events of a stack of process services on two hosts.
import { writeFileSync } from 'node:fs';
import { test } from 'tap';
import { FrameSplitter, frameText } from '../../../src/protocol/docker/docker-frames.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { HTTP_PORT, runningTasks, SERVER_COMMAND } from '../../support/lab/services.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';

const BURSTS = 5;
const BURST_LINES = 1_000;
/** Bursts of lines, then bytes that are no UTF-8, a line of two pieces, and one without its end. */
const TALK = `for n in $$(seq ${BURSTS}); do seq -f "$$n-%g" ${BURST_LINES}; sleep 0.1; done
printf '\\377\\000\\n%20000s\\n' x; printf "end of run $$RUN"; exit $$CODE`;

const stackOf = (run: number, code: number) => `
x-weft-runtime: process
services:
  db:
    command: ${JSON.stringify(SERVER_COMMAND)}
    deploy: {mode: global}
  backup:
    command: ${JSON.stringify(['sh', '-c', TALK])}
    environment: {RUN: "${run}", CODE: "${code}"}
    deploy: {mode: global-job, restart_policy: {condition: none}}
`;

test("a stack's logs, task names, job runs and events", {
  skip: !canMakeLab() && 'needs root',
  timeout: 240_000,
}, async (t) => {
  const cluster = await borrowCluster(t);
  const { lab, manager, agents } = cluster;
  const since = new Date().toISOString();
  const file = `${lab.folder}/logs-stack.yml`;
  const runJob = async (run: number, code: number, result: RegExp): Promise<void> => {
    writeFileSync(file, stackOf(run, code));
    await manager.weft('stack', 'deploy', '--detach', '-c', file, 'shop');
    await manager.shows(result, 'service', 'ls');
  };
  await runJob(1, 3, /\(0\/2 completed, 2 failed\)/);
  await runJob(2, 0, /\(2\/2 completed\)/);
  await runningTasks(cluster, 'shop_db', 2);

  await t.test('a job keeps the result and the log of its earlier run', async (t) => {
    t.match(await manager.list('service', 'ps', 'shop_backup.host2'), {
      length: 2,
      0: { CurrentState: /^Complete/, Node: 'host2' },
      1: { CurrentState: /^Failed/, Error: 'non-zero exit (3)' },
    });
    const { stdout } = await manager.weft('service', 'logs', '--raw', '-n', '1', 'shop_backup');
    t.equal(stdout, 'end of run 1\nend of run 1\nend of run 2\nend of run 2\n');
  });

  await t.test('following an ended task ends, with all its lines', async (t) => {
    const [, { ID = '' } = {}] = await manager.list('service', 'ps', 'shop_backup.host2');
    const lines = (await manager.weft('service', 'logs', '--raw', '-f', ID)).stdout.split('\n');
    t.equal(lines.filter((line) => /^\d-\d+$/.test(line)).length, BURSTS * BURST_LINES);
    t.equal(
      lines.slice(BURSTS * BURST_LINES).join(''),
      `\ufffd\0${'x'.padStart(20_000)}end of run 1`,
    );
  });

  await t.test('`stack logs` merges the lines of all nodes by time', async (t) => {
    await manager.shows(/serving[\s\S]*serving/, 'service', 'logs', 'shop_db');
    const { stdout, stderr } = await manager.weft('stack', 'logs', '-t', '--raw', 'shop');
    const lines = stdout.trimEnd().split('\n');
    const times = lines.map((line) => Date.parse(line.slice(0, line.indexOf(' '))));
    t.equal(lines.filter((line) => / \d-\d+$/.test(line)).length, 4 * BURSTS * BURST_LINES);
    t.equal(lines.filter((line) => line.includes('serving')).length, 2);
    t.equal(
      times.findIndex((time, at) => !(time >= (times[at - 1] ?? 0))),
      -1,
      'no line is early',
    );
    t.equal(stderr, '');

    const read = async (follow: number, lengthMax = Number.POSITIVE_INFINITY) => {
      const query = { services: 'shop_db,shop_backup', follow, timestamps: 1 };
      const frames = new FrameSplitter();
      let text = '';
      for await (const chunk of await manager.api.stream('GET', '/weft/logs', { query })) {
        for (const frame of frames.take(chunk)) text += frameText(frame);
        if (text.length >= lengthMax) break;
      }
      return text;
    };
    // Unlike the command, the API repeats the time before each piece of a long line.
    const past = await read(0);
    t.ok(past.length > stdout.length);
    t.ok(
      (await read(1, past.length)) === past,
      'a follower gets the same past, while tasks still run',
    );
  });

  await t.test(
    "a worker's commands accept a host name, and the names that a task resolves",
    async (t) => {
      const worker = agents[1]!;
      await worker.shows(/host1/, 'endpoints', '--service', 'shop_db');
      const trace = await worker.shows(/^From/, 'trace', 'shop_db.host1', `db:${HTTP_PORT}`);
      t.match(trace, /^From shop_db\.\w+ to \S+ on network shop_default/);
      const check = await worker.weft('rules', 'check', 'shop_db.host2', 'db');
      t.match(check.stdout, 'to shop_db is allowed');
      t.match(await worker.list('endpoints', '--task', 'shop_db.host1'), {
        length: 1,
        0: { node: 'host1' },
      });
      await worker.weft('flows', '--task', 'shop_db.host1');
    },
  );

  await t.test('`weft events` lists what happened', async (t) => {
    const flags = ['--since', since, '--until', '0s', '-f', 'service=shop_backup'];
    const { stdout } = await manager.weft('events', ...flags, '--format', '{{.Type}} {{.Action}}');
    t.match(stdout, /^service create\n(service update\n)+$/);
  });
});
