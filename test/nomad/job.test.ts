// Runs the job of deploy/nomad with a real Nomad and Docker on two hosts:
// `npm test -- --suite nomad`.
import { writeFileSync } from 'node:fs';
import { test } from 'tap';
import { installFromCondaForge } from '../../scripts/conda-forge.ts';
import { eventually } from '../support/lab/cluster.ts';
import { canMakeLab } from '../support/lab/lab.ts';
import {
  answer,
  attachmentsOf,
  curl,
  hostStates,
  OUTSIDE_NAME,
  returnsTo,
  STEP_MS,
  serveOutside,
  startRuntimeCluster,
} from '../support/lab/runtime-cluster.ts';
import { SteadyLoad } from '../support/traffic/steady-load.ts';
import { NomadNode, PLUGINS_VERSION } from './nomad-node.ts';
import { type PluginCall, RECORDED_CALLS, type Recording } from './plugin-calls.ts';

const NOMAD_VERSION = '1.11.3';
const JOB = '/run/shop.nomad.hcl';
/** Job without a container engine, for which Nomad itself creates the network namespace. */
const PLAIN_JOB = `job "plain" {
  group "plain" {
    network {
      mode = "cni/shop"
    }
    task "serve" {
      driver = "raw_exec"
      config {
        command = "busybox"
        args = ["httpd", "-f", "-h", "local"]
      }
      template {
        destination = "local/index.html"
        data = "plain"
      }
    }
    update {
      min_healthy_time = "1s"
    }
  }
}
`;

/** Entry of Nomad's list of allocations. */
interface Allocation {
  readonly ID: string;
  readonly TaskGroup: string;
  readonly NodeName: string;
  readonly ClientStatus: string;
  readonly AllocatedResources: { Shared: { Ports: readonly { Value: number }[] | null } };
}

const nameOf = ({ TaskGroup, ID }: Allocation) => `${TaskGroup}-${ID.slice(0, 8)}`;

