// Tests weft as the network driver of real Docker engines. Containers on different hosts share the
// cluster's networks.
import { test } from 'tap';
import { DEBIAN_DOCKER } from '../../support/docker/docker-command.ts';
import { BUSYBOX_IMAGE } from '../../support/docker/docker-images.ts';
import {
  addressOf,
  createNetwork,
  docker,
  endpoints,
  leases,
  nothingLeft,
  reaches,
  refusal,
  start,
  taps,
  WEFT,
} from '../../support/docker/network-containers.ts';
import { borrowEngines } from '../../support/docker/shared-engines.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { runningTasks, vipOf } from '../../support/lab/services.ts';

const skip = !canMakeLab() && 'needs root';

test('containers of two hosts share networks of the cluster', { skip }, async (t) => {
  const cluster = await borrowEngines(t);
  const { lab, hosts } = cluster;
  const [one, two] = hosts;
  if (one === undefined || two === undefined) throw new Error('Expected two hosts');

  await t.test('a network created on one host can be joined by name on another host', async (t) => {
    t.match(await refusal(one, 'network', 'create', '-d', 'weft', 'net'), 'add --ipam-driver weft');
    await createNetwork(one, 'net');
    const option = ['--ipam-opt', 'weft.network=net'];
    await docker(two, 'network', 'create', ...WEFT, ...option, 'other-name');
    const subnet = '{{(index .IPAM.Config 0).Subnet}}';
    t.match(
      await docker(two, 'network', 'inspect', '-f', subnet, 'other-name'),
      /^10\..*\/24$/,
      'docker network inspect shows the cluster’s subnet',
    );
    await start(one, 'c1', '--network', 'net');
    await start(two, 'c2', '--network', 'other-name');
  });

  await t.test(
    'containers reach each other and have a default route through their host',
    async (t) => {
      const { stdout } = await two.engine.docker([
        'inspect',
        '-f',
        '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}',
        'c2',
      ]);
      const address2 = stdout.trim();
      await reaches(one, 'c1', address2);
      await reaches(two, 'c2', await addressOf(one, 'c1', 'net'));
      await reaches(one, 'c1', 'c2');
      await reaches(two, 'c2', 'c1');
      await docker(two, 'exec', '-d', 'c2', 'serve', '80');
      await eventually('c1 fetches a page from c2', async () =>
        docker(one, 'exec', 'c1', 'wget', '-qO-', `http://${address2}/cgi-bin/index.cgi`).catch(
          () => undefined,
        ),
      );
      const [routes, link, rules] = await one.engine.runScripts('c1', [
        'ip route',
        'ip link show eth0',
        'ip rule',
      ]);
      t.match(routes, /default via .* dev eth1/, 'the engine provides the default route');
      t.match(link, 'mtu 1450');
      t.match(
        rules,
        /from 10\.\S+ lookup 4789/,
        'replies leave through the network of the request',
      );
    },
  );

  await t.test('containers reach cluster services by VIP', async (t) => {
    const command = ['busybox', 'httpd', '-f', '-p', '80', '-h', '/etc'];
    const flags = ['--runtime', 'process', '--name', 'web', '--network', 'net', '--replicas', '2'];
    await one.agent.weft('service', 'create', ...flags, ...command);
    const { vip } = await vipOf(cluster, 'web', 'net');
    for (const [host, name] of [
      [one, 'c1'],
      [two, 'c2'],
    ] as const) {
      const page = await eventually(`${name} fetches a page from the service`, async () =>
        docker(host, 'exec', name, 'wget', '-qO-', `http://${vip}/hostname`).catch(() => undefined),
      );
      t.not(page, '');
    }
    await one.agent.weft('service', 'rm', 'web');
  });

  await t.test('containers get the requested IPv4, IPv6 and MAC addresses', async (t) => {
    const subnets = ['--subnet', '10.77.0.0/24', '--subnet', 'fd77::/64'];
    await createNetwork(one, 'dual', '--ipv6', ...subnets); // The first host decides on IPv6.
    await docker(two, 'network', 'create', ...WEFT, '--subnet', '10.77.0.0/24', 'dual');
    await start(one, 'd1', '--network', 'dual', '--ip', '10.77.0.50');
    await start(two, 'd2', '--network', 'dual', '--ip', '10.77.0.60');
    const six = '{{.NetworkSettings.Networks.dual.GlobalIPv6Address}}';
    t.equal(await docker(one, 'inspect', '-f', six, 'd1'), 'fd77::32');
    t.equal(await docker(two, 'inspect', '-f', six, 'd2'), 'fd77::3c', 'also without --ipv6');
    await reaches(one, 'd1', 'fd77::3c');
    await reaches(two, 'd2', '10.77.0.50');
    const mac = '02:42:ac:00:12:34';
    const flags = ['--name', 'd3', '--network', 'dual', '--mac-address', mac];
    // Other docker CLIs set the MAC address through an API version that this engine does not
    // support.
    const cli = { cli: DEBIAN_DOCKER };
    await one.engine.docker(['run', '-d', ...flags, BUSYBOX_IMAGE, 'sleep', '10000'], cli);
    t.match(await docker(one, 'exec', 'd3', 'ip', 'link', 'show', 'eth0'), mac);
    await reaches(one, 'd3', '10.77.0.60');
    const run = ['run', '--rm', '--network', 'dual'];
    t.match(
      await refusal(two, ...run, '--ip', '10.77.0.50', BUSYBOX_IMAGE, 'true'),
      /10\.77\.0\.50 of network dual: container d1 on node host1 has it/,
    );
    t.match(
      await refusal(one, ...run, '--ip6', 'fd77::63', BUSYBOX_IMAGE, 'true'),
      'with --ip6 fd77::63 give --ip 10.77.0.99',
    );
    t.match(
      await refusal(
        one,
        ...['network', 'create', ...WEFT, '-o', 'weft.network=dual'],
        ...['--subnet', '10.78.0.0/24', 'wrong'],
      ),
      'has the subnet 10.77.0.0/24, and not 10.78.0.0/24',
    );
    await docker(one, 'rm', '-f', 'd1', 'd3');
    await docker(two, 'rm', '-f', 'd2');
  });

  await t.test('a running container can connect to a network and disconnect from it', async (t) => {
    await docker(one, 'network', 'create', ...WEFT, '--internal', 'inside');
    await docker(two, 'network', 'create', ...WEFT, '--internal', 'inside');
    await start(one, 'i1', '--network', 'inside');
    await start(two, 'i2', '--network', 'inside');
    const address = await addressOf(two, 'i2', 'inside');
    await reaches(one, 'i1', address);
    t.notMatch(
      await docker(one, 'exec', 'i1', 'ip', 'route'),
      'default',
      'an internal network has no default route',
    );
    await docker(one, 'network', 'connect', '--alias', 'guest', 'inside', 'c1');
    await reaches(one, 'c1', address);
    await reaches(two, 'i2', 'guest');
    const rules = async (): Promise<number> =>
      (await docker(one, 'exec', 'c1', 'ip', 'rule')).split('\n').length;
    await eventually('the container has routing rules for each network', async () =>
      (await rules()) === 7 ? true : undefined,
    );
    await docker(one, 'network', 'disconnect', 'inside', 'c1');
    await eventually('the rules of the disconnected network are removed', async () =>
      (await rules()) === 5 ? true : undefined,
    );
    t.notMatch(await docker(one, 'exec', 'c1', 'ip', '-o', 'link'), 'eth2');
    await docker(one, 'rm', '-f', 'i1');
    await docker(two, 'rm', '-f', 'i2');
  });

  await t.test('a renamed or restarted container stays reachable', async (t) => {
    await docker(two, 'rename', 'c2', 'renamed');
    await reaches(one, 'c1', 'renamed');
    await docker(two, 'restart', '-t', '0', 'renamed');
    const all = '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}';
    await reaches(one, 'c1', await docker(two, 'inspect', '-f', all, 'renamed'));
    await docker(two, 'kill', 'renamed');
    await eventually('the other host drops the killed container’s endpoint', async () =>
      (await endpoints(one)).length === 1 ? true : undefined,
    );
    await docker(two, 'start', 'renamed');
    await reaches(one, 'c1', await docker(two, 'inspect', '-f', all, 'renamed'));
    await docker(one, 'run', '--rm', '--network', 'net', BUSYBOX_IMAGE, 'true');
    t.same(await taps(lab, one), []);
  });

  await t.test('removing containers and networks leaves nothing behind', async (t) => {
    await docker(one, 'rm', '-f', 'c1');
    await docker(two, 'rm', '-f', 'renamed');
    await nothingLeft(t, lab, hosts);
    await docker(one, 'network', 'rm', 'net', 'dual', 'inside');
    await docker(two, 'network', 'rm', 'other-name', 'dual', 'inside');
    for (const host of hosts) {
      await eventually('the leases of unused networks are released', async () =>
        leases(host).length === 0 ? true : undefined,
      );
    }
    await one.agent.weft('network', 'rm', 'net', 'dual', 'inside');
  });
});

