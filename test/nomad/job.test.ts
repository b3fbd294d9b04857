// Runs the steps of docs/guide/nomad.md with a real Nomad and Docker on two hosts, and disturbs their
// job before its update: `npm test -- --suite nomad`. This Nomad has ACLs and TLS.
import { writeFileSync } from 'node:fs';
import { test } from 'tap';
import { installFromCondaForge } from '../../scripts/conda-forge.ts';
import { readGuide } from '../support/guide-steps.ts';
import { eventually } from '../support/lab/cluster.ts';
import { followGuide } from '../support/lab/guide-terminals.ts';
import { inForce } from '../support/lab/in-force.ts';
import { canMakeLab } from '../support/lab/lab.ts';
import { Lines } from '../support/lab/lines.ts';
import {
  answer,
  attachmentsOf,
  curl,
  DOCUMENTS,
  forLab,
  hostStates,
  OUTSIDE_NAME,
  returnsTo,
  STEP_MS,
  serveOutside,
  startRuntimeCluster,
} from '../support/lab/runtime-cluster.ts';
import { SteadyLoad } from '../support/traffic/steady-load.ts';
import { type Answers, type Moment, RECORDED_ANSWERS } from './api-answers.ts';
import {
  ADDRESS,
  createCertificates,
  NomadNode,
  PLUGINS_VERSION,
  ROOT_TOKEN,
  TOKEN_PATH,
} from './nomad-node.ts';
import { NomadServer } from './nomad-server.ts';
import { type PluginCall, RECORDED_CALLS, type Recording } from './plugin-calls.ts';

const NOMAD_VERSION = '1.11.3';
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

