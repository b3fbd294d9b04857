// Tests that the nodes' reports of their volumes overrule the leader's records.

import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { nodeWarnings } from '../../../src/manager/objects/node-warnings.ts';
import { recoverCluster } from '../../../src/manager/objects/recover-cluster.ts';
import { volumeProblems } from '../../../src/manager/objects/volume-problems.ts';
import { FakeDisk } from './fake-disk.ts';
import { DATA, LOG, startVolumeCluster } from './volume-cluster.ts';

const DECIDE = 'restore the data there if you need it, then: weft volume release --node';
const TABLES = ['volumes', 'disks', 'tasks'] as const;

async function start(t: Test, hosts: readonly ('a' | 'b' | 'c')[] = ['a', 'b', 'c']) {
  const cluster = await startVolumeCluster(t);
  const { lab, agent, write, weft } = cluster;
  const disks = { a: new FakeDisk(), b: new FakeDisk(), c: new FakeDisk() };
  const attach = async (disk: FakeDisk, host: string, hostname = host) => {
    const { description } = lab.manager.state.find('nodes', agent(host).id)!;
    await disk.attach(agent(host), { ...description, hostname });
    await lab.time.advance(1_000);
  };
  for (const host of hosts) await attach(disks[host], host);
  /** Copies the volumes and tasks. The result starts a manager from them, without any node. */
  const backUp = () => {
    const saved = TABLES.map((table) => [table, [...lab.manager.state.all(table)]] as const);
    return async (kind: 'restore' | 'snapshot') => {
      for (const host of hosts) agent(host).kill();
      lab.manager.stop();
      await write((draft) => {
        for (const [table, records] of saved) {
          for (const { id } of [...draft.all(table)]) draft.drop(table, id);
          for (const record of records) draft.save(table, record);
        }
        if (kind === 'snapshot') return;
        const request = { kind, hostname: 'alpha', revision: 1 };
        recoverCluster(draft, request, { nowMs: lab.time.epochMs(), id: 'recovery' });
      });
      await lab.restartManager();
    };
  };
  /** Connects a host that has forgotten its earlier tasks. */
  const connect = async (host: string) => {
    agent(host).states.clear();
    await agent(host).connect();
    await agent(host).report([]);
    await lab.time.advance(7_000);
  };
  /** Lets `action` place tasks only on `host`. */
  const on = async (host: string, action: () => Promise<unknown>) => {
    const others = ['a', 'b', 'c'].filter((other) => other !== host);
    for (const other of others) await weft(`node update --availability pause ${other}`);
    await action();
    for (const other of others) await weft(`node update --availability active ${other}`);
  };
  return { ...cluster, disks, attach, backUp, connect, on };
}

for (const mode of ['replicated', 'global']) {
  test(`a ${mode} task waits for lost volumes, without a restart or a failed update`, async (t) => {
    const { lab, weft, create, update, tasks, list, disks } = await start(t);
    const flags = `--mode ${mode} --constraint node.hostname==b --restart-condition none`;
    await create('db', `${flags} ${DATA} ${LOG}`);
    for (const time of [1, 2]) {
      await weft('service update -d --force db');
      disks.b.starts.length = 0;
      disks.b.volumes.delete('data');
      disks.b.volumes.set('log', time);
      await update('db', '--force');
      const Err = `volume data is missing on node b; volume log was deleted and created again on node b; ${DECIDE} b data log`;
      t.match(await tasks('db'), [{ Status: { State: 'pending', Err } }]);
      t.match(await list(), [/\(waiting\), volume missing$/, /, volume replaced$/]);
      t.same(volumeProblems(lab.manager.state), [`A task of service db is pending: ${Err}`]);
      const { revision } = lab.manager.state;
      await lab.time.advance(20_000);
      t.equal(lab.manager.state.revision, revision, 'the wait writes nothing');
      await weft('volume release data');
      t.same(disks.b.starts, [], 'each volume needs its decision');
      await weft('volume release log');
      t.match(await tasks('db'), [{ Status: { State: 'running' } }]);
      t.equal((await lab.get('/services/db')).body.UpdateStatus.State, 'completed');
      t.same(volumeProblems(lab.manager.state), []);
    }
  });
}

