// Tests the flow records of a real cluster. The client runs on host2, and the server on host3,
// which also asks. Both are workers.
import { once } from 'node:events';
import { type Test, test } from 'tap';
import type { FlowQueryResult } from '../../../src/protocol/messages/flow-messages.ts';
import type { RecordedFlow } from '../../../src/protocol/messages/flow-record.ts';
import {
  type Cluster,
  eventually,
  type LabAgent,
  startCluster,
  WEFT,
} from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';
import { logOnFailure } from '../../support/lab/manager-hosts.ts';
import {
  ECHO_PORT,
  HTTP_PORT,
  type PlacedTask,
  runningTasks,
  SERVER_COMMAND,
  TestClient,
  UDP_PORT,
  vipOf,
} from '../../support/lab/services.ts';

const NETWORKS = ['fast', 'slow'] as const;
const PAYLOAD_BYTES = 400_000;
const PUBLISHED_PORT = 8080;
// Ports of the server: without a listener, behind a firewall, resetting, and forbidden by a rule.
const [CLOSED, SILENT, RESETTING, FORBIDDEN] = [81, 82, 83, 84];
const TIMEOUT_MS = 120_000;

const RESETTING_SERVER = `net.createServer((socket) => {
  socket.on('error', () => {}).once('data', () => socket.resetAndDestroy());
}).listen(${RESETTING}, () => console.log('ready'))`;
/** Script that makes each failing connection to each given address, and resets one connection. */
const FAILING_CLIENT = `for (const host of process.argv.slice(1)) {
  for (const port of [${[CLOSED, SILENT, RESETTING, FORBIDDEN]}]) {
    net.connect(port, host).on('error', () => {}).write('x');
  }
  const socket = net.connect(${HTTP_PORT}, host, () => socket.resetAndDestroy());
  socket.on('error', () => {});
}`;

/** Way from the client to the server: one family on one packet path. */
interface Route {
  readonly network: (typeof NETWORKS)[number];
  readonly vip: string;
}

interface Scene extends Cluster {
  readonly asker: LabAgent;
  readonly client: PlacedTask;
  readonly server: PlacedTask;
  readonly routes: readonly Route[];
  /** Client process in the client's task. */
  readonly caller: TestClient;
}

test('flow records tell what happened in a cluster', {
  skip: !canMakeLab() && 'needs root',
  timeout: 900_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const scene = await startScene(lab);
  logOnFailure(t, scene.agents);
  const step = (name: string, run: (t: Test, scene: Scene) => Promise<void>) =>
    t.test(name, { timeout: 600_000 }, (t) => run(t, scene));
  await step('records show UDP flows and pings', exchangeDatagrams);
  await step('records count the bytes of closed and open connections', countBytes);
  await step('records tell how connections failed, or why they were refused', failAndRefuse);
  await step('records name outside clients and hosts', nameOthers);
  await step('records show rules on trial, cut connections and removed clients', changeRules);
  await step('records show idle flows and removed servers', removeServer);
  await step('a worker queries and follows while the manager is down', loseManager);
});

async function startScene(lab: Lab): Promise<Scene> {
  const cluster = await startCluster(lab, 3);
  const { manager, agents } = cluster;
  for (const Name of NETWORKS) {
    const Options = Name === 'slow' ? { 'fast-path': 'off' } : {};
    const body = { Name, Driver: 'overlay', EnableIPv6: true, Options };
    await manager.api.json('POST', '/networks/create', { body });
  }
  const create = (name: string, host: string, ...rest: string[]) =>
    manager.weft(
      ...['service', 'create', '-d', '--name', name, '--runtime', 'process'],
      ...NETWORKS.flatMap((network) => ['--network', network]),
      ...['--constraint', `node.hostname==${host}`, ...rest],
    );
  await Promise.all([
    create('client', 'host2', 'sleep', 'infinity'),
    create('near', 'host2', 'sleep', 'infinity'),
    create('empty', 'host1', '--replicas', '0', 'true'),
    create(
      ...(['server', 'host3', '--publish', `${PUBLISHED_PORT}:${HTTP_PORT}`] as const),
      ...['--deny-from', `client:${FORBIDDEN}`, '--stop-grace-period', '1s', ...SERVER_COMMAND],
    ),
  ]);
  const client = (await runningTasks(cluster, 'client', 1, TIMEOUT_MS))[0]!;
  const server = (await runningTasks(cluster, 'server', 1, TIMEOUT_MS))[0]!;
  const routes: Route[] = [];
  for (const network of NETWORKS) {
    const { vip, vip6 } = await vipOf(cluster, 'server', network);
    routes.push({ network, vip }, { network, vip: vip6 });
  }
  const caller = await TestClient.start(lab, client.netns);
  for (const { vip } of routes) await caller.firstAnswer(urlOf(vip));
  return { ...cluster, asker: agents[2]!, client, server, routes, caller };
}

