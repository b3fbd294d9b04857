// Tests that the names of containerized tasks have one answer on all nodes.
import { test } from 'tap';
import { TOOLS_IMAGE } from '../../support/docker/docker-images.ts';
import type { EngineHost } from '../../support/docker/engine-hosts.ts';
import { addressOf, docker } from '../../support/docker/network-containers.ts';
import { borrowEngines } from '../../support/docker/shared-engines.ts';
import { eventually, startScript } from '../../support/lab/cluster.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { vipOf } from '../../support/lab/services.ts';

const OUTSIDE = '198.51.100.7';
/** Prints the first answers for the arguments, and then waits. */
const LOOK_UP =
  'for name; do echo $(getent ahostsv4 $name || echo none) | { read -r first _; echo $first; }; done; exec sleep 1d';

test("a task's names have the same answer on every node", {
  skip: !canMakeLab() && 'needs root',
  timeout: 400_000,
}, async (t) => {
  const cluster = await borrowEngines(t, [TOOLS_IMAGE]);
  const { lab, manager, hosts, client } = cluster;
  const [one, two] = hosts as [EngineHost, EngineHost];
  const create = (name: string, flags: string, ...command: string[]) =>
    manager.weft(
      ...[
        'service',
        'create',
        '--no-resolve-image',
        '--init',
        '--update-monitor',
        '1ms',
        '--name',
        name,
      ],
      ...flags.split(' '),
      ...[TOOLS_IMAGE, ...(command.length > 0 ? command : ['sleep', '1d'])],
    );
  const containerOf = (host: EngineHost, service: string) =>
    eventually(`${service} has a container`, async () => {
      const id = await docker(
        host,
        'ps',
        '--quiet',
        '--latest',
        '--filter',
        'status=running',
        '--filter',
        `name=^${service}\\.`,
      );
      return id === '' ? undefined : id;
    });
  const ask = async (host: EngineHost, container: string, ...questions: string[]) => {
    const scripts = questions.map((question) => `dig +short ${question}`);
    return (await host.engine.runScripts(container, scripts)).map((lines) =>
      lines.split('\n').sort().join(' '),
    );
  };
  const firstAnswers = (host: EngineHost, container: string, count: number) =>
    eventually('the first lookups have ended', async () => {
      const lines = (await docker(host, 'logs', container)).split('\n').filter(Boolean);
      return lines.length === count ? lines : undefined;
    });

  await manager.weft('network', 'create', '--attachable', 'own');
  await manager.weft('network', 'create', 'common');
  const site = await startScript(lab, client, 'dns-upstream.ts', [client.address]);
  await site.until(/^ready$/);
  const health = '--health-cmd false --health-start-period 1h';
  await Promise.all([
    create('member', '--network own --mode global --hostname member-{{.Node.Hostname}}'),
    create('db', '--network own --replicas 0'),
    create('rival', '--network common --hostname db --constraint node.hostname==host2'),
    create(
      'shop',
      `--detach --network own --hostname shop --constraint node.hostname==host2 ${health}`,
      'sh',
      '-c',
      LOOK_UP,
      'sh',
      'tasks.shop',
    ),
  ]);
  const members = [await containerOf(one, 'member'), await containerOf(two, 'member')] as const;
  const addresses = [
    await addressOf(one, members[0], 'own'),
    await addressOf(two, members[1], 'own'),
  ];
  const shop = await containerOf(two, 'shop');
  const vips = {
    db: (await vipOf(cluster, 'db', 'own')).vip,
    shop: (await vipOf(cluster, 'shop', 'own')).vip,
  };

  await t.test('host names, container IDs and addresses resolve on both nodes', async (t) => {
    const name = (await docker(one, 'inspect', '--format', '{{.Name}}', members[0])).slice(1);
    const questions = ['member-host1', 'member-host2.own', ...members, `-x ${addresses[0]}`];
    const expected = [...addresses, ...addresses, `${name}.own.`];
    t.same(await ask(one, members[0], ...questions), expected);
    t.same(await ask(two, members[1], ...questions), expected);
  });

  await t.test('only the tasks of its own service see an unready task', async (t) => {
    t.same(await firstAnswers(two, shop, 1), [await addressOf(two, shop, 'own')]);
    const questions = ['shop', 'tasks.shop', 'shop @127.0.0.11'];
    t.same(await ask(two, members[1], ...questions), [vips.shop, '', vips.shop]);
    await docker(
      two,
      'run',
      '--detach',
      '--name',
      'guest',
      '--network',
      'own',
      TOOLS_IMAGE,
      'sleep',
      '1d',
    );
    const isRedirected = async () =>
      (await ask(two, 'guest', 'shop'))[0] === vips.shop || undefined;
    await t.resolves(eventually("a user's container gets the VIP too", isRedirected));
  });

  await t.test(
    'the first lookups follow the order of networks, also with own name servers',
    async (t) => {
      // The first server refuses connections.
      const servers = `--dns ${one.host.address} --dns ${client.address}`;
      const flags = `--network own --network common --mode global ${servers}`;
      await create('app', flags, 'sh', '-c', LOOK_UP, 'sh', 'db', 'member-host2', 'site.example');
      for (const host of [one, two]) {
        const app = await containerOf(host, 'app');
        t.same(await firstAnswers(host, app, 3), [vips.db, addresses[1], OUTSIDE]);
        // Unlike resolv.conf, the redirection of the engine's server follows the container's start.
        const isRedirected = async () =>
          (await ask(host, app, 'db @127.0.0.11'))[0] === vips.db || undefined;
        await eventually("the engine's address leads to weft", isRedirected);
      }
      t.ok(await site.until(/ A site\.example$/), "the service's own server gets other names");
    },
  );

  await t.test("a one-off task gets no clients of its service's host name", async (t) => {
    const script = 'dig +short db.common';
    const { stdout } = await manager.weft('service', 'run', 'rival', 'sh', '-c', script);
    t.equal(stdout.trim(), await addressOf(two, await containerOf(two, 'rival'), 'common'));
  });

  await t.test('names and own servers survive a restart of the agent', async (t) => {
    await two.agent.kill();
    await two.agent.start();
    const app = await containerOf(two, 'app');
    const answers = await ask(two, app, 'db', 'member-host2', members[1], 'again.example');
    t.same(answers, [vips.db, addresses[1], addresses[1], OUTSIDE]);
  });

  await t.test("a stopped task's files can be copied", async (t) => {
    const rival = await containerOf(two, 'rival');
    await manager.weft('service', 'update', '--force', 'rival');
    await t.resolves(docker(two, 'cp', `${rival}:/etc/passwd`, `${lab.folder}/copied`));
  });
});
