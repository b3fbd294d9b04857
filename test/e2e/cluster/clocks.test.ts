// Tests hosts with wrong clocks. Such a host joins if that is safe, and error messages name the
// clock as the cause.
import { test } from 'tap';
import { LabAgent, startCluster } from '../../support/lab/cluster.ts';
import { giveOwnClock, setClock } from '../../support/lab/faults.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { join, logOnFailure } from '../../support/lab/manager-hosts.ts';

const HOUR_S = 3_600;

test('a host cannot join if its wrong clock makes certificates invalid, and the error points to the clock', {
  skip: !canMakeLab() && 'needs root',
  timeout: 400_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const { manager } = await startCluster(lab, 1);
  const slow = new LabAgent(lab, lab.addHost('slow'));
  logOnFailure(t, [manager, slow]);
  const behind =
    /the clock of this host says .* is valid from .* behind the manager's: set the clock/;
  giveOwnClock(slow, -100 * HOUR_S);
  await slow.start();
  await t.rejects(join(manager, slow, 'worker'), { message: behind });
  setClock(slow, 100 * 24 * HOUR_S);
  await t.rejects(join(manager, slow, 'worker'), {
    message: /has expired at .* If this clock is ahead/,
  });

  setClock(slow, -24.5 * HOUR_S);
  await join(manager, slow, 'worker');
  t.match(await manager.shows(/The clock of slow is 1d00h behind/, 'node', 'ls'), /slow +Ready/);
  t.match((await slow.weft('status')).stdout, /The clock of this host is 1d00h behind/);
  await manager.weft(
    ...['service', 'create', '--name', 'web', '--runtime', 'process'],
    ...['--constraint', 'node.hostname==slow', 'sleep', 'infinity'],
  );
  t.match((await manager.weft('service', 'ps', 'web')).stdout, /Running .*(second|minute)s? ago/);

  await slow.stop();
  setClock(slow, -100 * HOUR_S);
  await slow.start();
  t.match(await slow.shows(behind, 'status'), /Session: +disconnected/);
  setClock(slow, 0);
  t.notMatch(await slow.shows(/Session: +connected/, 'status'), /clock/);
  await manager.shows(/^(?!.*clock).*slow +Ready/s, 'node', 'ls');
});
