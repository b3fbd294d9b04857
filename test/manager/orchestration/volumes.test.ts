// Tests that tasks stay with their local volumes, with the command line and simulated nodes.

import { setImmediate } from 'node:timers/promises';
import { test } from 'tap';
import { nodeWarnings } from '../../../src/manager/objects/node-warnings.ts';
import { VOLUMES_MAX } from '../../../src/manager/orchestration/volume-ledger.ts';
import { CLUSTER_KEY } from '../../../src/manager/state/record-keys.ts';
import { describeHost } from '../../support/manager/manager-agent.ts';
import { DATA, LOG, startVolumeCluster as start } from './volume-cluster.ts';

const NFS = `${DATA},volume-opt=type=nfs,volume-opt=device=:/export`;
const RELEASE = 'make that node available, or start without its data: weft volume release --node';
const STACK = `
services:
  db: { image: db, volumes: ["data:/data"], deploy: { replicas: 3 } }
volumes:
  data:
`;

test('a task stays with its volume through updates, restarts, rollbacks and canaries', async (t) => {
  const { lab, weft, tasks, places, createOn, update, agent, list } = await start(t);
  await createOn('b', 'db', DATA);
  await update('db', '--env-add A=1');
  t.same(await places('db'), ['b'], 'update');
  await weft('service rollback -d db');
  t.same(await places('db'), ['b'], 'rollback');
  await agent('b').reportState((await tasks('db'))[0].ID, 'failed');
  await lab.time.advance(7_000);
  t.same(await places('db'), ['b'], 'restart');
  const first = await update('db', '--force --update-order start-first');
  t.match(first, /start-first runs two tasks of service db on volume data at once/);
  t.same(await places('db'), ['b'], 'start-first');
  t.match(await update('db', '--force --canary 10%'), /a canary runs two tasks of service db/);
  t.same(await places('db'), ['b', 'b'], 'canary');
  t.same(await list(), ['data b wait db.1']);
  const { revision } = lab.manager.state;
  await lab.time.advance(60_000);
  t.equal(lab.manager.state.revision, revision, 'a settled cluster writes nothing');
});

