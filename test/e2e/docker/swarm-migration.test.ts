// Tests the procedure of docs/guide/migration.md: a stack moves from a real Docker Swarm to weft,
// service by service, while a client sends requests to its published port on both hosts.
//
// Swarm's VIPs and ingress ports need `ip_vs`, which not every kernel has. The stack therefore uses
// DNS round robin and a port in host mode. `swarm-ingress-migration.ts` covers Swarm's defaults.
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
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
  importSwarm,
  startClient,
  swarmStopped,
  swarmTasksJoined,
} from '../../support/docker/swarm-migration.ts';
import { allReady, eventually } from '../../support/lab/cluster.ts';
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
      { mode: 'global' },
    ),
    gateway: service('gateway', { CALLS: 'auth shop_catalog' }, { networks: ['front', 'back'] }),
    auth: service(
      'auth',
      { FILES: '/run/secrets/password' },
      { networks: ['back'], secrets: ['password'] },
    ),
    catalog: service('catalog', { CALLS: 'db' }, { networks: ['back'] }, { replicas: 2 }),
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

/** Forms a weft cluster beside the Swarm, with other ports and another address pool. */
async function startWeft(first: EngineHost, second: EngineHost): Promise<void> {
  const advertise = ({ host }: EngineHost) => ['--advertise-addr', host.address];
  await first.agent.weft('init', ...advertise(first), '--default-addr-pool', '10.128.0.0/9');
  const token = (await first.agent.weft('join-token', '-q', 'worker')).stdout.trim();
  const manager = `${first.host.address}:2378`;
  await second.agent.weft('join', '--token', token, ...advertise(second), manager);
  await allReady(first.agent, 2);
}

test('a stack moves from Docker Swarm to weft, and no request needs more than one retry', {
  skip: !canMakeLab() && 'needs root',
  timeout: 600_000,
}, async (t) => {
  const lab = new Lab();
  const hosts = await startEngineHosts(lab, 2, BESIDE_SWARM);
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
    await agent.stop();
    await agent.start({
      'listen-addr': '0.0.0.0:2377',
      'gossip-port': '7946',
      'data-path-port': '4789',
    });
    await t.rejects(agent.weft('doctor'), { code: 3, stdout: advice });
    await t.rejects(agent.weft('init', '--advertise-addr', first.host.address), {
      code: 1,
      stderr: advice,
    });
    await agent.stop();
    await agent.start();
  });
  await startWeft(first, second);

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

  const { directory, steps, shell } = await importSwarm(lab, first);
  mkdirSync(join(directory, 'secrets'));
  writeFileSync(join(directory, 'secrets/shop_password'), PASSWORD);
  const weftTasks = () => shell(first, 'weft stack ps -q shop | sort');

  const moved: string[] = [];
  let tasks = '';
  for (const { title, commands } of steps) {
    if (title.includes('End the migration')) tasks = await weftTasks();
    for (const host of title.includes('Leave the Swarm') ? [second, first] : [first]) {
      for (const command of commands) await shell(host, command);
    }
    if (title.includes('standby')) await swarmTasksJoined(first, ENDPOINTS);
    const name = /Move (\S+)/.exec(title)?.[1];
    if (name !== undefined) {
      moved.push(name);
      await swarmStopped(hosts, name);
    }
    const { requests, retried, failures, last } = await report();
    t.same(failures, [], `${title}: ${requests} requests, ${retried} retried`);
    t.same(last, [responseWith(moved), responseWith(moved)], 'the moved services run on weft');
  }
  t.equal(moved.length, 5);
  t.equal(await weftTasks(), tasks, 'the end of the migration replaces no task');
  t.equal(await shell(first, "docker info --format '{{.Swarm.LocalNodeState}}'"), 'inactive\n');

  await shell(first, 'weft service update --force --update-order start-first shop_gateway');
  const { failures, last } = await report();
  t.same({ failures, last }, { failures: [], last: urls.map(() => responseWith(moved)) });
});
