// Runs the steps of docs/guide/migration.md, and between them the others of `steps.txt`. A stack
// moves from a real Docker Swarm to weft, while a client sends requests to its port on both hosts.
//
// Swarm's VIPs and ingress ports need `ip_vs`, which not every kernel has. The stack therefore uses
// DNS round robin and a port in host mode. `swarm-ingress-migration.ts` covers Swarm's defaults.
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { DEBIAN_DOCKER } from '../../support/docker/docker-command.ts';
import { BUSYBOX_IMAGE } from '../../support/docker/docker-images.ts';
import {
  type EngineHost,
  startEngineHosts,
  stopEngines,
} from '../../support/docker/engine-hosts.ts';
import {
  BESIDE_SWARM,
  CGI,
  cgiService,
  commandsOf,
  readImportSteps,
  STEP_TIMEOUT_MS,
  startClient,
  swarmStopped,
} from '../../support/docker/swarm-migration.ts';
import { readGuide } from '../../support/guide-steps.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { followGuide } from '../../support/lab/guide-terminals.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';

/** Rate at each host. A request starts about twenty processes in the stack. */
const REQUESTS_PER_SECOND = 2;
const PASSWORD = 'open$esame';

/** Returns a Compose service that runs {@link CGI} and has no VIP. */
function service(name: string, environment: object, fields: object, deploy: object = {}): object {
  return cgiService(name, environment, fields, { endpoint_mode: 'dnsrr', ...deploy });
}

/**
 * Stack in which `web` calls `gateway`, `gateway` calls `auth` and `catalog`, and `catalog` calls
 * `store`. `gateway` moves after all its neighbors, so calls cross the systems in both directions.
 */
const STACK = {
  version: '3.8',
  services: {
    web: service(
      'web',
      { CALLS: 'gateway' },
      { networks: ['front'], ports: [{ target: 80, published: 8080, mode: 'host' }] },
      { replicas: 2 },
    ),
    gateway: service('gateway', { CALLS: 'auth shop_catalog' }, { networks: ['front', 'back'] }),
    auth: service(
      'auth',
      { FILES: '/run/secrets/password' },
      { networks: ['back'], secrets: ['password'] },
    ),
    catalog: service('catalog', { CALLS: 'db' }, { networks: ['back'] }, { mode: 'global' }),
    store: service(
      'store',
      { FILES: '/data/stock' },
      { networks: { back: { aliases: ['db'] } }, volumes: ['data:/data:ro'] },
      { placement: { constraints: ['node.labels.disk==ssd'] } },
    ),
  },
  networks: { front: {}, back: {} },
  volumes: { data: {} },
  configs: { cgi: { file: './cgi' } },
  secrets: { password: { file: './password' } },
};

/** Number of endpoints of the stack's seven tasks. The task of `gateway` has two. */
const ENDPOINTS = 8;

/** Returns the response of the stack while the given services run on weft. */
function responseWith(moved: readonly string[]): string {
  const at = (name: string) => `${name}@${moved.includes(`shop_${name}`) ? 'weft' : 'swarm'}`;
  return `${at('web')} ${at('gateway')} ${at('auth')} ${PASSWORD} ${at('catalog')} ${at('store')} 42`;
}

/** Forms a Swarm of the two engines, and deploys {@link STACK}. */
async function startSwarm(lab: Lab, first: EngineHost, second: EngineHost): Promise<void> {
  const docker = async ({ engine }: EngineHost, ...args: string[]) =>
    (await engine.docker(args, { cli: DEBIAN_DOCKER })).stdout.trim();
  await docker(first, 'swarm', 'init', '--advertise-addr', first.host.address);
  const token = await docker(first, 'swarm', 'join-token', '-q', 'worker');
  await docker(second, 'swarm', 'join', '--token', token, first.host.address);
  await docker(first, 'node', 'update', '--label-add', 'disk=ssd', 'host2');
  const fill = ['-v', 'shop_data:/data', BUSYBOX_IMAGE, 'sh', '-c', 'echo 42 >/data/stock'];
  await docker(second, 'run', '--rm', '--network', 'none', ...fill);
  const files = { 'stack.yml': JSON.stringify(STACK), cgi: CGI, password: PASSWORD };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(lab.folder, name), text);
  const file = join(lab.folder, 'stack.yml');
  await docker(first, 'stack', 'deploy', '--resolve-image', 'never', '-c', file, 'shop');
}

