import { test } from 'tap';
import { NODE_FEATURES } from '../../../src/protocol/options/version-gates.ts';
import { describeHost, FakeAgent } from '../../support/manager/manager-agent.ts';
import { startRealManager } from '../real-manager.ts';

/** Timeout after which a silent node is down. */
const DOWN_MS = 40_000;

test('a lost manager can be replaced under the same hostname, in any order of steps', async (t) => {
  for (const order of [
    'rm join promote',
    'join rm promote',
    'join promote rm',
    'demote rm join promote',
    'demote join rm promote',
    'demote join promote rm',
    'join demote demote rm promote',
    'join demote promote rm',
    'join promote promote demote rm',
  ]) {
    await t.test(order, async (t) => {
      const { lab, must } = await startRealManager(t);
      (await FakeAgent.join(lab, 'host', 'manager')).kill();
      await lab.time.advance(DOWN_MS);
      let id: string | undefined;
      for (const step of order.split(' ')) {
        if (step === 'join') id = (await FakeAgent.join(lab, 'host')).id;
        else await must(`node ${step} host`);
      }
      t.has((await lab.get('/nodes/host')).body, { ID: id, Spec: { Role: 'manager' } });
    });
  }
});

test('`node rm` refuses a node that is not down and suggests the next command', async (t) => {
  const { lab, run, must } = await startRealManager(t);
  await FakeAgent.join(lab, 'host', 'manager');
  t.match(await run('node rm host'), {
    code: 1,
    stderr: /node host: it is a manager .* "weft node demote host && weft node rm --force host"/,
  });
  await must('node demote host');
  t.equal(
    (await run('node rm host')).stderr,
    'weft: Cannot remove node host: it is not down; if its host is lost, wait until "weft node ls" shows Down, or use "weft node rm --force host"\n',
  );
  await must('node rm --force host');
});

test('an error that several nodes share is printed once', async (t) => {
  const { run } = await startRealManager(t);
  t.equal((await run('node promote gone gone')).stderr, 'weft: node gone not found\n');
});

test('an ambiguous hostname is rejected with the IDs of the matching nodes', async (t) => {
  const { lab, run } = await startRealManager(t);
  const worker = await FakeAgent.join(lab, 'host');
  const manager = await FakeAgent.join(lab, 'host', 'manager');
  const isRefused = async (command: string, ofWorker: string, ofManager: string): Promise<void> => {
    const ids = [`${worker.id} (worker, ${ofWorker})`, `${manager.id} (manager, ${ofManager})`];
    t.equal(
      (await run(`node ${command} host`)).stderr,
      `weft: node host is ambiguous (2 matches found): use one of the IDs ${ids.sort().join(', ')}\n`,
    );
  };
  await isRefused('rm --force', 'ready', 'ready');
  worker.kill();
  await lab.time.advance(DOWN_MS);
  for (const command of ['demote', 'promote', 'update --role worker']) {
    await isRefused(command, 'down', 'ready');
  }
  t.equal((await run('node update --label-add disk=ssd host')).code, 0);
  t.equal(
    (await run('node inspect -f {{.ID}}={{.Spec.Labels.disk}} host')).stdout,
    `${manager.id}=ssd\n`,
    'other commands mean the node that is ready',
  );
  manager.kill();
  await lab.time.advance(DOWN_MS);
  for (const command of ['rm', 'inspect']) await isRefused(command, 'down', 'down');
});

test('`node rm` warns of older nodes, and of gossip keys that stay', async (t) => {
  const gossip = { encryption: true, keyRotationMs: 0 };
  const { lab, run } = await startRealManager(t, { cluster: { gossip } });
  const features = NODE_FEATURES.filter((one) => one !== 'node-bans');
  await FakeAgent.join(lab, 'lost');
  const old = await FakeAgent.join(lab, 'old');
  await old.report([], { description: { ...describeHost('old'), features } });
  const keys =
    'Warning: a removed host still has the gossip keys: replace them with "weft gossip key"\n';
  t.has(await run('node rm --force lost'), {
    code: 0,
    stderr: `Warning: node old still accepts a removed host that runs: upgrade its weft\n${keys}`,
  });
  t.equal((await run('node rm --force old')).stderr, keys);
});

test('`node rm --detach` waits for no silent node', async (t) => {
  const { lab, run } = await startRealManager(t);
  for (const name of ['first', 'second']) (await FakeAgent.join(lab, name)).freeze();
  t.hasStrict(await run('node rm -f -d first'), { code: 0, stdout: 'first\n', stderr: '' });
});
