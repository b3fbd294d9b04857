// Tests the agent's socket as a host's only Docker socket. The stock docker CLI sends requests to
// the agent. The agent forwards every request that does not concern the cluster to a real dockerd.
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import {
  DEBIAN_DOCKER,
  DockerError,
  type DockerOptions,
  docker,
  spawnDocker,
} from '../../support/docker/docker-command.ts';
import { DockerEngine } from '../../support/docker/docker-engine.ts';
import { BUSYBOX_IMAGE } from '../../support/docker/docker-images.ts';
import { LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';

/** Function that runs the docker CLI against the agent and returns its standard output. */
type Docker = (args: readonly string[], options?: DockerOptions) => Promise<string>;

/** Stock docker CLIs to test with: a current release and Debian's package. */
const CLIS = [...new Set(['docker', DEBIAN_DOCKER])];

function dockerOf(agent: LabAgent, cli = 'docker'): Docker {
  return async (args, options = {}) =>
    (await docker(agent.socket, args, { cli, ...options })).stdout;
}

async function refusal(call: Promise<unknown>): Promise<string> {
  const error = await call.catch((reason: unknown) => reason);
  if (error instanceof DockerError) return error.output.stderr;
  throw new Error('Expected docker to fail', { cause: error });
}

async function checkSystem(t: Test, run: Docker): Promise<void> {
  const info = await run(['info']);
  t.match(info, ' Images: 1\n');
  t.match(info, 'Storage Driver: overlay2');
  t.match(info, ' Swarm: active\n');
  t.match(info, '  Is Manager: true\n');
  const version = await run(['version']);
  t.match(version, /Server: weft\n.* weft:\n.* Engine:\n {2}Version: +\d+/s);
  t.match(version, ' containerd:\n');
}

/**
 * Checks `docker run -i` and `docker exec`. Both use hijacked connections whose two directions
 * close independently.
 */
async function checkStreams(t: Test, run: Docker): Promise<void> {
  const input = 'one\ntwo\n'.repeat(1_000);
  t.equal(await run(['run', '--rm', '-i', BUSYBOX_IMAGE, 'cat'], { input }), input);
  t.equal(await run(['run', '--rm', '-i', BUSYBOX_IMAGE, 'wc', '-l'], { input }), '2000\n');
  await run(['run', '-d', '--name', 'box', BUSYBOX_IMAGE, 'sleep', '1000']);
  t.equal(
    await run(['exec', '-i', 'box', 'sh', '-c', 'cat; echo end'], { input }),
    `${input}end\n`,
  );
  t.match(await refusal(run(['exec', 'box', 'sh', '-c', 'echo no >&2; exit 7'])), 'no\n');
  t.match(await run(['ps', '--format', '{{.Names}}']), 'box\n');
}

async function checkFiles(t: Test, agent: LabAgent, cli: string, folder: string): Promise<void> {
  const run = dockerOf(agent, cli);
  mkdirSync(folder, { recursive: true });
  const at = (name: string): string => join(folder, name);
  const [source, copy, image] = [at('source'), at('copy'), at('image.tar')];
  writeFileSync(source, Buffer.alloc(3 * 1024 * 1024, 'weft'));
  await run(['cp', source, 'box:/tmp/file']);
  await run(['cp', 'box:/tmp/file', copy]);
  t.ok(readFileSync(copy).equals(readFileSync(source)), 'a file survives the round trip unchanged');

  writeFileSync(at('Dockerfile'), 'FROM scratch\nCOPY source /source\n');
  const env = { DOCKER_BUILDKIT: '0' };
  await run(['build', '-q', '-t', 'weft/built', folder], { env });
  if (cli === DEBIAN_DOCKER) {
    // Debian's CLI includes a BuildKit client, which uses HTTP/2 over hijacked connections.
    await run(['build', '-q', '-t', 'weft/built', folder], { env: { DOCKER_BUILDKIT: '1' } });
  }
  await run(['save', '-o', image, 'weft/built']);
  await run(['rmi', 'weft/built']);
  t.match(await run(['load', '-i', image]), 'Loaded image: weft/built:latest');
  await run(['rmi', 'weft/built']);
}

async function checkFollowing(t: Test, agent: LabAgent, cli: string): Promise<void> {
  const run = dockerOf(agent, cli);
  const events = spawnDocker(agent.socket, ['events', '--format', '{{.Action}}'], { cli });
  const lines = new Lines(events);
  // `docker events` prints nothing when it connects, so the test creates containers until an event
  // arrives.
  const create = async () => await run(['create', '--rm', BUSYBOX_IMAGE]);
  const made = [await create()];
  const poke = setInterval(() => void create().then((id) => made.push(id)), 500);
  t.equal(await lines.until(/^create$/), 'create');
  clearInterval(poke);
  events.kill();
  await run(['rm', ...made.map((id) => id.trim())]);

  const script = 'echo first; read -r line </tmp/pipe; echo "$line"; sleep 1000';
  const command = ['sh', '-c', `mkfifo /tmp/pipe; ${script}`];
  await run(['run', '-d', '--name', 'log', BUSYBOX_IMAGE, ...command]);
  const logs = spawnDocker(agent.socket, ['logs', '-f', 'log'], { cli });
  const logged = new Lines(logs);
  t.equal(await logged.next(), 'first');
  await run(['exec', 'log', 'sh', '-c', 'echo second >/tmp/pipe']);
  t.equal(await logged.next(), 'second');
  const ended = once(logs, 'exit');
  await run(['rm', '-f', 'log']);
  t.same(await ended, [0, null], 'the stream ends with the container');
}

async function checkNetworks(t: Test, run: Docker): Promise<void> {
  await run(['network', 'create', '-d', 'overlay', 'over']);
  await run(['network', 'create', 'local']);
  const list = async (...args: string[]) =>
    (await run(['network', 'ls', '--format', '{{.Name}} {{.Driver}} {{.Scope}}', ...args]))
      .split('\n')
      .filter((line) => line !== '')
      .sort();
  const own = ['bridge bridge local', 'host host local', 'local bridge local', 'none null local'];
  t.same(await list(), [...own, 'ingress overlay swarm', 'over overlay swarm'].sort());
  t.same(await list('--filter', 'name=over'), ['over overlay swarm']);
  t.same(await list('--filter', 'driver=bridge'), ['bridge bridge local', 'local bridge local']);
  const format = ['--format', '{{.Name}} {{.Scope}}'];
  t.equal(
    await run(['network', 'inspect', ...format, 'over', 'local']),
    'over swarm\nlocal local\n',
  );
  await run(['run', '--rm', '--network', 'local', BUSYBOX_IMAGE, 'true']);
  await run(['network', 'rm', 'over', 'local']);
  t.match(await refusal(run(['network', 'inspect', 'local'])), /[Nn]o such network|not found/);
}

test('the docker CLI reaches the cluster and the engine through one socket', {
  skip: !canMakeLab() && 'needs root',
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const host = lab.addHost('a');
  const engine = await DockerEngine.start(lab, host);
  t.teardown(() => engine.stop());
  const agent = new LabAgent(lab, host);
  await agent.start({ 'engine-socket': engine.socket });
  const run = dockerOf(agent);

  await t.test(
    'a host outside any cluster still forwards Docker API requests to its Docker engine',
    async (t) => {
      t.match(await run(['info']), /Images: 1\n.*Swarm: inactive\n/s);
      t.match(await run(['images', '--format', '{{.Repository}}']), `${BUSYBOX_IMAGE}\n`);
      t.match(await run(['network', 'ls']), 'bridge');
      t.match(await refusal(run(['service', 'ls'])), 'This node is not a');
    },
  );

  await agent.weft('init', '--advertise-addr', 'eth0');
  for (const cli of CLIS.filter((path) => path === 'docker' || existsSync(path))) {
    await t.test(`engine and cluster commands work with the CLI at ${cli}`, async (t) => {
      const run = dockerOf(agent, cli);
      await checkSystem(t, run);
      await checkStreams(t, run);
      await checkFiles(t, agent, cli, join(lab.folder, `files-${cli.replaceAll('/', '_')}`));
      await checkFollowing(t, agent, cli);
      await checkNetworks(t, run);
      await run(['service', 'ls']);
      await run(['rm', '-f', 'box']);
    });
  }

  await t.test(
    'proxied API streams close when the Docker engine stops, and the agent reconnects to a restarted engine',
    async (t) => {
      await run(['run', '-d', '--name', 'left', BUSYBOX_IMAGE, 'sh', '-c', 'echo up; sleep 1000']);
      const follower = spawnDocker(agent.socket, ['logs', '-f', 'left']);
      const logged = new Lines(follower);
      t.equal(await logged.next(), 'up');
      const ended = once(follower, 'exit');
      await engine.stop();
      await ended;
      t.match(await refusal(run(['ps'])), `the engine at ${engine.socket} does not answer`);
      t.match(await run(['info']), 'Swarm: active', 'the cluster needs no engine');
      t.match(await run(['network', 'ls']), 'ingress');
      const again = await DockerEngine.start(lab, host);
      t.teardown(() => again.stop());
      t.match(await run(['ps', '-a', '--format', '{{.Names}}']), 'left\n');
    },
  );
});

test('the docker CLI gets a clear error on a host without an engine', {
  skip: !canMakeLab() && 'needs root',
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const agent = new LabAgent(lab, lab.addHost('a'));
  const socket = join(lab.folder, 'docker.sock');
  symlinkSync(agent.socket, socket); // The agent must not mistake its own socket for an engine.
  await agent.start({ 'engine-socket': socket });
  await agent.weft('init');
  for (const cli of CLIS.filter((path) => path === 'docker' || existsSync(path))) {
    const run = dockerOf(agent, cli);
    const { stdout, stderr } = await docker(agent.socket, ['info'], { cli });
    t.match(stdout, ' Swarm: active\n');
    t.notMatch(stdout + stderr, 'ERROR');
    t.match(await run(['version']), 'Server: weft\n');
    const missing = `is for the Docker engine, and no engine serves ${socket} on this host`;
    t.match(await refusal(run(['ps'])), missing);
    t.match(await refusal(run(['run', '--rm', 'busybox', 'true'])), missing);
    t.match(await refusal(run(['network', 'create', 'local'])), 'plugin "bridge" not found');
    await run(['network', 'create', '-d', 'overlay', 'over']);
    t.match(await run(['network', 'ls', '--format', '{{.Name}}']), 'over\n');
    await run(['network', 'rm', 'over']);
  }
});
