// biome-ignore-all lint/suspicious/noTemplateCurlyInString: Compose files use this syntax
// Tests that the processes of a stack get its variables, secrets and configs. The simulated cluster
// tests the life cycle of a stack.
import { mkdirSync, writeFileSync } from 'node:fs';
import { test } from 'tap';
import { eventually, WEFT } from '../../support/lab/cluster.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';

const STACK = `
x-weft-runtime: process
services:
  web:
    command:
      - sh
      - -c
      - echo $$GREETING $$(cat /etc/who.conf) $$(cat /run/secrets/pw /etc/web.conf); exec sleep infinity
    env_file: web.env
    secrets: [pw]
    configs: [{source: conf, target: /etc/web.conf}, {source: who, target: /etc/who.conf}]
    deploy: {update_config: {monitor: 1s}, rollback_config: {monitor: 1s}}
secrets: {pw: {file: data}}
configs: {conf: {file: data}, who: {content: "for \${WHO}"}}
`;

test('a changed secret and config are deployed and rolled back', {
  skip: !canMakeLab() && 'needs root',
  timeout: 240_000,
}, async (t) => {
  const { lab, manager } = await borrowCluster(t);
  const directory = `${lab.folder}/stack`;
  mkdirSync(directory);
  const files = { 'stack.yml': STACK, 'web.env': 'GREETING=hello', '.env': 'WHO=all' };
  for (const [name, text] of Object.entries(files)) writeFileSync(`${directory}/${name}`, text);
  const asProcess = (...args: string[]) =>
    lab.exec(
      manager.host,
      [process.execPath, WEFT, '-H', `unix://${manager.socket}`, ...args],
      180_000,
    );
  const deploy = (data: string) => {
    writeFileSync(`${directory}/data`, data);
    return asProcess('stack', 'deploy', '-c', `${directory}/stack.yml`, 'files');
  };
  const seen = (): Promise<string> =>
    eventually('the task has read its files', async () => {
      const running = ['-q', '--filter', 'desired-state=running', 'files_web'];
      const id = (await manager.weft('service', 'ps', ...running)).stdout.trim();
      return (await manager.weft('service', 'logs', '--raw', id)).stdout || undefined;
    });

  await deploy('old\n');
  t.equal(await seen(), 'hello for all old old\n');
  const { stdout } = await deploy('new\n');
  t.match(stdout, /secret files_pw-2.*config files_conf-2.*files_web converged\n$/s);
  t.equal(await seen(), 'hello for all new new\n');
  t.equal((await asProcess('service', 'rollback', 'files_web')).stderr, '');
  t.equal(await seen(), 'hello for all old old\n');
});