/** Opens the guide with the lab's addresses, token and paths. */
function openGuide(t: Test, lab: Lab, first: EngineHost, second: EngineHost) {
  const settingsOf = (name: string) => join(lab.folder, `${name}.yaml`);
  const terminals = [first, second].map((one) => ({
    name: one.host.name,
    exec: (command: readonly string[]) => lab.exec(one.host, command, STEP_TIMEOUT_MS),
    profile: `${commandsOf(one)}\ncd ${lab.folder}`,
    restart: async () => {
      await one.agent.stop();
      await one.agent.start({ config: settingsOf(one.host.name) });
    },
  }));
  const token = async () => (await first.agent.weft('join-token', '-q', 'worker')).stdout.trim();
  return followGuide(t, readGuide('migration.md'), terminals, async (step, name) =>
    (step.includes('SWMTKN') ? step.replace('SWMTKN-1-…', await token()) : step)
      .replace('192.0.2.11', first.host.address)
      .replace('/etc/weft/agent.yaml', settingsOf(name))
      .replace('import swarm', `$& --engine-socket ${first.engine.socket}`),
  );
}

test('a stack moves from Docker Swarm to weft, and no request needs more than one retry', {
  skip: !canMakeLab() && 'needs root',
  timeout: 600_000,
}, async (t) => {
  const lab = new Lab();
  const hosts = await startEngineHosts(lab, 2, { ...BESIDE_SWARM, agentFlags: {} });
  t.teardown(async () => {
    if (!t.passing()) for (const { agent } of hosts) t.comment(agent.log.slice(-5_000));
    await stopEngines(hosts);
    await lab.close();
  });
  const [first, second] = hosts;
  if (first === undefined || second === undefined) throw new Error('Expected two hosts');
  await startSwarm(lab, first, second);
  await t.test('with the default ports, the doctor and init name all settings', async (t) => {
    const { agent } = first;
    const advice = /listen-addr: 0.0.0.0:2378.*gossip-port: 7947.*data-path-port: 4790.*migration/;
    await t.rejects(agent.weft('doctor'), { code: 3, stdout: advice });
    await t.rejects(agent.weft('init', '--advertise-addr', first.host.address), {
      code: 1,
      stderr: advice,
    });
  });
  const { steps, shell, upTo, repeatUntil } = openGuide(t, lab, first, second);
  await upTo('weft join');

  const outside = lab.addHost('client');
  const urls = hosts.map(({ host }) => `http://${host.address}:8080/`);
  await eventually(
    'the Swarm serves the stack',
    async () => {
      const curl = ['curl', '--silent', '--max-time', '5', ...urls];
      const { stdout } = await lab.exec(outside, curl).catch(() => ({ stdout: '' }));
      return stdout === responseWith([]).repeat(2) || undefined;
    },
    120_000,
  );
  const report = startClient(lab, outside, REQUESTS_PER_SECOND, urls);

  await upTo('cd swarm-import');
  const directory = join(lab.folder, 'swarm-import');
  mkdirSync(join(directory, 'secrets'));
  writeFileSync(join(directory, 'secrets/shop_password'), PASSWORD);
  const outputOf = async (command: string) => (await shell(command)).stdout;
  const weftTasks = () => outputOf('weft stack ps -q shop | sort');

  const moved: string[] = [];
  let tasks = '';
  for (const { title, commands } of readImportSteps(directory)) {
    if (title.includes('End the migration')) tasks = await weftTasks();
    for (const command of commands) {
      // A report waits until the open connections have ended.
      if (command.includes('service rm')) t.same((await report()).failures, [], 'the takeover');
      const isInGuide = steps[0]?.command.replace(/ +#.*/, '') === command;
      await (isInGuide ? upTo(command) : shell(command));
    }
    if (title.includes('standby')) await repeatUntil(new RegExp(`(?:.* active\\n){${ENDPOINTS}}`));
    const name = /Move (\S+)/.exec(title)?.[1];
    if (name !== undefined) {
      moved.push(name);
      await swarmStopped(hosts, name);
    }
    const { requests, retried, failures, last } = await report();
    t.same(failures, [], `${title}: ${requests} requests, ${retried} retried`);
    t.same(last, [responseWith(moved), responseWith(moved)], 'the moved services run on weft');
  }
  t.same(steps, [], 'steps.txt has the commands of the guide, in the same order');
  t.equal(moved.length, 5);
  t.equal(await weftTasks(), tasks, 'the end of the migration replaces no task');
  t.equal(await outputOf("docker info --format '{{.Swarm.LocalNodeState}}'"), 'inactive\n');

  await shell('weft service update --force --update-order start-first shop_gateway');
  const { failures, last } = await report();
  t.same({ failures, last }, { failures: [], last: urls.map(() => responseWith(moved)) });
});