test('a volume from before the upgrade is restored in peace, and keeps its task', async (t) => {
  const { lab, weft, createOn, update, places, disks, attach } = await start(t, []);
  await createOn('b', 'db', DATA);
  await attach(disks.b, 'b');
  await update('db', '--force');
  t.match(await places('db'), ['volume data is missing on node b']);
  disks.b.volumes.set('data', lab.time.epochMs());
  await lab.time.advance(7_000);
  t.match(await places('db'), ['volume data was deleted and created again']);
  await weft('volume release data');
  t.same(await places('db'), ['b']);
});

test('a release keeps a stopped service with its restored volume, unless the node is paused', async (t) => {
  const { weft, createOn, places, list, disks, on } = await start(t);
  await createOn('b', 'db', DATA);
  disks.b.volumes.set('data', 1);
  await weft('service scale -d db=0');
  await weft('volume release data');
  await weft('service scale -d db=1');
  t.same(await places('db'), ['b']);
  disks.b.volumes.set('data', 2);
  await weft('service scale -d db=0');
  await on('c', async () => {
    await weft('volume release data');
    await weft('service scale -d db=1');
  });
  t.same(await list(), ['data c wait db.1']);
});

test('a release warns of the copies that its task can get instead', async (t) => {
  const { lab, weft, create, disks } = await start(t);
  const warning = (hosts: string, what: string) =>
    `Warning: a task that starts on ${hosts} gets the copy of volume data there, which ${what}\n`;
  await create('db', `--replicas 3 ${DATA}`);
  await weft('service scale -d db=0');
  t.equal(await weft('volume release --node a data'), warning('b or c', 'belongs to another slot'));
  t.equal(
    await weft('volume release --node b data'),
    warning('c', 'belongs to another slot') + warning('a', 'may be outdated'),
  );
  for (const disk of [disks.a, disks.b]) disk.volumes.clear();
  await lab.time.advance(7_000);
  t.equal(await weft('volume release data'), '');
});

test('slots that are bound at once have different times', async (t) => {
  const { state, weft, create } = await start(t);
  await create('db', DATA);
  for (const count of [0, 2]) await weft(`service scale -d db=${count}`);
  const claims = state.find('volumes', 'data')?.copies.flatMap((copy) => copy.claims);
  t.equal(new Set(claims?.map(({ boundAtMs }) => boundAtMs)).size, 2);
});

test('a service starts afresh only if its volume was deleted after its last service', async (t) => {
  const { lab, weft, create, update, places, disks } = await start(t);
  const deploy = (name = 'db') => create(name, `--constraint node.hostname==b ${DATA}`);
  const missing = ['volume data is missing'];
  await deploy();
  for (const delayMs of [0, 7_000]) {
    await weft('service rm db');
    disks.b.volumes.clear();
    await lab.time.advance(delayMs);
    await deploy();
    t.same(await places('db'), ['b']);
  }
  await deploy('partner');
  await weft('service rm partner');
  disks.b.volumes.clear();
  await update('db', '--force');
  t.match(await places('db'), missing, 'a service that still exists');
  await weft('service rm db');
  await deploy();
  t.match(await places('db'), missing, 'a loss before the removal');
});

test('a service that an older leader has removed starts afresh', async (t) => {
  const { create, tasks, write, agent, lab } = await start(t);
  const place = { nodeId: agent('b').id, hostname: 'b', address: '192.0.2.98' };
  const copies = [{ ...place, claims: [{ service: 'db', slot: 1 }] }];
  await write((draft) => draft.save('volumes', { id: 'data', updatedAtMs: 1, copies }));
  await lab.time.advance(7_000);
  await create('db', DATA);
  t.match(await tasks('db'), [{ Status: { State: 'running' } }]);
});

