// Tests the differences that a second `weft stack deploy` finds, and a stack with many images.
import { type Test, test } from 'tap';
import { startFakeAgent, weft } from '../../../cli/fake-agent.ts';
import { deploy, startStackCluster } from '../compose/stack-cluster.ts';

/** Starts a manager. The returned function deploys a service with the given Compose fields. */
async function startDeployer(t: Test) {
  const manager = await startStackCluster(t);
  return (fields: string) =>
    deploy(manager, ['s.yml'], { '/home/user/s.yml': `services: {a: {image: app, ${fields}}}` });
}

test('a setting whose zero differs from its default updates the service once', async (t) => {
  const run = await startDeployer(t);
  for (const [unset, zero] of [
    ['', 'stop_grace_period: 0s'],
    ['', 'init: false'],
    ['deploy: {restart_policy: {}}', 'deploy: {restart_policy: {delay: 0s}}'],
    ['deploy: {update_config: {}}', 'deploy: {update_config: {parallelism: 0}}'],
  ] as const) {
    await run(unset);
    t.match((await run(zero)).stdout, /^Updating service st_a/, zero);
    t.match((await run(zero)).stdout, /^Service st_a is up to date/, `${zero} again`);
  }
});

test('a variable without a value reaches a running service only with another change', async (t) => {
  const run = await startDeployer(t);
  await run('environment: [A=1]');
  t.match(await run('environment: [A=1, PROXY]'), {
    stdout: /is up to date/,
    stderr: /s.yml:1: services.a.environment: a variable without a value keeps the image's value/,
  });
  t.match((await run('environment: [A=2, PROXY]')).stdout, /^Updating/);
  t.notMatch((await run('environment: [A=2, PROXY]')).stderr, /keeps the image's value/);
});

test('ulimits that differ by 1 near 2^63 are different', async (t) => {
  const run = await startDeployer(t);
  const [low, high] = [2n ** 63n - 2n, 2n ** 63n - 1n];
  await run(`ulimits: {core: ${low}}`);
  t.match((await run(`ulimits: {core: ${high}}`)).stdout, /^Updating/);
  t.match((await run(`ulimits: {core: ${high}}`)).stdout, /is up to date/);
  t.match(await run(`ulimits: {core: {soft: ${high}, hard: ${low}}}`), {
    code: 1,
    stderr: `services.a.ulimits.core.soft: ${high} is more than hard, ${low}`,
  });
});

test("a stack with more images than the socket's backlog deploys", async (t) => {
  const names = Array.from({ length: 600 }, (_, index) => `s${index}`);
  const digest = `sha256:${'a'.repeat(64)}`;
  const agent = await startFakeAgent(t, {
    ...Object.fromEntries(
      names.map((name) => [`GET /distribution/${name}%3A1/json`, { Descriptor: { digest } }]),
    ),
    'GET /swarm': {},
    'GET /networks': [],
    'GET /services': [],
    'GET /secrets': [],
    'GET /configs': [],
    'POST /weft/dry-run': {},
    'POST /networks/create': {},
    'POST /services/create': {},
  });
  const services = Object.fromEntries(names.map((name) => [name, { image: `${name}:1` }]));
  const line = 'stack deploy -d --resolve-image always -c s.yml st';
  const { code, stdout, stderr } = await weft(agent, line.split(' '), {
    files: { '/home/user/s.yml': JSON.stringify({ services }) },
  });
  t.strictSame({ code, stderr }, { code: 0, stderr: '' });
  t.equal(stdout.match(/Creating service/g)?.length, names.length);
});
