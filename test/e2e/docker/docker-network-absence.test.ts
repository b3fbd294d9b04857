// Tests containers on cluster networks while the agent, the engine or the manager is down. Also
// tests a host without a cluster.
import { test } from 'tap';
import { BUSYBOX_IMAGE } from '../../support/docker/docker-images.ts';
import { startEngineHosts, stopEngines } from '../../support/docker/engine-hosts.ts';
import {
  addressOf,
  docker,
  endpoints,
  leases,
  nothingLeft,
  options,
  reaches,
  refusal,
  start,
  taps,
  WEFT,
} from '../../support/docker/network-containers.ts';
import { allReady, eventually } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { join, logOnFailure } from '../../support/lab/manager-hosts.ts';

test('containers survive outages of the agent and the engine, and nothing leaks', {
  skip: !canMakeLab() && 'needs root',
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const hosts = await startEngineHosts(lab, 2, options);
  t.teardown(() => stopEngines(hosts));
  const [one, two] = hosts;
  if (one === undefined || two === undefined) throw new Error('Expected two hosts');
  logOnFailure(t, [one.agent, two.agent]);

  await t.test('the driver refuses to create networks outside a cluster', async (t) => {
    t.match(
      await refusal(one, 'network', 'create', ...WEFT, 'net'),
      'this host is in no weft cluster: make one with weft init',
    );
  });

  await one.agent.weft('init');
  await join(one.agent, two.agent, 'worker');
  await allReady(one.agent, hosts.length);
  for (const host of hosts) {
    await docker(host, 'network', 'create', ...WEFT, '--subnet', '10.88.0.0/24', 'net');
  }
  await start(one, 'c1', '--network', 'net');
  await start(two, 'c2', '--network', 'net', '--ip', '10.88.0.200');
  const address1 = await addressOf(one, 'c1', 'net');
  const both = async (): Promise<void> => {
    await reaches(one, 'c1', '10.88.0.200');
    await reaches(two, 'c2', address1);
  };
  await both();

  await t.test('a restarted agent takes over the endpoints of a killed agent', async (t) => {
    await two.agent.kill();
    await two.agent.start();
    await both();
    const saved = await endpoints(two);
    t.equal(saved.length, 2);
    t.match(saved.join(), address1);
  });

  await t.test(
    'containers regain connectivity after both the agent and the helper process that keeps TAP devices open are killed',
    async () => {
      await two.agent.kill();
      const { stdout } = await lab.exec(two.host, [
        ...['sh', '-c', `kill -9 $(cat ${two.agent.runDirectory}/keeper.pid)`],
      ]);
      t.equal(stdout, '');
      await two.agent.start();
      await both();
    },
  );

  await t.test('containers stay connected through a live restore of the engine', async () => {
    await two.engine.restart({ live: true });
    await both();
    await two.engine.restart({ live: true, signal: 'SIGKILL' });
    await both();
  });

  await t.test(
    'new containers get addresses leased in advance while the manager is down',
    async (t) => {
      await one.agent.kill();
      await start(two, 'late', '--network', 'net');
      await reaches(two, 'late', '10.88.0.200');
      await one.agent.start();
      await reaches(one, 'c1', await addressOf(two, 'late', 'net'));
      await docker(two, 'rm', '-f', 'late');
      t.pass('other nodes reach the container once the manager is back');
    },
  );

  await t.test('a container removed while the agent is down is cleaned up later', async (t) => {
    await two.agent.kill();
    const [words] = await Promise.all([
      refusal(two, 'run', '--rm', '--network', 'net', BUSYBOX_IMAGE, 'true'),
      docker(two, 'rm', '-f', 'c2'),
    ]);
    t.match(words, /weft\.sock.*connection refused/);
    await two.agent.start();
    await eventually('the other host drops the container’s endpoint', async () =>
      (await endpoints(one)).length === 1 ? true : undefined,
    );
    await eventually('the container’s address is released', async () =>
      leases(two).every(({ holder }) => holder === undefined) ? true : undefined,
    );
    t.same(await taps(lab, two), []);
  });

  await t.test(
    'an engine restart without live restore removes the endpoints of stopped containers',
    async (t) => {
      await start(two, 'c3', '--network', 'net', '--restart', 'always');
      await start(two, 'c4', '--network', 'net');
      await two.engine.restart({ live: false, signal: 'SIGKILL' });
      const address3 = await eventually('the engine restarts c3', async () => {
        const address = await addressOf(two, 'c3', 'net');
        return address === '' ? undefined : address;
      });
      await reaches(one, 'c1', address3);
      t.equal((await endpoints(two)).length, 2, 'the endpoint of c4 is gone');
      await docker(two, 'rm', '-f', 'c3', 'c4');
    },
  );

  await t.test('a network that was removed from the cluster refuses new containers', async (t) => {
    await docker(one, 'rm', '-f', 'c1');
    await nothingLeft(t, lab, hosts);
    await eventually('the network can be removed', async () =>
      one.agent.weft('network', 'rm', 'net').catch(() => undefined),
    );
    const run = ['run', '--rm', '--network', 'net', BUSYBOX_IMAGE, 'true'];
    await eventually('an endpoint is refused', async () => {
      const words = await refusal(two, ...run).catch(() => '');
      return words.includes('network net has been removed from the cluster') ? true : undefined;
    });
  });

  await t.test('the driver allows cleanup after the node leaves', async (t) => {
    await docker(one, 'network', 'create', ...WEFT, 'last');
    await start(one, 'c5', '--network', 'last');
    await one.agent.weft('leave', '--force');
    await docker(one, 'rm', '-f', 'c5');
    await docker(one, 'network', 'rm', 'last');
    t.same(await taps(lab, one), []);
  });
});
