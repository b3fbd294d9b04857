// Runs the steps of docs/guide/podman.md with podman on two hosts, and with the files of
// deploy/podman. Also replays the recorded calls of Nomad, which need a cluster with a client
// container. `npm test -- --suite podman` raises `PODMAN_CONTAINERS`, and repeats the test with
// podman 5 and netavark.

import { mkdirSync, readFileSync, symlinkSync } from 'node:fs';
import { test } from 'tap';
import { installFromCondaForge } from '../../../scripts/conda-forge.ts';
import { replayNomad } from '../../nomad/replay.ts';
import { BUSYBOX_IMAGE, readWho } from '../../support/docker/docker-images.ts';
import { readGuide } from '../../support/guide-steps.ts';
import { followGuide } from '../../support/lab/guide-terminals.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import {
  answer,
  attachmentsOf,
  curl,
  forLab,
  hostStates,
  installScript,
  OUTSIDE_NAME,
  PLUGIN_PATH,
  type RuntimeNode,
  returnsTo,
  serveOutside,
  startRuntimeCluster,
  terminalOf,
} from '../../support/lab/runtime-cluster.ts';

const CONTAINERS = Number(process.env.PODMAN_CONTAINERS ?? 10);
/** Version of podman from conda-forge, which uses netavark. The default is Debian's podman. */
const VERSION = process.env.PODMAN_VERSION;
const CONTAINERS_CONF = '/etc/containers/containers.conf';
/** Section of the guide that is meant for the other version of podman. */
const OTHER_VERSION = new RegExp(`^## podman ${VERSION === undefined ? 5 : 4} .*?(?=^## )`, 'ms');
/** Ways in which a short-lived container ends. */
const FATES = ['exits', 'removed', 'killed'] as const;

/** Removes the network settings of the lab's podman, which a user's podman does not have. */
async function setUp(node: RuntimeNode): Promise<void> {
  const settings = readFileSync(node.system.path(CONTAINERS_CONF), 'utf8');
  node.system.write(CONTAINERS_CONF, settings.replace(/^\[network\].*/ms, ''));
  if (VERSION !== undefined)
    await replacePodman(node, installFromCondaForge([`podman=${VERSION}`]));
  await node.podman.importImage(BUSYBOX_IMAGE);
}

/** Replaces the host's podman with the installation in `prefix`. */
async function replacePodman({ system }: RuntimeNode, prefix: string): Promise<void> {
  installScript(system, '/opt/podman', `exec '${prefix}/bin/podman' "$@"`);
  await system.exec(['mount', '--bind', '/opt/podman', '/usr/bin/podman']);
  await system.exec(['mount', '--bind', '/etc/containers', `${prefix}/etc/containers`]);
  system.write(
    `${CONTAINERS_CONF}.d/lab.conf`,
    `[engine]
conmon_path = ["${prefix}/bin/conmon"]
helper_binaries_dir = ["${prefix}/lib/podman", "/usr/libexec/podman"]
[network]
netavark_plugin_dirs = ["/opt/netavark"]
network_config_dir = "/etc/containers/networks"
`,
  );
  mkdirSync(system.path('/opt/netavark'));
  symlinkSync(PLUGIN_PATH, system.path('/opt/netavark/weft'));
}

/** Starts a container that responds to HTTP requests with its name and the client's address. */
async function serve({ podman }: RuntimeNode, name: string, ...flags: string[]): Promise<void> {
  const names = [`--name=${name}`, `--hostname=${name}`];
  await podman.podman('run', '--detach', ...names, ...flags, BUSYBOX_IMAGE, 'serve');
}

/** Runs commands in a container's network and files. `podman exec` would cost far more CPU time. */
async function enter({ podman, system }: RuntimeNode, name: string) {
  const pid = await podman.podman('inspect', '--format={{.State.Pid}}', name);
  const run = async (...command: string[]) =>
    (await system.exec(['nsenter', `--target=${pid}`, '--net', '--mount', ...command])).stdout;
  return {
    run,
    get: (host: string, pattern: RegExp) =>
      answer(() => run('timeout', '5', 'wget', '-qO-', `http://${host}/`), pattern),
  };
}

