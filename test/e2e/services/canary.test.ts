// Tests canary updates of a service with one replica, and measures the share.

import { test } from 'tap';
import { DEBIAN_DOCKER, docker } from '../../support/docker/docker-command.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { inForce } from '../../support/lab/in-force.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { runningTasks, TestClient, tasksOf } from '../../support/lab/services.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';
import { createVersionedService } from '../../support/traffic/load.ts';

const REQUESTS = 500;

test('a canary gets its share of the connections until it continues or rolls back', {
  skip: !canMakeLab() && 'needs root',
  timeout: 240_000,
}, async (t) => {
  const cluster = await borrowCluster(t);
  const { lab, manager, outside } = cluster;
  // One node runs the tasks and takes the requests, so no share depends on the delay of gossip.
  const service = { port: 8080, replicas: 1, constraint: 'node.role==manager' };
  const urls = await createVersionedService({ ...cluster, agents: [manager] }, outside, service);
  // A node avoids a task that stalls, which would change the share.
  await manager.weft('service', 'update', '--detach', '--outlier-detection', 'off', 'web');
  const client = await TestClient.start(lab, outside);
  const taskIds = async (): Promise<string[]> =>
    (await tasksOf(cluster, 'web')).map(({ id }) => id);
  /** Sends requests, and returns the share that `version` has answered. */
  const shareOf = async (version: string, count = REQUESTS): Promise<number> => {
    const replies = await client.get(urls, count);
    t.same(
      replies.filter(({ ok }) => !ok),
      [],
      'no request fails',
    );
    return (
      replies.filter((reply) => 'version' in reply && reply.version === version).length / count
    );
  };
  const reaches = (version: string): Promise<unknown> =>
    eventually(`${version} answers`, async () =>
      (await client.get(urls, 20)).find((reply) => 'version' in reply && reply.version === version),
    );
  const old = await taskIds();

  const flags = ['--canary', '20%', '--env-add', 'VERSION=v2'];
  t.match((await manager.weft('service', 'update', ...flags, 'web')).stdout, /Canary is running/);
  await reaches('v2');
  const share = await shareOf('v2');
  t.comment(`the canary answered ${share * 100}% of ${REQUESTS} requests`);
  // The tolerance is more than five standard deviations.
  t.ok(Math.abs(share - 0.2) < 0.1, 'the canary gets its share, and not half');

  await docker(manager.socket, ['service', 'rollback', '--detach', 'web'], { cli: DEBIAN_DOCKER });
  await inForce(manager);
  t.equal(await shareOf('v1', 100), 1);
  t.same(await taskIds(), old, 'the old task still runs');

  const labeled = ['--label-add', 'weft.canary=20%', '--env-add', 'VERSION=v3', '--quiet'];
  await t.rejects(
    docker(manager.socket, ['service', 'update', ...labeled, 'web'], { cli: DEBIAN_DOCKER }),
    /update paused: canary with 20% of the connections: 1 of 1 task running/,
  );
  const canary = (await taskIds()).filter((id) => !old.includes(id));
  await reaches('v3');
  await manager.weft('service', 'update', '--continue', '--detach', 'web');
  await inForce(manager);
  t.equal(await shareOf('v3', 100), 1);
  t.same(
    (await runningTasks(cluster, 'web', 1)).map(({ id }) => id),
    canary,
    'the canary stays',
  );
});
