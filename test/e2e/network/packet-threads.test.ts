// Tests agents with several packet threads. Several threads must carry the same traffic as one
// thread. Connections must survive a restart with a different thread count.
import { type Test, test } from 'tap';
import {
  type Cluster,
  eventually,
  type LabAgent,
  startCluster,
} from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';
import {
  ECHO_PORT,
  runningTasks,
  SERVER_COMMAND,
  statusOf,
  TestClient,
  vipOf,
} from '../../support/lab/services.ts';
import type { HostTables } from '../../support/programs/data-plane-host.ts';

const SKIP = !canMakeLab() && 'needs root';
const NODE = process.execPath;
/**
 * Number of TCP streams per direction. The chance that all streams hash to the same one of two
 * threads is below 1%.
 */
const STREAMS = 8;
const STREAM_BYTES = 4 * 1024 * 1024;
const STREAM_PORT = 5000;
/** Drop reasons that the test ignores: each interface's own IPv6 announcements. */
const EXPECTED_DROPS = ['multicast', 'nd-unknown'];

interface Counted {
  readonly drops: Readonly<Record<string, number>>;
  readonly framesByThread: readonly number[];
}

/** One host's data plane with a single task. Its tables also contain the other host's task. */
interface Side {
  readonly netns: string;
  readonly address: string;
  readonly counted: () => Promise<Counted>;
}

async function startSide(
  lab: Lab,
  host: LabHost,
  other: LabHost,
  addresses: readonly [own: string, other: string],
  threads: number,
): Promise<Side> {
  const netns = `${lab.prefix}task-${host.name}`;
  lab.ip([`netns add ${netns}`]);
  lab.ip(['link set lo up'], netns);
  const tables: HostTables = {
    vtep: host.address,
    vni: 4097,
    subnet: '10.9.0.0/24',
    gateway: '10.9.0.1',
    ports: [{ netns, address: addresses[0] }],
    peers: [other.address],
    endpoints: [{ address: addresses[1], vtep: other.address }],
    flowFile: `${lab.folder}/${host.name}-flows`,
    threads,
  };
  const script = new URL('../../support/programs/data-plane-host.ts', import.meta.url).pathname;
  const child = lab.spawn(host, [NODE, script, JSON.stringify(tables)]);
  const lines = new Lines(child);
  await lines.until(/^ready$/);
  const counted = async (): Promise<Counted> => {
    child.stdin?.write('\n');
    return JSON.parse(await lines.next());
  };
  return { netns, address: addresses[0], counted };
}

/** Sends concurrent TCP streams of random data, and compares each one's length and CRC. */
async function checkStreams(t: Test, lab: Lab, from: Side, to: Side): Promise<void> {
  const listen = `TCP4-LISTEN:${STREAM_PORT},fork,backlog=${STREAMS}`;
  lab.spawn(to.netns, ['socat', listen, 'EXEC:cksum,nofork']);
  const connect = `TCP4:${to.address}:${STREAM_PORT},retry=600,interval=0.1`;
  const script = `cd "$(mktemp -dp ${lab.folder})"
    for file in $(seq ${STREAMS}); do head -c ${STREAM_BYTES} /dev/urandom >$file; done
    for file in *; do echo "$(socat -b 65521 -t 300 - ${connect} <$file),$(cksum <$file)" & done
    wait`;
  const { stdout } = await lab.exec(from.netns, ['sh', '-ec', script], 300_000);
  t.match(stdout, new RegExp(`^(?:(\\d+ ${STREAM_BYTES}),\\1\n){${STREAMS}}$`), `to ${to.address}`);
}

