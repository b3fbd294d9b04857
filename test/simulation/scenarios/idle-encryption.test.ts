// Tests an encrypted path that is idle while an agent at one of its ends restarts.
import { test } from 'tap';
import { createService, insideClient, runningTasks } from '../scripts.ts';
import { withCluster } from '../simulate.ts';
import { VERSION_SERVER } from '../version-server.ts';

/** Time after which a client repeats a lost SYN. */
const SYN_RETRY_MS = 1_000;

for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
  test(`the first SYN after a restart by ${signal} arrives`, (t) =>
    withCluster(2, async (bed) => {
      await bed.manager.agent.weft('network', 'create', '--opt', 'encrypted', 'secret');
      await createService(
        bed,
        'web',
        ...['--network', 'secret', '--constraint', 'node.role==worker', '--env', 'VERSION=v1'],
        ...[VERSION_SERVER, '80'],
      );
      const { node } = (await runningTasks(bed, 'web', 1))[0]!;
      const client = await insideClient(bed, 'secret');
      t.equal(await client.ask('web:80'), 'v1');
      for (const restarted of [node, bed.manager, node]) {
        await bed.world.sleep(30_000); // The last keepalives of the traffic pass.
        await restarted.stop(signal);
        await restarted.start();
        await bed.world.sleep(5_000);
        const askedMs = performance.now();
        t.equal(await client.ask('web:80'), 'v1');
        t.ok(performance.now() - askedMs < SYN_RETRY_MS, `after a restart of ${restarted.name}`);
      }
    }));
}