async function exchangeDatagrams(t: Test, scene: Scene): Promise<void> {
  const { lab, client, server, caller } = scene;
  for (const address of [server.address, server.address6]) {
    await lab.exec(client.netns, ['ping', '-c', '1', '-w', '30', address]);
    const flow = await recordOf(scene, `to:${address} protocol:icmp`);
    t.match(flow, { destination: { task: 'server.1', port: undefined }, via: undefined });
  }
  for (const { network, vip } of scene.routes) {
    // Unlike `echo`, this never repeats the datagram.
    await caller.sayByUdp(vip, vip, UDP_PORT, 'x'.repeat(1_000));
    const flow = await recordOf(scene, `to:${vip} protocol:udp`, (one) => one.receivedBytes > 0);
    t.match(flow, { network, end: 'open', destination: { task: 'server.1', port: UDP_PORT } });
    t.equal(flow.receivedBytes, 1_000 + (vip.includes(':') ? 62 : 42), 'one datagram with headers');
  }
}

async function countBytes(t: Test, scene: Scene): Promise<void> {
  const { caller, routes } = scene;
  // Headers add a twentieth on the fast path. Counting twice would double the bytes.
  const isPayload = (bytes: number) => bytes > PAYLOAD_BYTES && bytes < 1.5 * PAYLOAD_BYTES;
  for (const { network, vip } of routes) {
    await caller.upload(urlOf(vip), PAYLOAD_BYTES);
    await caller.download(urlOf(vip), PAYLOAD_BYTES);
    const terms = `from:client to:${vip} port:${HTTP_PORT} end:closed`;
    const up = await recordOf(scene, terms, (flow) => flow.sentBytes > PAYLOAD_BYTES / 2);
    const down = await recordOf(scene, terms, (flow) => flow.receivedBytes > PAYLOAD_BYTES / 2);
    t.match(up, {
      ...{ node: 'host2', network, protocol: 'tcp', verdict: 'accepted', connectMs: Number },
      source: { service: 'client', task: 'client.1', taskId: scene.client.id, node: 'host2' },
      destination: { service: 'server', task: 'server.1', node: 'host3', port: HTTP_PORT },
      via: { address: vip },
    });
    t.ok(isPayload(up.sentBytes) && isPayload(down.receivedBytes), vip, { up, down });

    await caller.open(vip, vip, ECHO_PORT);
    await caller.say(vip, 'x'.repeat(PAYLOAD_BYTES));
    const open = await eventually(`the packet path of the connection to ${vip}`, async () => {
      await caller.say(vip, 'hello');
      const [flow] = await find(scene, `to:${vip} port:${ECHO_PORT} end:open`);
      return flow?.fastPath === (network === 'fast') ? flow : undefined;
    });
    t.ok(isPayload(open.sentBytes) && isPayload(open.receivedBytes), `open ${vip}`, { open });
  }
  const pair = 'source="client",destination="server"';
  const metrics = await metricsOf(scene, scene.client.agent);
  const sample = (series: string) => Number(metrics.split(`\n${series} `)[1]?.split('\n')[0]);
  const sent = sample(`weft_pair_bytes_total{${pair},direction="sent"}`);
  t.ok(isPayload(sent / (2 * routes.length)), 'the metric adds up closed and open flows', { sent });
  t.ok(sample(`weft_pair_open_flows{${pair}}`) >= routes.length);
  t.ok(sample(`weft_pair_connect_seconds_count{${pair}}`) >= 3 * routes.length);
}

