// Managers that are lost, locked or starting: the lists say so, and a new host takes the place of a lost one.

import { test } from 'tap';
import { StateKeyFile } from '../../src/io/store/state-key.ts';
import { eventually, LabAgent } from '../support/cluster.ts';
import { killMember } from '../support/faults.ts';
import { canMakeLab, Lab } from '../support/lab.ts';
import { join, leaderOf, logOnFailure, startManagers } from '../support/manager-hosts.ts';

async function losePower(agent: LabAgent): Promise<void> {
  await agent.kill();
  killMember(agent);
}

/** Matches the row of a manager that counts, in `weft store status`. */
function counts({ host }: LabAgent): RegExp {
  return new RegExp(`${host.name} +\\S+ +(Leader|Reachable)`);
}

test('hosts of managers are replaced', {
  skip: !canMakeLab() && 'needs root',
  timeout: 800_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const { managers } = await startManagers(lab, { managers: 3, workers: 0 });
  const [first, second, third] = managers as [LabAgent, LabAgent, LabAgent];
  const fourth = new LabAgent(lab, lab.addHost('host4'));
  await fourth.start();
  logOnFailure(t, [...managers, fourth]);

  await t.test(
    'without a quorum no leader is shown, and the messages say what to do',
    async (t) => {
      const leader = await leaderOf(managers);
      const [survivor, other] = managers.filter((agent) => agent !== leader) as [
        LabAgent,
        LabAgent,
      ];
      await Promise.all([leader, other].map(losePower));
      const advice = /start or unlock the others.*weft init --force-new-cluster/;
      t.match(await survivor.refused('network', 'create', 'app'), advice);
      for (const command of [['node', 'ls'], ['store', 'status'], ['status']]) {
        t.notMatch(await survivor.shows(advice, ...command), /Leader|Reachable|Ready|following/);
      }
      await Promise.all([leader.start(), other.start()]);
      for (const agent of managers) await survivor.shows(counts(agent), 'store', 'status');
    },
  );

  await t.test(
    'a new manager joins while the lost one is listed, and the lost one may return',
    async (t) => {
      await losePower(third);
      await join(await leaderOf([first, second]), fourth, 'manager');
      t.match(await fourth.shows(counts(fourth), 'store', 'status'), /host3 +\S+ +Unreachable/);
      await third.start();
      await third.shows(counts(third), 'store', 'status');
      await fourth.weft('leave', '--force');
      await first.shows(/^host4$/m, 'node', 'rm', 'host4');
    },
  );

  await t.test(
    'a locked manager is shown as such, and named by a join that it obstructs',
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
      await fourth.kill(); // the next agent goes on with the promotion
      await fourth.start();
      await third.api.json('POST', '/swarm/unlock', { body: { UnlockKey } });
      for (const agent of [third, fourth]) await first.shows(counts(agent), 'store', 'status');
    },
  );
});
