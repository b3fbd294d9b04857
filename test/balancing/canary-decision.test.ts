// Tests that timed canaries decide by the connections that the nodes of a real cluster report.
import { test } from 'tap';
import { eventually, startCluster } from '../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../support/lab/lab.ts';
import { tasksOf } from '../support/lab/services.ts';
import { createVersionedService, Load } from '../support/traffic/load.ts';

test('a timed canary continues if it answers, and rolls back early if it refuses', {
  skip: !canMakeLab() && 'needs root',
  timeout: 400_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const client = lab.addHost('client');
  const cluster = await startCluster(lab, 2);
  const { manager } = cluster;
  const urls = await createVersionedService(cluster, client, { port: 8080, replicas: 2 });
  const update = (version: string, time: string): Promise<unknown> => {
    const flags = ['--canary', '20%', '--canary-time', time, '--env-add', `VERSION=${version}`];
    return manager.weft('service', 'update', ...flags, 'web');
  };
  const verdict = async (): Promise<string> => {
    const format = ['--format', '{{.UpdateStatus.Message}}'];
    const read = async (): Promise<string | undefined> =>
      /.* completed: .*/.exec(
        (await manager.weft('service', 'inspect', ...format, 'web')).stdout,
      )?.[0];
    const message = await eventually('the leader decides', read, 120_000);
    t.comment(message);
    return message;
  };
  const load = await Load.start(lab, client, urls, { rate: 50 });

  await update('v2', '15s');
  t.match(
    await verdict(),
    /canary passed: 0 tasks failed, 0 of \d{2,} .* \(old tasks: 0 of \d{3,}\)/,
  );
  t.equal((await load.stop()).failed, 0);

  const old = (await tasksOf(cluster, 'web')).map(({ id }) => id);
  await update('v3', '1h');
  const canary = (await tasksOf(cluster, 'web')).find(({ id }) => !old.includes(id));
  const rules = `table inet fault { chain input { type filter hook input priority 0; tcp dport 80 reject with tcp reset; }; }`;
  await lab.exec(canary!.netns, ['nft', rules]);
  const again = await Load.start(lab, client, urls, { rate: 50 });
  t.match(await verdict(), /^rollback completed: canary failed: 0 tasks failed, [1-9]\d* of/);
  const { failed, requests } = await again.stop();
  t.comment(`${failed} of ${requests} requests failed`);
  t.same(
    (await tasksOf(cluster, 'web')).map(({ id }) => id),
    old,
  );
});