async function failAndRefuse(t: Test, scene: Scene): Promise<void> {
  const { lab, client, server, routes } = scene;
  const chain = `chain input { type filter hook input priority 0; tcp dport ${SILENT} drop; }`;
  await lab.exec(server.netns, ['nft', `table inet test { ${chain}; }`]);
  await new Lines(lab.spawn(server.netns, [process.execPath, '-e', RESETTING_SERVER])).next();
  const empty = await vipOf(scene, 'empty', 'fast');
  const vips = [...routes.map(({ vip }) => vip), empty.vip, empty.vip6];
  const failing = lab.spawn(client.netns, [process.execPath, '-e', FAILING_CLIENT, ...vips]);
  for (const { vip } of routes) {
    const at = (port: number, more: string) => recordOf(scene, `to:${vip} port:${port} ${more}`);
    t.match(await at(CLOSED, 'failed end:rejected'), { verdict: 'accepted' });
    t.match(await at(SILENT, 'failed'), { end: 'unanswered', receivedBytes: 0 });
    t.match(await at(RESETTING, 'end:server-reset'), { destination: { task: 'server.1' } });
    t.match(await at(HTTP_PORT, 'end:client-reset'), { source: { task: 'client.1' } });
    t.match(await at(FORBIDDEN, 'refused'), {
      ...{ reason: 'rule', rule: `server/deny-from=client:${FORBIDDEN}` },
      ...{ source: { service: 'client' }, destination: { service: 'server' } },
    });
  }
  for (const vip of [empty.vip, empty.vip6]) {
    const flow = await recordOf(scene, `to:${vip} refused`);
    t.match(flow, { reason: 'no-backend', destination: { service: 'empty', task: undefined } });
  }
  failing.kill();
  t.match(
    (await scene.asker.weft('flows', '--from', 'client', '--to', 'server', '--refused')).stdout,
    / client\.1@host2 +server\.1@host3 +84\/tcp +refused .* server\/deny-from=client:84\n/,
  );
  t.match(await scene.asker.refused('flows', '--to', 'sever'), /"sever": did you mean server\?/);
}

async function nameOthers(t: Test, scene: Scene): Promise<void> {
  const { lab, manager } = scene;
  const stranger = lab.addHost('stranger');
  const url = `http://${manager.host.address}:${PUBLISHED_PORT}/`;
  const curl = ['curl', '-sf', '--retry', '20', '--retry-all-errors', '--retry-delay', '1', url];
  for (const host of [stranger, manager.host]) await lab.exec(host, curl);
  const published = {
    ...{ node: 'host1', via: { port: PUBLISHED_PORT } },
    destination: { task: 'server.1', port: HTTP_PORT },
  };
  t.match(await recordOf(scene, `from:outside port:${PUBLISHED_PORT} end:closed`), {
    ...published,
    source: { kind: 'outside', address: stranger.address },
  });
  t.match(await recordOf(scene, 'from:host:host1 end:closed'), published);
}

/** Uses a server on the client's node, because either node may be the first to apply a rule. */
async function changeRules(t: Test, scene: Scene): Promise<void> {
  const { lab, manager, caller } = scene;
  const near = (await runningTasks(scene, 'near', 1, TIMEOUT_MS))[0]!;
  await new Lines(lab.spawn(near.netns, [process.execPath, '-e', RESETTING_SERVER])).next();
  const vips: string[] = [];
  for (const network of NETWORKS) {
    const { vip, vip6 } = await vipOf(scene, 'near', network);
    vips.push(vip, vip6);
  }
  for (const vip of vips)
    await eventually(vip, () => caller.open(vip, vip, RESETTING).catch(() => undefined));
  const update = (...flags: string[]) => manager.weft('service', 'update', '-d', ...flags, 'near');
  const rule = 'near/deny-from=client';
  await update('--trial', '--deny-from', 'client');
  for (const vip of vips) {
    t.match(await recordOf(scene, `to:${vip} trial end:open`), {
      verdict: 'accepted',
      trialRule: rule,
    });
  }
  await update('--trial-enforce');
  for (const vip of vips) {
    t.match(await recordOf(scene, `to:${vip} end:cut`), { verdict: 'refused', rule });
  }
  await lab.exec(near.netns, ['ping', '-c', '1', '-w', '30', scene.client.address]);
  await manager.api.json('DELETE', '/services/near');
  t.match(await recordOf(scene, 'from:near end:client-gone'), { source: { task: 'near.1' } });
}

