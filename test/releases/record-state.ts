// Records the state directories that a release's weft writes, together with the objects that its
// API returns:
//
//     node test/releases/record-state.ts RELEASE
//
// Needs root, and that release's program in `test/fixtures/releases` (see
// `scripts/bundle-release.mjs`). Writes `test/fixtures/states/RELEASE.tar.br`. Every later weft
// version must be able to open the recorded state.
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { brotliCompressSync, constants } from 'node:zlib';
import { type Cluster, eventually, LabAgent } from '../support/lab/cluster.ts';
import { Lab } from '../support/lab/lab.ts';
import { join as joinCluster } from '../support/lab/manager-hosts.ts';
import { releaseProgram } from './release.ts';
import { createFeatures, FeatureProbe } from './release-features.ts';
import { createReleaseSite } from './release-site.ts';

/** Passphrase of the recorded backup. */
const PASSPHRASE = 'correct horse';
/** API paths whose responses are recorded. */
const PATHS = [
  ...['swarm', 'nodes', 'networks', 'services', 'tasks', 'secrets', 'configs'],
  ...['weft/addresses', 'weft/address-pools', 'weft/http', 'weft/volumes'],
];

const [release] = process.argv.slice(2);
if (release === undefined) throw new Error('Cannot record states: expected a release name');
const program = releaseProgram(release);
const lab = new Lab();
const target = join(lab.folder, 'states');
mkdirSync(target);
const outside = lab.addHost('client');
const cleanups: (() => unknown)[] = [];
try {
  const agents = ['host1', 'host2', 'host3'].map(
    (name) => new LabAgent(lab, lab.addHost(name), program),
  );
  await Promise.all(agents.map((agent) => agent.start()));
  const [manager, worker, shared] = agents;
  if (manager === undefined || worker === undefined || shared === undefined) {
    throw new RangeError('Cannot record states: expected three agents');
  }
  const pool = ['--default-addr-pool', '10.20.0.0/16'];
  // This mode has its own file formats. The second cluster keeps the default.
  await manager.weft('init', ...pool, '--host-reach', 'off', '--encryption', 'all');
  await joinCluster(manager, worker, 'worker');
  await fill({ lab, manager, agents: [manager, worker] });
  await manager.weft('store', 'backup', join(target, 'passphrase.backup'), ...passphrase());
  await keep('manager', manager);
  await keep('worker', worker);
  await manager.start();
  await manager.weft('update', '--autolock', 'true');
  const { stdout } = await manager.weft('unlock-key', '-q');
  writeFileSync(join(target, 'unlock-key'), stdout.trim());
  await keep('locked', manager);
  await shared.weft('init', '--ha');
  await fill({ lab, manager: shared, agents: [shared] });
  await keep('etcd', shared);
  pack(join('test/fixtures/states', `${release}.tar.br`));
} finally {
  for (const cleanup of cleanups) await cleanup();
  await lab.close();
}

function passphrase(): readonly string[] {
  return ['--passphrase', PASSPHRASE];
}

/** Creates objects of every kind. */
async function fill(cluster: Cluster): Promise<void> {
  const agent = cluster.manager;
  await createReleaseSite({ teardown: (cleanup) => cleanups.unshift(cleanup) }, cluster, outside);
  await FeatureProbe.start(cluster, await createFeatures(cluster, outside, program));
  const file = join(lab.folder, 'content');
  writeFileSync(file, 'a text that nobody sees');
  await agent.weft('secret', 'create', '--label', 'kind=secret', 'password', file);
  await agent.weft('config', 'create', '--label', 'kind=config', 'settings', file);
  await agent.weft('network', 'create', '--ipv6', '--attachable', 'backend');
  await agent.weft('network', 'create', '--opt', 'encrypted', '--subnet', '10.77.0.0/24', 'sealed');
  const service = ['service', 'create', '--detach', '--runtime', 'process'];
  await agent.weft(
    ...[...service, '--name', 'web', '--network', 'backend', '--network', 'sealed'],
    ...['--replicas', '2', '--publish', '8080:80', '--label', 'team=web', '--env', 'MODE=old'],
    ...['--secret', 'password', '--config', 'settings', '--update-order', 'start-first'],
    ...['sleep', 'infinity'],
  );
  await agent.weft(...service, '--name', 'every', '--mode', 'global', 'sleep', 'infinity');
  await agent.weft(...service, '--name', 'once', '--mode', 'replicated-job', 'true');
  await agent.weft(...service, '--name', 'idle', '--replicas', '0', 'sleep', 'infinity');
  await agent.weft('service', 'update', '--detach', '--env-add', 'MODE=new', 'web');
  await eventually(
    'the update of web is complete',
    async () => {
      const rows = await agent.list('service', 'ls');
      const text = JSON.stringify(rows);
      const update = (await agent.weft('service', 'inspect', 'web')).stdout;
      return (text.includes('2/2') && update.includes('"completed"')) || undefined;
    },
    180_000,
  );
}

/** Saves an agent's API objects, stops the agent, and copies its state and its attachments. */
async function keep(name: string, agent: LabAgent): Promise<void> {
  const folder = join(target, name);
  mkdirSync(folder);
  const isManager = agent !== undefined && name !== 'worker';
  const objects: Record<string, unknown> = {};
  // Only node status reports can change the state between these requests and the agent's exit.
  for (const path of isManager ? PATHS : [])
    objects[path] = await agent.api.json('GET', `/${path}`);
  writeFileSync(join(folder, 'objects.json'), JSON.stringify(objects, null, 1));
  const attachments = (await agent.api.json('GET', '/weft/attachments')) as readonly unknown[];
  writeFileSync(join(folder, 'attachments.json'), JSON.stringify(attachments, null, 1));
  await agent.stop();
  if (attachments.length > 0) {
    cpSync(join(agent.runDirectory, 'attachments.json'), join(folder, 'run/attachments.json'));
  }
  // etcd keeps running after its agent stops.
  for (const pid of etcdProcesses(agent)) process.kill(pid, 'SIGTERM');
  await eventually('etcd has exited', async () => etcdProcesses(agent).length === 0 || undefined);
  cpSync(agent.stateDirectory, join(folder, 'state'), { recursive: true });
}

function etcdProcesses({ host }: LabAgent): readonly number[] {
  return lab.pids(host).filter((pid) => {
    try {
      return readFileSync(`/proc/${pid}/comm`, 'utf8').startsWith('etcd');
    } catch {
      return false; // The process has exited.
    }
  });
}

function pack(file: string): void {
  const tar = ['--sort=name', '--mtime=@0', '--owner=0', '--group=0', '--numeric-owner'];
  const archive = execFileSync('tar', [...tar, '-c', '-C', target, '.'], { maxBuffer: 2 ** 30 });
  const params = {
    [constants.BROTLI_PARAM_QUALITY]: constants.BROTLI_MAX_QUALITY,
    [constants.BROTLI_PARAM_LGWIN]: constants.BROTLI_MAX_WINDOW_BITS,
  };
  const packed = brotliCompressSync(archive, { params });
  mkdirSync('test/fixtures/states', { recursive: true });
  rmSync(file, { force: true });
  writeFileSync(file, packed);
  console.error(`${file}: ${packed.length} bytes, ${archive.length} unpacked`);
}
