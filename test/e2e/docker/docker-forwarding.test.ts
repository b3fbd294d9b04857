// Tests published ports on a host whose Docker engine has set the forwarding policy to DROP.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { BUSYBOX_IMAGE } from '../../support/docker/docker-images.ts';
import { borrowEngines } from '../../support/docker/shared-engines.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';

const ECHO = `const socket = require('node:dgram').createSocket('udp4').bind(7);
  socket.on('message', (bytes, { port, address }) => socket.send(bytes, port, address));
  require('node:net').createServer((one) => one.end(one.remoteAddress)).listen(8, '0.0.0.0');`;

const BRIDGE_NAME = 'com.docker.network.bridge.name';

const skip = !canMakeLab() && 'needs root';
test('a new engine network loses no datagram', { skip, timeout: 300_000 }, async (t) => {
  const { lab, manager, hosts, client } = await borrowEngines(t);
  const { engine, host } = hosts[0]!;
  const iptables = async (line: string) =>
    (await lab.exec(host, ['iptables', ...line.split(' ')])).stdout;
  const [policy = ''] = (await iptables('-S FORWARD')).split('\n');
  await iptables('-P FORWARD DROP');
  const create =
    'service create --runtime process --name echo --publish 7:7/udp --publish 8:8'.split(' ');
  await manager.weft(...create, '--constraint=node.hostname==host1', process.execPath, '-e', ECHO);
  const open = `exec 3<>/dev/udp/${host.address}/7; ask() { echo >&3; read -t $1 <&3; }`;
  await eventually('the task answers', () =>
    lab.exec(client, ['bash', '-c', `${open}; ask 1`]).catch(() => undefined),
  );

  const done = join(lab.folder, 'done');
  const script = `${open}; ask 10 && echo open
    until [ -e ${done} ]; do ask 10 || { echo lost; exit; }; done; echo complete`;
  const lines = new Lines(lab.spawn(client, ['bash', '-c', script]));
  t.equal(await lines.next(), 'open');
  for (const name of ['first', 'second', 'third']) await engine.docker(['network', 'create', name]);
  writeFileSync(done, '');
  t.equal(await lines.next(), 'complete');

  await t.test('a container on a bridge does not get the address of its host', async (t) => {
    const script = `hostname -i; nc -w 30 ${host.address} 8`;
    const addressesOn = async (network: string) =>
      (
        await engine.docker([
          'run',
          '--rm',
          '--network',
          network,
          BUSYBOX_IMAGE,
          'sh',
          '-c',
          script,
        ])
      ).stdout.split('\n');
    await engine.docker(['network', 'create', '--opt', `${BRIDGE_NAME}=front0`, 'named']);
    for (const network of ['bridge', 'first', 'named']) {
      const [own, seen] = await addressesOn(network);
      t.equal(seen, own, network);
    }
    t.match((await lab.exec(host, ['nft', 'list table inet weft-docker'])).stdout, '"front0"');
    const name = `${BRIDGE_NAME}=docker_gwbridge`;
    await engine.docker(['network', 'create', '--opt', name, 'docker_gwbridge']);
    t.equal((await addressesOn('docker_gwbridge'))[1], '192.0.0.8');
  });

  await t.test("the operator's rule in DOCKER-USER closes a published port", async (t) => {
    const ask = (from: typeof host) =>
      lab.exec(from, ['timeout', '1', 'bash', '-c', `cat </dev/tcp/${host.address}/8`]);
    await eventually('the port answers', () => ask(client).catch(() => undefined));
    const rule = `DOCKER-USER -o weft0 -s ${client.address} -m conntrack --ctorigdstport 8 -j DROP`;
    await iptables(`-I ${rule}`);
    await t.rejects(ask(client));
    t.notMatch(await iptables('-S DOCKER-USER'), 'ACCEPT');
    await iptables(`-D ${rule}`);
  });
  await iptables(policy);
});
