// Tests of the first `weft stack deploy` over a stack that another client or an older weft stored.
import { existsSync, mkdtempSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { serveHttp } from '../../../../src/io/http/http-server.ts';
import type { RealManager } from '../../../cli/real-manager.ts';
import { DEBIAN_DOCKER, docker } from '../../../support/docker/docker-command.ts';
import type { Answer } from '../../../support/manager/manager-lab.ts';
import { deploy, readFolder, startStackCluster } from '../compose/stack-cluster.ts';

const FOLDER = join(import.meta.dirname, '../compose/docker-stacks');
const FILES = Object.fromEntries(
  [...readFolder(FOLDER)].map(([path, bytes]) => [join(FOLDER, path), bytes]),
);
const STACKS = [['mounts'], ['process'], ['sandbox'], ['cluster'], ['base', 'override']];
/** Debian's docker CLI, and any other one on the PATH. */
const CLIENTS = new Set(
  [DEBIAN_DOCKER, ...(process.env.PATH ?? '').split(':').map((folder) => join(folder, 'docker'))]
    .filter((path) => existsSync(path))
    .map((path) => realpathSync(path)),
);

/** Serves the manager without the fake certificates in `/info`, which the docker CLI cannot parse. */
async function serveForDocker(t: Test, { lab }: RealManager): Promise<string> {
  const folder = mkdtempSync(join(tmpdir(), 'weft-cli-'));
  const path = join(folder, 'docker.sock');
  const answer = async (request: Request): Promise<Response> => {
    if (!request.url.endsWith('/info')) return await lab.manager.api.fetch(request);
    return Response.json({ Swarm: { LocalNodeState: 'active', ControlAvailable: true } });
  };
  const server = await serveHttp(answer, { kind: 'unix', path });
  t.teardown(async () => {
    await server.close();
    rmSync(folder, { recursive: true });
  });
  return path;
}

/** Lets the manager finish its updates. Returns the IDs of each service's tasks. */
async function taskIds({ lab }: RealManager): Promise<Record<string, string[]>> {
  await lab.time.advance(3_000);
  const services: Answer['body'][] = (await lab.get('/services')).body;
  const tasks: Answer['body'][] = (await lab.get('/tasks')).body;
  const idsOf = (id: string) => tasks.filter((task) => task.ServiceID === id).map(({ ID }) => ID);
  return Object.fromEntries(services.map(({ ID, Spec }) => [Spec.Name, idsOf(ID).sort()]));
}

for (const cli of CLIENTS) {
  for (const names of STACKS) {
    test(`\`stack deploy\` keeps the tasks that ${cli} created from ${names.join(' and ')}`, async (t) => {
      const manager = await startStackCluster(t);
      const paths = names.map((name) => join(FOLDER, `${name}.yaml`));
      const flags = ['--resolve-image', 'never', ...paths.flatMap((path) => ['-c', path])];
      await docker(await serveForDocker(t, manager), ['stack', 'deploy', ...flags, 'st'], {
        cli,
        env: { HOME: '/home/user' },
      });
      const before = await taskIds(manager);
      t.ok(
        Object.values(before).every((ids) => ids.length > 0),
        'every service has a task',
      );
      const { code, stderr } = await deploy(manager, paths, FILES);
      t.equal(code, 0, 'deploys', { stderr });
      t.strictSame(await taskIds(manager), before);
      t.notMatch((await deploy(manager, paths, FILES)).stdout, /Updating|Creating/);
    });
  }
}

const shop = (fields: string): string => `services:\n  shop: {image: example/shop:1, ${fields}}\n`;
const bind = (options: string): string =>
  `volumes: [{type: bind, source: /srv, target: /data, bind: {${options}}}]`;

/** Deploys two versions of a file. Returns the effect of the second version. */
async function redeploy(t: Test, first: string, second: string) {
  const manager = await startStackCluster(t);
  const run = (text: string) => deploy(manager, ['stack.yml'], { '/home/user/stack.yml': text });
  await run(first);
  const before = await taskIds(manager);
  const { code, stderr } = await run(second);
  t.equal(code, 0, 'deploys', { stderr });
  const isReplaced = String((await taskIds(manager)).st_shop) !== String(before.st_shop);
  const { ContainerSpec } = (await manager.lab.get('/services/st_shop')).body.Spec.TaskTemplate;
  return {
    stderr,
    isReplaced,
    creates: ContainerSpec.Mounts?.[0].BindOptions?.CreateMountpoint === true,
  };
}

test('a stored `CreateMountpoint` stays until the file or another change replaces the tasks', async (t) => {
  const older = shop(bind('create_host_path: true'));
  t.match(await redeploy(t, older, shop('volumes: ["/srv/:/data/"]')), {
    stderr: /^Warning: stack.yml:2: services.shop.volumes: a missing host path is still created/,
    isReplaced: false,
    creates: true,
  });
  const ended = { stderr: '', isReplaced: true, creates: false };
  t.strictSame(await redeploy(t, older, shop('volumes: ["/srv:/data"], user: app')), ended);
  t.strictSame(await redeploy(t, older, shop(bind('create_host_path: false'))), ended);
});

test('`stack deploy` replaces the tasks after a change that is more than spelling', async (t) => {
  for (const [first, second] of [
    ['volumes: ["/a:/a"]', 'volumes: ["/a:/a:ro"]'],
    ['volumes: ["/a:/a"]', 'user: ""'],
    ['cap_add: [KILL]', 'cap_drop: [KILL]'],
    ['dns: [192.0.2.1, 192.0.2.2]', 'dns: [192.0.2.2, 192.0.2.1]'],
    ['extra_hosts: ["a:192.0.2.1", "a:192.0.2.2"]', 'extra_hosts: ["a:192.0.2.2", "a:192.0.2.1"]'],
    ['user: app', 'user: app, shm_size: 1g'],
    ['environment: [A=]', 'environment: [A]'],
    ['ulimits: {core: 1}', 'ulimits: {core: 0}'],
    ['networks: {default: {aliases: [a]}}', 'networks: {default: {aliases: [b]}}'],
  ] as const) {
    t.ok((await redeploy(t, shop(first), shop(second))).isReplaced, `${first} to ${second}`);
  }
});

test('a config that exists without its template driver causes a warning', async (t) => {
  const stack = (more: string) =>
    `${shop('configs: [page]')}configs:\n  page: {content: x${more}}\n`;
  t.match(await redeploy(t, stack(''), stack(', template_driver: golang')), {
    stderr:
      /^Warning: stack.yml:4: configs.page.template_driver is not honoured: it exists without/,
    isReplaced: false,
  });
});
