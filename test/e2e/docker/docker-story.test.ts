// Tests a typical setup of a former Swarm user on three Docker hosts. A stack and docker-compose
// projects share a network. All containers must reach the services by name, also after restarts.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { DockerError } from '../../support/docker/docker-command.ts';
import { BUSYBOX_IMAGE, readWho, type Who } from '../../support/docker/docker-images.ts';
import {
  type EngineCluster,
  type EngineHost,
  startEngineCluster,
  stopEngines,
} from '../../support/docker/engine-hosts.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { ComposeProject } from './docker-compose.ts';

const TIMEOUT_MS = 600_000;
const PORT = 8080;
const NETWORK = 'shop_back';
const REPLICAS: Readonly<Record<string, number>> = { web: 3, api: 2, store: 1 };

const STACK = `
services:
  web:
    image: ${BUSYBOX_IMAGE}
    command: serve
    ports: ["${PORT}:80"]
    networks: [front, back]
    deploy: {replicas: 3}
  api:
    image: ${BUSYBOX_IMAGE}
    command: serve
    networks: [back]
    deploy: {replicas: 2}
  store:
    image: ${BUSYBOX_IMAGE}
    command: serve
    networks: [back]
networks:
  front: {attachable: true}
  back: {attachable: true}
`;

/** Compose file of a project that runs next to the stack and joins the stack's network. */
const BESIDE = `
version: "3.8"
services:
  job:
    image: ${BUSYBOX_IMAGE}
    command: serve
    restart: always
    networks: [shop]
networks:
  shop:
    external: true
    name: ${NETWORK}
`;

interface Inspected {
  readonly Name: string;
  readonly Config: { readonly Hostname: string };
}

interface RunningContainer {
  readonly engineHost: EngineHost;
  readonly name: string;
  readonly hostname: string;
}

/** Test setup: the cluster, an external client and the Compose projects. */
interface Story extends EngineCluster {
  readonly client: LabHost;
  readonly projects: readonly ComposeProject[];
}

async function docker({ engine }: EngineHost, ...args: string[]): Promise<string> {
  return (await engine.docker(args)).stdout.trim();
}

/** Lists the running containers on all hosts whose names start with `prefix`. */
async function containers(story: Story, prefix: string): Promise<readonly RunningContainer[]> {
  const lists = story.hosts.map(async (engineHost) => {
    const { engine } = engineHost;
    const listed = await engine.containers({ name: [`^${prefix}`] });
    return await Promise.all(
      listed.map(async ({ Id }) => {
        const { Name, Config } = await engine.get<Inspected>(`/containers/${Id}/json`);
        return { engineHost, name: Name.slice(1), hostname: Config.Hostname };
      }),
    );
  });
  return (await Promise.all(lists)).flat();
}

/** Waits until every service has all its replicas and every Compose project runs. */
async function untilAllRun(story: Story): Promise<void> {
  for (const [service, count] of Object.entries(REPLICAS)) {
    await eventually(
      `${count} containers of ${service} run`,
      async () => {
        const services = await story.manager.list('service', 'ls');
        const replicas = services.find(({ Name }) => Name === `shop_${service}`)?.Replicas;
        if (replicas !== `${count}/${count}`) return undefined;
        const running = await containers(story, `shop_${service}\\.`).catch(() => []);
        return running.length === count || undefined;
      },
      90_000,
    );
  }
  await eventually('all projects run', async () => {
    const running = await containers(story, 'beside').catch(() => []);
    return running.length === story.projects.length || undefined;
  });
}

/**
 * Requests each service by name from inside a container. Retries, because a service may have just
 * restarted.
 */
async function ask({ engineHost, name }: RunningContainer): Promise<readonly Who[]> {
  const scripts = Object.keys(REPLICAS).map((service) => `timeout 3 wget -qO- http://${service}/`);
  return await eventually(`all services answer ${name} on ${engineHost.host.name}`, async () => {
    return await engineHost.engine.runScripts(name, scripts).then(
      (pages) => pages.map(readWho),
      (error: unknown) => {
        if (error instanceof DockerError) return undefined;
        throw error;
      },
    );
  });
}

