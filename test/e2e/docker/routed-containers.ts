// Checks of the HTTP proxy as a container, in front of containers on every kind of network.
import type { Test } from 'tap';
import { BUSYBOX_IMAGE } from '../../support/docker/docker-images.ts';
import type { EngineCluster } from '../../support/docker/engine-hosts.ts';
import { createSite, SITE_PORT, SiteClient } from '../../support/http/site-client.ts';
import type { LabHost } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';
import { runningTasks, vipOf } from '../../support/lab/services.ts';

const SLOW_MS = 60_000;
/** Each page has the service's name and the forwarded client. `/cgi-bin/large` has a megabyte. */
const SERVER = `cd /www/cgi-bin
  echo 'printf "\\r\\n$WEFT_SERVICE_NAME $HTTP_X_FORWARDED_FOR"' >index.cgi
  echo 'printf "\\r\\n"; head -c 1000000 /dev/zero' >large
  sed -i '1i#!/bin/sh' *; chmod +x *; exec serve`;
/** Flags of the containers' services. No service publishes a port. */
const SITES = {
  bare: ['--replicas', '2', '--replicas-max-per-node', '1'],
  single: ['--network', 'backend'],
  double: ['--network', 'inner', '--network', 'backend', '--balance', 'client'],
  internal: ['--network', 'inner'],
  encrypted: ['--network', 'sealed'],
};

/**
 * Needs two hosts with the images of busybox and HAProxy, and the network `backend`.
 *
 * @returns the services that are left
 */
export async function checkRoutedContainers(
  t: Test,
  cluster: EngineCluster,
  outside: LabHost,
): Promise<string[]> {
  const { lab, manager, agents } = cluster;
  const clients = agents.map(({ host }) => new SiteClient(outside, host.address));
  t.teardown(() => clients.map((one) => one.close()));
  const everywhere = (url: string) => Promise.all(clients.map((one) => one.until(url)));
  const names = Object.keys(SITES);

  await manager.weft('network', 'create', '--internal', 'inner');
  await manager.weft('network', 'create', '--opt', 'encrypted', 'sealed');
  for (const [name, flags] of Object.entries(SITES)) {
    const create = ['service', 'create', '--detach', '--no-resolve-image', '--name', name];
    const route = ['--http', `${name}.test:80`];
    await manager.weft(...create, ...route, ...flags, BUSYBOX_IMAGE, 'sh', '-c', SERVER);
  }
  await createSite(manager, 'plain', '--detach', '--http', `plain.test:${SITE_PORT}`);
  await manager.weft('http', 'enable', '--detach', '--no-acme');
  const proxies = await runningTasks(cluster, 'weft-http', agents.length, SLOW_MS);
  for (const name of names) await runningTasks(cluster, name, name === 'bare' ? 2 : 1, SLOW_MS);

  await t.test('each service answers on each node, and sees the real client', async (t) => {
    for (const name of names) {
      const page = { body: `${name} ${outside.address}` };
      t.has(await everywhere(`http://${name}.test`), [page, page], name);
      for (const one of clients) {
        t.equal((await one.get(`http://${name}.test/cgi-bin/large`)).body.length, 1_000_000);
      }
    }
    const page = { service: 'plain', headers: { 'x-forwarded-for': outside.address } };
    t.has(await everywhere('http://plain.test'), [page, page], 'a process');
    for (const { host } of agents) {
      const curl = ['curl', '-fsS', '-H', 'Host: bare.test', `http://[${host.address6}]/`];
      t.equal((await lab.exec(outside, curl)).stdout, `bare ${outside.address6}`);
    }
  });

  await t.test('a container without a network reaches only the outside', (t) =>
    checkIsolation(t, cluster, outside),
  );

  await t.test('the proxy survives its agent, and gets routes from the next', async (t) => {
    const [, worker] = agents;
    const socket = await clients[1]!.webSocket('http://plain.test/');
    await worker!.stop();
    const [during] = await Promise.all([clients[1]!.get('http://bare.test'), worker!.start()]);
    t.has(during, { status: 200 }, 'a request during the restart');
    await manager.weft('service', 'update', '--detach', '--http', 'later.test:80', 'single');
    t.match(await everywhere('http://later.test'), [{ body: /^single / }, { body: /^single / }]);
    t.equal(await socket.echo('still here'), 'still here');
    socket.close();
    t.same(await runningTasks(cluster, 'weft-http', agents.length), proxies);
  });

  for (const one of clients) one.close();
  await manager.weft('http', 'disable');
  return [...names, 'plain'];
}

async function checkIsolation(t: Test, cluster: EngineCluster, outside: LabHost): Promise<void> {
  const [own, sibling] = await runningTasks(cluster, 'bare', 2);
  const [plain] = await runningTasks(cluster, 'plain', 1);
  const proxies = await runningTasks(cluster, 'weft-http', 2);
  const { vip } = await vipOf(cluster, 'single', 'weft-http');
  const server = `require('node:http').createServer((_, response) => response.end())
    .listen(8000, () => console.log('listening'))`;
  const child = cluster.lab.spawn(outside, [process.execPath, '-e', server]);
  t.teardown(() => child.kill());
  await new Lines(child).until(/listening/);
  const { engine } = cluster.hosts.find(({ agent }) => agent === own!.agent)!;
  // The engine leads containers to the outside through a bridge, on which the local proxy is too.
  const format = '{{range .Containers}}{{println .IPv4Address}}{{end}}';
  const bridge = await engine.docker(['network', 'inspect', '-f', format, 'docker_gwbridge']);
  const neighbors = [...bridge.stdout.matchAll(/^[\d.]+/gm)].map(([address]) => `${address} 8080`);
  t.ok(neighbors.length >= 2, 'the container and the proxy are on the bridge');
  const targets = [
    `${outside.address} 8000`,
    `${sibling!.address} 80`,
    `${sibling!.address6} 80`,
    `${plain!.address} ${SITE_PORT}`,
    `${vip} 80`,
    ...proxies.map(({ address }) => `${address} 8080`),
    ...neighbors,
  ];
  const probes = targets.map((one) => `nc -w 2 ${one} </dev/null && echo ${one} &`);
  const exec = ['exec', `bare.${own!.slot}.${own!.id}`, 'sh', '-c', `${probes.join(' ')} wait`];
  t.ok(sibling!.address6, 'the network has IPv6');
  t.equal((await engine.docker(exec)).stdout, `${targets[0]}\n`);
}
