// Tests that a database keeps its rows on real engines, while a client inserts all the time.
import { readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { DockerEngine } from '../../support/docker/docker-engine.ts';
import { startEngineCluster } from '../../support/docker/engine-hosts.ts';
import { POSTGRES_IMAGE } from '../../support/docker/postgres-image.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { tasksOf } from '../../support/lab/services.ts';
import { changeBootId, Inserter, TIMEOUT_MS } from './database.ts';

/** Number of updates, above the default history of five tasks per slot. */
const UPDATES = 6;
/** Image with a `VOLUME`. Its registry refuses a pull at once. */
const STORE_IMAGE = '127.0.0.1:1/store';
const STACK = `
services:
  db:
    image: ${POSTGRES_IMAGE}
    environment: { POSTGRES_PASSWORD: secret }
    ports: ["5432:5432"]
    volumes: ["data:/var/lib/postgresql/data"]
volumes:
  data:
`;

test('PostgreSQL keeps every acknowledged row, and its volume exists on one node', {
  skip: !canMakeLab() && 'needs root',
  timeout: 900_000,
}, async (t) => {
  const lab = new Lab();
  const engines: DockerEngine[] = [];
  let client: Inserter | undefined;
  t.teardown(async () => {
    client?.stop();
    await Promise.all(engines.map((engine) => engine.stop()));
    await lab.close();
  });
  const images = [POSTGRES_IMAGE];
  const cluster = await startEngineCluster(lab, 2, { images });
  engines.push(...cluster.hosts.map(({ engine }) => engine));
  const { manager } = cluster;
  const home = cluster.hosts[1]!;
  const weft = (line: string) => manager.weft(...line.split(' '));
  const shows = (pattern: RegExp, line: string) => manager.shows(pattern, ...line.split(' '));
  const inserter = new Inserter(lab, manager.host.address);
  client = inserter;
  const seen = new Set<string>();
  /** Waits until a new task takes rows, and returns its host. */
  const nextTask = async (): Promise<string> => {
    const isNew = ({ id = '', state = '' }) => state === 'running' && !seen.has(id);
    const find = async () => (await tasksOf(cluster, 'shop_db')).find(isNew);
    const { id, agent } = await eventually('a new task runs', find, TIMEOUT_MS);
    seen.add(id);
    await inserter.progress();
    return agent.host.name;
  };
  const file = join(lab.folder, 'shop.yaml');
  writeFileSync(file, STACK);
  const deploy = `stack deploy -d --resolve-image never -c ${file} shop`;

  // The database starts on host2. Other tasks then make the scheduler prefer host1.
  await weft('node update --availability pause host1');
  await weft(deploy);
  await weft('service create -d --name load --runtime process --replicas 2 sleep infinity');
  const inserting = inserter.run();
  t.equal(await nextTask(), 'host2');
  await weft('node update --availability active host1');
  await weft('service update -d --constraint-add node.hostname==host2 load');

  for (let update = 1; update <= UPDATES; update += 1) {
    await weft(`service update -d --env-add VERSION=${update} shop_db`);
    t.equal(await nextTask(), 'host2', `update ${update}`);
  }
  await weft('service rollback -d shop_db');
  t.equal(await nextTask(), 'host2', 'rollback');
  const once = await weft('service run shop_db cat /var/lib/postgresql/data/PG_VERSION');
  t.match(once.stdout, /^\d+\n$/, 'a one-off task has the data');

  await weft('stack rm shop');
  t.match((await weft('volume ls')).stdout, /shop_data +host2 +wait +shop_db.1 \(stopp(ing|ed)\)/);
  await weft(deploy);
  t.equal(await nextTask(), 'host2', 'a new deployment');

  await weft('service rm load'); // Its tasks can run nowhere else, which would fail the drain.
  const { stderr } = await weft('node update --availability drain --wait host2');
  t.match(stderr, 'task shop_db.1 waits for volume shop_data on host2');
  await shows(/shop_data is on node host2, which is drained/, 'service ps --no-trunc shop_db');
  await weft('node update --availability active host2');
  t.equal(await nextTask(), 'host2', 'drain');

  lab.setLink(home.host, false);
  await Promise.all([home.agent.kill(), home.engine.stop()]);
  changeBootId(home.agent);
  await shows(/shop_data is on node host2, which is down/, 'service ps --no-trunc shop_db');
  lab.setLink(home.host, true);
  await home.agent.start();
  engines[1] = await DockerEngine.start(lab, home.host, { images });
  t.equal(await nextTask(), 'host2', 'power cut');
  t.match((await weft('service ps --no-trunc shop_db')).stdout, 'task: the node restarted');

  inserter.stop();
  await inserting;
  t.same(await inserter.lost(), [], `all ${inserter.acknowledged.length} acknowledged rows exist`);
  const lists = await Promise.all(engines.map((engine) => engine.docker(['volume', 'ls', '-q'])));
  t.same(
    lists.map(({ stdout }) => stdout),
    ['', 'shop_data\n'],
    'only host2 has the volume',
  );

  await t.test('a volume that was created beforehand off the disk binds no task', async (t) => {
    await engines[0]!.docker('volume create -o type=tmpfs -o device=tmpfs outer'.split(' '));
    const flags = '--constraint node.hostname==host1 --mount source=outer,target=/outer';
    await weft(`service create -d --no-resolve-image --name app ${flags} postgres sleep 1000`);
    t.ok(await shows(/outer +host1 +none +app.1\n/, 'volume ls'));
  });

  await t.test("a task waits for a deleted volume, and an image's VOLUME is kept", async (t) => {
    const docker = async (...words: string[]) => (await engines[0]!.docker(words)).stdout.trim();
    await docker(
      'commit',
      '--change',
      'VOLUME /rows',
      await docker('create', POSTGRES_IMAGE),
      STORE_IMAGE,
    );
    await docker('volume', 'create', 'files');
    const flags = '--constraint node.hostname==host1 --mount source=files,target=/files';
    const quick = '--stop-signal KILL --update-monitor 1s --restart-condition none';
    const created = await weft(
      `service create --no-resolve-image --name store ${flags} ${quick} ${STORE_IMAGE} sleep 1000`,
    );
    t.match(created.stderr, 'service store has VOLUME /rows, but no mount');
    await weft('service exec store touch /rows/only /files/one');
    await weft('service scale store=0');
    await shows(/store.1 \(stopped\), VOLUME \/rows \(kept until /, 'volume ls');
    const [kept = ''] = /^\w{64}/m.exec((await weft('volume ls')).stdout) ?? [];
    await eventually('the volume is free', () =>
      docker('volume', 'rm', 'files').catch(() => undefined),
    );
    t.same(readdirSync(await docker('volume', 'inspect', '-f', '{{.Mountpoint}}', kept)), ['only']);
    await docker('volume', 'create', 'files');
    await weft('service scale -d store=1');
    await shows(/Pending.*volume files (?:was deleted|is missing)/, 'service ps --no-trunc store');
    await weft('volume release files');
    t.ok(await shows(/Running +Running/, 'service ps store'));
  });
});
