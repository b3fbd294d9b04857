// Tests that a command's success means "in force", with a real manager in simulated time.
import { test } from 'tap';
import type { ChangeProgress } from '../../../src/protocol/messages/confirmation-messages.ts';
import { describeHost } from '../../support/manager/manager-agent.ts';
import type { ManagerLab } from '../../support/manager/manager-lab.ts';
import { alive, startTimedCluster } from '../timed-cluster.ts';

const SILENT = 'node beta has not confirmed the change: its agent has not answered';
const DEPLOY = 'stack deploy --prune --resolve-image never -c stack.yml st';

function stack(...names: string[]): string {
  const services = names.map((name, index) => {
    const deploy = { replicas: 2, labels: { 'weft.runtime': 'process' } };
    return [name, { image: 'x', command: 'x', ports: [`${8080 + index}:80`], deploy }];
  });
  return JSON.stringify({ services: Object.fromEntries(services) });
}

async function wait(lab: ManagerLab, body: object = {}): Promise<ChangeProgress> {
  const headers = { 'content-type': 'application/json' };
  const init = { method: 'POST', headers, body: JSON.stringify(body) };
  const response = await lab.answer(new Request('http://manager/weft/changes/wait', init));
  return (await response.json()) as ChangeProgress;
}

for (const [line, left] of [
  ['service scale a=0 b=0', 0],
  ['service update --replicas 0 b', 2],
  ['service update --force --update-order start-first --update-parallelism 0 b', 4],
] as const) {
  test(`${line} returns when the old tasks have stopped on all nodes`, async (t) => {
    const { alpha, beta, run, create, delay } = await startTimedCluster(t);
    for (const name of ['a', 'b']) await create(name, '--replicas 2');
    delay(alpha, 'stopsTasks', 10);
    delay(beta, 'stopsTasks', 40);
    t.has(await run(line), { code: 0, stderr: '' });
    t.equal(alive(alpha) + alive(beta), left);
  });
}

test('a task that does not stop fails the commands of its service, and no others', async (t) => {
  const { beta, run, create } = await startTimedCluster(t);
  await create('db', '--constraint node.hostname==beta --stop-grace-period 100s');
  beta.stopsTasks = false;
  t.has(await run('service scale -d db=0'), { code: 0, seconds: 0 });
  const late = await run('service scale db=0');
  t.match(late, { code: 1, stderr: /change is not in force yet\n.*task db.1 has not stopped/ });
  t.notMatch(late.stdout, 'converged');
  t.ok(late.seconds > 450 && late.seconds < 600, 'the grace period extends the bound');
  t.ok((await run('service scale --wait-timeout 3s db=0')).seconds < 5);
  const interrupted = await run('service scale db=0', '', { interruptAt: 10 });
  t.match(interrupted, { code: 0, stdout: 'continuing in background' });
  await create('other', '--replicas 1');
});

for (const [line, expected] of [
  ['service scale --wait-timeout 9s db=0', 'db.2 has not stopped on'],
  ['node update --availability drain --wait --wait-timeout 9s beta', 'db.2 has not stopped on'],
  ['service update -q --force --wait-timeout 9s db', 'the update waits for'],
] as const) {
  test(`${line} names a node that turns out to hang`, async (t) => {
    const { beta, run, create, after } = await startTimedCluster(t);
    await create('db', '--constraint node.hostname==beta --replicas 2');
    beta.stopsTasks = false;
    const conditions = [{ kind: 'disk', reason: 'writes hang', isHung: true } as const];
    after(3, () => beta.report([], { description: { ...describeHost('beta'), conditions } }));
    const { code, stderr } = await run(line);
    t.equal(code, 1);
    t.match(stderr, `${expected} node beta, where writes hang`);
    if (!line.includes('-q')) t.equal(stderr.match(/^Warning: .* beta, where/gm)?.length, 1);
  });
}

test('each change waits for a late node, and a silent one causes a warning', async (t) => {
  const { beta, run, create, delay } = await startTimedCluster(t);
  await create('web', '-p 8080:80');
  for (const flags of ['--hold 30s', '--hold 20s']) {
    delay(beta, 'confirmsChanges', 20);
    t.has(await run(`service update ${flags} web`), { code: 0, stderr: '' });
    t.ok(beta.confirmsChanges);
  }
  beta.confirmsChanges = false;
  const result = await run('service update --publish-add 8081:81 web');
  t.has(result, { code: 0, stderr: `Warning: ${SILENT}\n` });
  t.ok(result.seconds >= 30 && result.seconds < 40);
});

test('a closed port fails the command until all nodes confirm, also for a new leader', async (t) => {
  const { lab, alpha, beta, run, create } = await startTimedCluster(t);
  await create('web', '-p 8080:80 -p 8081:81 -p 8082:82');
  await create('other', '-p 9090:80');
  beta.confirmsChanges = false;
  t.match(await run('service update --publish-rm 81 web'), { code: 1, stderr: SILENT });
  t.match(await run('service update web'), { code: 1, stderr: SILENT });
  t.match(await run('service update other'), { code: 0, stderr: SILENT });
  beta.confirmsChanges = true;
  await beta.react();
  t.has(await run('service update web'), { code: 0, stderr: '' });
  beta.confirmsChanges = false;
  await run('service update -d --publish-rm 82 web');
  await lab.restartManager();
  for (const agent of [alpha, beta]) await agent.connect();
  t.match(await run('service update web'), { code: 1, stderr: SILENT });
});

