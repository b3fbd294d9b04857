// Tests host options and the networks host and bridge from inside real containers on two hosts.
import { execFileSync } from 'node:child_process';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { type Test, test } from 'tap';
import { DEBIAN_DOCKER, docker } from '../../support/docker/docker-command.ts';
import { BUSYBOX_IMAGE } from '../../support/docker/docker-images.ts';
import type { EngineCluster } from '../../support/docker/engine-hosts.ts';
import { borrowEngines } from '../../support/docker/shared-engines.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab, type LabHost } from '../../support/lab/lab.ts';
import { runningTasks } from '../../support/lab/services.ts';

const SLOW_MS = 60_000;
/** Link to a device. Each engine has a private /opt, while all lab hosts share /dev. */
const DEVICE = '/opt/by-id/usb-0:1';
const SERVER = 'echo hello >/tmp/index.html; echo serving; exec httpd -f -p 8000 -h /tmp';
const NO_MKDIR = JSON.stringify({
  defaultAction: 'SCMP_ACT_ALLOW',
  syscalls: [{ names: ['mkdir', 'mkdirat'], action: 'SCMP_ACT_ERRNO' }],
});
const CAP_SYS_ADMIN = 21n;

class World {
  readonly cluster: EngineCluster;
  readonly client: LabHost;

  constructor(cluster: EngineCluster, client: LabHost) {
    this.cluster = cluster;
    this.client = client;
  }

  async docker(args: readonly string[], cli = 'docker'): Promise<string> {
    return (await docker(this.cluster.manager.socket, args, { cli })).stdout.trim();
  }

  async create(name: string, flags: readonly string[], cli?: string): Promise<void> {
    const how = ['service', 'create', '-d', '--no-resolve-image', '--stop-grace-period', '0s'];
    await this.docker([...how, '--name', name, ...flags, BUSYBOX_IMAGE, 'sh', '-c', SERVER], cli);
  }

  /** Writes the Compose file of a stack with one service, `app`, and returns its path. */
  stackFile(name: string, keys: object, networks: object = {}): string {
    const path = `${this.cluster.lab.folder}/${name}.yaml`;
    const app = {
      image: BUSYBOX_IMAGE,
      command: ['sleep', '1000'],
      stop_signal: 'SIGKILL',
      ...keys,
    };
    writeFileSync(path, JSON.stringify({ version: '3.8', services: { app }, networks }));
    return path;
  }

  async deploy(stack: string, file: string): Promise<void> {
    await this.cluster.manager.weft(
      'stack',
      'deploy',
      '-d',
      '--resolve-image',
      'never',
      '-c',
      file,
      stack,
    );
  }

  /** Waits for a service's only task, and returns its host and a shell in its container. */
  async task(service: string) {
    const [task] = await runningTasks(this.cluster, service, 1, SLOW_MS);
    const { host, engine } = this.cluster.hosts.find((one) => one.agent === task?.agent)!;
    const format = '{{.Status.ContainerStatus.ContainerID}}';
    const id = await this.docker(['inspect', '--format', format, task!.id]);
    const sh = async (script: string): Promise<string> =>
      (await engine.docker(['exec', id, 'sh', '-c', script])).stdout.trim();
    return { host, sh };
  }

  /** Requests a page from a host's port until the server answers. */
  async fetch({ address }: LabHost, port: number): Promise<string> {
    const curl = [
      'curl',
      '-fsS',
      '--max-time',
      '2',
      '--noproxy',
      '*',
      `http://${address}:${port}/`,
    ];
    const ask = () => this.cluster.lab.exec(this.client, curl).catch(() => undefined);
    return (await eventually(`port ${port} answers`, ask)).stdout;
  }

  /** Returns the root directory of the second host's engine. */
  get secondRoot(): string {
    return `/proc/${this.cluster.hosts[1]?.engine.namespacesPid}/root`;
  }
}

function labels(values: Readonly<Record<string, string>>): string[] {
  return Object.entries(values).flatMap(([name, value]) => [
    '--container-label',
    `weft.${name}=${value}`,
  ]);
}

async function isPrivileged(sh: (script: string) => Promise<string>): Promise<boolean> {
  const mask = BigInt(`0x${await sh('grep CapEff /proc/1/status | cut -f2')}`);
  return ((mask >> CAP_SYS_ADMIN) & 1n) === 1n;
}

async function checkNetworks(t: Test, all: World): Promise<void> {
  await all.docker(['network', 'create', '-d', 'overlay', 'back']);
  await Promise.all([
    all.create(
      'onhost',
      [
        '--network',
        'host',
        '-p',
        'mode=host,published=8000,target=8000',
        '--health-cmd',
        'true',
        '--health-interval',
        '2s',
      ],
      DEBIAN_DOCKER,
    ),
    all.create('bridged', ['--network', 'bridge', '-p', '8081:8000']),
    all.create('both', ['--network', 'bridge', '--network', 'back', '-p', '8082:8000']),
  ]);
  const onHost = await all.task('onhost');
  t.match(await onHost.sh('ip -o addr'), `inet ${onHost.host.address}/`);
  t.equal(await all.fetch(onHost.host, 8000), 'hello\n');
  t.equal(await all.docker(['service', 'logs', '--raw', 'onhost']), 'serving');
  t.match(await all.docker(['service', 'inspect', '--pretty', 'onhost']), /^Networks: host/m);
  for (const [service, port] of [
    ['bridged', 8081],
    ['both', 8082],
  ] as const) {
    t.match(await (await all.task(service)).sh('ip -o addr'), /inet 172\.17\./, 'on the bridge');
    for (const { host } of all.cluster.hosts) t.equal(await all.fetch(host, port), 'hello\n');
  }
  t.equal(await (await all.task('both')).sh('wget -qO- http://both:8000/'), 'hello');
  await all.docker(['service', 'rm', 'onhost', 'bridged', 'both']);
}

