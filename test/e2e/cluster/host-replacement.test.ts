// Tests how the CLI reports lost, locked and starting managers, and how a new host replaces a lost
// manager.

import { test } from 'tap';
import { StateKeyFile } from '../../../src/store/state-key.ts';
import { eventually, LabAgent } from '../../support/lab/cluster.ts';
import { killMember } from '../../support/lab/faults.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { join, leaderOf, logOnFailure, startManagers } from '../../support/lab/manager-hosts.ts';

async function losePower(agent: LabAgent): Promise<void> {
  await agent.kill();
  killMember(agent);
}

/**
 * Returns a pattern for a manager's row in `weft store status` with the status Leader or Reachable.
 */
function healthyRow({ host }: LabAgent): RegExp {
  return new RegExp(`${host.name} +\\S+ +(Leader|Reachable)`);
}

test('a new host can replace a lost manager', {
  skip: !canMakeLab() && 'needs root',
  timeout: 800_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const { managers } = await startManagers(lab, { managers: 3, workers: 0 });
  const [first, second, third] = managers as [LabAgent, LabAgent, LabAgent];
  const fourth = new LabAgent(lab, lab.addHost('host4'));
  logOnFailure(t, [...managers, fourth]);

  await t.test(
    'without a quorum, the CLI shows no leader and explains how to recover',
    async (t) => {
      const leader = await leaderOf(managers);
      const [survivor, other] = managers.filter((agent) => agent !== leader) as [
        LabAgent,
        LabAgent,
      ];
      await Promise.all([leader, other].map(losePower));
      const advice = /start or unlock the others.*weft init --force-new-cluster/;
      t.match(await survivor.refused('network', 'create', 'app'), advice);
      const commands = [['node', 'ls'], ['store', 'status'], ['status']];
      const outputs = await Promise.all(commands.map((words) => survivor.shows(advice, ...words)));
      for (const output of outputs) t.notMatch(output, /Leader|Reachable|Ready|following/);
      await Promise.all([leader.start(), other.start()]);
      for (const agent of managers) await survivor.shows(healthyRow(agent), 'store', 'status');
    },
  );

  await t.test(
    'a new manager joins while a lost manager is still listed, and the lost manager can return',
    async (t) => {
      await fourth.start();
      lab.setLink(third.host, false);
      await losePower(third);
      await join(await leaderOf([first, second]), fourth, 'manager');
      // etcd can admit the new member before the leader misses the heartbeats of the lost one.
      await fourth.shows(/host3 +\S+ +Unreachable/, 'store', 'status');
      t.match(await fourth.shows(healthyRow(fourth), 'store', 'status'), /host3 +\S+ +Unreachable/);
      lab.setLink(third.host, true);
      await third.start();
      await third.shows(healthyRow(third), 'store', 'status');
      await fourth.weft('leave', '--force');
      await first.shows(/^host4$/m, 'node', 'rm', 'host4');
    },
  );

  await t.test(
    "`node ls` shows a locked manager as Locked, and another manager's join fails with the locked manager's name",
    async (t) => {
      await first.weft('update', '--autolock', 'true');
      const UnlockKey = (await third.weft('unlock-key', '-q')).stdout.trim();
      const keyFile = `${third.stateDirectory}/manager/state.key`;
      await eventually(
        'the key is locked',
        async () => (await new StateKeyFile(keyFile).read())?.kind === 'locked' || undefined,
      );
      await losePower(third);
      const [, { stdout }] = await Promise.all([third.start(), third.weft('status')]);
      t.match(stdout, /This manager: +locked/, 'a command waits for the agent that is starting');
      await first.shows(/host3 +Ready +Active +Locked/, 'node', 'ls');
      t.match(await third.refused('store', 'backup', `${lab.folder}/backup`), /weft unlock/);
      t.match(await third.refused('init', '--force-new-cluster'), /weft unlock/);

      const obstacle = /manager host3 is locked: run "weft unlock" on it/;
      await t.rejects(join(first, fourth, 'manager'), { message: obstacle });
      t.match((await fourth.weft('status')).stdout, obstacle);
      await first.shows(/host4 +Ready +Active +Starting/, 'node', 'ls');
      await fourth.kill(); // The restarted agent resumes the promotion.
      await fourth.start();
      await third.api.json('POST', '/swarm/unlock', { body: { UnlockKey } });
      for (const agent of [third, fourth]) await first.shows(healthyRow(agent), 'store', 'status');
    },
  );
});