test('a restore that forgets a service does not count as its removal', async (t) => {
  const { weft, create, places, backUp, connect, on, disks } = await start(t);
  await on('b', () => create('db', DATA));
  await weft('service rm db');
  const revert = backUp();
  await create('db', DATA);
  await weft('service rm db');
  await revert('restore');
  disks.b.volumes.clear();
  for (const host of 'abc') await connect(host);
  await create('db', DATA);
  t.match(await places('db'), ['volume data is missing on node b']);
});

test('a cache, and a cluster whose tasks move, do not wait for a lost volume', async (t) => {
  const { weft, create, update, tasks, disks } = await start(t);
  await create('db', `--constraint node.hostname==b ${DATA}`);
  await create('cache', `--constraint node.hostname==b ${LOG}`);
  disks.b.volumes.clear();
  await update('cache', '--force --label-add weft.volumes=any');
  t.match(await tasks('cache'), [{ Status: { State: 'running' } }]);
  await weft('update --local-volumes move');
  await update('db', '--force');
  t.match(await tasks('db'), [{ Status: { State: 'running' } }]);
});

test('a cluster that accepts deleted volumes needs no release, and still waits for nodes', async (t) => {
  const { weft, createOn, places, list, disks } = await start(t);
  await createOn('b', 'db', DATA);
  await weft('update --deleted-volumes accept');
  for (const reset of [() => disks.b.volumes.clear(), () => disks.b.volumes.set('data', 1)]) {
    disks.b.starts.length = 0;
    await weft('service scale -d db=0');
    reset();
    await weft('service scale -d db=1');
    t.same([disks.b.starts, await list()], [['data'], ['data b wait db.1']]);
  }
  await weft('node update --availability drain b');
  t.match(await places('db'), ['volume data is on node b, which is drained']);
});

for (const kind of ['restore', 'snapshot'] as const) {
  test(`a service that is younger than a ${kind} finds the data of each slot`, async (t) => {
    const { weft, create, places, backUp, connect, on, disks } = await start(t);
    const revert = backUp();
    await on('b', () => create('db', `--replicas 2 ${DATA}`));
    await weft('service rm db');
    await revert(kind);
    for (const host of ['a', 'c']) await connect(host);
    await create('db', `--replicas 2 ${DATA}`);
    t.match(await places('db'), ['waiting for node b, which may have the latest data of volume']);
    await connect('b');
    t.same([await places('db'), disks.a.starts, disks.c.starts], [['b', 'b'], [], []]);
  });

  for (const order of ['abc', 'cba']) {
    test(`a task follows two moves since a ${kind}, if nodes return as ${order}`, async (t) => {
      const { lab, weft, create, places, list, backUp, connect, on, disks } = await start(t);
      await on('a', () => create('db', `--restart-condition none ${DATA}`));
      const revert = backUp();
      for (const host of ['c', 'b']) {
        await weft('service scale -d db=0');
        await weft('volume release data');
        await on(host, () => weft('service scale -d db=1'));
      }
      t.same(await list(), ['data b wait db.1'], 'no report undoes a release');
      await revert(kind);
      for (const host of order) await connect(host);
      t.same([await places('db'), disks.a.starts, disks.c.starts], [['b'], ['data'], ['data']]);
      const { state } = lab.manager;
      t.match(nodeWarnings(state).join(), /data on a is outdated.*data on c is outdated/);
      t.same(volumeProblems(state), []);
      for (const disk of [disks.a, disks.c]) disk.volumes.clear();
      await lab.time.advance(7_000);
      t.same(await list(), ['data b wait db.1'], 'deleted copies are forgotten');
    });
  }
}

