// Tests fairness in the data plane. A flooding task may delay other tasks but must not make them
// lose packets.
import { type Test, test } from 'tap';
import { startScript } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';
import { HTTP_PORT, SERVER_COMMAND, TestClient, UDP_PORT } from '../../support/lab/services.ts';
import type { HostTables } from '../../support/programs/data-plane-host.ts';
import type { Storm } from '../../support/traffic/packet-storm.ts';

const FLOODER = '10.9.0.11';
const CLIENT = '10.9.0.12';
const LOCAL_SERVER = '10.9.0.13';
const REMOTE_SINK = '10.9.0.21';
const REMOTE_SERVER = '10.9.0.22';
const UNUSED = '10.9.0.99';
const REQUESTS = 60;
/**
 * Flood rate that the remote node can handle, in datagrams per millisecond. Above this rate, the
 * kernel drops datagrams from the receive queue that all tasks of that node share.
 */
const REMOTE_PER_MS = 40;

interface Side {
  readonly host: LabHost;
  readonly tasks: readonly string[];
}

function netnsOf(lab: Lab, address: string): string {
  return `${lab.prefix}t${address.split('.').at(-1)}`;
}

async function serve(lab: Lab, here: Side, there: Side): Promise<void> {
  for (const address of here.tasks) {
    lab.ip([`netns add ${netnsOf(lab, address)}`]);
    lab.ip(['link set lo up'], netnsOf(lab, address));
  }
  const tables: HostTables = {
    vtep: here.host.address,
    vni: 4097,
    subnet: '10.9.0.0/24',
    gateway: '10.9.0.1',
    ports: here.tasks.map((address) => ({ netns: netnsOf(lab, address), address })),
    peers: [there.host.address],
    endpoints: there.tasks.map((address) => ({ address, vtep: there.host.address })),
    flowFile: `${lab.folder}/flows-${here.host.name}`,
  };
  const host = await startScript(lab, here.host, 'data-plane-host.ts', [JSON.stringify(tables)]);
  await host.until(/^ready$/);
}

async function setUp(lab: Lab): Promise<TestClient> {
  const here = { host: lab.addHost('a'), tasks: [FLOODER, CLIENT, LOCAL_SERVER] };
  const there = { host: lab.addHost('b'), tasks: [REMOTE_SINK, REMOTE_SERVER] };
  await serve(lab, here, there);
  await serve(lab, there, here);
  for (const address of [LOCAL_SERVER, REMOTE_SERVER]) {
    const server = new Lines(lab.spawn(netnsOf(lab, address), SERVER_COMMAND));
    await server.until(/^serving/);
  }
  return await TestClient.start(lab, netnsOf(lab, CLIENT));
}

interface Flood {
  readonly target: string;
  /** Datagrams per millisecond. Unlimited if absent. */
  readonly perMs?: number;
  /** Servers that the well-behaved client queries during the flood. Defaults to both servers. */
  readonly servers?: readonly string[];
}

/**
 * Checks that a well-behaved task loses no request or datagram while another task floods `target`.
 */
async function underFlood(
  t: Test,
  lab: Lab,
  client: TestClient,
  { target, perMs, servers = [LOCAL_SERVER, REMOTE_SERVER] }: Flood,
): Promise<void> {
  const storm: Storm = {
    kind: 'flood',
    seed: 1,
    count: Number.MAX_SAFE_INTEGER,
    device: 'eth0',
    from: FLOODER,
    to: target,
    ...(perMs && { perMs }),
  };
  const script = new URL('../../support/traffic/packet-storm.ts', import.meta.url).pathname;
  const command = [process.execPath, script, JSON.stringify(storm)];
  const flooder = lab.spawn(netnsOf(lab, FLOODER), command);
  await new Lines(flooder).until(/^flooding$/);
  for (const server of servers) await client.beat(server, server, UDP_PORT, 10);
  const before = performance.now();
  const urls = servers.map((server) => `http://${server}:${HTTP_PORT}`);
  const replies = await client.get(urls, REQUESTS);
  const tookMs = performance.now() - before;
  t.same(
    replies.filter(({ ok }) => !ok),
    [],
    `all of ${REQUESTS} requests are answered`,
  );
  for (const server of servers) {
    const { longestMs, sent, answers } = await client.endBeat(server);
    t.equal(answers, sent, `every datagram to ${server} is answered`);
    t.comment(`${server}: no answer for ${Math.round(longestMs)} ms at most`);
  }
  t.comment(`${REQUESTS} requests took ${Math.round(tookMs)} ms`);
  t.ok(flooder.exitCode === null, 'the flood lasted for the whole test');
  flooder.kill('SIGKILL');
}

test('a packet flood from one task causes no packet loss for other tasks', {
  skip: !canMakeLab() && 'needs root',
  timeout: 120_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const client = await setUp(lab);
  for (const [name, flood] of [
    ['rate-limited flood to another node', { target: REMOTE_SINK, perMs: REMOTE_PER_MS }],
    ['unlimited flood to another node', { target: REMOTE_SINK, servers: [LOCAL_SERVER] }],
    ['flood to a task on the same node', { target: LOCAL_SERVER }],
    [
      'flood to the remote server that the client also uses',
      { target: REMOTE_SERVER, perMs: REMOTE_PER_MS },
    ],
    ['flood to an unused address', { target: UNUSED }],
  ] as const) {
    await t.test(name, (t) => underFlood(t, lab, client, flood));
  }
});