test('a change of role or labels names the tasks that lose their node, and their volumes', async (t) => {
  const { weft, places, create, createOn } = await start(t);
  await weft('node update --label-add disk=ssd b');
  await createOn('b', 'db', `${DATA} --constraint node.role==worker`);
  await createOn('b', 'logs', `${LOG} --constraint node.ip==192.0.2.0/24`);
  await create('web', '--constraint node.labels.disk==ssd');
  const warning = (task: string, constraint: string, outcome = 'stops there') =>
    `Warning: task ${task} no longer meets its constraint ${constraint} on b, and ${outcome}\n`;
  const db = `${warning('db.1', 'node.role==worker')}Warning: task db.1 waits for volume data on b; to start it elsewhere without that data: weft volume release --node b data\n`;
  t.equal(await weft('node update --label-add zone=east b'), '');
  t.equal(await weft('node promote c'), '');
  for (const command of ['node promote b', 'node update --role manager b']) {
    t.equal(await weft(command), db);
    t.match(await places('db'), [/^no suitable node \(volume data is on node b/]);
    t.equal(await weft('node demote b'), '');
    t.same(await places('db'), ['b']);
  }
  t.equal(await weft('node update --label-rm disk b'), warning('web.1', 'node.labels.disk==ssd'));
  await weft('node update --availability pause b');
  t.equal(
    await weft('node promote b'),
    warning('db.1', 'node.role==worker', 'stops when that node is active again'),
  );
  t.same(await places('db'), ['b']);
  await create('boss', '--constraint node.role==manager --constraint node.hostname==c');
  t.match(await weft('node demote c'), /^Warning: task boss.1 .* node.role==manager on c, and/);
});

test('a drain names the task, which waits until the node returns or the volume is released', async (t) => {
  const { run, weft, places, createOn, list } = await start(t);
  await createOn('b', 'db', `${DATA} ${LOG}`);
  t.match((await run('volume release data')).stderr, /service db uses it on node b; drain/);
  const warnings = await weft('node update --availability drain b');
  t.match(warnings, /^Warning: task db.1 waits for volume data on b; .* release --node b data\n/);
  t.same(await places('db'), [
    `no suitable node (volume data is on node b, which is drained; volume log is on node b, which is drained); ${RELEASE} b data log`,
  ]);
  t.same(
    await list(),
    ['data', 'log'].map((name) => `${name} b (drained) wait db.1 (waiting)`),
  );
  await weft('node update --availability active b');
  t.same(await places('db'), ['b']);
  await weft('node update --availability drain b');
  t.match((await run('volume release nothing')).stderr, /volume nothing not found/);
  t.match((await run('volume release --node a data')).stderr, /expected --node with one of b /);
  await weft('volume release --node b data log');
  const [host] = await places('db');
  t.match(host, /^[ac]$/);
  t.same(await list(), [`data ${host} wait db.1`, `log ${host} wait db.1`]);
});

test('a task waits for a down node, and then for its predecessor there', async (t) => {
  const { lab, places, createOn, agent } = await start(t);
  await createOn('b', 'db', DATA);
  agent('b').kill();
  await lab.time.advance(60_000);
  t.match(await places('db'), [/volume data is on node b, which is down/]);
  agent('b').stopsTasks = false;
  await agent('b').connect();
  await lab.time.advance(120_000);
  t.match(await places('db'), [/^waiting for db\.1\.\w+ to stop$/]);
  agent('b').stopsTasks = true;
  await agent('b').react();
  await lab.time.advance(1_000);
  t.same(await places('db'), ['b']);
});

test('a task that is still stopping is listed, and prevents a release', async (t) => {
  for (const stop of ['service scale -d db=0', 'service rm db']) {
    const { lab, run, weft, createOn, agent, list } = await start(t);
    await createOn('b', 'db', DATA);
    agent('b').stopsTasks = false;
    await weft(stop);
    t.same(await list(), ['data b wait db.1 (stopping)'], stop);
    t.match((await run('volume release data')).stderr, /service db is still stopping on node b/);
    agent('b').stopsTasks = true;
    await agent('b').react();
    await lab.time.advance(1_000);
    t.same(await list(), ['data b wait db.1 (stopped)']);
    await weft('volume release data');
  }
});

test('a task needs all its volumes on one node', async (t) => {
  const { weft, places, create } = await start(t);
  await create('one', `--constraint node.hostname==a ${DATA}`);
  await create('two', `--constraint node.hostname==b ${LOG}`);
  await weft('service rm one two');
  await create('db', `${DATA} ${LOG}`);
  t.same(await places('db'), [
    `no suitable node (volume data is on node a; volume log is on node b); ${RELEASE} b log`,
  ]);
  await weft('volume release log');
  t.same(await places('db'), ['a']);
});

test('a task waits for each removed service that still writes to one of its volumes', async (t) => {
  const { lab, weft, tasks, places, create, agent } = await start(t);
  await create('one', `--constraint node.hostname==b ${DATA}`);
  await create('two', `--constraint node.hostname==b --mount source=own,target=/own ${LOG}`);
  const writers = { one: (await tasks('one'))[0].ID, two: (await tasks('two'))[0].ID };
  agent('b').stopsTasks = false;
  await weft('service rm one two');
  await create('db', `${DATA} ${LOG}`);
  for (const [name, id] of Object.entries(writers)) {
    t.match(await places('db'), [/^waiting for (one|two)\.1\./], `while ${name} writes`);
    await agent('b').reportState(id, 'shutdown');
    await lab.time.advance(1_000);
  }
  t.same(await places('db'), ['b']);
});

test('a release forgets one copy of one volume, and only if no task uses it', async (t) => {
  const { run, weft, create, list } = await start(t);
  const copies = async () => (await list()).map((row) => row.split(' ', 2).join(' '));
  await create('db', `--replicas 3 ${DATA} ${LOG}`);
  t.match((await run('volume release --node b log')).stderr, /service db uses it on node b/);
  await weft('service scale -d db=0');
  await weft('volume release --node b log');
  t.same(await copies(), ['data a', 'data b', 'data c', 'log a', 'log c']);
  await weft('volume release --node c data log');
  t.same(await copies(), ['data a', 'data b', 'log a']);
});

test('pausing the other nodes moves one slot, and leaves the others', async (t) => {
  const { weft, places, create, list } = await start(t);
  await create('db', '--replicas 3 --mount source=s{{.Task.Slot}},target=/data');
  const [from, to, other] = await places('db');
  await create('load', `--constraint node.hostname==${to} --replicas 3`);
  await weft('service scale -d db=0');
  for (const node of [from, other]) await weft(`node update --availability pause ${node}`);
  await weft('volume release s1');
  await weft('service scale -d db=3');
  t.equal((await list())[0], `s1 ${to} wait db.1`);
  for (const node of [from, other]) await weft(`node update --availability active ${node}`);
  t.same(await places('db'), [to, to, other]);
});

test('a task on a node that is down prevents no release', async (t) => {
  const { lab, weft, places, createOn, agent } = await start(t);
  await createOn('b', 'db', DATA);
  agent('b').kill();
  await lab.time.advance(60_000);
  await weft('volume release data');
  t.match(await places('db'), [/^[ac]$/]);
});

test('replicas spread, and each slot returns to its copy', async (t) => {
  const { lab, run, weft, places, create, update } = await start(t);
  await weft('stack deploy -d -c stack.yml st', STACK);
  const homes = await places('st_db');
  t.same(homes.toSorted(), ['a', 'b', 'c']);
  await create('load', `--constraint node.hostname==${homes[0]} --replicas 3`);
  await update('st_db', '--force --update-parallelism 0');
  t.same(await places('st_db'), homes, 'update');
  await weft('service scale -d st_db=1');
  t.same(await places('st_db'), homes.slice(0, 1), 'the highest slots go');
  await weft('service scale -d st_db=3');
  t.same(await places('st_db'), homes, 'scaling');
  await weft('service rm st_db');
  await lab.restartManager();
  const restored = await lab.restored();
  t.teardown(() => restored.stop());
  t.equal((await restored.get('/weft/volumes')).body.length, 3, 'a copy of the store has them');
  t.match((await run('volume release st_data')).stderr, /expected --node with one of a .*, b /);
});

test('a new deployment returns to the volumes, and waits for the removed tasks', async (t) => {
  const { lab, weft, places, create, agent } = await start(t);
  await weft('stack deploy -d -c stack.yml st', STACK);
  const homes = await places('st_db');
  await create('load', `--constraint node.hostname==${homes[0]} --replicas 3`);
  const slow = agent(homes[0]!);
  slow.stopsTasks = false;
  await weft('service rm st_db');
  await weft('stack deploy -d -c stack.yml st', STACK);
  t.match(await places('st_db'), [/^waiting for st_db\.1\./, homes[1], homes[2]]);
  slow.stopsTasks = true;
  await slow.react();
  await lab.time.advance(1_000);
  t.same(await places('st_db'), homes);
});

test('a global task also waits for its predecessor, and says so after a minute', async (t) => {
  const { lab, run, weft, tasks, create, agent } = await start(t);
  const flags = `--mode global --constraint node.hostname==b ${DATA}`;
  await create('db', flags);
  agent('b').stopsTasks = false;
  await weft('service rm db');
  await create('db', flags);
  t.match(await tasks('db'), [{ Status: { State: 'pending', Message: /^waiting for db\./ } }]);
  await lab.time.advance(60_000);
  t.match((await run('service ps --no-trunc db')).stdout, /waiting for db\.\S+ to stop/);
  agent('b').stopsTasks = true;
  await agent('b').react();
  await lab.time.advance(1_000);
  t.match(await tasks('db'), [{ Status: { State: 'running' } }]);
});

test('a renamed service takes the copy of the lowest slot, not a leftover', async (t) => {
  const { weft, places, create, update } = await start(t);
  await create('db', `--replicas 3 ${DATA}`);
  await update('db', '--replicas 1');
  const [home = ''] = await places('db');
  await create('load', `--constraint node.hostname==${home} --replicas 3`);
  await weft('service rm db');
  await create('pg', DATA);
  t.same(await places('pg'), [home]);
});

test('services and jobs that share a volume go to its node', async (t) => {
  const { lab, run, weft, places, create, createOn, list } = await start(t);
  await createOn('b', 'db', DATA);
  await create('agent', `--mode global --constraint node.role==worker ${DATA}`);
  await create('backup', `--mode replicated-job --replicas 2 ${DATA}`);
  await create('web', `--replicas 2 ${DATA},readonly`);
  t.same(
    [await places('backup'), await places('web')],
    [
      ['b', 'b'],
      ['b', 'b'],
    ],
  );
  t.same((await places('agent')).sort(), ['a', 'b', 'c']);
  await weft('service rm backup');
  t.same(await list(), [
    'data a wait agent',
    'data b wait agent, db.1, web.1, web.2',
    'data c wait agent',
  ]);
  for (const name of ['one', 'two']) {
    await run(`service create -d --no-resolve-image --name ${name} --mount src=new,dst=/x image`);
  }
  await lab.time.advance(1_000);
  t.same(await places('one'), await places('two'), 'services of the same pass');
});

test('a job goes to the copy in use, never to one that scaling has left behind', async (t) => {
  const { weft, places, create, update } = await start(t);
  await create('db', `--replicas 3 ${DATA}`);
  await update('db', '--replicas 1');
  const [home = ''] = await places('db');
  await create('load', `--constraint node.hostname==${home} --replicas 3`);
  const backUp = async (name: string): Promise<void> => {
    await create('backup', `--mode replicated-job ${DATA}`);
    t.same(await places('backup'), [home], name);
    await weft('service rm backup');
  };
  await backUp('while the service runs');
  await weft(`node update --availability drain ${home}`);
  await create('backup', `--mode replicated-job ${DATA}`);
  t.match(await places('backup'), [`on node ${home}, which is drained`], 'while it waits');
  await weft('service rm backup');
  await weft(`node update --availability active ${home}`);
  await create('web', DATA);
  t.same(await places('web'), [home], 'so does a service');
  await weft('service rm web');
  await update('db', '--replicas 0');
  await backUp('without replicas');
  await weft('service rm db');
  await backUp('before the next deployment');
});

test('a job that only reads a new volume does not decide its node', async (t) => {
  const { places, create } = await start(t);
  await create('backup', `--mode replicated-job --constraint node.hostname==c ${DATA},readonly`);
  await create('db', `--constraint node.hostname==b ${DATA}`);
  t.same(await places('db'), ['b']);
});

test('a deployment warns if a service that the files lack writes to the same volume', async (t) => {
  const { weft } = await start(t);
  const deploy = 'stack deploy -d --resolve-image never -c stack.yml';
  const renamed = STACK.replace('db: {', 'pg: {');
  await weft(`${deploy} st`, STACK);
  t.match(
    await weft(`${deploy} --dry-run st`, renamed),
    /service st_db is not in the files, but keeps writing to volume st_data beside st_pg.*--prune/,
  );
  t.equal(await weft(`${deploy} --prune st`, renamed), '');
  const overlapping = renamed.replace('replicas: 3', 'update_config: { order: start-first }');
  t.match(await weft(`${deploy} --dry-run st`, overlapping), 'start-first runs two tasks');
});

test('a one-off task goes to the volume of its service, and leaves the claim alone', async (t) => {
  const { lab, state, createOn, list, agent } = await start(t);
  await createOn('b', 'db', DATA);
  const headers = { 'content-type': 'application/json' };
  const request = { method: 'POST', headers, body: JSON.stringify({ Command: ['dump'] }) };
  const response = await lab.manager.api.request('/weft/services/db/run', request);
  t.teardown(() => response.body?.cancel());
  await lab.time.advance(1_000);
  t.equal([...state.all('tasks')].find(({ isOneOff }) => isOneOff)?.nodeId, agent('b').id);
  t.same(await list(), ['data b wait db.1']);
});

test('a one-off task can take the volume of a slot, or of a global task', async (t) => {
  const { lab, state, run, create, places, agent } = await start(t);
  await create('db', `--replicas 3 ${DATA}`);
  await create('each', '--mode global --mount source=own,target=/x');
  const [, second = '', third = ''] = await places('db');
  for (const [name, host] of [
    ['db.2', second],
    ['db.3', third],
    ['each.a', 'a'],
    ['each.c', 'c'],
  ] as const) {
    const result = run(`service run ${name} ${name}`);
    const find = () =>
      [...state.all('tasks')].find((one) => one.spec.ContainerSpec.Args?.[0] === name);
    while (find()?.nodeId === undefined) {
      await setImmediate();
      await lab.time.advance(100);
    }
    t.equal(find()?.nodeId, agent(host).id, name);
    await agent(host).reportState(find()!.id, 'rejected');
    await result;
  }
  t.match((await run('service run db.4 x')).stderr, 'expected one of db.1, db.2, db.3');
});

test('templates are filled in the names', async (t) => {
  const { weft, places, create, createOn, update, list } = await start(t);
  await create('slots', '--replicas 2 --mount source=s{{.Task.Slot}},target=/x');
  const homes = await places('slots');
  await createOn('c', 'host', '--mount source=h-{{.Node.Hostname}},target=/x');
  await createOn('c', 'task', '--mount source=t-{{.Task.Name}},target=/x');
  await update('slots', '--force --update-parallelism 0');
  t.same(await list(), [
    'h-c c wait host.1',
    `s1 ${homes[0]} wait slots.1`,
    `s2 ${homes[1]} wait slots.2`,
  ]);
  await weft('node update --availability drain c');
  t.match([await places('host'), await places('task')], [[/volume h-c is on node c/], [/^[ab]$/]]);
  await weft('volume release h-c');
  t.match(await places('host'), [/^[ab]$/]);
});

for (const flags of [NFS, `${DATA},volume-driver=rexray`, `${DATA} --label weft.volumes=any`]) {
  test(`a task with ${flags} moves`, async (t) => {
    const { weft, places, createOn, list } = await start(t);
    await createOn('b', 'db', flags);
    t.same(await list(), ['data b none db.1']);
    t.equal(await weft('node update --availability drain b'), '');
    t.match(await places('db'), [/^[ac]$/]);
  });
}

test('the label frees a waiting task, and refuses other values', async (t) => {
  const { run, weft, places, createOn, update } = await start(t);
  await createOn('b', 'db', DATA);
  await weft('node update --availability drain b');
  const { stderr } = await run('service update -d --label-add weft.volumes=all db');
  t.match(stderr, /Invalid Labels\["weft.volumes"\]: "all" was given, expected "keep" or "any"/);
  await update('db', '--label-add weft.volumes=any');
  t.match(await places('db'), [/^[ac]$/]);
});

test('a volume that its node reports as remote binds no task', async (t) => {
  const { lab, weft, tasks, places, createOn, agent } = await start(t);
  agent('b').behaviour = () => [];
  await createOn('b', 'db', DATA);
  const status = {
    state: 'running',
    message: '',
    timestampMs: 1,
    remoteVolumes: ['data'],
  } as const;
  await agent('b').report([{ taskId: (await tasks('db'))[0].ID, ...status }]);
  await lab.time.advance(1_000);
  t.equal(await weft('node update --availability drain b'), '');
  t.match(await places('db'), [/^[ac]$/]);
});

test('a task that never started binds nothing, unless its node is lost', async (t) => {
  const { lab, weft, places, create, agent, list } = await start(t);
  agent('b').behaviour = () => ['preparing', 'rejected'];
  await create('db', `--constraint node.hostname==b --restart-condition none ${DATA}`);
  t.same(await list(), []);
  await weft('service rm db');
  agent('b').behaviour = () => [];
  await create('db', `--constraint node.hostname==b ${DATA}`);
  agent('b').kill();
  await lab.time.advance(60_000);
  await weft('node rm b');
  t.match(await places('db'), [/volume data is on node b, which is removed/]);
});

test('constraints against the volume cause a warning, and the task waits', async (t) => {
  const { weft, places, createOn, update } = await start(t);
  await createOn('b', 'db', DATA);
  const warning = await update('db', '--constraint-add node.hostname==c');
  t.match(warning, /exclude node b, which has its volume data: the task waits until "weft volume/);
  t.match(await places('db'), [/node b: scheduling constraints not satisfied on that node/]);
  t.match(await places('db'), [/; change the service's constraints, or start without/]);
  await weft('volume release data');
  t.same(await places('db'), ['c']);
});

test('a host that joins again keeps its volumes, unlike another host of its name', async (t) => {
  const { lab, weft, places, createOn, agent, join } = await start(t);
  await createOn('b', 'db', DATA);
  await createOn('b', 'by-id', '--mount source=n-{{.Node.ID}},target=/x');
  agent('b').kill();
  await lab.time.advance(60_000);
  await weft('node rm b');
  await join('b', { address: 7 });
  t.match(await places('db'), [/volume data is on node b, which is removed.*; join that host/]);
  await join('b');
  t.same(
    (await lab.liveTasks('db')).map(({ NodeID }) => NodeID),
    [agent('b').id],
  );
  t.match(await places('by-id'), [/which is removed/], 'the new node would use another name');
});

test('a copy stays with a node that keeps its tasks, as after a recovery', async (t) => {
  const { lab, state, createOn, agent, join, write } = await start(t);
  await createOn('b', 'db', DATA);
  const node = state.find('nodes', agent('b').id)!;
  agent('b').kill();
  await write((draft) => draft.save('nodes', { ...node, state: 'unknown' }));
  await join('b');
  const { revision } = state;
  await lab.time.advance(500);
  t.equal(state.revision, revision, 'the passes do not hand it back and forth');
});

test('a host that joins again with a new disk gets no task until a release', async (t) => {
  const { lab, weft, places, create, agent, join } = await start(t);
  await create('db', `--constraint node.hostname==b ${DATA}`);
  await agent('b').report([], { description: describeHost('b') }); // The engine fails first.
  await lab.time.advance(1_000);
  const { revision } = lab.manager.state;
  await lab.time.advance(1_000);
  t.equal(lab.manager.state.revision, revision, 'an unreachable engine changes no record');
  agent('b').kill();
  await lab.time.advance(60_000);
  await join('b', { engineId: 'new' });
  t.match(await places('db'), [
    /on node b, which is down \(a new node has that name, but may lack/,
  ]);
  await weft('volume release --node b data');
  t.same(await places('db'), ['b']);
});

test('an upgraded cluster learns its volumes, prefers their nodes, and moves with a warning', async (t) => {
  const { lab, state, weft, places, createOn, create, update, list, write } = await start(t);
  await createOn('b', 'db', `${DATA} --publish mode=host,published=5432,target=5432`);
  await create('web', DATA);
  await write((draft) => {
    const { waitsForVolumes: _, ...older } = draft.get(CLUSTER_KEY)!;
    draft.put(CLUSTER_KEY, older);
    draft.drop('volumes', 'data');
  });
  await lab.time.advance(1_000);
  t.same(await list(), ['data b move db.1, web.1']);
  await update('db', '--force');
  t.same(await places('db'), ['b']);
  const warnings = await weft('node update --availability drain b');
  t.match(
    warnings,
    /task db.1 moves without the data of volume data on b; .* --local-volumes wait/,
  );
  const [host] = await places('db');
  t.match(host, /^[ac]$/);
  t.same(await places('web'), [host], 'both services move to one node');
  t.match(nodeWarnings(state), [/has moved without the data of volume data, which stays on b/]);
  await weft('volume release --node b data');
  t.same(nodeWarnings(state), []);
  await weft('update --local-volumes wait');
  await weft(`node update --availability drain ${host}`);
  t.match(await places('db'), [/which is drained/]);
});

test('the only task of a service finds its volume in another slot', async (t) => {
  const { weft, places, create, list, write, agent } = await start(t);
  const copy = { nodeId: agent('b').id, hostname: 'b', address: '192.0.2.98' };
  const copies = [{ ...copy, claims: [{ service: 'db', slot: 2 }] }];
  await write((draft) => draft.save('volumes', { id: 'data', updatedAtMs: 0, copies }));
  await create('load', '--constraint node.hostname==b --replicas 3');
  await create('db', DATA);
  t.same(await list(), ['data b wait db.1']);
  await weft('service scale -d db=2');
  t.match(await places('db'), ['b', /^[ac]$/]);
});

test('above the limit, the oldest volumes without a service are forgotten', async (t) => {
  const { lab, state, weft, createOn, write, agent } = await start(t);
  await createOn('b', 'db', DATA);
  await weft('service scale -d db=0');
  const claims = [{ service: 'gone', slot: 1 }];
  const copies = [{ nodeId: agent('a').id, hostname: 'a', address: '192.0.2.97', claims }];
  await write((draft) => {
    for (let n = 0; n < VOLUMES_MAX; n += 1) {
      draft.save('volumes', { id: `v${n}`, updatedAtMs: lab.time.epochMs() + n, copies });
    }
  });
  await lab.time.advance(1_000);
  t.same(
    ['data', 'v0', 'v1'].map((id) => state.find('volumes', id)?.id),
    ['data', undefined, 'v1'],
  );
});

test('an advised release has the ID of a node that shares its name', async (t) => {
  const { weft, create, update, places, agent, join } = await start(t);
  const { id } = agent('b');
  const command = `volume release --node ${id} data`;
  await join('b', { address: 7, engineId: 'other' });
  await create('db', `--replicas 2 --constraint node.hostname==b ${DATA}`);
  t.match(await weft(`node update --availability drain ${id}`), command);
  t.match((await places('db')).join(), command);
  t.match(await update('db', `--constraint-add node.id!=${id}`), command);
  await weft(command);
  t.same(await places('db'), ['b', 'b']);
});