for (const address of [98, 7]) {
  test(`a disk that has a new node at .${address} after a restore is not outdated`, async (t) => {
    const cluster = await start(t);
    const { lab, weft, create, update, tasks, list, connect, agent, disks } = cluster;
    await cluster.on('b', () => create('db', DATA));
    for (const time of [1, 2]) {
      const { id } = agent('b');
      const revert = cluster.backUp();
      await update('db', '--force');
      await revert('restore');
      for (const host of 'ac') await connect(host);
      const { state } = lab.manager;
      const warnings: string[] = [];
      state.subscribe(() => warnings.push(...nodeWarnings(state)), new AbortController().signal);
      await cluster.join('b', { address }, disks.b);
      // At another address, the host may be a clone, whose original still runs the task.
      if (address === 7 && time === 1) {
        t.match(await tasks('db'), [{ NodeID: id }]);
        await weft(`node rm --force ${id}`);
      }
      t.match(await tasks('db'), [{ NodeID: agent('b').id, Status: { State: 'running' } }]);
      t.notOk(
        [...state.all('tasks')].some((one) => one.nodeId === id && one.status.state === 'running'),
      );
      t.same(await list(), ['data b wait db.1']);
      t.notMatch(warnings.join(), /outdated|has moved/);
    }
    await weft('service scale -d db=0');
    t.equal(await weft('volume release data'), '');
  });
}

test('a new engine at the address of an awaited node does not end the wait', async (t) => {
  const { lab, create, tasks, backUp, on, agent, join } = await start(t);
  await on('b', () => create('db', DATA));
  const { id } = agent('b');
  await backUp()('restore');
  await join('b', { engineId: 'new' });
  t.match(await tasks('db'), [{ NodeID: id }]);
  t.match(
    nodeWarnings(lab.manager.state).join('\n'),
    /Node b has not returned.*Another node has its address/,
  );
});

test('a released copy stays released when its host joins again', async (t) => {
  const { lab, weft, create, list, on, agent, join, attach, disks } = await start(t);
  await on('a', () => create('db', DATA));
  await weft('service scale -d db=0');
  await weft('volume release data');
  await on('b', () => weft('service scale -d db=1'));
  for (const isRemoved of [true, false]) {
    agent('a').kill();
    await lab.time.advance(60_000);
    if (isRemoved) await weft('node rm a');
    await join('a');
    await attach(disks.a, 'a');
    t.same(await list(), ['data b wait db.1']);
  }
});

for (const kind of ['snapshot', 'restore'] as const) {
  test(`a node that a ${kind} did not await shows that a task lacks its latest data`, async (t) => {
    const cluster = await start(t);
    const { lab, weft, create, update, places, backUp, connect, on, disks } = cluster;
    await on('a', () => create('db', DATA));
    const revert = backUp();
    await weft('service scale -d db=0');
    await weft('volume release data');
    await on('b', () => weft('service scale -d db=1'));
    await revert(kind);
    if (kind === 'restore')
      await cluster.write((draft) => draft.drop('nodes', cluster.agent('b').id));
    const log = t.capture(SILENT_LOG, 'warn');
    for (const host of 'ac') await connect(host);
    await lab.time.advance(60_000);
    t.same(await places('db'), ['a']);
    const named = log.args().flatMap(([fields]) => ('nodes' in fields ? fields.nodes : []));
    t.same(named, kind === 'snapshot' ? ['b'] : [], 'the log names a known node');
    await (kind === 'restore' ? cluster.join('b') : connect('b'));
    await cluster.attach(disks.b, 'b');
    await update('db', '--force');
    t.match(volumeProblems(lab.manager.state), [
      /without the data of volume data, which stays on b/,
    ]);
    await update('db', '--constraint-add node.hostname==b');
    await weft('volume release --node a data');
    t.same([await places('db'), volumeProblems(lab.manager.state)], [['b'], []]);
  });
}

