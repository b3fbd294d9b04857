// Tests an agent whose state directory is full or read-only, or whose run directory is full. The
// agent must start, forward traffic and report the problem.
import { execFileSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { type Test, test } from 'tap';
import { eventually, LabAgent } from '../../support/lab/cluster.ts';
import { fill, makeRoom } from '../../support/lab/full-directory.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import {
  ECHO_PORT,
  HTTP_PORT,
  SERVER_COMMAND,
  statusOf,
  TestClient,
} from '../../support/lab/services.ts';

const PORT = 8080;
const DISK = 'size=8m,mode=700';

test('an agent keeps serving when it cannot write to its disk', {
  skip: !canMakeLab() && 'needs root',
  timeout: 300_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const outside = lab.addHost('client');
  const agent = new LabAgent(lab, lab.addHost('host1'));
  const { stateDirectory, runDirectory } = agent;
  mkdirSync(stateDirectory);
  execFileSync('mount', ['-t', 'tmpfs', '-o', DISK, 'tmpfs', stateDirectory]);
  mkdirSync(runDirectory, { recursive: true });
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=64m', 'tmpfs', runDirectory]);
  await agent.start();

  const create = ['service', 'create', '--detach', '--runtime', 'process', '--name'];
  const client = await TestClient.start(lab, outside);
  const url = `http://${agent.host.address}:${PORT}`;

  /**
   * Kills and restarts the agent. Checks that the new agent serves traffic and reports the disk
   * error.
   */
  const restarted = async (t: Test, fault: RegExp) => {
    await agent.kill();
    await agent.start();
    await client.firstAnswer(url);
    t.match((await statusOf(agent)).problems?.[0], fault, 'weft status names the disk');
    const lines = agent.log
      .split('\n')
      .filter((line) => line.includes('cannot write to the state directory, retrying'));
    t.equal(lines.length, 1, 'one line in the log');
  };
  const recovered = async () => {
    await eventually('the status reports no more problems', async () => {
      const { problems } = await statusOf(agent);
      return problems?.length === 0 || undefined;
    });
  };

  t.test('init fails on a full disk and succeeds once space is free', async (t) => {
    fill(stateDirectory);
    t.match(await agent.refused('init'), `Cannot write ${stateDirectory}/`);
    t.match(await agent.refused('init'), 'no space is left on its disk (ENOSPC)');
    makeRoom(stateDirectory);
    await agent.weft('init');
    const published = ['-p', `${PORT}:${HTTP_PORT}`, '-p', `${PORT + 1}:${ECHO_PORT}`];
    await agent.weft(...create, 'web', ...published, ...SERVER_COMMAND);
    await client.firstAnswer(url);
  });

  t.test('connections open and survive restarts while the run directory is full', async (t) => {
    const published = ['--publish', `${ECHO_PORT}:${ECHO_PORT}`, '--publish', `81:${HTTP_PORT}`];
    const { address } = agent.host;
    await client.open('before', address, PORT + 1);
    fill(runDirectory);
    await agent.weft(...create, 'sticky', '--balance', 'client', ...published, ...SERVER_COMMAND);
    await client.firstAnswer(`http://${address}:81`);
    await client.open('during', address, ECHO_PORT);
    for (const end of [() => agent.kill(), () => agent.stop(), async () => {}]) {
      const replies = await client.get([url], 50);
      t.same(
        replies.filter(({ ok }) => !ok),
        [],
        'new connections work',
      );
      for (const id of ['before', 'during']) t.match(await client.say(id, 'x'), / x$/, id);
      await eventually('the agent warns', async () => /lacks room/.test(agent.log) || undefined);
      await end();
      fill(runDirectory); // A table that moves frees its file.
      if (!agent.isRunning) await agent.start();
    }
    t.match((await statusOf(agent)).problems?.[0], /is almost full: 0 MiB are free/);
    makeRoom(runDirectory);
    await recovered();
  });

  t.test('an agent restarts on a full disk, reports the problem and recovers', async (t) => {
    fill(stateDirectory);
    t.match(await agent.refused(...create, 'two', 'sleep', '1000'), /state\.db: .*full/);
    await restarted(t, /^Cannot write to .*: no space is left on its disk \(ENOSPC\)/);
    makeRoom(stateDirectory);
    await recovered();
    await eventually('commands work', async () =>
      agent.weft(...create, 'later', 'sleep', '1000').catch(() => undefined),
    );
  });

  t.test(
    'an agent restarts on a read-only file system, reports the problem and recovers',
    async (t) => {
      // Linux cannot remount a file system read-only while files are open for writing. The test uses
      // a read-only bind mount instead. A running agent could open a file between the two commands.
      await agent.kill();
      execFileSync('mount', ['--bind', stateDirectory, stateDirectory]);
      execFileSync('mount', ['-o', 'remount,bind,ro', stateDirectory]);
      await restarted(t, /^Cannot write to .*: its file system is read-only \(EROFS\)/);
      execFileSync('mount', ['-o', 'remount,bind,rw', stateDirectory]);
      await recovered();
      await eventually('the manager is back', async () =>
        agent.weft('service', 'ls').catch(() => undefined),
      );
    },
  );
});
