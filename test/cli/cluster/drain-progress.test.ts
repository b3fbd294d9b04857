// Tests `node update --wait` with a real manager in simulated time.
import { test } from 'tap';
import { alive, startTimedCluster } from '../timed-cluster.ts';

const DRAIN = 'node update --availability drain --wait';

for (const order of ['stop-first', 'start-first']) {
  test(`a drain waits for the old tasks and their replacements, with ${order}`, async (t) => {
    const { alpha, beta, run, create, after, delay } = await startTimedCluster(t);
    await run('update --task-history-limit 0');
    for (const name of ['a', 'b']) await create(name, `--replicas 2 --update-order ${order}`);
    await create('everywhere', '--mode global');
    for (const [from, to] of [
      [beta, alpha],
      [alpha, beta],
    ] as const) {
      to.behaviour = ({ id }) => {
        after(20, () => to.reportState(id, 'running'));
        return ['starting'];
      };
      delay(from, 'stopsTasks', 35);
      const stdout = `${from.hostname}\n`;
      t.has(await run(`${DRAIN} ${from.hostname}`), { code: 0, stdout, stderr: '' });
      t.same([alive(from), alive(to)], [0, 5]);
      t.has(await run(`node update --availability active --wait ${from.hostname}`), { code: 0 });
    }
  });
}

test('a replacement without a node fails the drain, also when it is repeated', async (t) => {
  const { beta, run, create } = await startTimedCluster(t);
  await run('node update --label-add disk=ssd beta');
  await create('db', '--constraint node.labels.disk==ssd');
  await run('service create -d --runtime process --name lost --constraint node.labels.a==b x');
  const failure = { code: 1, stderr: /beta is not complete\n.*db.1 is pending: no suitable node/ };
  t.match(await run(`${DRAIN} beta`), failure);
  t.equal(alive(beta), 0);
  t.match(await run(`${DRAIN} beta`), failure);
  await run('node update --label-add disk=ssd alpha');
  t.has(await run(`${DRAIN} beta`), { code: 0, stderr: '' }, 'other pending tasks do not count');
});

test('a drain does not succeed while a task may run on the node', async (t) => {
  const { beta, run, create } = await startTimedCluster(t);
  await create('web', '--mode global');
  beta.stopsTasks = false;
  t.has(await run('node update --availability drain beta'), { code: 0, seconds: 0 });
  const failure = { code: 1, stderr: /task web\.\w+ has not stopped/ };
  t.match(await run(`${DRAIN} --wait-timeout 5s beta`), failure);
  t.match(await run(`${DRAIN} beta`, '', { interruptAt: 2 }), { code: 1, stderr: 'not stopped' });
  beta.confirmsChanges = false;
  t.match(await run(`${DRAIN} --wait-timeout 5s beta`), { code: 1, stderr: 'not stopped' });
  t.match(await run('node update --wait-timeout 5s beta'), { stderr: 'expected --wait with it' });
});

test('a replacement that fails for good fails the drain', async (t) => {
  const { alpha, run, create } = await startTimedCluster(t);
  await create('web', '--replicas 2 --restart-max-attempts 1');
  alpha.behaviour = () => ['starting', 'failed'];
  t.match(await run(`${DRAIN} beta`), { code: 1, stderr: /task web.\d has no replacement/ });
});
