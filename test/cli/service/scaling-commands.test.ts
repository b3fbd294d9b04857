// Tests the commands that show or change an autoscaled service, with a real manager.
import { test } from 'tap';
import { startRealManager } from '../real-manager.ts';

const DEPLOY = 'stack deploy -d -c stack.yml st';
const STACK = `services:
  web:
    command: [server]
    x-weft-runtime: process
    x-weft-replicas: 1..9
    x-weft-target-connections: 10
`;

test('commands show an autoscaled service, and leave its number of replicas alone', async (t) => {
  const { lab, agent, run, must } = await startRealManager(t);
  await must(DEPLOY, STACK);
  const serviceId = (await lab.get('/services/st_web')).body.ID;
  const load = { serviceId, connections: 42, isUsed: true, isAwaited: false, tasks: [] };
  await agent.request('POST', '/weft/v1/load', { services: [load], serving: [] });
  await lab.time.advance(3_000);
  t.match((await run('service ls')).stdout, '/5 (auto 1..9)');
  t.equal((await run('service inspect -f {{.Autoscaling.Connections}} st_web')).stdout, '42\n');
  t.match((await run('service inspect --pretty st_web')).stdout, /1 to 5 at .*: 42 connections/);
  t.match((await run(DEPLOY, STACK)).stdout, 'st_web is up to date');
  t.has(await run(DEPLOY, STACK.replace('1..9', '1..4')), { code: 0, stderr: '' });
  t.match((await run('service ls')).stdout, '/4 (auto 1..4)');
  t.match(await run('service scale -d st_web=2'), {
    code: 1,
    stderr: 'Cannot scale service st_web: it scales by itself within 1..4',
  });
  await must('service update -d --replicas 2 st_web');
  t.match((await run('service ls')).stdout, /\/2\s/);
  t.notMatch((await run('service ls')).stdout, 'auto');
});

test('weft update sets the default of rebalancing', async (t) => {
  const { lab, must } = await startRealManager(t);
  for (const [flag, value] of [
    ['--rebalance', 'on'],
    ['--rebalance off', 'off'],
  ]) {
    await must(`update ${flag}`);
    t.equal((await lab.get('/swarm')).body.Spec.Labels['weft.rebalance'], value);
  }
});