test('Nomad', { skip: !canMakeLab() && 'needs root', timeout: 1_800_000 }, async (t) => {
  const prefix = installFromCondaForge([
    `nomad=${NOMAD_VERSION}`,
    `cni-plugins=${PLUGINS_VERSION}`,
  ]);
  const cluster = await startRuntimeCluster(t);
  const { lab, nodes, outside } = cluster;
  const clients = nodes.map((node) => new NomadNode(node, prefix, nodes[0]));
  const server = clients[0]!;
  const get = async (path: string) =>
    JSON.parse(await curl(lab, server.node.host, `http://127.0.0.1:4646${path}`));
  const running = async (group: string): Promise<Allocation[]> =>
    (await get('/v1/allocations?resources=true')).filter(
      ({ TaskGroup, ClientStatus }: Allocation) =>
        TaskGroup === group && ClientStatus === 'running',
    );
  const fetchIn = (allocation: Allocation, host: string, pattern: RegExp) => {
    const exec = ['alloc', 'exec', '-i=false', allocation.ID];
    return answer(
      () => server.nomad(...exec, 'busybox', 'timeout', '5', 'busybox', 'wget', '-qO-', host),
      pattern,
    );
  };
  const callsOf = ({ ID }: Allocation): PluginCall[] =>
    clients.flatMap(({ calls }) => calls).filter(({ env }) => env.CNI_CONTAINERID === ID);

  serveOutside(cluster);
  await Promise.all(clients.map((client) => client.startEngine(lab.folder)));
  for (const client of clients) client.start();
  const hasClients = async () => {
    const all: { Status: string }[] = await get('/v1/nodes').catch(() => []);
    return all.filter(({ Status }) => Status === 'ready').length === clients.length || undefined;
  };
  await eventually('both clients are ready', hasClients, STEP_MS).catch((cause: unknown) => {
    throw new Error(`Expected two clients: ${server.log.slice(-4_000)}`, { cause });
  });
  const before = await hostStates(cluster);
  await server.nomad('job', 'run', JOB);
  const webs = await running('web');
  const poller = (await running('client'))[0]!;

  await t.test('allocations on two hosts reach each other by name', async (t) => {
    t.same(webs.map(({ NodeName }) => NodeName).sort(), ['host1', 'host2']);
    for (const from of [poller, ...webs]) {
      for (const name of webs.map(nameOf)) {
        t.equal(await fetchIn(from, name, /release/), `${name} release 1\n`);
      }
    }
    t.match(await fetchIn(poller, 'web.shop.default', /release/), /^web-/, 'by the group name');
    t.equal(await fetchIn(poller, OUTSIDE_NAME, /^outside/), OUTSIDE_NAME, 'and the outside');
  });

  await t.test('the service name and the published port lead to each allocation', async (t) => {
    for (const pattern of webs.map((web) => new RegExp(nameOf(web)))) {
      t.match(await answer(() => server.nomad('alloc', 'logs', poller.ID), pattern), pattern);
      for (const { host } of nodes) {
        const request = () => curl(lab, outside, `http://${host.address}:8080/`);
        t.match(await answer(request, pattern), pattern);
      }
    }
  });

  await t.test('a mapped port leads to its allocation', async (t) => {
    for (const web of webs) {
      const { address } = nodes.find(({ host }) => host.name === web.NodeName)!.host;
      const url = `http://${address}:${web.AllocatedResources.Shared.Ports?.[0]?.Value}/`;
      t.equal(await curl(lab, outside, url), `${nameOf(web)} release 1\n`);
    }
  });

  await t.test('a task without a container engine joins the network', async (t) => {
    server.node.system.write('/run/plain.hcl', PLAIN_JOB);
    await server.nomad('job', 'run', '/run/plain.hcl');
    const plain = (await running('plain'))[0]!;
    t.equal(await fetchIn(poller, nameOf(plain), /^plain/), 'plain');
    t.equal(await fetchIn(plain, '127.0.0.1', /^plain/), 'plain', 'has a loopback interface');
    t.match(await fetchIn(plain, 'web', /release/), /^web-/);
    await server.nomad('job', 'stop', 'plain');
    const isDetached = async () => callsOf(plain).find(({ env }) => env.CNI_COMMAND === 'DEL');
    await eventually('Nomad sends DEL', isDetached, STEP_MS);
  });

  const load = new SteadyLoad(lab, outside, `http://${nodes[0].host.address}:8080/`, 20);
  await t.test('a restarted Nomad checks its allocations, and keeps them', async (t) => {
    const attached = await Promise.all(nodes.map(attachmentsOf));
    await load.steady();
    for (const client of clients) {
      await client.stop();
      client.start();
    }
    for (const allocation of [poller, ...webs]) {
      const find = async () => callsOf(allocation).find(({ env }) => env.CNI_COMMAND === 'CHECK');
      const { status } = await eventually('Nomad sends CHECK', find, STEP_MS);
      t.equal(status, 0, `CHECK passes for ${nameOf(allocation)}`);
    }
    await fetchIn(poller, 'web', /release 1/);
    t.same(await Promise.all(nodes.map(attachmentsOf)), attached);
    t.equal((await load.steady()).failed, 0, 'no request fails');
  });

  await t.test('a job update replaces the backends under requests', async (t) => {
    await server.nomad('job', 'run', '-var=release=2', JOB);
    // Nomad does not announce a stop, so some requests can fail. The service must recover.
    t.comment(`requests that failed during the update: ${(await load.steady()).failed}`);
    load.stop();
    for (const name of (await running('web')).map(nameOf)) {
      t.equal(await fetchIn(poller, 'web', new RegExp(name)), `${name} release 2\n`);
    }
  });

  await t.test('a stopped job leaves nothing', async (t) => {
    await server.nomad('job', 'stop', 'shop');
    const isEmpty = async () => (await Promise.all(nodes.map(attachmentsOf))).flat().length === 0;
    await eventually('no attachment is left', async () => (await isEmpty()) || undefined, STEP_MS);
    await nodes[0].agent.shows(/^web$/m, 'service', 'rm', 'web');
    await returnsTo(t, cluster, before);
  });

  if (process.env.WEFT_RECORD !== undefined && t.passing()) {
    const recording: Recording = {
      version: NOMAD_VERSION,
      web: callsOf(webs[0]!),
      client: callsOf(poller),
    };
    writeFileSync(RECORDED_CALLS, `${JSON.stringify(recording, null, 2)}\n`);
  }
});
