// Tests that a published port responds as soon as a task listens on it, regardless of the service's
// other ports.
import { test } from 'tap';
import { startCluster } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { TestClient } from '../../support/lab/services.ts';
import { Load } from '../../support/traffic/load.ts';

const SERVER = new URL('../../support/traffic/version-server.mjs', import.meta.url).pathname;
const PROCESS = ['--runtime', 'process'];

const skip = !canMakeLab() && 'needs root';
test('each published port of a service becomes ready independently', {
  skip,
  timeout: 240_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const client = await TestClient.start(lab, lab.addHost('client'));
  const caller = lab.addHost('caller');
  const { manager, agents } = await startCluster(lab, 2);
  const urls = (port: number) => agents.map(({ host }) => `http://${host.address}:${port}`);

  /** Sends one request to each host, without retries, and checks that all succeed. */
  async function answers(port: number, what: string): Promise<void> {
    const replies = await client.get(urls(port), agents.length);
    t.same(
      replies.filter(({ ok }) => !ok),
      [],
      what,
    );
  }

  await t.test(
    "a published port without a listener does not block the service's other ports",
    async (t) => {
      const publish = ['--publish', '8080:80', '--publish', '8443:443'];
      const command = [process.execPath, SERVER, '80'];
      const created = await manager.weft(
        ...['service', 'create', ...PROCESS, '--name', 'quiet', ...publish, ...command],
      );
      await answers(8080, 'every host answers when the command has returned');
      t.match(created.stdout, 'port 443/tcp: no task listens on it yet');
      t.match((await manager.weft('service', 'ps', 'quiet')).stdout, 'no listener on port 443/tcp');
      const statuses = await Promise.all(agents.map((agent) => agent.weft('status')));
      t.match(statuses.map(({ stdout }) => stdout).join(), 'no listener on port 443/tcp');
      await manager.weft('service', 'update', '--force', 'quiet');
      await answers(8080, 'every host answers after an update');
      await manager.weft('service', 'rm', 'quiet');
    },
  );

  await t.test(
    'a replacement task takes over traffic only once it listens on all ports that the old task served',
    async (t) => {
      const publish = ['--publish', '8090:80', '--publish', '8091:81'];
      const command = [process.execPath, SERVER, '80', '81', '1000'];
      await manager.weft(
        ...['service', 'create', ...PROCESS, '--name', 'late', '--env', 'VERSION=v1', ...publish],
        ...['--update-order', 'start-first', ...command],
      );
      await answers(8091, 'the late port answers when the command has returned');
      const load = await Load.start(lab, caller, urls(8091), { rate: 50 });
      await manager.weft('service', 'update', '--env-add', 'VERSION=v2', 'late');
      const { failed, errors, last } = await load.stop();
      t.equal(failed, 0, 'no request to the late port fails');
      t.same(errors, []);
      t.equal(last, 'v2');
    },
  );
});