test('tasks and containers share user-created networks and resolve names on all their networks', {
  skip,
}, async (t) => {
  const cluster = await borrowEngines(t);
  const [one] = cluster.hosts;
  if (one === undefined) throw new Error('Expected a host');
  const service = async (name: string, networks: readonly string[], ...more: string[]) => {
    const on = networks.flatMap((network) => ['--network', network]);
    const flags = ['--detach', '--constraint=node.hostname==host1', '--stop-grace-period=0s'];
    await one.agent.weft('service', 'create', ...flags, '--name', name, ...on, ...more);
  };
  const sleep = ['sleep', '10000'];
  await createNetwork(one, 'front');
  await createNetwork(one, 'back', '--subnet', '10.66.0.0/24');
  // The engine's resolver knows containers but not services, so only weft can resolve these two
  // names.
  await service('at-front', ['front'], '--runtime', 'process', ...sleep);
  await service('at-back', ['back'], '--runtime', 'process', ...sleep);

  const findsBoth = async (name: string): Promise<void> => {
    await reaches(one, name, 'at-front');
    await reaches(one, name, 'at-back');
  };

  await t.test(
    'a task gets its addresses even on a Docker network that refuses static addresses',
    async (t) => {
      await service('web', ['front', 'back'], BUSYBOX_IMAGE, ...sleep);
      const [task] = await runningTasks(cluster, 'web', 1);
      const name = `web.1.${task?.id}`;
      const format = '{{range $name, $end := .NetworkSettings.Networks}}{{$name}} {{end}}';
      t.equal(await docker(one, 'inspect', '-f', format, name), 'back front.tasks');
      await findsBoth(name);
      await start(one, 'only-front', '--network', 'front');
      await reaches(one, 'only-front', name);
    },
  );

  await t.test('a container on two networks resolves the DNS names of both networks', async (t) => {
    await start(one, 'c1', '--network', 'front');
    await docker(one, 'network', 'connect', 'back', 'c1');
    await findsBoth('c1');
    const labels = ['--label', 'weft.service=labelled', '--label', 'weft.network=back'];
    await start(one, 'c2', '--network', 'front', ...labels);
    await findsBoth('c2');
    const asked = docker(one, 'exec', 'only-front', 'nslookup', 'at-back.back.weft');
    await t.rejects(asked, 'a container cannot resolve the names of other networks');
  });

  await t.test(
    'the local Docker network created for tasks is removed with the tasks',
    async (t) => {
      await one.agent.weft('service', 'rm', 'web');
      const names = await eventually('the network front.tasks is removed', async () => {
        const list = await docker(
          one,
          'network',
          'ls',
          '-f',
          'driver=weft',
          '--format',
          '{{.Name}}',
        );
        return list.includes('front.tasks') ? undefined : list;
      });
      t.same(names.split('\n').sort(), ['back', 'front']);
    },
  );
});
