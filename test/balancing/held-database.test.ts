// Tests holding with PostgreSQL, and the search for a connection's backend, on both
// packet paths.

import { chmodSync, chownSync, existsSync, mkdirSync, readdirSync, rmSync } from 'node:fs';
import { test } from 'tap';
import { CONNECTION_CAPACITY } from '../../src/routing-mesh/connections/connection-table.ts';
import { HoldingLab } from '../support/lab/holding.ts';
import { canMakeLab, Lab } from '../support/lab/lab.ts';
import { ECHO_PORT, runningTasks, SERVER_COMMAND, TestClient } from '../support/lab/services.ts';

const POSTGRES = '/usr/lib/postgresql';
const NOBODY = 65_534;
/** Error code of PostgreSQL while the server starts or stops. */
const CANNOT_CONNECT_NOW = '57P03';
const CONNECTIONS = 30;

/** Creates a database, and returns the script of a task that serves it. */
async function postgresScript({ cluster: { lab, manager } }: HoldingLab): Promise<string> {
  if (!existsSync(POSTGRES)) throw new Error('Cannot find PostgreSQL: install postgresql');
  const bin = `${POSTGRES}/${readdirSync(POSTGRES).at(-1)}/bin`;
  const data = `${lab.folder}/postgres`;
  const user = `setpriv --reuid ${NOBODY} --regid ${NOBODY} --clear-groups`;
  chmodSync(lab.folder, 0o755);
  mkdirSync(data);
  chownSync(data, NOBODY, NOBODY);
  const trust = `echo 'host all all all trust' >> ${data}/pg_hba.conf`;
  const init = `cd /; ${user} ${bin}/initdb -N -U postgres -A trust ${data} && ${trust}`;
  await lab.exec(manager.host, ['sh', '-c', init], 120_000);
  return `exec ${user} ${bin}/postgres -D ${data} -h '*' -k '' -F`;
}

for (const fastPath of ['auto', 'off']) {
  const options = { skip: !canMakeLab() && 'needs root', timeout: 600_000 };
  test(`holding with --fast-path ${fastPath}`, options, async (t) => {
    const lab = new Lab();
    t.teardown(() => lab.close());
    const flags = { 'fast-path': fastPath, 'packet-threads': '2' };
    const holding = await HoldingLab.start(lab, flags);
    const { cluster, task } = holding;
    const { manager } = cluster;

    await t.test('an update of PostgreSQL refuses no connection', async (t) => {
      const placed = '--constraint node.hostname==host2 --hold 30s --publish 5432:5432';
      await holding.create('db', placed, await postgresScript(holding));
      const loops = await holding.during('postgres', await holding.targets('db', 5432, 5432), () =>
        manager.weft('service', 'update', '--force', 'db'),
      );
      for (const [client, loop] of Object.entries(loops)) {
        t.comment(`${client}: ${JSON.stringify(loop)}`);
        const { answered: _, [CANNOT_CONNECT_NOW]: _starting, ...others } = loop.results;
        t.same(others, {}, client);
      }
    });

    await t.test('a trace tells a retried SYN from a held one', async (t) => {
      await holding.create('deaf', '--replicas 2 --outlier-detection off', 'exec sleep 3600');
      const trace = ['trace', '--timeout', '5s', 'client', 'deaf:80'];
      t.ok(await manager.shows(/last of 2 tried tasks answered with RST/, ...trace));
      await manager.weft('service', 'update', '--hold', '1m', 'deaf');
      t.ok(await manager.shows(/holds the SYN/, ...trace));
    });

    await t.test('a connection without a flow finds its backend', async (t) => {
      const policy = '--replicas 4 --balance least-connections';
      await holding.create('echo', policy, `exec ${SERVER_COMMAND.join(' ')}`);
      await runningTasks(cluster, 'echo', 4);
      const [[target = '']] = await holding.targets('echo', ECHO_PORT, 0);
      const client = await TestClient.start(lab, task);
      const ids = Array.from({ length: CONNECTIONS }, (_, index) => String(index));
      const answers = async (): Promise<(string | null)[]> => {
        const all = [];
        for (const id of ids) all.push(await client.say(id, 'hello'));
        return all;
      };
      for (const id of ids) await client.open(id, target.replace(/:.*/, ''), ECHO_PORT);
      const before = await answers();
      t.notOk(before.includes(null));
      await manager.kill();
      rmSync(`${manager.runDirectory}/flows.${CONNECTION_CAPACITY}`);
      await manager.start(flags);
      t.same(await answers(), before, 'each connection reaches its task again');
      t.ok(await holding.metric(manager, 'weft_connection_probes_total'), 'Maglev guessed wrong');
    });
  });
}
