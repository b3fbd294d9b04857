// Runs the files and commands of docs/guide/first-site.md as they stand there. Only the node's
// address and the CA differ, and the test takes the place of the reboot.
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { DockerEngine } from '../../support/docker/docker-engine.ts';
import { type EngineHost, startEngineCluster } from '../../support/docker/engine-hosts.ts';
import { HAPROXY_IMAGE } from '../../support/docker/haproxy-image.ts';
import { POSTGRES_IMAGE } from '../../support/docker/postgres-image.ts';
import { readGuide, stepRunner, stepsOf } from '../../support/guide-steps.ts';
import { Pebble } from '../../support/http/pebble.ts';
import { allReady, eventually, WEFT } from '../../support/lab/cluster.ts';
import { resetHost } from '../../support/lab/host-reset.ts';
import { canMakeLab, Lab, type Output } from '../../support/lab/lab.ts';

const STEP_MS = 240_000;

/** Commands of the application. Each request adds a row, and shows the version and the rows. */
const SHOP = {
  '/bin/sql': `PGPASSWORD=$(cat "$DB_PASSWORD_FILE") exec psql -h "$DB_HOST" -U shop -qAt -c "$1"`,
  '/bin/migrate': `sql 'CREATE TABLE visits (at timestamp)' && echo migrated`,
  '/bin/healthcheck': 'exec nc 127.0.0.1 8000 </dev/null',
  '/bin/start': `trap 'exit 0' TERM; httpd -f -p 8000 -h /www & wait`,
  '/www/cgi-bin/index.cgi': `
    rows=$(sql 'INSERT INTO visits VALUES (now()); SELECT count(*) FROM visits') ||
      printf 'Status: 503 No database\\r\\n'
    printf 'Content-Type: text/plain\\r\\n\\r\\nshop %s, visit %s\\n' "$SHOP" "$rows"`,
};

/** Gives an engine the images `shop:1`, `shop:2` and `postgres:15`. */
async function addImages({ engine }: EngineHost): Promise<void> {
  const env = Object.values(SHOP).flatMap((text, index) => ['-e', `F${index}=#!/bin/sh\n${text}`]);
  const writes = Object.keys(SHOP).map(
    (path, index) => `rm -f ${path}; printf '%s\\n' "$F${index}" >${path}; chmod +x ${path}`,
  );
  const script = ['mkdir -p /www/cgi-bin', ...writes].join(';');
  const run = ['run', '--name', 'build', '--network', 'none', ...env];
  await engine.docker([...run, POSTGRES_IMAGE, 'sh', '-ec', script]);
  for (const version of [1, 2]) {
    const changes = ['-c', `ENV SHOP=${version}`, '-c', 'CMD ["start"]'];
    await engine.docker(['commit', ...changes, 'build', `shop:${version}`]);
  }
  await engine.docker(['tag', POSTGRES_IMAGE, 'postgres:15']);
}