async function checkLabels(t: Test, all: World): Promise<void> {
  const confined = labels({
    'shm-size': '96m',
    'security-opt': `no-new-privileges,seccomp=${NO_MKDIR}`,
    ulimits: 'nofile=123:456',
    'network-mode': 'none',
  });
  await all.create('confined', confined);
  const { sh } = await all.task('confined');
  t.match(await sh('grep /dev/shm /proc/mounts'), 'size=98304k');
  t.match(await sh('grep NoNewPrivs /proc/1/status'), /\s1$/);
  t.match(await sh('mkdir /tmp/new 2>&1 || true'), 'Operation not permitted');
  t.match(await sh('grep "open files" /proc/1/limits'), /\s123\s+456\s/);
  t.notMatch(await sh('ip -o link'), /eth0/);
  t.equal(await isPrivileged(sh), false);
}

async function checkDevice(t: Test, all: World): Promise<void> {
  const device = labels({ devices: `${DEVICE}:/dev/sensor:r` });
  await Promise.all([
    all.create('reader', device),
    all.create('readers', [...device, '--mode', 'global']),
  ]);
  for (const service of ['reader', 'readers']) {
    const why = await eventually(`${service} is pending`, async () => {
      const errors = await all.docker([
        'service',
        'ps',
        '--no-trunc',
        '--format',
        '{{.Error}}',
        service,
      ]);
      return errors || undefined;
    });
    t.match(why, `no suitable node (missing device ${DEVICE} on`);
  }
  execFileSync('mknod', [`${all.secondRoot}/opt/zero`, 'c', '1', '5']);
  mkdirSync(`${all.secondRoot}/opt/by-id`);
  symlinkSync('/opt/zero', all.secondRoot + DEVICE);
  for (const service of ['reader', 'readers']) {
    const { host, sh } = await all.task(service);
    t.equal(host.name, 'host2');
    t.equal(await sh('test -c /dev/sensor && head -c 3 /dev/sensor | wc -c'), '3');
  }
}

async function checkCdi(t: Test, all: World): Promise<void> {
  const deviceNodes = [{ path: '/dev/fpga', hostPath: '/dev/zero' }];
  const devices = [{ name: 'one', containerEdits: { deviceNodes } }];
  mkdirSync(`${all.secondRoot}/etc/cdi`, { recursive: true });
  const spec = { cdiVersion: '0.6.0', kind: 'example.com/fpga', devices };
  writeFileSync(`${all.secondRoot}/etc/cdi/fpga.json`, JSON.stringify(spec));
  await all.create('fpga', labels({ devices: 'example.com/fpga=one' }));
  const { host, sh } = await all.task('fpga');
  t.same([host.name, await sh('test -c /dev/fpga && echo found')], ['host2', 'found']);
}

async function checkPrivileged(t: Test, all: World): Promise<void> {
  await all.deploy('root', all.stackFile('root', { privileged: true }));
  t.equal(await isPrivileged((await all.task('root_app')).sh), true);
}

async function checkStacks(t: Test, all: World): Promise<void> {
  const options = { network_mode: 'host', shm_size: '32m', devices: ['/opt/zero:/dev/sensor'] };
  const outside = { outside: { external: true, name: 'host' } };
  const file = all.stackFile('external', { networks: ['outside'] }, outside);
  await Promise.all([
    all.deploy('ours', all.stackFile('ours', options)),
    all.deploy('external', file),
    all.docker(['stack', 'deploy', '--resolve-image', 'never', '-c', file, 'theirs']),
  ]);
  const ours = await all.task('ours_app');
  t.match(await ours.sh('test -c /dev/sensor && grep /dev/shm /proc/mounts'), 'size=32768k');
  for (const { host, sh } of [ours, await all.task('theirs_app'), await all.task('external_app')]) {
    t.match(await sh('ip -o addr'), `inet ${host.address}/`);
  }
}

test('host options of containers', {
  skip: !canMakeLab() && 'needs root',
  timeout: 300_000,
}, async (t) => {
  const cluster = await borrowEngines(t);
  const all = new World(cluster, cluster.client);
  const { engine } = cluster.hosts[1]!;
  const version = await engine.docker(['version', '-f', '{{.Server.APIVersion}}']);
  // An engine lists its CDI devices since Docker 28.2.
  const listsCdi = Number(version.stdout.split('.')[1]) >= 50;
  // Docker 20.10 cannot start a privileged container if the machine itself lacks a capability.
  // The current engine always can.
  const probe = ['run', '--rm', '--privileged', '--network', 'none', BUSYBOX_IMAGE, 'true'];
  const grantsAll = await engine.docker(probe).then(
    () => true,
    () => false,
  );

  await t.test('the networks host and bridge need no setting', (t) => checkNetworks(t, all));
  await t.test('labels are refused until the cluster allows them', async (t) => {
    await t.rejects(all.create('root', labels({ privileged: 'true' })), /--privileged-services on/);
    await cluster.manager.weft('update', '--privileged-services', 'on');
  });
  await t.test('each label takes effect in the container', (t) => checkLabels(t, all));
  if (grantsAll || listsCdi) {
    await t.test('a privileged container has all capabilities', (t) => checkPrivileged(t, all));
  }
  await t.test('tasks start on the node where their device appears', (t) => checkDevice(t, all));
  if (listsCdi) await t.test('a CDI name selects its node', (t) => checkCdi(t, all));
  await t.test('stacks use host options and the external network host', (t) => checkStacks(t, all));
});
