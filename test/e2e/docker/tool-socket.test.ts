// Tests containers that mount a Docker socket, on a manager and a worker with real engines. The
// manager starts on the latest release.
import {
  chmodSync,
  chownSync,
  mkdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { type Test, test } from 'tap';
import { RELEASE_STOP_MS, releaseProgram, SECOND_RELEASE } from '../../releases/release.ts';
import { docker } from '../../support/docker/docker-command.ts';
import { TOOLS_IMAGE } from '../../support/docker/docker-images.ts';
import {
  type EngineHost,
  engineFlags,
  startEngineCluster,
  stopEngines,
} from '../../support/docker/engine-hosts.ts';
import { allowLongRestarts, eventually, LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';

const SLOW_MS = 90_000;
const GROUP = 4242;
const USUAL = '/var/run/docker.sock';
const PROMETHEUS = {
  scrape_configs: [
    {
      job_name: 'tasks',
      dockerswarm_sd_configs: [{ host: `unix://${USUAL}`, role: 'tasks', refresh_interval: '1s' }],
    },
  ],
};

interface World {
  readonly lab: Lab;
  readonly manager: EngineHost;
  readonly worker: EngineHost;
}

const bind = (source: string, target: string): string =>
  `--mount=type=bind,source=${source},target=${target},readonly`;
const toolSocket = ({ agent }: EngineHost): string => `${agent.runDirectory}/docker.sock`;

async function create(
  { manager }: World,
  name: string,
  { host }: EngineHost,
  flags: readonly string[],
  command = ['sleep', '3600'],
): Promise<void> {
  await docker(manager.agent.socket, [
    ...['service', 'create', '--detach', '--no-resolve-image', '--name', name],
    ...['--restart-delay=0s', '--stop-grace-period=0s', `--constraint=node.hostname==${host.name}`],
    ...[...flags, TOOLS_IMAGE, ...command],
  ]);
}

/** Waits until a service has one container on a host, other than `old`. Returns its ID. */
async function containerOf({ engine }: EngineHost, service: string, old = ''): Promise<string> {
  const label = [`com.docker.swarm.service.name=${service}`];
  const find = async () => {
    const [first, second] = await engine.containers({ label });
    return second === undefined && first?.Id !== old ? first?.Id : undefined;
  };
  return await eventually(`${service} has a new container`, find, SLOW_MS);
}

/** Returns the status and body of a request from inside a container. The status 000 is a failure. */
async function ask(
  { engine }: EngineHost,
  container: string,
  path: string,
  { socket = USUAL, user = '0' } = {},
): Promise<string> {
  const curl = `curl -s -m 90 -w '%{http_code}' --unix-socket ${socket} http://d${path} || true`;
  const { stdout } = await engine.docker(['exec', '-u', user, container, 'sh', '-c', curl]);
  return `${stdout.slice(-3)} ${stdout.slice(0, -3)}`;
}

async function discovers({ manager }: World, prometheus: string, service: string): Promise<void> {
  const targets = '$(curl -s http://127.0.0.1:9090/api/v1/targets)';
  const label = `"__meta_dockerswarm_service_name":"${service}"`;
  const wait = `while :; do case ${targets} in *'${label}'*) exit 0; esac; sleep 0.5; done`;
  await manager.engine
    .docker(['exec', prometheus, 'sh', '-c', wait], { timeoutMs: SLOW_MS })
    .catch(async (cause: unknown) => {
      const { stderr } = await manager.engine.docker(['logs', '--tail=10', prometheus]);
      throw new Error(`Prometheus did not discover ${service}: ${stderr}`, { cause });
    });
}

async function upgrade(t: Test, old: World): Promise<World> {
  await create(old, 'own', old.manager, [bind(old.manager.agent.socket, USUAL)]);
  await create(old, 'plain', old.manager, [bind(old.manager.engine.socket, USUAL)]);
  const [own, plain] = [
    await containerOf(old.manager, 'own'),
    await containerOf(old.manager, 'plain'),
  ];
  const { lab } = old;
  const upgraded = async ({ host, agent: before, engine }: EngineHost): Promise<EngineHost> => {
    await before.stop(RELEASE_STOP_MS);
    const agent = new LabAgent(lab, host, undefined, engineFlags(lab, host));
    await agent.start();
    return { host, agent, engine };
  };
  // An engine leaves such a directory if it starts a container before the agent has started.
  mkdirSync(toolSocket(old.worker));
  const [manager, worker] = await Promise.all([upgraded(old.manager), upgraded(old.worker)]);
  const replaced = await containerOf(manager, 'own', own);
  t.match(await ask(manager, replaced, '/services'), /^200/, 'a task with weft.sock is replaced');
  t.equal(await containerOf(manager, 'plain'), plain, "a task with the engine's socket stays");
  await manager.agent.weft('service', 'rm', 'plain');
  return { lab, manager, worker };
}

async function checkMounts(t: Test, world: World): Promise<void> {
  const { manager, worker } = world;
  const sources = [USUAL, '/run//docker.sock', manager.engine.socket, toolSocket(manager)];
  await create(
    world,
    'all',
    manager,
    sources.map((source, at) => bind(source, `/${at}.sock`)),
  );
  const optOut = '--container-label=weft.socket=engine';
  await create(world, 'runner', manager, [optOut, bind(manager.engine.socket, USUAL)]);
  await create(world, 'agent', worker, ['--network=app', bind(USUAL, USUAL)]);
  const all = await containerOf(manager, 'all');
  for (const [at, source] of sources.entries()) {
    t.match(await ask(manager, all, '/services', { socket: `/${at}.sock` }), /^200/, source);
  }
  const { stdout: spec } = await manager.agent.weft('service', 'inspect', 'all');
  t.match(spec, `"Source": "${USUAL}"`, 'the spec is unchanged');
  t.match(await ask(manager, await containerOf(manager, 'runner'), '/services'), /^503/, optOut);
  await t.rejects(
    create(world, 'typo', manager, ['--container-label=weft.socket=docker']),
    /"docker" was given, expected "weft" or "engine"/,
  );

  const agent = await containerOf(worker, 'agent');
  t.match(await ask(worker, agent, '/containers/json'), /^200.*agent\.1/);
  t.match(await ask(worker, agent, '/services'), /^503.*Worker nodes/);
  t.match(JSON.parse((await ask(worker, agent, '/info')).slice(4)), {
    Name: worker.host.name,
    Swarm: { LocalNodeState: 'active', ControlAvailable: false, NodeAddr: worker.host.address },
  });
  await manager.agent.weft('service', 'rm', 'all', 'runner');
}

async function checkPrometheus(t: Test, world: World): Promise<void> {
  const { lab, manager, worker } = world;
  chownSync(manager.engine.socket, 0, GROUP);
  chmodSync(manager.engine.folder, 0o755);
  const isCopied = async () => statSync(toolSocket(manager)).gid === GROUP || undefined;
  await eventually("the socket has the group of the engine's", isCopied);
  const config = `${lab.folder}/prometheus.yml`;
  writeFileSync(config, JSON.stringify(PROMETHEUS), { mode: 0o644 });
  const files = [bind('/usr/bin/prometheus', '/bin/prometheus'), bind(config, '/prometheus.yml')];
  const flags = [`--user=65534:${GROUP}`, bind(USUAL, USUAL), ...files];
  await create(world, 'prometheus', manager, flags, [
    'prometheus',
    '--config.file=/prometheus.yml',
    '--storage.tsdb.path=/tmp/data',
  ]);
  const prometheus = await containerOf(manager, 'prometheus');
  await discovers(world, prometheus, 'agent');
  t.match(await ask(manager, prometheus, '/_ping', { user: '65534:1' }), /^000/, 'another group');

  for (const end of ['kill', 'stop'] as const) {
    await manager.agent[end]();
    const waiting = ask(manager, prometheus, '/services');
    const isQueued = async () => (await queued(lab, manager)) > 0 || undefined;
    await eventually('a client waits', isQueued);
    await manager.agent.start();
    t.match(await waiting, /^200/, `a client waits after a ${end}`);
    await create(world, `after-${end}`, worker, ['--network=app']);
    await discovers(world, prometheus, `after-${end}`);
  }
  t.equal(await containerOf(manager, 'prometheus'), prometheus, 'Prometheus was not replaced');
  await manager.agent.weft('service', 'rm', 'prometheus', 'after-kill', 'after-stop');
}

/** Counts the clients that wait at the tool socket. */
async function queued(lab: Lab, at: EngineHost): Promise<number> {
  const { stdout } = await lab.exec(at.host, ['ss', '-xlH', 'src', toolSocket(at)]);
  return Number(/LISTEN +(\d+)/.exec(stdout)?.[1]);
}

async function checkReplacement(t: Test, { manager, worker }: World): Promise<void> {
  const [own, agent] = [await containerOf(manager, 'own'), await containerOf(worker, 'agent')];
  rmSync(toolSocket(manager));
  await worker.agent.kill();
  process.kill(Number(readFileSync(`${worker.agent.runDirectory}/keeper.pid`, 'utf8')), 'SIGKILL');
  await worker.agent.start();
  const [newOwn, newAgent] = [
    await containerOf(manager, 'own', own),
    await containerOf(worker, 'agent', agent),
  ];
  t.match(await ask(manager, newOwn, '/services'), /^200/, 'after the file was deleted');
  t.match(await ask(worker, newAgent, '/_ping'), /^200/, 'after the fd store was lost');
  const { stdout } = await manager.agent.weft('service', 'ps', '--no-trunc', 'agent');
  t.match(stdout, /the Docker socket that the task mounts was replaced/);
}

const skip = !canMakeLab() && 'needs root';
test('containers that mount a Docker socket', { skip, timeout: 600_000 }, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const program = releaseProgram(SECOND_RELEASE);
  const { hosts } = await startEngineCluster(lab, 2, { program, images: [TOOLS_IMAGE] });
  t.teardown(() => stopEngines(hosts));
  let world: World = { lab, manager: hosts[0]!, worker: hosts[1]! };
  await allowLongRestarts(world.manager.agent);
  await world.manager.agent.weft('network', 'create', 'app');

  await t.test('an upgrade replaces only the tasks that it cuts off', async (t) => {
    world = await upgrade(t, world);
  });
  await t.test("they get weft's socket, unless they opt out", (t) => checkMounts(t, world));
  await t.test('Prometheus discovers tasks as a member of the group, also after restarts', (t) =>
    checkPrometheus(t, world),
  );
  await t.test('they are replaced if the socket is lost', (t) => checkReplacement(t, world));
});
