// Deploys stacks that only the manager can refuse. No such stack may change the cluster.
import { type Test, test } from 'tap';
import { type RealManager, startRealManager } from '../../../cli/real-manager.ts';

const DEPLOY = 'stack deploy -d -c stack.yml st';

/** Stack with a network, a config and a service that precede any faulty service. */
const SOUND = `x-weft-runtime: process
configs: {conf: {content: hello}}
services:
  api: {command: sleep 9, configs: [conf], ports: ["8080:80"]}
`;

/** Deploys a stack that must fail without any change. Returns the lines of the error. */
async function refusalsOf(t: Test, { run, lab }: RealManager, stack: string): Promise<string[]> {
  const objects = (): Promise<unknown[]> =>
    Promise.all(
      ['networks', 'secrets', 'configs', 'services'].map(async (table) =>
        (await lab.manager.api.request(`/${table}`)).json(),
      ),
    );
  const before = await objects();
  const { code, stdout, stderr } = await run(DEPLOY, stack);
  t.strictSame({ code, stdout }, { code: 1, stdout: '' }, 'fails before the first step');
  t.strictSame(await objects(), before, 'changes no object');
  return stderr.split('\n').filter((line) => line.startsWith('weft: '));
}

test("`stack deploy` reports all of the manager's refusals with file, line and service", async (t) => {
  const manager = await startRealManager(t);
  await manager.must('service create -d --name other -p 9000:80 --runtime process sleep 9');
  const stack = `${SOUND}  retried:
    command: sleep 9
    deploy:
      restart_policy:
        max_attempts: 5000
  templated:
    command: sleep 9
    environment:
      A: "{{nothing}}"
  published:
    command: sleep 9
    ports: ["9000:80"]
  huge:
    command: sleep 9
    deploy: {replicas: 70000}
`;
  const lines = await refusalsOf(t, manager, stack);
  t.equal(lines.length, 4);
  t.match(lines, [
    /^weft: stack.yml:9: services.retried.deploy.restart_policy.max_attempts.*1000/,
    /^weft: stack.yml:1[23]: services.templated.environment.*nothing/,
    /^weft: stack.yml:16: services.published.ports.*9000.*other/,
    /^weft: stack.yml:19: services.huge.deploy.replicas.*65536/,
  ]);
});

test('`stack deploy` finds conflicts between the new objects of one stack', async (t) => {
  const stack = `${SOUND}  a: {command: sleep 9, networks: [one]}
  b: {command: sleep 9, networks: [two]}
networks:
  one: {ipam: {config: [{subnet: 10.90.0.0/16}]}}
  two: {ipam: {config: [{subnet: 10.90.1.0/24}]}}
`;
  const lines = await refusalsOf(t, await startRealManager(t), stack);
  t.equal(lines.length, 1, "the refused network's service has no error of its own");
  t.match(lines, [/^weft: stack.yml:9: networks.two.*10.90.1.0\/24.*st_one/]);
});

test('`stack deploy` leaves a running stack alone if one update would be refused', async (t) => {
  const manager = await startRealManager(t);
  const stack = `${SOUND}  db: {command: sleep 9}\nsecrets: {pw: {file: stack.yml}}\n`;
  await manager.must(DEPLOY, stack);
  const changed = stack
    .replace('hello', 'bye')
    .replace('8080', '8081')
    .replace('db: {', 'db: {deploy: {mode: global}, ');
  t.match(await refusalsOf(t, manager, changed), [
    /^weft: stack.yml:5: services.db.*mode change is not allowed/,
  ]);
});

test('`stack deploy` moves a port to a new service only if it prunes the old service', async (t) => {
  const manager = await startRealManager(t);
  await manager.must(DEPLOY, SOUND);
  const renamed = SOUND.replace('api:', 'web:');
  t.match(await refusalsOf(t, manager, renamed), [/stack.yml:4: services.web.ports.*8080.*st_api/]);
  const { stdout } = await manager.run(DEPLOY.replace('-d', '-d --prune'), renamed);
  t.equal(stdout, 'Removing service st_api\nCreating service st_web\n');
});
