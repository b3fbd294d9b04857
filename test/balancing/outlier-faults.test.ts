// Tests outlier detection with containers, with IPv6 on an encrypted network, and with a fault that
// only the clients' nodes can see.
import { test } from 'tap';
import type { EjectedBackend } from '../../src/protocol/messages/ejection.ts';
import { BUSYBOX_IMAGE } from '../support/docker/docker-images.ts';
import { startEngineCluster, stopEngines } from '../support/docker/engine-hosts.ts';
import { eventually, type LabAgent } from '../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../support/lab/lab.ts';
import { runningTasks, vipOf } from '../support/lab/services.ts';

const TIMEOUT_MS = 120_000;
const DROP_SYNS =
  'add table inet fault; add chain inet fault in { type filter hook input priority 0; }; add rule inet fault in tcp dport 80 drop';

async function ejectedOn({ api }: LabAgent, service: string): Promise<readonly EjectedBackend[]> {
  const page = await api.json('GET', '/weft/flows', { query: { service, limit: '1' } });
  return (page as { ejected?: readonly EjectedBackend[] }).ejected ?? [];
}

test('outliers among containers', {
  skip: !canMakeLab() && 'needs root',
  timeout: 900_000,
}, async (t) => {
  const lab = new Lab();
  const outside = lab.addHost('outside');
  const options = { images: [BUSYBOX_IMAGE], agentFlags: { 'packet-threads': '2' } };
  const cluster = await startEngineCluster(lab, 3, options);
  t.teardown(() => stopEngines(cluster.hosts).finally(() => lab.close()));
  const { manager, hosts } = cluster;
  const [first, second, third] = hosts;
  if (!first || !second || !third) throw new Error('Expected three hosts');
  /** Sends eight requests at once. Returns the names of the containers that answered. */
  const ask = async (from: LabHost | string, url: string) => {
    const curl = ['curl', '-sg', '--noproxy', '*', '-m', '3', '-Z', '--parallel-immediate'];
    const urls = Array.from({ length: 8 }, () => `${url}/`);
    const { stdout } = await lab.exec(from, [...curl, ...urls]).catch((error) => error);
    return new Set(String(stdout).match(/^\S+/gm));
  };
  const bothAnswer = (from: LabHost | string, url: string) =>
    eventually(url, async () => (await ask(from, url)).size === 2 || undefined, TIMEOUT_MS);
  /** Sends requests until the manager knows an ejection with the wanted scope. */
  const ejection = (service: string, from: LabHost | string, urls: string[], onlyOn?: string) =>
    eventually(
      `a backend of ${service} is ejected on ${onlyOn ?? 'all nodes'}`,
      async () => {
        await Promise.all(urls.map((url) => ask(from, url)));
        const all = await ejectedOn(manager, service);
        return all.find((one) => one.ejection.OnlyOn === onlyOn);
      },
      TIMEOUT_MS,
    );
  const create = (name: string, ...rest: readonly string[]) =>
    manager.weft('service', 'create', '--name', name, '--replicas', '2', ...rest);
  const onThird = ['--runtime', 'process', '--constraint', `node.hostname==${third.host.name}`];

  await t.test('a paused task is ejected at an IPv6 VIP, until detection is off', async (t) => {
    await manager.weft('network', 'create', '--ipv6', '--opt', 'encrypted', 'app');
    await create('web', '--network', 'app', '--no-resolve-image', BUSYBOX_IMAGE, 'serve');
    await create('client', '--network', 'app', ...onThird, 'sleep', '1h');
    const [[task], [client]] = [
      await runningTasks(cluster, 'web', 2),
      await runningTasks(cluster, 'client', 2),
    ];
    const url = `http://[${(await vipOf(cluster, 'web', 'app')).vip6}]`;
    await bothAnswer(client!.netns, url);
    const { engine } = hosts.find(({ agent }) => agent === task!.agent)!;
    await engine.docker(['pause', `web.1.${task!.id}`]);
    const found = await ejection('web', client!.netns, [url]);
    t.match(found, { taskId: task!.id, ejection: { Reason: 'frozen' } });
    t.match((await task!.agent.weft('status')).stdout, 'Task web.1 is ejected: frozen');
    await manager.weft('service', 'update', '--detach', '--outlier-detection', 'off', 'web');
    await eventually(
      'the ejection ends',
      async () => (await ejectedOn(manager, 'web')).length === 0 || undefined,
    );
    await engine.docker(['unpause', `web.1.${task!.id}`]);
    await bothAnswer(client!.netns, url);
  });

  await t.test('a stopped server in a container that joined by label is ejected', async (t) => {
    const settings = ['service=site', 'network=app', 'port=8081:80'];
    const labels = settings.flatMap((setting) => ['--label', `weft.${setting}`]);
    for (const { engine, host } of [second, third]) {
      await engine.docker([
        'run',
        '-d',
        '--name',
        `site-${host.name}`,
        ...labels,
        BUSYBOX_IMAGE,
        'serve',
      ]);
    }
    const url = `http://${first.host.address}:8081`;
    await bothAnswer(outside, url);
    await second.engine.docker(['exec', 'site-host2', 'killall', '-STOP', 'httpd']);
    const found = await ejection('site', outside, [url]);
    t.match(found, { task: 'site-host2', ejection: { Reason: 'frozen' } });
  });

  await t.test('lost SYNs eject on one node, and on all once a second node agrees', async (t) => {
    const server = new URL('../support/traffic/faulty-server.ts', import.meta.url).pathname;
    await create('api', '--publish', '8082:80', ...onThird, process.execPath, server, '80');
    const [task] = await runningTasks(cluster, 'api', 2);
    const urls = [first, second].map(({ host }) => `http://${host.address}:8082`);
    for (const url of urls) {
      await eventually(url, async () => (await ask(outside, url)).size > 0 || undefined);
    }
    await lab.exec(task!.netns, ['nft', DROP_SYNS]);
    const expected = { taskId: task!.id, ejection: { Reason: 'unanswered' } };
    t.match(await ejection('api', outside, urls.slice(0, 1), first.host.name), expected);
    t.match(await ejection('api', outside, urls), expected);
  });
});