/** Starts the guide's cluster, and a shell on its manager that keeps its variables. */
async function start(t: Test) {
  const lab = new Lab();
  const engines: DockerEngine[] = [];
  t.teardown(() => Promise.all(engines.map((engine) => engine.stop())).finally(() => lab.close()));
  const { hosts, manager } = await startEngineCluster(lab, 3, {
    images: [POSTGRES_IMAGE, HAPROXY_IMAGE],
  });
  engines.push(...hosts.map(({ engine }) => engine));
  await Promise.all(hosts.map(addImages));
  const folder = join(lab.folder, 'site');
  mkdirSync(folder);
  const variables = join(lab.folder, 'variables');
  const { address } = hosts[1]!.host;
  const pebble = await Pebble.start(t, lab, 'ca', { address });
  const root = join(lab.folder, 'root.pem');
  writeFileSync(root, pebble.root);
  writeFileSync(variables, `export no_proxy=* CURL_CA_BUNDLE=${root}`);
  const enable = ['http enable', ...pebble.flags].join(' ');
  const shell = (line: string): Promise<Output> => {
    const script = `weft() { '${process.execPath}' '${WEFT}' -H unix://${manager.socket} "$@"; }
      exec </dev/null; set -ae; cd ${folder}; . ${variables}; trap 'export -p >${variables}' EXIT
      ${line.replaceAll('192.0.2.12', address).replace('http enable', enable)}`;
    return lab.exec(manager.host, ['sh', '-c', script], STEP_MS);
  };
  const reboot = async (name: string): Promise<void> => {
    const { host, agent, engine } = hosts.find((one) => one.host.name === name)!;
    await agent.weft('prepare-shutdown');
    t.match((await shell('weft node ls')).stdout, new RegExp(`${name} +Shutting down +Active`));
    const states = await shell(`weft node ps ${name} --format '{{.CurrentState}}'`);
    t.notMatch(states.stdout, 'Running');
    await engine.stopDaemon();
    await Promise.all([agent.stop(), engine.stop()]);
    resetHost(lab, agent);
    rmSync(agent.runDirectory, { recursive: true });
    await agent.start();
    engines[engines.indexOf(engine)] = await DockerEngine.start(lab, host, { images: [] });
    await allReady(manager, hosts.length);
  };
  return { manager, shell, reboot, folder, pebble };
}

test('the guide leads to a site that survives an update and a reboot', {
  skip: !canMakeLab() && 'needs root',
  timeout: 900_000,
}, async (t) => {
  const { manager, shell, reboot, folder, pebble } = await start(t);
  const commands = stepsOf(readGuide('first-site.md'));
  const upTo = stepRunner(t, commands, shell);
  const request = commands
    .find(({ command }) => command.startsWith('curl'))!
    .command.replace(/--retry.*errors/, '');
  const visit = async () => (await shell(request)).stdout;

  t.equal(await upTo('migrate'), 'migrated\n');
  t.match(await upTo('stack services'), /shop_db .* 1\/1.*shop_web .* 2\/2/s);
  t.match(await upTo('curl'), /^shop 1, visit 1\n/);
  t.match(await upTo('stack logs'), /shop_db.1.*ready to accept connections/);
  t.match(await upTo('\\dt'), /visits +\| table/);
  t.match(await upTo('volume ls'), /shop_data +host[23] +wait +shop_db.1/);

  await upTo('store backup');
  t.ok(readFileSync(join(folder, 'weft.backup')).length > 0);
  await visit();
  await upTo('<shop.sql');
  t.equal(await visit(), 'shop 1, visit 2\n', 'the restore has undone the visit after the backup');

  t.match(await upTo('--dry-run'), /shop_web.*shop:2/s);
  const answers = [await visit()];
  t.match(answers, ['shop 1'], 'the dry run has changed nothing');
  const hasOnlyNewTasks = async () => {
    answers.push(await visit());
    const tasks = await manager.list('service', 'ps', 'shop_web');
    const isOld = ({ Image, CurrentState }: Record<string, unknown>) =>
      Image === 'shop:1' && String(CurrentState).startsWith('Running');
    return !tasks.some(isOld) || undefined;
  };
  const stopped = eventually('the old tasks have stopped', hasOnlyNewTasks, STEP_MS);
  await Promise.all([upTo('stack deploy'), stopped]);
  const visits = answers.length + 3;
  t.equal(await visit(), `shop 2, visit ${visits}\n`, `all ${answers.length} requests succeeded`);

  await upTo('NODE=');
  const node = (await shell('echo "$NODE"')).stdout.trim();
  t.equal(commands.shift()?.command, 'ssh "$NODE" systemctl reboot');
  await reboot(node);
  t.match(await upTo('curl'), `shop 2, visit ${visits + 1}\n`, 'the database has all rows');
  t.same(pebble.orders, ['shop.example.com'], 'one certificate has served throughout');
  t.same(commands, [], 'all commands have run');
});