async function removeServer(t: Test, scene: Scene): Promise<void> {
  t.match(await recordOf(scene, 'protocol:icmp end:idle'), { verdict: 'accepted' });
  await scene.caller.echo(scene.server.address, UDP_PORT, [1]);
  await scene.manager.api.json('DELETE', '/services/server');
  const gone = await recordOf(scene, 'protocol:udp end:server-gone');
  t.match(gone, { destination: { service: 'server', task: 'server.1', node: 'host3' } });
  await eventually('the metrics of the service disappear', async () =>
    (await metricsOf(scene, scene.client.agent)).includes('destination="server"')
      ? undefined
      : true,
  );
}

async function loseManager(t: Test, scene: Scene): Promise<void> {
  const { lab, asker, manager, caller } = scene;
  const { vip } = await vipOf(scene, 'empty', 'fast');
  const weft = [process.execPath, WEFT, '-H', `unix://${asker.socket}`, 'flows', '--follow'];
  const filter = ['--refused', '--port', '1000-1009', '--since', '1h'];
  const follower = lab.spawn(asker.host, [...weft, ...filter, '--json']);
  const piped = lab.spawn(asker.host, [...weft, ...filter]);
  const pipeEnded = once(piped, 'exit');
  const lines = new Lines(follower);
  let notices = '';
  follower.stderr?.on('data', (chunk) => {
    notices += chunk;
  });
  const noticed = (text: string) =>
    eventually(text, async () => notices.includes(text) || undefined, TIMEOUT_MS);
  const nextIs = async (port: number) => {
    await caller.open('refused', vip, port).catch(() => {});
    t.match(JSON.parse(await lines.next()), { node: 'host2', destination: { port } });
  };
  await nextIs(1000);
  await new Lines(piped).until(/1000\/tcp/);
  piped.stdout?.destroy();

  await manager.kill();
  await noticed('Node host1 is missing: ');
  await nextIs(1001);
  t.same(await pipeEnded, [0, null], 'a closed pipe ends the command');
  t.match(
    await asker.shows(/1001\/tcp/, 'flows', ...filter),
    /^TIME .*\n.* empty +1000\/tcp .*no-backend\n.* 1001\/tcp .*\nNode host1 is missing: /,
  );

  const local = ['-H', `unix://${scene.client.agent.socket}`, 'flows', '--follow'];
  const orphan = lab.spawn(scene.client.agent.host, [process.execPath, WEFT, ...local]);
  const orphanEnded = once(orphan, 'exit');
  await new Lines(orphan).until(/^TIME /);
  await scene.client.agent.stop();
  t.same(await orphanEnded, [1, null], 'a follower fails when its own agent stops');
  await scene.client.agent.start();
  await noticed('Node host2 is back: its agent has restarted');
  await nextIs(1002);
  follower.kill('SIGINT');
  t.same(await once(follower, 'exit'), [0, null], 'Ctrl-C ends the command');
  await t.rejects(lines.next(), /output has ended/, 'no record is repeated');
}

function urlOf(address: string): string {
  return `http://${address.includes(':') ? `[${address}]` : address}`;
}

async function metricsOf({ lab }: Scene, { host }: LabAgent): Promise<string> {
  return (await lab.exec(host, ['curl', '-s', 'http://127.0.0.1:9477/metrics'])).stdout;
}

async function find({ asker }: Scene, terms: string): Promise<readonly RecordedFlow[]> {
  const result = await asker.api.json('GET', '/weft/flows/records', { query: { terms } });
  return (result as FlowQueryResult).flows;
}

/** Waits for a record that matches, and returns the newest one. */
function recordOf(
  scene: Scene,
  terms: string,
  isWanted: (flow: RecordedFlow) => boolean = () => true,
): Promise<RecordedFlow> {
  const probe = async () => (await find(scene, terms)).findLast(isWanted);
  return eventually(terms, probe, TIMEOUT_MS).catch(async (cause: unknown) => {
    const { stdout } = await scene.asker.weft('flows', '--history');
    throw new Error(`Expected a record with ${terms}, found:\n${stdout}`, { cause });
  });
}