async function checkNames(t: Test, story: Story, when: string): Promise<void> {
  const all: RunningContainer[] = [];
  const hostnames = new Map<string, string[]>();
  for (const service of Object.keys(REPLICAS)) {
    const found = await containers(story, `shop_${service}\\.`);
    hostnames.set(
      service,
      found.map(({ hostname }) => hostname),
    );
    all.push(...found);
  }
  all.push(...(await containers(story, 'beside')));
  const pages = await Promise.all(all.map(ask));
  for (const [index, service] of Object.keys(REPLICAS).entries()) {
    const answers = pages.map((ofContainer) => ofContainer[index]!);
    const known = hostnames.get(service) ?? [];
    const wrong = answers.filter(({ hostname }) => !known.includes(hostname));
    t.same(wrong, [], `${service} is reached by name from all ${all.length} containers ${when}`);
  }
}

async function checkPort(t: Test, story: Story, when: string): Promise<void> {
  const known = (await containers(story, 'shop_web\\.')).map(({ hostname }) => hostname);
  for (const { host } of story.hosts) {
    const reached = new Set<string>();
    await eventually(`all replicas answer at ${host.name}`, async () => {
      const url = `http://${host.address}:${PORT}/`;
      const command = ['curl', '-sS', '--noproxy', '*', '-m', '3', url];
      const output = await story.lab.exec(story.client, command).catch(() => undefined);
      if (output === undefined) return undefined;
      const { hostname, client } = readWho(output.stdout);
      if (client !== story.client.address) throw new Error(`${url} shows ${client} as its client`);
      reached.add(hostname);
      return known.every((one) => reached.has(one)) || undefined;
    });
    t.same([...reached].sort(), [...known].sort(), `port ${PORT} of ${host.name} ${when}`);
  }
}

async function check(t: Test, story: Story, when: string): Promise<void> {
  await untilAllRun(story);
  await checkNames(t, story, when);
  await checkPort(t, story, when);
}

/**
 * Creates the stack's network on a host's engine, unless a task has already caused its creation.
 */
async function joinNetwork(host: EngineHost): Promise<void> {
  const known = await docker(host, 'network', 'ls', '--format', '{{.Name}}');
  if (known.split('\n').includes(NETWORK)) return;
  const weft = ['--driver', 'weft', '--ipam-driver', 'weft'];
  await docker(host, 'network', 'create', ...weft, NETWORK);
}

async function startStory(t: Test, lab: Lab): Promise<Story> {
  const cluster = await startEngineCluster(lab, 3);
  t.teardown(() => stopEngines(cluster.hosts));
  const client = lab.addHost('client');
  const file = join(lab.folder, 'shop.yml');
  writeFileSync(file, STACK);
  await cluster.manager.weft('stack', 'deploy', '--compose-file', file, 'shop');
  const projects = cluster.hosts.map(({ host, engine }) => {
    return new ComposeProject(engine.socket, lab.folder, `beside-${host.name}`, BESIDE);
  });
  return { ...cluster, client, projects };
}

test('a stack and Compose containers on three Docker hosts survive agent and engine restarts', {
  skip: !canMakeLab() && 'needs root',
  timeout: TIMEOUT_MS,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const story = await startStory(t, lab);
  await untilAllRun({ ...story, projects: [] });
  for (const host of story.hosts) await joinNetwork(host);
  await Promise.all(story.projects.map((project) => project.run('up', '-d')));
  await check(t, story, 'at first');

  for (const { agent } of story.hosts) {
    await agent.kill();
    await agent.start();
    await untilAllRun(story);
  }
  await check(t, story, 'after each agent has crashed once');
  const ways = [{ live: true }, { live: false }, { live: false, signal: 'SIGKILL' }] as const;
  for (const [index, { engine }] of story.hosts.entries()) {
    await engine.restart(ways[index] ?? { live: true });
    await untilAllRun(story);
  }
  await check(t, story, 'after each engine was restarted once');

  await Promise.all(story.projects.map((project) => project.run('down')));
  await story.manager.weft('stack', 'rm', 'shop');
  await eventually('nothing of the stack is left', async () => {
    return (await containers(story, 'shop_')).length === 0 || undefined;
  });
});
