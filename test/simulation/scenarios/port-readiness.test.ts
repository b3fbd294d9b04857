// Tests that a published port responds as soon as a task listens on it, regardless of the service's
// other ports.
import { test } from 'tap';
import { createService, outsideClient, publishedAt } from '../scripts.ts';
import { withCluster } from '../simulate.ts';
import { VERSION_SERVER, type VersionClient } from '../version-server.ts';

/** Sends one request to each target, without retries. */
function askAll(client: VersionClient, targets: readonly string[]): Promise<string[]> {
  return Promise.all(targets.map((target) => client.ask(target).catch(String)));
}

test("a published port without a listener does not block the service's other ports", (t) =>
  withCluster(2, async (bed) => {
    const { weft } = bed.manager.agent;
    const [client, targets] = [outsideClient(bed), publishedAt(bed, 8080)];
    const flags = ['--env', 'VERSION=v1', '--publish', '8080:80', '--publish', '8443:443'];
    const created = await createService(bed, 'quiet', ...flags, VERSION_SERVER, '80@100');
    t.same(await askAll(client, targets), ['v1', 'v1'], 'every host answers after the command');
    t.match(created.stdout, 'port 443/tcp: no task listens on it yet');
    t.match((await weft('service', 'ps', 'quiet')).stdout, 'no listener on port 443/tcp');
    const statuses = await Promise.all(bed.nodes.map(({ agent }) => agent.weft('status')));
    t.match(statuses.map(({ stdout }) => stdout).join(), 'no listener on port 443/tcp');
    await weft('service', 'update', '--force', 'quiet');
    t.same(await askAll(client, targets), ['v1', 'v1'], 'every host answers after an update');
  }));

test('a new task takes over only once it listens on all ports that the old task served', (t) =>
  withCluster(2, async (bed) => {
    const [client, targets] = [outsideClient(bed), publishedAt(bed, 8091)];
    await createService(
      bed,
      'late',
      ...['--env', 'VERSION=v1', '--publish', '8090:80', '--publish', '8091:81'],
      ...['--update-order', 'start-first', VERSION_SERVER, '80@100', '81@1100'],
    );
    t.same(await askAll(client, targets), ['v1', 'v1'], 'the late port answers after the command');
    const stop = client.startLoad(targets, { rate: 50 });
    await bed.manager.agent.weft('service', 'update', '--env-add', 'VERSION=v2', 'late');
    const { errors, versions } = await stop();
    t.same(errors, [], 'no request to the late port fails');
    t.equal(versions.at(-1), 'v2');
  }));