async function addressesOf(node: RuntimeNode, name: string): Promise<readonly string[]> {
  const found = (await attachmentsOf(node)).find((attachment) => attachment.name === name);
  return found?.addresses.map(({ address }) => address.replace(/\/.*/, '')) ?? [];
}

/** Starts a container with a name, an alias and a mapped port, and ends it. */
async function live(node: RuntimeNode, index: number): Promise<void> {
  const { podman, system } = node;
  const name = `brief${index}`;
  const network = index % 4 < 2 ? 'shop' : 'shop-web';
  const flags = [`--network=${network}`, `--network-alias=${name}-alias`, `-p${10_000 + index}:80`];
  const fate = FATES[index % FATES.length];
  if (fate === 'exits') {
    const ping = ['--cap-add=NET_RAW', BUSYBOX_IMAGE, 'ping', '-c1', '-w60', 'db'];
    await podman.podman('run', '--rm', `--name=${name}`, ...flags, ...ping);
    return;
  }
  await serve(node, name, ...flags);
  if (fate === 'removed') {
    await podman.podman('rm', '--force', name);
    return;
  }
  // Without conmon, nothing starts podman's cleanup, so the plugin is never called.
  const format = '--format={{.State.ConmonPid}} {{.State.Pid}} {{.NetworkSettings.SandboxKey}}';
  const found = (await podman.podman('inspect', format, name)).split(' ');
  await system.exec(['sh', '-ec', 'kill -KILL "$1" "$2"; umount --lazy "$3"', 'sh', ...found]);
}

