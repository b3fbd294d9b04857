// Opens the dashboard of a worker in chromium, and compares the page with a real cluster.
// WEFT_SCREENSHOTS=FOLDER saves a picture of each step.
import { appendFileSync, writeFileSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import type { Page } from 'playwright-core';
import { type Test, test } from 'tap';
import type { TaskRow } from '../../../src/protocol/dashboard-types.ts';
import { hasBrowser, launchBrowser, openTab } from '../../support/lab/browser.ts';
import {
  type Cluster,
  eventually,
  type LabAgent,
  startCluster,
} from '../../support/lab/cluster.ts';
import { dashboardStateWhen, latestUsage } from '../../support/lab/dashboard-reader.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';
import { logOnFailure } from '../../support/lab/manager-hosts.ts';
import {
  ECHO_PORT,
  type PlacedTask,
  runningTasks,
  SERVER_COMMAND,
  vipOf,
} from '../../support/lab/services.ts';

const TIMEOUT_MS = 120_000;
const PUBLISHED_PORT = 8007;
const SECRET = 'hunter2-in-the-environment';
const HOSTILE =
  '<img src="http://127.0.0.1:1/x" onerror="document.title=1"><script>alert(1)</script>';
/** Script that holds 150 MB, and uses a tenth of a processor. */
const WORKER = `globalThis.held = Buffer.alloc(150e6, 1);
  const usedMs = () => (process.cpuUsage().user + process.cpuUsage().system) / 1e3;
  const [startMs, beforeMs] = [performance.now(), usedMs()];
  setInterval(() => { while (usedMs() - beforeMs < (performance.now() - startMs) / 10); }, 100);`;

interface Scene extends Cluster {
  /** Worker whose dashboard is open. */
  readonly viewer: LabAgent;
  readonly other: LabAgent;
  readonly url: string;
  readonly page: Page;
  /** Tasks by service. */
  readonly tasks: ReadonlyMap<string, readonly PlacedTask[]>;
}

test('the dashboard follows a real cluster', {
  skip: (!canMakeLab() && 'needs root') || (!hasBrowser() && 'needs chromium-headless-shell'),
  timeout: 900_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster = await startCluster(lab, 3);
  logOnFailure(t, cluster.agents);
  const [, viewer, other] = cluster.agents as [LabAgent, LabAgent, LabAgent];
  const tasks = await deploy(cluster);
  const url = (await viewer.weft('dashboard', '--quiet')).stdout.trim();
  const browser = await launchBrowser(viewer.host.netns);
  t.teardown(() => browser.close());
  const { page, problems } = await openTab(browser, url, { reducedMotion: 'reduce' });
  const scene = { ...cluster, viewer, other, url, page, tasks };
  const step = (name: string, body: (t: Test, scene: Scene) => Promise<void>) =>
    t.test(name, { timeout: 300_000 }, (t) => body(t, scene));

  await step('a healthy cluster has one sentence, its tasks and earlier events', healthy);
  await step('the edges match ss', edgesMatchSockets);
  await step('a refused flow appears with its rule and a command that allows it', refusedFlow);
  await step('logs are live, and stay text', liveLogs);
  await step('tasks have their CPU and memory, with and without a cgroup', usageOfTasks);
  await step('a killed task appears', killedTask);
  await step('a worker learns nothing from specs', hiddenSpecs);
  await step('a disconnected node appears before gossip declares it dead', disconnectedNode);
  await step('the page works without a manager', withoutManager);
  t.same(problems, [], 'no error, no violation of the policy, and no request to another host');
  await step('a taken port does not stop the agent, and the token survives', takenPort);
});

interface ServiceOptions {
  /** Hosts that each get one task. */
  readonly hosts: readonly string[];
  readonly labels?: object;
  readonly ports?: readonly object[];
  readonly limits?: object;
}

async function createService(
  { manager }: Cluster,
  Name: string,
  ContainerSpec: object,
  { hosts, labels, ports = [], limits }: ServiceOptions,
): Promise<void> {
  const absent = ['host1', 'host2', 'host3'].filter((host) => !hosts.includes(host));
  const body = {
    Name,
    Labels: { 'weft.runtime': 'process', ...labels },
    Mode: { Replicated: { Replicas: hosts.length } },
    EndpointSpec: { Ports: ports },
    TaskTemplate: {
      ContainerSpec: { Env: [`PASSWORD=${SECRET}`], ...ContainerSpec },
      Networks: [{ Target: 'app' }],
      ...(limits && { Resources: { Limits: limits } }),
      Placement: { Constraints: absent.map((host) => `node.hostname!=${host}`), MaxReplicas: 1 },
    },
  };
  await manager.api.json('POST', '/services/create', { body });
}

/** Starts two servers, and two clients that print the file `output`. */
async function deploy(cluster: Cluster): Promise<Scene['tasks']> {
  const output = `${cluster.lab.folder}/output`;
  writeFileSync(output, 'earlier line\n');
  await cluster.manager.api.json('POST', '/networks/create', {
    body: { Name: 'app', Driver: 'overlay' },
  });
  const client = { Command: ['tail', '-f', output] };
  const server = { Command: SERVER_COMMAND };
  const ports = [{ PublishedPort: PUBLISHED_PORT, TargetPort: ECHO_PORT }];
  const services = [
    ['web', client, { hosts: ['host2', 'host3'] }],
    ['batch', client, { hosts: ['host1'] }],
    ['db', server, { hosts: ['host3'], labels: { 'weft.allow-from': 'web' }, ports }],
    ['cache', server, { hosts: ['host2'] }],
  ] as const;
  for (const [name, spec, options] of services) await createService(cluster, name, spec, options);
  // The shell stays, so the work is that of a child.
  const worker = { Command: ['sh', '-c', '"$0" -e "$1"; exit', process.execPath, WORKER] };
  const limits = { MemoryBytes: 1e9, NanoCPUs: 1e9 };
  await createService(cluster, 'free', worker, { hosts: ['host1'] });
  await createService(cluster, 'limited', worker, { hosts: ['host3'], limits });
  const tasks = new Map<string, readonly PlacedTask[]>();
  for (const [name, , { hosts }] of services) {
    tasks.set(name, await runningTasks(cluster, name, hosts.length, TIMEOUT_MS));
  }
  return tasks;
}

/** Waits for an element, and prints the delay since `sinceMs`. Returns the element's text. */
async function appears(
  t: Test,
  { page }: Scene,
  selector: string,
  sinceMs?: number,
): Promise<string> {
  const element = page.locator(selector).first();
  await element.waitFor({ state: 'attached' });
  if (sinceMs !== undefined) {
    t.comment(`${selector} appeared after ${Math.round(performance.now() - sinceMs)} ms`);
  }
  t.pass(selector);
  return (await element.textContent()) ?? '';
}

async function screenshot({ page }: Scene, name: string): Promise<void> {
  const folder = process.env.WEFT_SCREENSHOTS;
  if (folder !== undefined)
    await page.screenshot({ path: `${folder}/${name}.png`, fullPage: true });
}

async function navigate({ page, url }: Scene, route: string): Promise<void> {
  await page.goto(new URL(`/#/${route}`, url).href);
}

/** Requests a path of an agent's dashboard from the agent's host. */
function request({ lab }: Scene, { host }: LabAgent, url: string, path: string) {
  const token = new URL(url).hash.slice('#token='.length);
  const curl = ['curl', '-fsSN', '--noproxy', '*', '--oauth2-bearer', token];
  const child = lab.spawn(host, [...curl, new URL(path, url).href]);
  return { lines: new Lines(child), close: () => child.kill() };
}

/** Opens a connection from a task to a service's VIP. The connection lasts until `close`. */
async function connect(scene: Scene, task: PlacedTask | undefined, service: string) {
  const { vip } = await vipOf(scene, service, 'app');
  const script = `until exec 3<>/dev/tcp/${vip}/${ECHO_PORT}; do sleep 0.5; done; echo open; exec cat`;
  const child = scene.lab.spawn(task?.netns ?? '', ['bash', '-c', script]);
  await new Lines(child).until(/^open$/);
  return { close: () => child.kill() };
}

async function healthy(t: Test, scene: Scene): Promise<void> {
  await appears(t, scene, '[data-health=ok]:has-text("3 of 3 nodes answer")');
  for (const [service, tasks] of scene.tasks) {
    for (const { slot, agent } of tasks) {
      const task = `[data-task="${service}.${slot}"][data-state=running]`;
      await appears(t, scene, `[data-node=${agent.host.name}] ${task}`);
    }
  }
  await appears(t, scene, '[data-event]:has-text("Task db.1 started on host3")');
  await appears(t, scene, '[data-event]:has-text("Node host3 joined")');
  await navigate(scene, 'node?name=host3');
  await appears(t, scene, 'tr:has-text("host1"):has-text("1500")');
  await screenshot(scene, 'node');
  await navigate(scene, 'traffic');
}

/** Counts the established connections of all tasks with `ss`, as `client>server`. */
async function socketEdges(scene: Scene): Promise<Record<string, number>> {
  const services = new Map<string, string>();
  for (const name of scene.tasks.keys()) services.set((await vipOf(scene, name, 'app')).vip, name);
  const edges: Record<string, number> = {};
  for (const [client, tasks] of scene.tasks) {
    for (const { netns } of tasks) {
      const { stdout } = await scene.lab.exec(netns, ['ss', '-Htn', 'state', 'established']);
      for (const [, peer = ''] of stdout.matchAll(/ ([\d.]+):\d+\s*$/gm)) {
        const edge = `${client}>${services.get(peer)}`;
        if (services.has(peer)) edges[edge] = (edges[edge] ?? 0) + 1;
      }
    }
  }
  return edges;
}

/** Reads the open connections of each edge on the screen, as `client>server`. */
async function drawnEdges({ page }: Scene): Promise<Record<string, number>> {
  return await page.evaluate(`Object.fromEntries(
    [...document.querySelectorAll('[data-edge][data-refused=false]:not([data-connections="0"])')]
      .map(({ dataset }) => [dataset.from + '>' + dataset.to, Number(dataset.connections)]))`);
}

async function expectEdges(t: Test, scene: Scene, wanted: Record<string, number>): Promise<void> {
  t.same(await socketEdges(scene), wanted, 'ss');
  const matches = async () => isDeepStrictEqual(await drawnEdges(scene), wanted) || undefined;
  await eventually('the edges match', matches, 60_000).catch(() => {});
  t.same(await drawnEdges(scene), wanted, 'the page');
}

async function edgesMatchSockets(t: Test, scene: Scene): Promise<void> {
  const [web1, web2] = scene.tasks.get('web') ?? [];
  const [batch] = scene.tasks.get('batch') ?? [];
  const [first, , , , last] = await Promise.all([
    connect(scene, web1, 'db'),
    connect(scene, web1, 'db'),
    connect(scene, web2, 'db'),
    connect(scene, web2, 'cache'),
    connect(scene, batch, 'cache'),
  ]);
  await expectEdges(t, scene, { 'web>db': 3, 'web>cache': 1, 'batch>cache': 1 });
  await screenshot(scene, 'edges');
  first.close();
  last.close();
  const closed = async () => (await socketEdges(scene))['web>db'] === 2 || undefined;
  await eventually('the connections are closed', closed);
  await expectEdges(t, scene, { 'web>db': 2, 'web>cache': 1 });
}

async function refusedFlow(t: Test, scene: Scene): Promise<void> {
  const [batch] = scene.tasks.get('batch') ?? [];
  const { vip } = await vipOf(scene, 'db', 'app');
  const startMs = performance.now();
  const attempt = ['bash', '-c', `exec 3<>/dev/tcp/${vip}/${ECHO_PORT}`];
  const refused = t.rejects(scene.lab.exec(batch?.netns ?? '', attempt, 10_000), 'no connection');
  const row = '[data-refusal][data-from=batch][data-to=db]';
  t.match(await appears(t, scene, row, startMs), 'db/not-in-allow-from');
  await appears(t, scene, '[data-edge][data-from=batch][data-to=db][data-refused=true]');
  await refused;
  await screenshot(scene, 'refused');
  await navigate(scene, `refused?from=batch&to=db&port=${ECHO_PORT}/tcp`);
  await appears(t, scene, '[data-allowed=false]');
  t.match(await appears(t, scene, 'code:has-text("weft service update")'), /batch.* db/);
  await screenshot(scene, 'refusal');
  await navigate(scene, `flows?q=${encodeURIComponent('--refused --to db')}`);
  t.match(await appears(t, scene, '[data-flow]'), 'batch');
  await screenshot(scene, 'flows');

  const client = scene.lab.addHost('client');
  const published = [
    'bash',
    '-c',
    `exec 3<>/dev/tcp/${scene.manager.host.address}/${PUBLISHED_PORT}`,
  ];
  await t.rejects(scene.lab.exec(client, published, 10_000), 'no connection from outside');
  await navigate(scene, 'traffic');
  await scene.page.locator('[data-refusal][data-from=outside] a[href*=refused]').first().click();
  t.match(await appears(t, scene, 'code:has-text("weft service update")'), client.address);
}

async function liveLogs(t: Test, scene: Scene): Promise<void> {
  const { lab, page, manager, viewer } = scene;
  await navigate(scene, 'service?name=web');
  t.match(await appears(t, scene, '[data-log-notice]'), 'only the tasks on host2');
  await appears(t, scene, '[data-log-line]:has-text("earlier line")');
  appendFileSync(`${lab.folder}/output`, `${HOSTILE}\n`);
  t.match(await appears(t, scene, '[data-log-line]:has-text("onerror")'), HOSTILE);
  t.equal(await page.locator('[data-log-line] img, [data-log-line] script').count(), 0);
  await screenshot(scene, 'service');

  const url = (await manager.weft('dashboard', '--quiet')).stdout.trim();
  const { lines, close } = request(scene, manager, url, '/api/logs?service=web');
  const next = async () => JSON.parse(await lines.until(/onerror/)).task;
  t.same([await next(), await next()].sort(), ['web.1', 'web.2'], 'a manager shows all tasks');
  close();
  const own = scene.tasks.get('web')?.find(({ agent }) => agent === viewer);
  const ofOwnTask = (line: string) => line.includes(`web.${own?.slot}`);
  const shown = await page.locator('[data-log-line]').allTextContents();
  t.same(shown.map(ofOwnTask), [true, true], 'a worker shows its own task');
  await navigate(scene, '');
}

async function usageOfTasks(t: Test, scene: Scene): Promise<void> {
  const { lab, manager, viewer } = scene;
  const workers = ['free', 'limited'];
  const state = await dashboardStateWhen(
    lab,
    viewer,
    (one) =>
      workers.every((name) => Math.abs(latestUsage(one, 'services', name).cpus - 0.1) < 0.02) &&
      latestUsage(one, 'services', 'batch').cpus < 0.01,
  );
  for (const name of workers) {
    const { cpus, megabytes } = latestUsage(state, 'services', name);
    t.ok(megabytes > 150 && megabytes < 260, `${name} uses ${cpus} processors and ${megabytes} MB`);
  }
  t.ok(latestUsage(state, 'services', 'batch').megabytes < 10, 'the agent does not count');
  t.match(await appears(t, scene, '[data-service=free]:has(.plot)'), /1\/1running.*%.* MB/);
  await screenshot(scene, 'services');
  for (const name of workers) await manager.api.json('DELETE', `/services/${name}`);
}

async function killedTask(t: Test, scene: Scene): Promise<void> {
  await appears(t, scene, '[data-task="batch.1"][data-state=running]');
  const [batch] = scene.tasks.get('batch') ?? [];
  if (!batch?.pid) throw new Error('The task has no process');
  const startMs = performance.now();
  process.kill(batch.pid, 'SIGKILL');
  await appears(t, scene, '[data-task="batch.1"][data-state=failed]', startMs);
  const finding = await appears(t, scene, '[data-fault]:has-text("batch.1 failed on host1")');
  t.match(finding, /non-zero exit \(137\).*weft service logs --tail 20 batch/);
  await appears(t, scene, '[data-event]:has-text("batch.1 failed")');
  await screenshot(scene, 'killed');
}

async function hiddenSpecs(t: Test, scene: Scene): Promise<void> {
  const { manager, viewer, url } = scene;
  await createService(scene, 'broken', { Command: [`/${SECRET}`] }, { hosts: ['host3'] });
  const firstError = async (agent: LabAgent, address: string): Promise<string> => {
    const { lines, close } = request(scene, agent, address, '/api/state');
    return await lines.until(/Cannot start/).finally(close);
  };
  await firstError(viewer, url);
  const ofWorker = await firstError(viewer, url); // A new stream begins with the whole state.
  t.match(ofWorker, 'Cannot start (a manager shows the details)');
  t.notMatch(ofWorker, SECRET);
  t.notMatch(ofWorker, '"details"', 'nor images, volumes and the messages of updates');
  const ofManager = (await manager.weft('dashboard', '--quiet')).stdout.trim();
  t.match(await firstError(manager, ofManager), `/${SECRET}`, 'a manager shows the whole error');
  await manager.api.json('DELETE', '/services/broken');
}

async function disconnectedNode(t: Test, scene: Scene): Promise<void> {
  const { lab, viewer, other } = scene;
  // Gossip's probes use UDP, so the node stays alive while the viewer's queries get lost.
  const drop = `ip saddr ${viewer.host.address} tcp dport 7946 drop`;
  const chain = `chain input { type filter hook input priority 0; ${drop}; }`;
  await lab.exec(other.host, ['nft', `table inet fault { ${chain}; }`]);
  await appears(t, scene, '[data-node=host3][data-state=silent]');
  await appears(t, scene, '[data-fault]:has-text("does not answer")');
  await appears(t, scene, '[data-node=host1][data-state=ready]');
  await screenshot(scene, 'silent');
  await lab.exec(other.host, ['nft', 'delete table inet fault']);
  await appears(t, scene, '[data-node=host3][data-state=ready]');

  const startMs = performance.now();
  lab.setLink(other.host, false);
  await appears(t, scene, '[data-node=host3]:not([data-state=ready])', startMs);
  await appears(t, scene, '[data-fault]:has-text("gossip has declared it dead")', startMs);
  await appears(t, scene, '[data-node=host3][data-state=down]');
  await appears(t, scene, '[data-event]:has-text("Node host3 is down")');
  await appears(t, scene, '[data-fault]:has-text("Service db runs 0 of 1 task")');
  await screenshot(scene, 'down');
  lab.setLink(other.host, true);
  await appears(t, scene, '[data-node=host3][data-state=ready]');
}

async function withoutManager(t: Test, scene: Scene): Promise<void> {
  const { page, manager, viewer } = scene;
  await page.goto('about:blank');
  await manager.kill();
  await page.goto(scene.url);
  await appears(t, scene, '[data-fault]:has-text("No leader answers")');
  await appears(t, scene, '[data-node=host1]:not([data-state=ready])');
  await appears(t, scene, '[data-node=host3][data-state=ready]');
  await appears(t, scene, '[data-task="cache.1"][data-state=running]');
  await appears(t, scene, '[data-event]:has-text("lost its session with the leader")');
  await appears(t, scene, '[data-event]:has-text("Node host3 is down")');
  // A new client shows that traffic is still measured.
  const [cache] = scene.tasks.get('cache') ?? [];
  const web = scene.tasks.get('web')?.find(({ agent }) => agent === viewer);
  await scene.lab.exec(cache?.netns ?? '', ['ping', '-c1', '-w30', web?.address ?? '']);
  await navigate(scene, 'traffic');
  await appears(t, scene, '[data-edge][data-from=cache][data-to=web]');
  await screenshot(scene, 'no-manager');
}

async function takenPort(t: Test, scene: Scene): Promise<void> {
  const { lab, viewer, url, page } = scene;
  await page.goto('about:blank');
  const token = new URL(url).hash.slice('#token='.length);
  t.notMatch(viewer.log, token, 'the token is not logged');
  const startOfCache = async () => {
    const { tasks } = await dashboardStateWhen(lab, viewer, (state) => state.tasks.some(isCache));
    return tasks.find(isCache)?.changedAtMs;
  };
  const isCache = ({ name, changedAtMs }: TaskRow) =>
    name === 'cache.1' && changedAtMs !== undefined;
  const startedAtMs = await startOfCache();
  await viewer.stop();
  const listen = `require('net').createServer().listen(9478, '127.0.0.1', () => console.log('held'))`;
  const holder = lab.spawn(viewer.host, [process.execPath, '-e', listen]);
  await new Lines(holder).until(/^held$/);
  await viewer.start();
  const problem = 'Cannot listen on 127.0.0.1:9478: another process uses it';
  t.match((await viewer.weft('status')).stdout, problem);
  const refusal = await viewer.refused('dashboard');
  t.match(refusal, problem);
  t.notMatch(refusal, token);
  holder.kill();
  const guide = await viewer.shows(/ssh -N/, 'dashboard');
  t.match(guide, url, 'the URL is the same after a restart');
  await page.goto(url);
  await appears(t, scene, '[data-node=host2][data-state=ready]');
  t.equal(await startOfCache(), startedAtMs, 'a task keeps the time of its start');
}
