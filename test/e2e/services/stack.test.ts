// biome-ignore-all lint/suspicious/noTemplateCurlyInString: Compose files use this syntax
// Tests the life cycle of a stack of process services on two hosts, from deployment to removal.
import { mkdirSync, writeFileSync } from 'node:fs';
import { test } from 'tap';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { HTTP_PORT, runningTasks, SERVER_COMMAND, TestClient } from '../../support/lab/services.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';

const STACK = `
x-weft-runtime: process
services:
  web:
    command: ${JSON.stringify(SERVER_COMMAND)}
    ports: ["\${PORT:-8080}:${HTTP_PORT}"]
    deploy: {replicas: 2}
    build: .
  teller:
    command:
      - sh
      - -c
      - echo "$$GREETING $$(cat /run/secrets/pw) $$(cat /etc/teller.conf)"; exec sleep infinity
    env_file: teller.env
    secrets: [pw]
    configs: [{source: conf, target: /etc/teller.conf}]
    stop_grace_period: 1s
secrets: {pw: {file: ./pw.txt}}
configs: {conf: {content: "for \${WHO}"}}
`;

test('a stack is deployed, updated and removed', {
  skip: !canMakeLab() && 'needs root',
  timeout: 240_000,
}, async (t) => {
  const cluster = await borrowCluster(t);
  const { lab, manager, agents, outside } = cluster;
  const client = await TestClient.start(lab, outside);
  const directory = `${lab.folder}/stack`;
  mkdirSync(directory);
  const write = (name: string, text: string) => {
    writeFileSync(`${directory}/${name}`, text);
    return `${directory}/${name}`;
  };
  const file = write('stack.yml', STACK);
  write('pw.txt', 'hunter2');
  write('teller.env', 'GREETING=hello');
  write('.env', 'WHO=all');
  const deploy = (...flags: string[]) =>
    manager.weft('stack', 'deploy', '-c', file, ...flags, 'st');
  const names = async (...command: string[]) =>
    (await manager.list(...command)).map((row) => row.Name);

  t.test('an invalid stack file creates nothing', async (t) => {
    const wrong = write('wrong.yml', STACK.replace('command: [', 'comand: ['));
    t.match(
      await manager.refused('stack', 'deploy', '-c', wrong, 'st'),
      'services.web.comand is not a key of services.web: did you mean command?',
    );
    const external = write(
      'external.yml',
      `${STACK}networks: {default: {external: true, name: gone}}\n`,
    );
    t.match(
      await manager.refused('stack', 'deploy', '-c', external, 'st'),
      'there is no network gone',
    );
    const alias = write(
      'alias.yml',
      `${STACK}networks: {default: {}}\n`.replace(
        '    build: .',
        '    networks: {default: {aliases: ["a b"]}}',
      ),
    );
    t.match(await manager.refused('stack', 'deploy', '-c', alias, 'st'), 'Aliases[0]');
    t.same(await names('stack', 'ls'), []);
    t.same(await names('secret', 'ls'), []);
    t.same(await names('network', 'ls'), ['ingress']);
  });

  t.test('a deployed stack matches its Compose file', async (t) => {
    const { stdout, stderr } = await deploy();
    t.match(stdout, 'Creating service st_teller');
    t.match(stdout, 'verify: Service st_teller converged');
    t.match(stderr, 'services.web.build is not honoured');
    await runningTasks(cluster, 'st_web', 2);
    const urls = agents.map(({ host }) => `http://${host.address}:8080`);
    t.match(await client.get(urls, 2), [{ ok: true }, { ok: true }], 'every host serves the port');
    const output = await eventually('the task has its secret and config', async () => {
      const logs = await manager.weft('service', 'logs', '--raw', 'st_teller');
      return logs.stdout === '' ? undefined : logs.stdout;
    });
    t.equal(output, 'hello hunter2 for all\n');
    t.same(await names('stack', 'ls'), ['st']);
    t.same(await names('stack', 'services', 'st'), ['st_teller', 'st_web']);
    t.same(await names('stack', 'ps', 'st'), ['st_teller.1', 'st_web.1', 'st_web.2']);
    t.same(await names('secret', 'ls'), ['st_pw']);
    t.same(await names('config', 'ls'), ['st_conf']);
  });

  t.test('a repeated stack deploy updates only the services that changed', async (t) => {
    const before = await manager.list('stack', 'ps', 'st');
    const again = await deploy();
    t.match(again.stdout, 'Service st_web is up to date');
    t.match(again.stdout, 'Service st_teller is up to date');
    t.notMatch(again.stdout, /Creating|Updating/);
    write('.env', 'WHO=all\nPORT=8081');
    const changed = await deploy();
    t.match(changed.stdout, 'Updating service st_web');
    t.match(changed.stdout, 'Service st_teller is up to date');
    t.same(
      (await manager.list('stack', 'ps', 'st')).map(({ ID: id }) => id),
      before.map(({ ID: id }) => id),
      'a port change replaces no task',
    );
  });

  t.test('the output of stack config deploys without changes', async (t) => {
    const { stdout } = await manager.weft('stack', 'config', '-c', file);
    const printed = write('printed.yml', stdout);
    const result = await manager.weft('stack', 'deploy', '-c', printed, 'st');
    t.notMatch(result.stdout, /Creating|Updating/);
  });

  t.test(
    '--prune removes services dropped from the stack file, and stack rm removes all objects of the stack',
    async (t) => {
      const smaller = write(
        'smaller.yml',
        STACK.replace(/ {2}teller:[\s\S]*(?=secrets: \{pw)/, ''),
      );
      const pruned = await manager.weft('stack', 'deploy', '--prune', '-c', smaller, 'st');
      t.match(pruned.stdout, 'Removing service st_teller');
      await manager.weft('stack', 'rm', 'st');
      t.same(await names('stack', 'ls'), []);
      t.same(await names('service', 'ls'), []);
      t.same(await names('secret', 'ls'), []);
      t.same(await names('config', 'ls'), []);
      t.same(await names('network', 'ls'), ['ingress']);
    },
  );
});
