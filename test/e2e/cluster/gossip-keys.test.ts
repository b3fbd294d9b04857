// Tests the files of gossip keys on real hosts, and a serf agent with such a key. The simulated
// cluster tests their distribution and rotation.
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync, statSync } from 'node:fs';
import { test } from 'tap';
import { eventually, type LabAgent, startCluster } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';

const NO_SERF = spawnSync('serf', ['version']).error !== undefined && 'needs serf';

const keyPath = ({ stateDirectory }: LabAgent) => `${stateDirectory}/gossip-keys.json`;

test('a host keeps its gossip keys private, and only while it is a member', {
  skip: !canMakeLab() && 'needs root',
  timeout: 240_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const outside = lab.addHost('client');
  const { manager, agents } = await startCluster(lab, 2, ['--gossip-encryption', 'off']);
  const worker = agents[1]!;
  t.same(agents.map(keyPath).filter(existsSync), [], 'plaintext gossip has no key file');
  await manager.weft('gossip', 'key', 'rotate');
  const [{ ID: id, Key: key = '' } = {}] = await manager.list(
    'gossip',
    'key',
    'list',
    '--show-keys',
  );

  await t.test('a node deletes its gossip keys when it leaves the cluster', async (t) => {
    t.ok(existsSync(keyPath(worker)));
    await worker.weft('leave');
    t.notOk(existsSync(keyPath(worker)));
    t.ok(existsSync(keyPath(manager)));
  });

  await t.test('a joining node gets the key, which appears only in the key file', async (t) => {
    const { stdout: token } = await manager.weft('join-token', '-q', 'worker');
    await worker.weft('join', '--token', token.trim(), `${manager.host.address}:2377`);
    for (const agent of agents) {
      const saved = JSON.parse(readFileSync(keyPath(agent), 'utf8'));
      t.same(saved, { version: 1, mode: 'strict', keys: [{ id, key }] });
      t.equal(statSync(keyPath(agent)).mode & 0o777, 0o600);
      const metrics = await lab.exec(agent.host, ['curl', '-fsS', 'http://127.0.0.1:9477/metrics']);
      t.match(metrics.stdout, /^weft_gossip_keys 1$/m);
      const texts = {
        log: agent.log,
        status: (await agent.weft('status', '--format', 'json')).stdout,
        'node.json': readFileSync(`${agent.stateDirectory}/node.json`, 'utf8'),
      };
      for (const [where, text] of Object.entries(texts)) t.notOk(text.includes(key), where);
    }
  });

  await t.test(
    'a serf agent can join with the key from --show-keys',
    { skip: NO_SERF },
    async (t) => {
      const serf = lab.spawn(outside, [
        ...['serf', 'agent', '-node=stranger', `-bind=${outside.address}`, `-encrypt=${key}`],
        ...[`-join=${manager.host.address}`, '-rpc-addr=127.0.0.1:7373'],
      ]);
      serf.stdout?.resume();
      serf.stderr?.resume();
      for (const agent of agents) {
        const member = await eventually(`${agent.host.name} sees the serf agent`, async () => {
          const members = await agent.list('gossip', 'members');
          return members.find(({ ID, State }) => ID === 'stranger' && State === 'alive');
        });
        t.match(member, { Name: 'stranger', Address: `${outside.address}:7946` });
      }
      const { stdout } = await lab.exec(outside, ['serf', 'members', '-status=alive']);
      t.equal(stdout.trim().split('\n').length, 1 + agents.length, 'the serf agent sees all nodes');
    },
  );
});
