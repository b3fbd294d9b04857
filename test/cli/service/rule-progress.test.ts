// Tests that commands wait for the nodes to confirm rules, with a real manager.
import { type Test, test } from 'tap';
import type { RevisionReport } from '../../../src/protocol/session-protocol.ts';
import { describeHost, FakeAgent } from '../../support/manager/manager-agent.ts';
import { startFakeAgent, weft } from '../fake-agent.ts';
import { startRealManager } from '../real-manager.ts';

const WAIT = '--wait-timeout 2s';
const STACK = `
services:
  db:
    image: db
    deploy: { replicas: 0 }
    x-weft-deny-from: [web]
`;

/** Starts a manager with the nodes `alpha` and `beta`, and two services without tasks. */
async function start(t: Test) {
  const manager = await startRealManager(t);
  const { lab, must, agent: alpha } = manager;
  const beta = await FakeAgent.join(lab, 'beta');
  await must('network create app');
  for (const flags of ['--name db --network app', '--name web'])
    await must(`service create --runtime process --replicas 0 ${flags} x`);
  for (const agent of [alpha, beta]) agent.confirmsChanges = false;
  const confirm = async (agent: FakeAgent, rules: Partial<RevisionReport> = {}): Promise<void> => {
    await lab.time.advance(200);
    const revision = agent.assignments?.rulesRevision ?? 0;
    await agent.report([], { rules: { revision, ...rules } });
  };
  const run = (line: string, stack?: string) => manager.run(line, stack, { clock: lab.time });
  return { ...manager, run, alpha, beta, confirm };
}

for (const line of [
  'service update --deny-from web db',
  'service update --publish-add 8080:80,from=10.0.0.0/8 db',
  'network update --deny-by-default app',
  'stack deploy --resolve-image never -c stack.yml st',
]) {
  test(`${line} succeeds only after every node has confirmed`, async (t) => {
    const { run, alpha, beta, confirm } = await start(t);
    const again = () => run(`${line} ${WAIT}`, STACK);
    t.match(await again(), { code: 1, stderr: /node (alpha|beta) has not.*\n.*node (alpha|beta)/ });
    await confirm(alpha);
    const { code, stderr } = await again();
    t.equal(code, 1, 'a repeated command changes nothing, and still waits');
    t.match(stderr, 'node beta has not confirmed the rules: its agent has not answered');
    t.notMatch(stderr, 'node alpha has not confirmed the rules');
    t.equal((await run(`${line} --detach`, STACK)).code, 0);
    t.equal((await run(`service update ${WAIT} --label-add a=b web`)).code, 0, 'another service');
    t.equal((await run(`service scale ${WAIT} db=0`)).code, 0, 'a command that changes no rule');
    await confirm(beta);
    t.equal((await again()).code, 0);
  });
}

test('a new service waits for its own rules and for the default of its network', async (t) => {
  const { run, must } = await start(t);
  const create = (flags: string) =>
    run(`service create ${WAIT} --runtime process --replicas 0 ${flags} x`);
  t.match(await create('--name a --allow-from web'), { code: 1, stderr: 'not in force yet' });
  await must('network update -d --deny-by-default app');
  t.match(await create('--name b --network app'), { code: 1, stderr: 'not in force yet' });
});

test('a confirmation of equal, earlier rules does not count', async (t) => {
  const { lab, run, must, alpha, beta, confirm } = await start(t);
  await must('service update -d --deny-from web db');
  for (const agent of [alpha, beta]) await confirm(agent);
  await must('service update -d --deny-from-rm web db');
  await lab.time.advance(200);
  t.equal((await run(`service update ${WAIT} --deny-from web db`)).code, 1);
});

test("the command names a node's fault, and a new leader asks the nodes again", async (t) => {
  const { lab, run, must, alpha, beta, confirm } = await start(t);
  const update = () => run(`service update ${WAIT} --deny-from web db`);
  await must('service update -d --deny-from web db');
  await confirm(alpha);
  await confirm(beta, { revision: 0, fault: 'it cannot save them' });
  t.match(await update(), { code: 1, stderr: 'node beta has not confirmed the rules: it cannot' });
  await confirm(beta, { revision: 1e9 });
  t.equal((await update()).code, 1, 'a revision from before a restore confirms nothing');
  await lab.restartManager();
  for (const agent of [alpha, beta]) await agent.connect();
  await confirm(beta);
  t.match(await update(), { code: 1, stderr: 'node alpha has not confirmed' });
  for (const agent of [alpha, beta]) agent.confirmsChanges = true;
  await confirm(alpha);
  t.match(await update(), { code: 0, stderr: '' });
});

test('nodes that are down or too old cause a warning', async (t) => {
  const { lab, run, must, alpha, beta } = await start(t);
  await must('service update -d --deny-from web db');
  await alpha.report([], {
    description: { ...describeHost('alpha'), features: ['traffic-rules'] },
  });
  beta.kill();
  await lab.time.advance(600_000);
  const { code, stderr } = await run('service update --deny-from web db');
  t.equal(code, 0);
  t.match(stderr, 'Warning: node alpha has not confirmed the rules: it runs an older weft');
  t.match(stderr, 'Warning: node beta has not confirmed the rules: it is down');
});

test('a node that goes down during the wait fails the command', async (t) => {
  const node = { ID: 'n', Hostname: 'beta', Objects: ['id'] };
  const agent = await startFakeAgent(t, {
    'POST /weft/networks/app/update': {},
    'GET /networks/app': { Id: 'id' },
    'GET /weft/rules/unconfirmed': (times: number) => [
      { ...node, State: times === 1 ? 'awaited' : 'down', Reason: 'it is down' },
    ],
  });
  const update = () => weft(agent, ['network', 'update', '--deny-by-default', 'app']);
  t.match(await update(), { code: 1, stderr: 'node beta has not confirmed the rules: it is down' });
  t.match(await update(), { code: 0, stderr: 'Warning: node beta' });
});

test('a leader that is too old to collect confirmations causes a warning', async (t) => {
  const routes = { 'POST /weft/networks/app/update': {}, 'GET /networks/app': { Id: 'id' } };
  const agent = await startFakeAgent(t, routes);
  const result = await weft(agent, ['network', 'update', '--deny-by-default', 'app']);
  t.match(result, { code: 0, stderr: 'the leader runs an older weft' });
});
