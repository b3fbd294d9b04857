// Tests that PostgreSQL keeps its rows, and never runs twice, when hosts or the leader's records fail.
import assert from 'node:assert/strict';
import { cpSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { startEngineHosts, stopEngines } from '../../support/docker/engine-hosts.ts';
import { POSTGRES_IMAGE } from '../../support/docker/postgres-image.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { giveOwnClock } from '../../support/lab/faults.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { changeBootId, Inserter, TIMEOUT_MS } from './database.ts';

/** Server that marks its start and its orderly end. It stops more slowly than a successor starts. */
const SERVER = `printf + >>/marks/log; docker-entrypoint.sh postgres &
trap 'sleep 2; kill $!; wait $!; printf - >>/marks/log; exit 0' TERM; wait`;
const CREATE = `service create -d --no-resolve-image --name db --env POSTGRES_PASSWORD=secret -p 5432:5432
  --restart-condition on-failure --restart-max-attempts 1 --restart-delay 1s --stop-grace-period 30s
  --mount source=data-{{.Node.Hostname}},target=/var/lib/postgresql/data
  --mount source=marks,target=/marks ${POSTGRES_IMAGE}`;

test('PostgreSQL keeps every acknowledged row through disasters', {
  skip: !canMakeLab() && 'needs root',
  timeout: 900_000,
}, async (t) => {
  const lab = new Lab();
  const agentFlags = { 'advertise-addr': 'eth0' };
  const hosts = await startEngineHosts(lab, 3, { images: [POSTGRES_IMAGE], agentFlags });
  const [{ agent: manager }, home, clone] = [hosts[0]!, hosts[1]!, hosts[2]!];
  const inserter = new Inserter(lab, manager.host.address);
  t.teardown(async () => {
    inserter.stop();
    await stopEngines(hosts).finally(() => lab.close());
  });
  const weft = (line: string, ...more: string[]) => manager.weft(...line.split(/\s+/), ...more);
  const shows = (pattern: RegExp, line: string) => manager.shows(pattern, ...line.split(' '));
  const create = () => weft(CREATE, 'sh', '-c', SERVER);
  const file = (name: string): string => join(lab.folder, name);
  const joinHome = async () => {
    const token = (await weft('join-token -q worker')).stdout.trim();
    await home.agent.weft('join', '--token', token, manager.host.address);
  };
  const restore = async (backup: string) => {
    await weft('leave --force');
    const { stderr } = await weft(`init --restore ${file(backup)}`);
    assert.match(stderr, /If nodes joined after the backup, join them again/);
  };
  const bootManagerFrom = async (disk: string, keptAs: string) => {
    await manager.kill();
    renameSync(manager.stateDirectory, file(keptAs));
    renameSync(file(disk), manager.stateDirectory);
    await manager.start();
  };
  const marks = () =>
    readFileSync(join(home.engine.folder, 'data/volumes/marks/_data/log'), 'utf8');
  let stops = 0;
  /** Checks the database after it has stopped that many more times. */
  const isWhole = async (t: Test, moreStops: number) => {
    stops += moreStops;
    const expected = `${'+-'.repeat(stops)}+`;
    const hasStarted = async () => marks().split('+').length > stops + 1 || undefined;
    await eventually('the next server starts', hasStarted, TIMEOUT_MS);
    await inserter.progress();
    t.equal(marks(), expected, 'each server has stopped in order before the next one started');
    t.same(await inserter.lost(), [], `all ${inserter.acknowledged.length} rows exist`);
  };
  const disaster = async (name: string, run: (t: Test) => Promise<void>) => {
    if (t.passing()) await t.test(name, run);
  };

  await clone.agent.stop();
  await weft('init');
  await manager.stop();
  cpSync(manager.stateDirectory, file('snapshot'), { recursive: true });
  await manager.start();
  await joinHome();
  // These tasks make the scheduler prefer host1, which lacks the data.
  await weft(
    'service create -d --name load --runtime process --constraint node.role==worker sleep infinity',
  );
  await weft(`store backup ${file('without-db')}`);
  await weft('node update --availability pause host1');
  await create();
  void inserter.run();
  await inserter.progress();
  await weft('node update --availability active host1');

  await disaster('the engine stops, and the node says so', async (t) => {
    await home.engine.stopDaemon();
    await shows(/host2 +Ready, sick: engine/, 'node ls');
    t.match((await home.agent.weft('status')).stdout, 'the Docker engine does not answer');
    await home.engine.startDaemon();
    await isWhole(t, 1);
    t.match((await weft('service ps --no-trunc db')).stdout, 'task: stopped by the engine');
  });

  await disaster('the host reboots without a drain', async (t) => {
    await home.engine.stopDaemon();
    await home.agent.stop();
    changeBootId(home.agent);
    await home.agent.start();
    await home.engine.startDaemon();
    await isWhole(t, 1);
  });

  await disaster('the manager boots from a snapshot that lacks the node', async (t) => {
    await bootManagerFrom('snapshot', 'current');
    await home.agent.shows(/weft join/, 'status');
    await bootManagerFrom('current', 'snapshot');
    await shows(/host2 +Ready/, 'node ls');
    await isWhole(t, 0);
  });

  await disaster('a clone of the host starts', async (t) => {
    const { stateDirectory } = clone.agent;
    rmSync(stateDirectory, { recursive: true, force: true });
    const filter = (path: string) => !/\/(tasks|disk-probe)$|\.new$/.test(path);
    cpSync(home.agent.stateDirectory, stateDirectory, { recursive: true, filter });
    await clone.agent.start();
    await manager.shows(/host3/, 'status');
    await isWhole(t, 0);
    t.same(await clone.engine.containers({}, { all: true }), []);
    await clone.agent.stop();
  });

  await disaster('a restore forgets the running task', async (t) => {
    await weft(`store backup ${file('before-update')}`);
    await weft('service update -d --env-add VERSION=2 db');
    await isWhole(t, 1);
    await restore('before-update');
    await isWhole(t, 1);
  });

  await disaster('a restore forgets the service and its volumes', async (t) => {
    await restore('without-db');
    await create();
    await isWhole(t, 1);
  });

  await disaster('the host loses its identity, and joins again', async (t) => {
    await home.agent.kill();
    writeFileSync(join(home.agent.stateDirectory, 'node.json'), '');
    await home.agent.start();
    await joinHome();
    await isWhole(t, 1);
  });

  await disaster('the agent returns after a day', async (t) => {
    await home.agent.kill();
    lab.setLink(home.host, false);
    await shows(/which is down/, 'service ps --no-trunc db');
    await manager.stop();
    for (const agent of [manager, home.agent]) giveOwnClock(agent, 25 * 3_600);
    await manager.start();
    await shows(/^(?!.*Running)/s, 'service ps --format {{.CurrentState}} db');
    lab.setLink(home.host, true);
    await home.agent.start();
    await isWhole(t, 1);
  });

  await disaster('the host is renamed', async (t) => {
    await home.agent.stop();
    await home.agent.start({ hostname: 'renamed' });
    await shows(/renamed +Ready/, 'node ls');
    await weft('service update -d --force db');
    await isWhole(t, 1);
    t.match((await weft('volume ls')).stdout, /data-host2 +renamed +wait +db.1\n/);
  });

  await disaster('the volume is deleted during a drain', async (t) => {
    await weft('service rm load'); // Its task can run nowhere else, which would fail the drain.
    await weft('node update --availability drain --wait renamed');
    await home.engine.docker(['container', 'prune', '--force']);
    await home.engine.docker(['volume', 'rm', 'data-host2']);
    await weft('node update --availability active renamed');
    await shows(/data-host2 is missing.*weft volume release/, 'service ps --no-trunc db');
    await shows(/service db is pending: volume data-host2 is missing/, 'doctor --node host1');
    t.equal(marks(), '+-'.repeat(stops + 1), 'no server starts');
  });
});