test('a stack waits for the tasks and ports of the services that it removes', async (t) => {
  const { alpha, beta, run, delay } = await startTimedCluster(t);
  t.has(await run(DEPLOY, stack('a', 'b', 'c')), { code: 0 });
  delay(beta, 'stopsTasks', 20);
  t.has(await run(DEPLOY, stack('a', 'b')), { code: 0 });
  t.equal(alive(alpha) + alive(beta), 4);
  beta.confirmsChanges = false;
  t.match(await run(DEPLOY, stack('a')), { code: 1, stderr: SILENT });
  t.match(await run('stack rm st'), { code: 1, stderr: SILENT });
});

test('a repeated deployment waits for the tasks that the first one has pruned', async (t) => {
  const { alpha, beta, run, delay } = await startTimedCluster(t);
  await run(DEPLOY, stack('a', 'b', 'c'));
  delay(beta, 'stopsTasks', 20);
  t.match(await run(`${DEPLOY} --wait-timeout 2s`, stack('a')), { code: 1, stderr: 'not stopped' });
  t.has(await run(DEPLOY, stack('a')), { code: 0 });
  t.equal(alive(alpha) + alive(beta), 2);
});

test('the route refuses a name, which would match no task', async (t) => {
  const { lab } = await startTimedCluster(t);
  t.match(await wait(lab, { Objects: ['web'] }), { message: /Objects.*expected a full ID/ });
});

test('stack rm waits until the nodes have removed the networks too', async (t) => {
  const { beta, run, after, delay } = await startTimedCluster(t);
  await run(DEPLOY, stack('a'));
  delay(beta, 'stopsTasks', 10);
  after(5, () => delay(beta, 'confirmsChanges', 20));
  t.has(await run('stack rm st'), { code: 0, stderr: '' });
  t.ok(beta.confirmsChanges);
});

test('a node that fails during the wait is named with its tasks', async (t) => {
  const { beta, run, create, after } = await startTimedCluster(t);
  await create('db', '--constraint node.hostname==beta');
  beta.stopsTasks = false;
  after(5, () => beta.kill());
  t.has(await run('service scale db=0'), {
    code: 0,
    stderr: 'Warning: node beta has not confirmed the change: it is down; it may still run db.1\n',
  });
});

test("a node's fault ends the wait at once, unless the change protects something", async (t) => {
  const { beta, run, create, after } = await startTimedCluster(t);
  await create('web', '--replicas 0 -p 8080:80');
  beta.confirmsChanges = false;
  const fail = () => {
    const failedRevision = beta.assignments?.rulesRevision ?? 0;
    return beta.report([], { rules: { revision: 0, failedRevision, fault: 'no space' } });
  };
  for (const [flags, code] of [
    ['--hold 5s', 0],
    ['--publish-rm 80', 1],
  ] as const) {
    after(3, fail);
    const result = await run(`service update ${flags} web`);
    t.match(result, { code, stderr: 'node beta has not confirmed the change: no space' });
    t.equal(result.seconds > 30, code === 1);
  }
});

test('the route waits for a whole rolling update, and writes nothing', async (t) => {
  const { lab, alpha, beta, run, create } = await startTimedCluster(t);
  await create('web', '--replicas 3 --update-delay 5s');
  const old = [alpha, beta].flatMap((agent) => agent.running.map(({ id }) => ({ agent, id })));
  await run('service update -d --force web');
  const { Revision, ...early } = await wait(lab, { TimeoutMs: 2_000 });
  t.match(early, { InForce: false, Reconciled: true, Nodes: { length: 0 }, Tasks: { length: 2 } });
  t.same(await wait(lab, { Revision }), {
    Revision,
    InForce: true,
    Reconciled: true,
    WithoutBans: [],
    Nodes: [],
    Tasks: [],
  });
  t.same(
    old.map(({ agent, id }) => agent.states.get(id)),
    Array(3).fill('shutdown'),
  );
  await lab.time.advance(60_000);
  const { revision } = lab.manager.state;
  t.has(await wait(lab, { Revision: revision + 100 }), { Revision: revision, InForce: true });
  t.equal(lab.manager.state.revision, revision);
  t.match(await wait(lab, { TimeoutMs: -1 }), { message: /TimeoutMs.*from 0 to 30000/ });
});

test('a wait outlasts a change of the leader', async (t) => {
  const { lab, alpha, beta, run, create, after, delay } = await startTimedCluster(t);
  await create('db', '--replicas 2');
  delay(beta, 'stopsTasks', 60);
  after(40, () => lab.manager.follow());
  after(42, () => lab.manager.lead());
  after(48, () => Promise.all([alpha.connect(), beta.connect()]));
  t.has(await run('service scale db=0'), { code: 0, stderr: '' });
  t.equal(alive(beta), 0);
});

test('a closed port fails if a node goes down while the tasks are replaced', async (t) => {
  const { beta, run, create } = await startTimedCluster(t);
  await create('web', '-p 8080:80 --constraint node.hostname==alpha');
  beta.freeze();
  const stderr = 'node beta has not confirmed the change: it is down';
  t.match(await run('service update --publish-rm 80 --force --update-monitor 40s web'), {
    code: 1,
    stderr,
  });
  t.match(await run('service update --update-monitor 1s web'), { code: 0, stderr });
});

test('the removal of a stack gives up on the tasks of a down node, and names it', async (t) => {
  const { beta, run } = await startTimedCluster(t);
  await run(DEPLOY, stack('a'));
  beta.kill();
  t.match(await run('stack rm st'), {
    code: 1,
    stderr: /node beta.*st_a.*\n.*have not exited yet/,
  });
});