test('a restored slot follows a volume that has moved under another service', async (t) => {
  const { weft, create, places, backUp, connect, on } = await start(t);
  await on('a', () => create('db', DATA));
  await weft('service rm db');
  const revert = backUp();
  await weft('volume release data');
  await on('b', () => create('pg', DATA));
  await weft('service rm pg');
  await revert('restore');
  for (const host of 'abc') await connect(host);
  await create('db', DATA);
  t.same(await places('db'), ['b']);
});

test('after a restore, a task waits for a lost node until that is removed', async (t) => {
  const { lab, weft, create, places, backUp, connect, agent } = await start(t);
  await backUp()('restore');
  for (const host of 'ac') await connect(host);
  await create('db', DATA);
  await create('cache', `--label weft.volumes=any ${LOG}`);
  t.match(await places('cache'), [/^[ac]$/]);
  await lab.time.advance(1_000_000);
  t.equal(lab.manager.state.find('nodes', agent('b').id)?.state, 'down');
  const command = `node rm --force ${agent('b').id}`;
  t.match(await places('db'), [`if its host is lost: weft ${command}`]);
  t.match(volumeProblems(lab.manager.state), [command]);
  await weft(command);
  t.match(await places('db'), [/^[ac]$/]);
  t.equal(lab.manager.state.find('disks', agent('b').id), undefined);
});

test('an older backup makes tasks wait, unlike a restore by an older version', async (t) => {
  const { lab, create, places, backUp, connect, agent, write } = await start(t, ['a', 'c']);
  agent('b').kill();
  await backUp()('restore');
  for (const host of 'ac') await connect(host);
  await create('db', DATA);
  t.match(await places('db'), ['waiting for node b']);
  await write((draft) => draft.drop('disks', agent('b').id));
  await lab.time.advance(7_000);
  t.match(await places('db'), [/^[ac]$/]);
});

test('a renamed host keeps the volume that has its first name', async (t) => {
  const { create, update, list, attach, on, disks } = await start(t);
  await on('b', () => create('db', '--mount source=d-{{.Node.Hostname}},target=/{{.Task.Slot}}'));
  for (const name of ['x', 'y']) {
    await attach(disks.b, 'b', name);
    await update('db', '--force');
    t.same(await list(), [`d-b ${name} wait db.1`]);
  }
  t.same(disks.b.starts, ['d-b', 'd-b', 'd-b']);
});

test('a clone of a disk takes no slot, and a rejoined host must still have the data', async (t) => {
  const { lab, create, places, list, attach, on, join, agent, disks } = await start(t);
  await on('b', () => create('db', DATA));
  await create('each', `--mode global --constraint node.hostname==b ${DATA}`);
  await attach(disks.b, 'c');
  t.equal((await list())[0], 'data b wait db.1, each');
  for (const host of 'bc') agent(host).kill();
  await join('b', {}, new FakeDisk());
  await lab.time.advance(60_000);
  t.match(await places('db'), ['volume data is missing on node b']);
});

test('a VOLUME without a mount is listed, and each deployment of its image warns', async (t) => {
  const { lab, create, update, tasks, list, disks } = await start(t);
  await create('db', '--constraint node.hostname==b');
  const [{ ID: taskId, Spec }] = await tasks('db');
  const volume = { image: Spec.ContainerSpec.Image, service: 'db', slot: 1, createdAtMs: 1 };
  disks.b.images.push(
    { ...volume, name: 'new', path: '/data', taskId },
    { ...volume, name: 'old', path: '/log', taskId: 'gone', expiresAtMs: 1_000 },
  );
  await lab.time.advance(7_000);
  t.same(await list(), [
    'new b none db.1, VOLUME /data',
    'old b none db.1 (stopped), VOLUME /log (kept until 1970-01-01T00:00:01.000Z)',
  ]);
  t.match(await create('pg', '--replicas 0'), /service pg has VOLUME \/data.*\n.*VOLUME \/log/);
  t.equal(await update('pg', '--mount-add src=d,dst=/data/ --mount-add dst=/log'), '');
  t.equal(await create('cache', '--label weft.volumes=any'), '');
});
