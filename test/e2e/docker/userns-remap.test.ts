// Tests what weft mounts into a container, or does to it, on an engine with `userns-remap`.
import { writeFileSync } from 'node:fs';
import { test } from 'tap';
import { BUSYBOX_IMAGE, readWho } from '../../support/docker/docker-images.ts';
import { startEngineCluster, stopEngines } from '../../support/docker/engine-hosts.ts';
import { HAPROXY_IMAGE } from '../../support/docker/haproxy-image.ts';
import { SiteClient } from '../../support/http/site-client.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { runningTasks } from '../../support/lab/services.ts';

const ROOT = { uid: 200_000, gid: 300_000 };

test('an engine with userns-remap runs services and the HTTP proxy', {
  skip: !canMakeLab() && 'needs root',
  timeout: 300_000,
}, async (t) => {
  const lab = new Lab();
  const images = [BUSYBOX_IMAGE, HAPROXY_IMAGE];
  const cluster = await startEngineCluster(lab, 1, { remappedRoot: ROOT, images });
  t.teardown(() => stopEngines(cluster.hosts).finally(() => lab.close()));
  const { manager } = cluster;
  const weft = (line: string, ...rest: string[]) => manager.weft(...line.split(' '), ...rest);
  const outside = lab.addHost('client');

  writeFileSync(`${lab.folder}/word`, 'word\n');
  await weft(`secret create word ${lab.folder}/word`);
  await weft(`config create word ${lab.folder}/word`);
  await weft('network create backend');
  await weft('http enable --detach --no-acme');
  const flags = [
    '--network backend --publish 8080:80 --http web.test:80',
    '--secret source=word,mode=0400 --config source=word,target=/word,uid=7,gid=8,mode=0440',
    '--mount type=volume,source=data,target=/data --health-interval 1s',
  ];
  await weft(
    `service create --detach --no-resolve-image --name web ${flags.join(' ')}`,
    ...['--health-cmd', 'cat /run/secrets/word', BUSYBOX_IMAGE, 'serve'],
  );
  const [task] = await runningTasks(cluster, 'web', 1, 120_000);
  await runningTasks(cluster, 'weft-http', 1, 120_000);

  const exec = async (script: string) => (await weft('service exec web sh -c', script)).stdout;
  t.match(await exec('cat /proc/self/uid_map'), new RegExp(`^ *0 +${ROOT.uid} `));
  t.equal(await exec('stat -c %u:%g:%a /run/secrets/word /word'), '0:0:400\n7:8:440\n');
  t.equal(await exec('cp /word /data && cat /data/word'), 'word\n');
  t.match((await weft('service exec weft-http haproxy -v')).stdout, /^HAProxy version 3\.0\./);
  const host = task!.agent.host.address;
  const name = (await exec('hostname')).trim();
  for (const target of ['web', 'tasks.web']) {
    t.match(await exec(`wget -qO- http://${target}/`), name, target);
  }
  const { stdout } = await lab.exec(outside, ['curl', '-fsS', `http://${host}:8080/`]);
  t.same(readWho(stdout), { hostname: name, client: outside.address });
  const site = new SiteClient(outside, host);
  t.teardown(() => site.close());
  t.match(await site.until('http://web.test'), { status: 200, body: name });
});