/** Number of connections that suffices to reach each of two backends. */
const CONNECTIONS = 24;
/** Shell script that opens connections, waits for a line, and then prints their answers in one line. */
const HOLD = `for i in $(seq ${CONNECTIONS}); do exec {fd}<>"/dev/tcp/$1/8080"; fds="$fds $fd"; done
echo open; read -r
for fd in $fds; do printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&$fd; tail -n 1 <&$fd; done | xargs`;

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
  createCertificates(prefix, lab.folder);
  const clients = nodes.map((node) => new NomadNode(node, prefix, outside, lab.folder));
  const server = new NomadServer(lab, outside, prefix);
  const operator = clients[0]!;
  const get = async (path: string) => JSON.parse((await operator.get(path)).body);
  const running = async (group: string): Promise<Allocation[]> =>
    (await get('/v1/allocations?resources=true')).filter(
      ({ TaskGroup, ClientStatus }: Allocation) =>
        TaskGroup === group && ClientStatus === 'running',
    );
  const fetchIn = (allocation: Allocation, host: string, pattern: RegExp) => {
    const exec = ['alloc', 'exec', '-i=false', allocation.ID];
    return answer(
      () => operator.nomad(...exec, 'busybox', 'timeout', '5', 'busybox', 'wget', '-qO-', host),
      pattern,
    );
  };
  const callsOf = ({ ID }: Allocation): PluginCall[] =>
    clients.flatMap(({ calls }) => calls).filter(({ env }) => env.CNI_CONTAINERID === ID);
  const clientOf = ({ NodeName }: Allocation) =>
    clients.find(({ node }) => node.host.name === NodeName)!;
  const recorded: Partial<Record<Moment, Answers>> = {};
  const record = async (moment: Moment, one: Allocation, token = ROOT_TOKEN) => {
    recorded[moment] = {
      allocation: await clientOf(one).get(`/v1/allocation/${one.ID}`, token),
      checks: await clientOf(one).get(`/v1/client/allocation/${one.ID}/checks`, token),
    };
  };
  const published = `http://${nodes[0].host.address}:8080/`;
  /** Returns the names of the allocations that answer new connections. */
  const serving = async () => {
    const urls = Array.from({ length: CONNECTIONS }, () => published);
    const { stdout } = await lab.exec(outside, ['curl', '--noproxy', '*', '-sSm5', ...urls]);
    return [...new Set(stdout.match(/^\S+/gm))].sort().join(' ');
  };
  const namesOf = (...some: Allocation[]) => some.map(nameOf).sort().join(' ');
  const onlyServe = (...some: Allocation[]) => answer(serving, new RegExp(`^${namesOf(...some)}$`));
  const setCheck = (web: Allocation, passes: boolean) => {
    const file = `/var/lib/nomad/alloc/${web.ID}/httpd/local/ready`;
    return clientOf(web).node.system.exec([passes ? 'touch' : 'rm', file]);
  };
  const newToken = async (policy: string): Promise<string> =>
    JSON.parse(await operator.nomad('acl', 'token', 'create', '-json', `-policy=${policy}`))
      .SecretID;

  serveOutside(cluster);
  await Promise.all(clients.map((client) => client.startEngine(lab.folder)));
  server.start();
  for (const client of clients) client.start();
  operator.node.system.write('/run/root-token', ROOT_TOKEN);
  await answer(() => operator.nomad('acl', 'bootstrap', '/run/root-token'), /Bootstrap Token/);
  await operator.nomad(
    'acl',
    'policy',
    'apply',
    'weft',
    `${DOCUMENTS}/deploy/nomad/weft-policy.hcl`,
  );
  const token = await newToken('weft');
  for (const { system } of nodes) system.write(TOKEN_PATH, `${token}\n`);
  const hasClients = async () => {
    const all: { Status: string }[] = await get('/v1/nodes').catch(() => []);
    return all.filter(({ Status }) => Status === 'ready').length === clients.length || undefined;
  };
  await eventually('both clients are ready', hasClients, STEP_MS).catch((cause: unknown) => {
    throw new Error(`Expected two clients: ${operator.log.slice(-4_000)}`, { cause });
  });
  const terminals = clients.map(({ terminal }) => terminal);
  const { steps, upTo, repeatUntil } = followGuide(t, readGuide('nomad.md'), terminals, (step) =>
    forLab(cluster, step).replace('http://127.0.0.1:4646', ADDRESS),
  );
  await upTo('systemctl restart');
  await repeatUntil(/cni\/shop/);
  // The rules for a network's first published port stay as long as the network.
  const first = ['--name=first', '--network=shop', '--publish=8080:80', '--replicas=0'];
  await nodes[0].agent.weft('service', 'create', ...first, '--runtime=process', 'true');
  await nodes[0].agent.weft('service', 'rm', 'first');
  await inForce(nodes[0].agent);
  const before = await hostStates(cluster);
  await upTo('curl');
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
      t.match(await answer(() => operator.nomad('alloc', 'logs', poller.ID), pattern), pattern);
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
    operator.node.system.write('/run/plain.hcl', PLAIN_JOB);
    await operator.nomad('job', 'run', '/run/plain.hcl');
    const plain = (await running('plain'))[0]!;
    await record('withoutChecks', plain);
    t.equal(await fetchIn(poller, nameOf(plain), /^plain/), 'plain');
    t.equal(await fetchIn(plain, '127.0.0.1', /^plain/), 'plain', 'has a loopback interface');
    t.match(await fetchIn(plain, 'web', /release/), /^web-/);
    await operator.nomad('job', 'stop', 'plain');
    const isDetached = async () => callsOf(plain).find(({ env }) => env.CNI_COMMAND === 'DEL');
    await eventually('Nomad sends DEL', isDetached, STEP_MS);
  });

  const [good, bad] = webs.toSorted((a, b) => a.NodeName.localeCompare(b.NodeName)) as [
    Allocation,
    Allocation,
  ];
  const worker = clientOf(bad);
  const logged = (text: string) => worker.node.agent.log.split(text).length - 1;

  await t.test('a failing check takes an allocation out and back in', async (t) => {
    await worker.restartWeft('none');
    const warnings = async () => logged('expected the setting nomad-addr') || undefined;
    await eventually('the agent warns', warnings, STEP_MS);
    await onlyServe(good, bad);
    t.equal(await warnings(), 1, 'an agent without the setting says so once');
    await worker.restartWeft();
    await onlyServe(good, bad);
    await record('passing', bad, token);
    const holder = lab.spawn(outside, ['bash', '-c', HOLD, 'bash', nodes[0].host.address]);
    const lines = new Lines(holder);
    await lines.next();
    await setCheck(bad, false);
    t.equal(await onlyServe(good), nameOf(good));
    await record('failing', bad, token);
    holder.stdin?.end('\n');
    const answers: string[] = (await lines.next()).match(/web-\w+/g) ?? [];
    t.equal(answers.length, CONNECTIONS, 'open connections are answered');
    t.ok(answers.includes(nameOf(bad)), 'also by that allocation');
    await setCheck(bad, true);
    t.equal(await onlyServe(good, bad), namesOf(good, bad));
  });

  await t.test('without the rights, an allocation serves while it listens', async (t) => {
    await setCheck(bad, false);
    await onlyServe(good);
    operator.node.system.write('/run/list.hcl', 'namespace "*" { capabilities = ["list-jobs"] }');
    await operator.nomad('acl', 'policy', 'apply', 'list', '/run/list.hcl');
    const weakToken = await newToken('list');
    worker.node.system.write(TOKEN_PATH, weakToken);
    await onlyServe(good, bad);
    await worker.node.agent.shows(/read-job in nomad-token-file/, 'status');
    await record('withoutRights', bad, weakToken);
    await record('unknownToken', bad, ROOT_TOKEN.replace(/1$/, '2'));
    worker.node.system.write(TOKEN_PATH, token);
    t.equal(await onlyServe(good), nameOf(good), 'a new token needs no restart');
    t.equal(logged('nomad-token-file'), 1, 'the agent says why once');
  });

  await t.test('a lost server changes nothing, and the checks still count', async (t) => {
    await server.stop();
    await record('withoutServer', bad, token);
    t.equal(await serving(), nameOf(good));
    await setCheck(bad, true);
    await onlyServe(good, bad);
    await setCheck(bad, false);
    await onlyServe(good);
    const load = new SteadyLoad(lab, outside, published, 20, nameOf(good));
    await load.steady();
    const count = logged('following Nomad again');
    server.start();
    const isBack = async () => logged('following Nomad again') > count || undefined;
    await eventually('the agent follows Nomad', isBack, STEP_MS);
    t.equal((await load.steady()).failed, 0, 'nor does a server that starts');
    load.stop();
  });

  await t.test('a lost client changes nothing, also across a restart of weft', async (t) => {
    await worker.stop();
    await worker.restartWeft();
    await worker.node.agent.shows(/cannot follow Nomad at/, 'status');
    t.equal(await serving(), nameOf(good));
    await setCheck(bad, true);
    worker.start();
    t.equal(await onlyServe(good, bad), namesOf(good, bad), 'and the watch resumes');
  });

  const load = new SteadyLoad(lab, outside, published, 100, 'release');
  await t.test('a restarted Nomad checks its allocations, and keeps them', async (t) => {
    const attached = await Promise.all(nodes.map(attachmentsOf));
    await load.steady();
    const earlier = new Map([poller, ...webs].map((one) => [one, callsOf(one).length]));
    for (const client of clients) await client.restart();
    for (const [allocation, count] of earlier) {
      const find = async () =>
        callsOf(allocation)
          .slice(count)
          .find(({ env }) => env.CNI_COMMAND === 'CHECK');
      const { status } = await eventually('Nomad sends CHECK', find, STEP_MS);
      t.equal(status, 0, `CHECK passes for ${nameOf(allocation)}`);
    }
    await fetchIn(poller, 'web', /release 1/);
    t.same(await Promise.all(nodes.map(attachmentsOf)), attached);
    t.equal((await load.steady()).failed, 0, 'no request fails');
  });

  await t.test('a job update replaces the backends under requests', async (t) => {
    await upTo('curl');
    t.same(steps, [], 'all steps of the guide have run');
    t.same(await load.steady(), { failed: 0, ms: 0 }, 'no request fails');
    load.stop();
    for (const name of (await running('web')).map(nameOf)) {
      t.equal(await fetchIn(poller, 'web', new RegExp(name)), `${name} release 2\n`);
    }
  });

  await t.test('a stopped job leaves nothing', async (t) => {
    const web = (await running('web'))[0]!;
    await operator.nomad('job', 'stop', '-detach', 'shop');
    await answer(async () => (await get(`/v1/allocation/${web.ID}`)).DesiredStatus, /^stop$/);
    await record('stopping', web, token);
    const isEmpty = async () => (await Promise.all(nodes.map(attachmentsOf))).flat().length === 0;
    await eventually('no attachment is left', async () => (await isEmpty()) || undefined, STEP_MS);
    await record('stopped', web, token);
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
    writeFileSync(RECORDED_ANSWERS, `${JSON.stringify(recorded, null, 2)}\n`);
  }
});