for (const [here, there] of [
  [2, 2],
  [1, 3],
] as const) {
  test(`a host with ${here} packet threads exchanges traffic with a host with ${there}`, {
    skip: SKIP,
    timeout: 600_000,
  }, async (t) => {
    const lab = new Lab();
    t.teardown(() => lab.close());
    const [a, b] = [lab.addHost('a'), lab.addHost('b')];
    const left = await startSide(lab, a, b, ['10.9.0.11', '10.9.0.12'], here);
    const right = await startSide(lab, b, a, ['10.9.0.12', '10.9.0.11'], there);

    await Promise.all([checkStreams(t, lab, left, right), checkStreams(t, lab, right, left)]);
    // The pings run one at a time. Otherwise a slow machine would collect more fragments than a
    // TAP's queue holds.
    const large = ['ping', '-c', '1', '-W', '20', '-s', '60000', right.address];
    for (let turn = 0; turn < 20; turn += 1) await lab.exec(left.netns, large);
    t.pass('fragmented pings are reassembled');
    // A flow's ports determine its thread. The test opens enough flows for every thread to get
    // some.
    for (const [from, to] of [
      [left, right],
      [right, left],
    ] as const) {
      const connects = `for flow in {1..60}; do : </dev/tcp/${to.address}/1; done; true`;
      await lab.exec(from.netns, ['bash', '-c', connects]);
    }

    for (const side of [left, right]) {
      const { drops, framesByThread } = await side.counted();
      t.ok(
        framesByThread.every((frames) => frames > 0),
        `every thread handled frames: ${framesByThread.join()}`,
      );
      const unexpected = Object.entries(drops).filter(
        ([reason, count]) => count > 0 && !EXPECTED_DROPS.includes(reason),
      );
      t.same(unexpected, [], 'there were no unexpected drops');
    }
  });
}

interface Service {
  readonly cluster: Cluster;
  readonly client: TestClient;
  readonly task: TestClient;
  /** Open connections by ID, each with its client and the first reply. */
  readonly connections: ReadonlyMap<string, readonly [TestClient, string]>;
}

const PUBLISHED_ECHO = 7007;
/** Number of connections to the VIP, and to the published port of each node. */
const CONNECTIONS = 12;

/**
 * Starts two agents and a service on an encrypted network. Opens the connections that must survive
 * restarts.
 */
async function startService(lab: Lab): Promise<Service> {
  const outside = lab.addHost('client');
  const cluster = await startCluster(lab, 2);
  const { manager, agents } = cluster;
  const create = ['service', 'create', '--runtime', 'process', '--network', 'app', '--name'];
  await manager.weft('network', 'create', '--opt', 'encrypted', 'app');
  const published = ['--replicas', '2', '-p', `${PUBLISHED_ECHO}:${ECHO_PORT}`];
  await manager.weft(...create, 'web', ...published, ...SERVER_COMMAND);
  const onManager = ['--constraint', 'node.role==manager', 'sleep', 'infinity'];
  await manager.weft(...create, 'caller', ...onManager);
  await runningTasks(cluster, 'web', 2);
  const [caller] = await runningTasks(cluster, 'caller', 1);
  const client = await TestClient.start(lab, outside);
  const task = await TestClient.start(lab, caller!.netns);
  const { vip } = await vipOf(cluster, 'web', 'app');

  const connections = new Map<string, readonly [TestClient, string]>();
  const open = async (by: TestClient, id: string, address: string, port: number) => {
    const reply = await eventually(`${id} is answered`, async () => {
      const isOpen = await by.open(id, address, port).catch(() => false);
      return isOpen ? ((await by.say(id, 'first')) ?? undefined) : undefined;
    });
    connections.set(id, [by, reply]);
  };
  for (let index = 0; index < CONNECTIONS; index += 1) {
    await open(task, `VIP ${index}`, vip, ECHO_PORT);
    for (const { host } of agents) {
      await open(client, `${host.name} ${index}`, host.address, PUBLISHED_ECHO);
    }
  }
  return { cluster, client, task, connections };
}

async function restartWith(t: Test, service: Service, agent: LabAgent, threads: number) {
  await agent.kill();
  await agent.start({ 'packet-threads': `${threads}` });
  t.match(await statusOf(agent), { dataPlane: { threads } });
  const word = `${agent.host.name} has ${threads}`;
  const lost: string[] = [];
  for (const [id, [by, first]] of service.connections) {
    const reply = await by.say(id, word);
    if (reply !== first.replace('first', word)) lost.push(`${id}: ${reply}`);
  }
  t.same(lost, [], `all connections survive a restart with ${threads} threads`);
}

test('connections survive an agent restart with a different number of data plane threads', {
  skip: SKIP,
  timeout: 600_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const service = await startService(lab);
  for (const agent of service.cluster.agents) {
    for (const threads of [2, 1, 4, 1]) await restartWith(t, service, agent, threads);
  }
});
