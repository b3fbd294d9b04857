// Tests a manager whose files are missing or damaged. The agent must overwrite nothing, and each
// error must name the command that fixes the problem.

import {
  existsSync,
  readdirSync,
  readFileSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { type Test, test } from 'tap';
import { parseBackupName } from '../../../src/store/rotating-backups.ts';
import { eventually, type LabAgent, startCluster } from '../../support/lab/cluster.ts';
import { inForce } from '../../support/lab/in-force.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { HTTP_PORT, SERVER_COMMAND, statusOf, TestClient } from '../../support/lab/services.ts';

const PORT = 8080;

interface Setup {
  readonly agent: LabAgent;
  readonly client: TestClient;
  readonly url: string;
}

/**
 * Stops the agent, overwrites a file in its state directory and restarts the agent. Deletes the
 * file if `content` is undefined.
 */
async function damage(agent: LabAgent, name: string, content: string | undefined): Promise<void> {
  await agent.stop();
  const path = `${agent.stateDirectory}/${name}`;
  if (content === undefined) rmSync(path);
  else writeFileSync(path, content);
  await agent.start();
}

/**
 * Runs the `weft init --restore …` command that an error message suggests, and checks the result.
 */
async function restoreAsAdvised(t: Test, { agent }: Setup, message: string) {
  const [, command = ''] = /"weft (init --restore [^\s"]+)"/.exec(message) ?? [];
  t.match(command, `${agent.stateDirectory}/manager/backups/`, 'the newest backup is named');
  const readKey = () => readFileSync(`${agent.stateDirectory}/encryption.key`, 'utf8');
  const oldKey = readKey();
  await agent.weft(...command.split(' '));
  t.not(readKey(), oldKey, 'the new node has a key of its own');
  const during = new Set<string>();
  let isWaiting = true;
  const watch = async () => {
    // Wrong advice would appear while the agent configures the host, so early probes are dense.
    for (let pauseMs = 0; isWaiting; await delay(pauseMs++)) {
      for (const text of (await statusOf(agent)).problems ?? []) during.add(text);
    }
  };
  const confirmed = inForce(agent).finally(() => {
    isWaiting = false;
  });
  await Promise.all([confirmed, watch()]);
  t.notMatch([...during].join(), 'forwarding is off', 'no advice on what the agent is about to do');
  const names = (await agent.list('service', 'ls')).map(({ Name }) => Name);
  t.same(names.sort(), ['late', 'web'], 'all services are back');
  t.same((await statusOf(agent)).problems, []);
}

async function setUp(lab: Lab): Promise<Setup> {
  const outside = lab.addHost('client');
  const cluster = await startCluster(lab, 1);
  const agent = cluster.manager;
  await agent.weft(
    ...['service', 'create', '--name', 'web', '--runtime', 'process'],
    ...['--publish', `${PORT}:${HTTP_PORT}`, ...SERVER_COMMAND],
  );
  const client = await TestClient.start(lab, outside);
  const url = `http://${agent.host.address}:${PORT}`;
  await client.firstAnswer(url);
  return { agent, client, url };
}

test('a manager recovers from missing or damaged state files', {
  skip: !canMakeLab() && 'needs root',
  timeout: 300_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const setup = await setUp(lab);
  const { agent, client, url } = setup;
  const tasks = `${lab.prefix}${agent.host.name}-`;
  const backups = `${agent.stateDirectory}/manager/backups`;

  t.test('a new cluster is backed up soon after a change', async () => {
    await agent.weft(
      ...['service', 'create', '--name', 'late', '--runtime', 'process', '--replicas', '0'],
      'true',
    );
    const { Version } = (await agent.api.json('GET', '/services/late')) as {
      readonly Version: { readonly Index: number };
    };
    await eventually('there is a backup with the service', async () => {
      const names = existsSync(backups) ? readdirSync(backups) : [];
      const revisions = names.map((name) => parseBackupName(name)?.revision ?? 0);
      return Math.max(...revisions) >= Version.Index || undefined;
    });
  });

  t.test(
    'a manager with a damaged cluster store still forwards traffic and can be restored',
    async (t) => {
      await agent.stop();
      truncateSync(`${agent.stateDirectory}/manager/state.db`);
      rmSync(`${agent.stateDirectory}/manager/state.db-wal`, { force: true });
      await agent.start();
      await client.firstAnswer(url);
      const refusal = await agent.refused('service', 'ls');
      t.match(
        refusal,
        `${agent.stateDirectory}/manager/state.db: it is damaged (the file is empty)`,
      );
      t.match((await agent.weft('status')).stdout, 'it is damaged (the file is empty)');
      await restoreAsAdvised(t, setup, refusal);
    },
  );

  t.test('a manager without a valid node.json does not overwrite its cluster state', async (t) => {
    for (const [content, reason] of [
      ['', 'it is empty'],
      [undefined, 'the file is missing'],
    ] as const) {
      await damage(agent, 'node.json', content);
      const [problem = ''] = (await statusOf(agent)).problems ?? [];
      t.match(problem, `Cannot use ${agent.stateDirectory}/node.json: ${reason}. `);
      for (const command of [['init'], ['join', '--token', 'SWMTKN-1-x', '192.0.2.1:2377']]) {
        const refusal = await agent.refused(...command);
        if (command[0] === 'init') t.match(refusal, problem, 'weft init reports the same problem');
      }
      t.ok(existsSync(`${agent.stateDirectory}/manager/state.db`), 'the state still exists');
      t.ok(existsSync(`${agent.stateDirectory}/certificate.json`), 'the certificate still exists');
      if (content === undefined) await restoreAsAdvised(t, setup, problem);
    }
    const kept = readdirSync(`${agent.stateDirectory}/manager`).find((name) =>
      name.startsWith('replaced-'),
    );
    t.ok(existsSync(`${agent.stateDirectory}/manager/${kept}/state.db`), 'the old state is kept');
  });

  t.test(
    'a state file from a newer weft version is named in the error and left unchanged',
    async (t) => {
      const path = `${agent.stateDirectory}/node.json`;
      const sound = readFileSync(path, 'utf8');
      const newer = sound.replace('"version": 1', '"version": 9');
      await damage(agent, 'node.json', newer);
      const message = `${path}: it was written by a newer weft (format 9; this one reads up to 1)`;
      const [backup] = readdirSync(backups);
      for (const command of [
        ['init'],
        ['init', '--restore', `${backups}/${backup}`],
        ['leave', '-f'],
      ]) {
        t.match(await agent.refused(...command), message, command.join(' '));
      }
      t.equal(readFileSync(path, 'utf8'), newer);
      await damage(agent, 'node.json', sound);
      t.equal((await agent.list('service', 'ls')).length, 2, 'the cluster still has its services');
    },
  );

  t.test('weft leave --force discards the old state and allows a new cluster', async (t) => {
    await client.firstAnswer(url);
    await damage(agent, 'node.json', undefined);
    t.match(await agent.refused('leave'), 'To delete that state: "weft leave --force"');
    await agent.weft('leave', '--force');
    const namespaces = readdirSync('/run/netns').filter((name) => name.startsWith(tasks));
    t.same(namespaces, [], 'the tasks were removed');
    await agent.weft('init');
    t.same(await agent.list('service', 'ls'), []);
    await agent.weft('leave', '--force');
    await agent.weft('init');
  });
});
