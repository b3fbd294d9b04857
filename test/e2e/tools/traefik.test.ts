// Runs the real Traefik with the stack file of docs/guide/traefik-alone.md. It polls the tasks'
// addresses every 15 s through the engine's socket, and connects to those addresses.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { test } from 'tap';
import type { Task } from '../../../src/protocol/docker/docker-api.ts';
import { BUSYBOX_IMAGE } from '../../support/docker/docker-images.ts';
import { startEngineCluster, stopEngines } from '../../support/docker/engine-hosts.ts';
import { importTraefik, OLD_TRAEFIK } from '../../support/docker/traefik-image.ts';
import { readGuide, stepsOf } from '../../support/guide-steps.ts';
import { eventually, type LabAgent, WEFT } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { runningTasks } from '../../support/lab/services.ts';
import { Load } from '../../support/traffic/load.ts';

const SERVER = new URL('../../support/traffic/version-server.mjs', import.meta.url).pathname;
const STEP_MS = 240_000;
const REQUESTS = 1_000;
const RATE = 12;
const POLL_MS = 500;
const IS_OLD = process.env.TRAEFIK === 'old';

/** Spells the provider's flags as Traefik 2 does. */
function withOldFlags(step: string): string {
  return step
    .replace(/^.*--providers\.swarm\./m, (start) => `${start}swarmMode=true\n${start}`)
    .replaceAll('--providers.swarm.', '--providers.docker.');
}

function labelsOf(name: string): string[] {
  return [
    'traefik.enable=true',
    `traefik.http.routers.${name}.rule=PathPrefix(\`/${name}\`)`,
    `traefik.http.services.${name}.loadbalancer.server.port=80`,
  ];
}

/** Returns a service of containers that answer with their version, and keep no connection. */
function siteOf(name: string, deploy: string): string {
  const page = `echo '{"version":"'$$VERSION'"}' >/www/${name}/index.html`;
  return `
  ${name}:
    image: ${BUSYBOX_IMAGE}
    command: ${JSON.stringify(['sh', '-c', `mkdir /www/${name}; ${page}; exec serve`])}
    environment: {VERSION: v0}
    networks: [public]
    deploy: {labels: ${JSON.stringify(labelsOf(name))}, ${deploy}}`;
}

const SITES = `
networks:
  public: {external: true}
services:
${siteOf('blog', 'replicas: 2')}
${siteOf('shop', 'replicas: 3, update_config: {order: start-first}')}
`;

/** Waits until no task is starting or stopping, and no update is in progress. */
async function settle({ api }: LabAgent, service: string): Promise<void> {
  const query = { filters: JSON.stringify({ service: [service] }) };
  const isSettled = async () => {
    await delay(POLL_MS);
    const { UpdateStatus } = (await api.json('GET', `/services/${service}`)) as {
      UpdateStatus?: { State: string };
    };
    if (UpdateStatus?.State.endsWith('completed') === false) return undefined;
    const tasks = (await api.json('GET', '/tasks', { query })) as readonly Task[];
    return tasks.every(({ DesiredState, Status }) => DesiredState === Status.State) || undefined;
  };
  await eventually(`${service} has settled`, isSettled, STEP_MS);
}

test('Traefik works with the usual stack file', {
  skip: !canMakeLab() && 'needs root',
  timeout: 800_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster = await startEngineCluster(lab, 2);
  const { hosts, manager, agents } = cluster;
  t.teardown(() => stopEngines(hosts));
  await importTraefik(hosts[0]!.engine, IS_OLD ? OLD_TRAEFIK : undefined);
  const steps = stepsOf(readGuide('traefik-alone.md')).map(({ command }) => command);
  const client = lab.addHost('client');
  const script = [
    `weft() { '${process.execPath}' '${WEFT}' -H unix://${manager.socket} "$@"; }; cd ${lab.folder}`,
    ...(IS_OLD ? steps.map(withOldFlags) : steps),
  ];
  await lab.exec(manager.host, ['sh', '-ec', script.join('\n')], STEP_MS);
  const file = join(lab.folder, 'sites.yml');
  writeFileSync(file, SITES);
  await manager.weft('stack', 'deploy', '--resolve-image', 'never', '-c', file, 'site');
  const urlOf = (name: string): string => `http://${manager.host.address}/${name}`;
  const reach = (name: string) => {
    const curl = ['curl', '-fsS', '--noproxy', '*', '-m', '3', `${urlOf(name)}/`];
    const ask = () => lab.exec(client, curl).catch(() => undefined);
    return eventually(`Traefik routes to ${name}`, ask, STEP_MS);
  };
  await Promise.all(['blog', 'shop'].map(reach));

  await t.test('it finds a new service after the agent was killed', async (t) => {
    await manager.kill();
    await manager.start();
    await manager.shows(/edge_traefik/, 'service', 'ls');
    // This server is a process, and keeps Traefik's connections open.
    await manager.weft(
      ...['service', 'create', '--runtime', 'process', '--name', 'api', '--network', 'public'],
      ...labelsOf('api').flatMap((label) => ['--label', label]),
      ...['--update-order', 'start-first', '--rollback-order', 'start-first'],
      ...['--env', 'VERSION=v0', process.execPath, SERVER, '80'],
    );
    t.match((await reach('api')).stdout, '"version":"v0"');
    const tasks = await manager.list('service', 'ps', 'edge_traefik');
    t.equal(tasks.length, 1, 'Traefik was not restarted');
  });

  await t.test('updates, a rollback, a scale-down and a drain fail no request', async (t) => {
    const names = ['shop', 'blog', 'api'];
    const start = (name: string) => Load.start(lab, client, [urlOf(name)], { rate: RATE });
    const loads = await Promise.all(names.map(start));
    const change = async (service: string, ...steps: string[]): Promise<void> => {
      for (const step of steps) {
        await manager.weft('service', 'update', '--detach', step, service);
        await eventually(`${service} updates`, async () => {
          const { stdout } = await manager.weft('service', 'inspect', service);
          return /"State": "(updating|rollback_started)"/.test(stdout) || undefined;
        });
        await settle(manager, service);
      }
    };
    const to = (version: number): string => `--env-add=VERSION=v${version}`;
    await Promise.all([
      change('site_shop', to(1), to(2)),
      change('site_blog', to(1), to(2)),
      change('api', to(1), to(2), '--rollback'),
    ]);
    await manager.weft('service', 'scale', '--detach', 'site_shop=2');
    await manager.weft('node', 'update', '--availability', 'drain', agents[1]!.host.name);
    for (const [service, count] of Object.entries({ site_shop: 2, site_blog: 2, api: 1 })) {
      await runningTasks(cluster, service, count, STEP_MS);
      await settle(manager, service);
    }
    const reports = await Promise.all(loads.map((load) => load.stop()));
    for (const [index, { requests, failed, errors, last, versions }] of reports.entries()) {
      const name = `${names[index]}: ${failed} of ${requests} failed, ${JSON.stringify(versions)}`;
      t.same({ errors, last }, { errors: [], last: ['v2', 'v2', 'v1'][index] }, name);
      t.ok(requests >= REQUESTS);
    }
  });
});