test('podman and Nomad', { skip: !canMakeLab() && 'needs root', timeout: 3_000_000 }, async (t) => {
  const cluster = await startRuntimeCluster(t);
  const { lab, nodes, outside } = cluster;
  const [one, two] = nodes;
  const weft = (...args: string[]) => one.agent.weft(...args);
  const fromOutside = (host: string, port: number, pattern: RegExp) =>
    answer(() => curl(lab, outside, `http://${host}:${port}/`), pattern);
  serveOutside(cluster);
  await Promise.all(nodes.map(setUp));
  const guide = readGuide('podman.md').replace(OTHER_VERSION, '');
  const { upTo } = followGuide(t, guide, nodes.map(terminalOf), (step) =>
    forLab(cluster, step).replace(
      /(--name (\w+) .*)shop:1/,
      `$1--hostname $2 ${BUSYBOX_IMAGE} serve`,
    ),
  );
  t.match(await upTo('curl'), /^web1 /m, "the guide's published port answers");
  await upTo();
  await serve(
    one,
    'fixed',
    '--network=shop',
    '--network-alias=pinned',
    '--ip=10.79.1.200',
    '-p9081:80',
  );
  const [db, app] = await Promise.all([enter(one, 'db'), enter(two, 'app')]);

  await t.test('containers on two hosts reach each other by name, in both families', async (t) => {
    const [app4, app6] = await addressesOf(two, 'app');
    const [db4, db6] = await addressesOf(one, 'db');
    t.match(await addressesOf(one, 'fixed'), ['10.79.1.200'], 'gets the address of --ip');
    t.match(await db.get('app', /^app /), /^app /);
    for (const name of ['db', 'store', 'db.shop']) t.match(await app.get(name, /^db /), /^db /);
    t.equal(readWho(await app.get(`${db4}`, /^db /)).client, app4);
    t.equal(readWho(await app.get(`[${db6}]`, /^db /)).client, app6);
    t.match(await app.run('nslookup', '-type=AAAA', 'db.shop.weft'), `Address: ${db6}\n`);
  });

  await t.test('a second network leads out of the cluster', async (t) => {
    t.equal(await app.get(OUTSIDE_NAME, /^outside/), OUTSIDE_NAME);
  });

  await t.test('-p opens a port on the host, and keeps the address of the client', async (t) => {
    const seen = async (host: string) => readWho(await fromOutside(host, 9081, /^fixed /)).client;
    t.equal(await seen(one.host.address), outside.address);
    t.equal(await seen(`[${one.host.address6}]`), outside.address6);
    const { client } = readWho(await fromOutside(two.host.address, 9080, /^app /));
    t.equal(client, outside.address, 'also beside a second network');
    await t.rejects(curl(lab, outside, `http://${one.host.address}:9080/`), /connect/);
  });

  await t.test('a container reaches a service of weft by its name', async (t) => {
    await weft(
      ...['service', 'create', '--name=files', '--network=shop', '--runtime=process'],
      ...['busybox', 'httpd', '-f', '-h', `${lab.folder}/www`],
    );
    t.equal(await app.get('files', /^outside/), OUTSIDE_NAME);
  });

  await t.test('containers and pods form a service with a published port', async (t) => {
    const labels = ['weft.service=web', 'weft.port=8080:80'];
    const [network, variables] =
      VERSION === undefined ? ['shop', [`CNI_ARGS=${labels.join(';')}`]] : [`shop:${labels}`, []];
    await one.podman.podman('pod', 'create', '--name=web2', `--network=${network}`, '-p9082:80');
    const run = ['podman', 'run', '--detach', '--pod=web2', BUSYBOX_IMAGE, 'serve'];
    await one.system.exec(['env', ...variables, ...run]);
    for (const backend of [/^web1 /, /^web2 /]) {
      t.match(await db.get('web', backend), backend, 'answers to the name of the service');
      for (const { host } of nodes) {
        const { client } = readWho(await fromOutside(host.address, 8080, backend));
        t.equal(client, outside.address, `answers on the published port of ${host.name}`);
      }
    }
    t.match(await app.get('web2', /^web2 /), /^web2 /, 'a pod has its own name');
    t.match(await fromOutside(one.host.address, 9082, /^web2 /), /^web2 /);
  });

  await t.test('the calls of Nomad attach, check and detach allocations', async (t) => {
    const before = await hostStates(cluster);
    await replayNomad(t, cluster, db.get);
    await returnsTo(t, cluster, before);
  });

  await t.test('a restarted container keeps its names, address and ports', async (t) => {
    await one.podman.podman('restart', 'fixed');
    t.match(await app.get('pinned', /^fixed /), /^fixed /);
    t.match(await addressesOf(one, 'fixed'), ['10.79.1.200']);
    t.match(await fromOutside(one.host.address, 9081, /^fixed /), /^fixed /);
  });

  await t.test('a running container leaves and joins a network', async (t) => {
    await two.podman.podman('network', 'disconnect', 'shop', 'app');
    t.same(await addressesOf(two, 'app'), []);
    t.notMatch(await app.run('ip', 'address'), '10.79.1.');
    await two.podman.podman('network', 'connect', '--alias=again', 'shop', 'app');
    t.match(await app.get('db', /^db /), /^db /);
    t.match(await app.get('again', /^app /), /^app /);
  });

  await t.test('podman shows the reason of a refusal', async (t) => {
    const taken = serve(two, 'twin', '--network=shop', '--ip=10.79.1.200');
    await t.rejects(taken, /10\.79\.1\.200.*container fixed/);
  });

  await t.test(`${CONTAINERS} containers start and end, and leave nothing`, async (t) => {
    const before = await hostStates(cluster);
    const indexes = Array.from({ length: CONTAINERS }, (_, index) => index);
    await Promise.all(
      nodes.map(async (node, at) => {
        for (const index of indexes.filter((index) => index % 2 === at)) await live(node, index);
      }),
    );
    await returnsTo(t, cluster, before);
    const names = indexes.flatMap((index) => [`brief${index}`, `brief${index}-alias`]);
    for (const { host } of nodes) {
      const dig = [
        'dig',
        '+short',
        '@10.79.1.1',
        ...[...names, 'fixed'].map((n) => `${n}.shop.weft`),
      ];
      const resolve = async () => (await lab.exec(host, dig)).stdout;
      t.equal(await answer(resolve, /^\S+\n$/), '10.79.1.200\n', `no name is left on ${host.name}`);
    }
  });
});
