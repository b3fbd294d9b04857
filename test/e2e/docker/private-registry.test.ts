// Tests services whose image is in a registry that needs a password.
import { mkdirSync, writeFileSync } from 'node:fs';
import { test } from 'tap';
import { docker } from '../../support/docker/docker-command.ts';
import { borrowEngines } from '../../support/docker/shared-engines.ts';
import { eventually, startScript, WEFT } from '../../support/lab/cluster.ts';
import { canMakeLab } from '../../support/lab/lab.ts';

const HELPER = `#!/bin/sh\necho '{"Username":"ann","Secret":"secret"}'\n`;

test('the CLI pins a private image to its digest, and the node pulls the image', {
  skip: !canMakeLab() && 'needs root',
  timeout: 300_000,
}, async (t) => {
  const { lab, manager, hosts } = await borrowEngines(t, []);
  // The engine would not pull a layer that another image has.
  await hosts[0]!.engine.docker(['image', 'prune', '--all', '--force']);
  const registry = await startScript(lab, manager.host, 'registry-server.ts', []);
  const address = await registry.next();
  const image = `${address}/team/app:1`;
  const first = await registry.next();

  const config = `${lab.folder}/login`;
  mkdirSync(config);
  writeFileSync(`${config}/config.json`, JSON.stringify({ credHelpers: { [address]: 'test' } }));
  writeFileSync(`${config}/docker-credential-test`, HELPER, { mode: 0o755 });
  const env = { DOCKER_CONFIG: config, PATH: `${config}:${process.env.PATH}` };
  const weft = (line: string) =>
    lab.exec(manager.host, [
      ...['env', ...Object.entries(env).map(([name, value]) => `${name}=${value}`)],
      ...[process.execPath, WEFT, '-H', `unix://${manager.socket}`, ...line.split(' ')],
    ]);
  const imageOf = async (name: string) => {
    const { Spec } = (await manager.api.json('GET', `/services/${name}`)) as {
      Spec: {
        TaskTemplate: { ContainerSpec: { Image: string }; Placement?: { Platforms?: object[] } };
      };
    };
    return [Spec.TaskTemplate.ContainerSpec.Image, Spec.TaskTemplate.Placement?.Platforms];
  };
  const tasksOf = async (name: string) => (await weft(`service ps -q ${name}`)).stdout;

  const here = '--constraint node.hostname==host1';
  const post = (path: string) =>
    lab.exec(manager.host, ['curl', '-sf', '--noproxy', '*', '-d', '', `${address}/${path}`]);
  await post('stall');
  await weft(`service create -d --name stalled ${here} --with-registry-auth ${image}`);
  t.equal(await registry.next(), 'stalled');
  const tasksShown = await eventually(
    'the task shows the progress of its pull',
    async () => {
      const { stdout } = await manager.weft('service', 'ps', 'stalled');
      return stdout.includes(' layer') ? stdout : undefined;
    },
    120_000,
  );
  t.match(tasksShown, /Preparing .* pulling image: 0 of 1 layer, [\d.]+ MB downloaded/);
  // The next service gets the layer only if this ends the stalled download.
  await weft('service rm stalled');
  const created = await weft(`service create --name web ${here} --with-registry-auth ${image}`);
  t.match(created, { stdout: 'verify: Service converged', stderr: /^$/ });
  t.match(await imageOf('web'), [`${image}@${first}`, { length: 2 }]);
  const theirs = `service create -d --name theirs --replicas 0 --with-registry-auth ${image}`;
  await docker(manager.socket, theirs.split(' '), { env });
  t.same(await imageOf('web'), await imageOf('theirs'), "Docker's CLI stores the same image");

  const update = `service update --with-registry-auth --image ${image}`;
  const tasks = await tasksOf('web');
  await weft(`${update} web`);
  t.equal(await tasksOf('web'), tasks, 'an unchanged image replaces no task');
  await post('push');
  const plainUpdate = `service update -d --image ${image} theirs`;
  await t.rejects(manager.weft(...plainUpdate.split(' ')), /has moved .*: use "docker login/);
  await weft(plainUpdate);
  t.equal((await imageOf('theirs'))[0], `${image}@${await registry.next()}`, 'a tag may move');

  for (const [name, reference, reason] of [
    ['anonymous', image, /.+/],
    ['silent', `${address}/silent:1`, /no response within 10s/],
  ] as const) {
    const flags = name === 'silent' ? '--with-registry-auth -d' : '-d';
    const { stderr } = await weft(
      `service create ${flags} --name ${name} --replicas 0 ${reference}`,
    );
    t.match(stderr, `Warning: image ${reference} could not be accessed on a registry`);
    t.match(stderr, reason);
    t.same(await imageOf(name), [reference, undefined]);
  }
});
