// Tests agent crashes and network partitions. Tasks and connections must survive a crash. Requests
// to the remaining hosts must succeed during a partition. restart-sizes.ts has the sizes.
import { existsSync, readdirSync, readlinkSync } from 'node:fs';
import { type Test, test } from 'tap';
import {
  type Cluster,
  eventually,
  type LabAgent,
  startCluster,
} from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import {
  CONNECTIONS,
  RESTARTS,
  START_TIMEOUT_MS,
  startBusyLoops,
  TASKS_PER_NODE,
} from '../../support/lab/restart-sizes.ts';
import {
  aliveMembers,
  ECHO_PORT,
  HTTP_PORT,
  type PlacedTask,
  runningTasks,
  SERVER_COMMAND,
  statusOf,
  TestClient,
  tasksOf,
  UDP_PORT,
  vipOf,
} from '../../support/lab/services.ts';
import { Chat } from '../../support/traffic/chat.ts';

const PUBLISHED = 8080;
const PUBLISHED_ECHO = 7007;
const PUBLISHED_UDP = 5353;
const REPLICAS = 3 * TASKS_PER_NODE;
/**
 * Number of idle connections to each host and to the VIP. With three nodes, some connection almost
 * certainly reaches the restarted node.
 */
const IDLE_CONNECTIONS = 8;
/** Number of endpoints in the cluster: the replicas and one caller. */
const ENDPOINTS = REPLICAS + 1;
/** Timeout of one restart with its checks. */
const RESTART_TIMEOUT_MS = 120_000;

interface Setup {
  readonly cluster: Cluster;
  readonly client: TestClient;
  readonly task: TestClient;
  readonly vip: string;
  readonly urls: readonly string[];
  /** Busy connections to each host and to the VIP, which stay open through all restarts. */
  readonly chats: readonly Chat[];
}

async function setUp(lab: Lab): Promise<Setup> {
  const outside = lab.addHost('client');
  const cluster = await startCluster(lab, 3);
  const { manager, agents } = cluster;
  const client = await TestClient.start(lab, outside);
  await manager.weft('network', 'create', 'app');
  await manager.weft(
    ...['service', 'create', '--name', 'web', '--runtime', 'process', '--network', 'app'],
    ...[
      '--replicas',
      `${REPLICAS}`,
      '-p',
      `${PUBLISHED}:${HTTP_PORT}`,
      '-p',
      `${PUBLISHED_ECHO}:${ECHO_PORT}`,
      '-p',
      `${PUBLISHED_UDP}:${UDP_PORT}/udp`,
    ],
    ...SERVER_COMMAND,
  );
  await manager.weft(
    ...['service', 'create', '--name', 'caller', '--runtime', 'process', '--network', 'app'],
    ...['--constraint', 'node.role==manager', 'sleep', 'infinity'],
  );
  await runningTasks(cluster, 'web', REPLICAS, START_TIMEOUT_MS);
  const [caller] = await runningTasks(cluster, 'caller', 1);
  const task = await TestClient.start(lab, caller!.netns);
  const urls = agents.map(({ host }) => `http://${host.address}:${PUBLISHED}`);
  await eventually('every host serves', async () => {
    const replies = await client.get(urls, 9);
    return replies.every(({ ok }) => ok) || undefined;
  });
  const { vip } = await vipOf(cluster, 'web', 'app');
  await settled(cluster);
  const count = Math.ceil(CONNECTIONS / (agents.length + 1));
  const chats = [
    ...agents.map(({ host }) => new Chat(lab, outside, { ...host, port: PUBLISHED_ECHO }, count)),
    new Chat(lab, caller!.netns, { address: vip, port: ECHO_PORT }, count),
  ];
  await Promise.all(chats.map((chat) => chat.report()));
  startBusyLoops(lab, outside);
  return { cluster, client, task, vip, urls, chats };
}

/**
 * Collects the state that a restart must not change: namespaces, processes, interfaces, addresses
 * and tables.
 */
async function inventory({ cluster }: Setup, lab: Lab) {
  const tasks = await tasksOf(cluster, 'web');
  const addressing = async ({ netns }: PlacedTask) => {
    const { stdout } = await lab.exec(netns, ['ip', '-j', 'addr']);
    const links = JSON.parse(stdout) as {
      readonly ifname: string;
      readonly ifindex: number;
      readonly address: string;
      readonly addr_info: readonly { readonly local: string }[];
    }[];
    return links.map(({ ifname, ifindex, address, addr_info }) => {
      const local = addr_info.filter((info) => !info.local.includes(':'));
      return [ifname, ifindex, address, local.map((info) => info.local).join()];
    });
  };
  return {
    namespaces: readdirSync('/run/netns')
      .filter((name) => name.startsWith(lab.prefix))
      .sort(),
    tasks: tasks.map(({ id, nodeId, pid, address }) => ({ id, nodeId, pid, address })),
    inNamespace: tasks.map(({ pid }) => readlinkSync(`/proc/${pid}/ns/net`)),
    addressing: await Promise.all(tasks.map(addressing)),
    own: (await Promise.all(cluster.agents.map(statusOf))).map((status) => ({
      ports: status.dataPlane?.ports,
      running: status.tasks?.filter(({ state }) => state === 'running').length,
    })),
    tables: await agreed(cluster.agents),
  };
}

/**
 * Returns each agent's table sizes and number of alive members. All nodes must agree on these
 * numbers.
 */
async function agreed(agents: readonly LabAgent[]) {
  const statuses = await Promise.all(agents.map(statusOf));
  return statuses.map(({ dataPlane, gossip }) => ({
    vteps: dataPlane?.vteps,
    networks: dataPlane?.networks,
    endpoints: dataPlane?.endpoints,
    services: dataPlane?.services,
    alive: gossip?.members.filter(({ state }) => state === 'alive').length,
  }));
}

/** Waits until every agent sees all members as alive and knows all endpoints. */
async function settled({ agents }: Cluster): Promise<void> {
  await eventually('every agent knows all members and endpoints', async () => {
    const statuses = await Promise.all(agents.map(statusOf));
    const members = await Promise.all(agents.map(aliveMembers));
    const knowsAll =
      statuses.every(({ dataPlane }) => dataPlane?.endpoints === ENDPOINTS) &&
      members.every((alive) => alive.length === agents.length);
    return knowsAll || undefined;
  });
}

/**
 * Opens connections to every host's published port and to the VIP. Returns each connection's first
 * reply, which names the task.
 */
async function openConnections(
  { cluster, client, task, vip }: Setup,
  name: string,
): Promise<ReadonlyMap<string, string>> {
  const opened = new Map<string, string>();
  for (let index = 0; index < IDLE_CONNECTIONS; index += 1) {
    for (const { host } of cluster.agents) {
      const id = `${name} by ${host.name}, ${index}`;
      await client.open(id, host.address, PUBLISHED_ECHO);
      opened.set(id, String(await client.say(id, 'first')));
    }
    const id = `${name} by VIP, ${index}`;
    await task.open(id, vip, ECHO_PORT);
    opened.set(id, String(await task.say(id, 'first')));
  }
  return opened;
}

/**
 * Restarts an agent under traffic and checks that no datagram, connection or state is lost.
 *
 * @param how - `kill` simulates a crash, and `stop` simulates an upgrade.
 */
async function restart(
  t: Test,
  lab: Lab,
  setup: Setup,
  victim: LabAgent,
  how: 'kill' | 'stop' = 'kill',
): Promise<void> {
  const { cluster, client, task, urls } = setup;
  await settled(cluster);
  // A member may still be suspect after an earlier subtest. The baseline must not include that
  // state.
  const before = await eventually('all nodes see each other alive', async () => {
    const found = await inventory(setup, lab);
    return found.tables.every(({ alive }) => alive === found.tables.length) ? found : undefined;
  });
  const connections = await openConnections(setup, victim.host.name);
  const own = (await tasksOf(cluster, 'web')).filter(({ agent }) => agent === victim);
  t.ok(own.length > 0, 'the victim has a replica');
  const onVictim = [...connections.values()].filter((reply) =>
    own.some(({ slot }) => reply.startsWith(`web.${slot}.`)),
  );
  t.ok(onVictim.length > 0, 'the victim’s replica serves some of the connections');

  await client.beat('published', victim.host.address, PUBLISHED_UDP);
  await task.beat('VIP', setup.vip, UDP_PORT);
  await victim[how]();
  const url = urls[cluster.agents.indexOf(victim)]!;
  const [resumedMs] = await Promise.all([client.firstAnswer(url), victim.start()]);
  t.comment(`requests succeed ${Math.round(resumedMs)} ms after the agent was restarted`);
  for (const [name, from] of [['published', client] as const, ['VIP', task] as const]) {
    const { longestMs, sent, answers } = await from.endBeat(name);
    t.equal(answers, sent, `${name}: no datagram is lost during the restart`);
    t.comment(`${name}: no answer for ${Math.round(longestMs)} ms at most`);
  }

  const lost: string[] = [];
  for (const [id, first] of connections) {
    const from = id.includes('by VIP') ? task : client;
    const reply = await from.say(id, 'second');
    if (reply !== first.replace('first', 'second')) lost.push(`${id}: ${reply}`);
  }
  t.same(lost, [], 'every idle connection stays with its task');
  const reports = await Promise.all(setup.chats.map((chat) => chat.report()));
  const count = reports.flatMap(({ tasks }) => tasks).length;
  t.same(
    reports.flatMap(({ broken }) => broken),
    [],
    `none of ${count} busy connections breaks`,
  );
  const replies = await client.get(urls, 60);
  t.same(
    replies.filter(({ ok }) => !ok),
    [],
    'every host serves',
  );
  const after = await eventually('the state matches the baseline', async () => {
    const found = await inventory(setup, lab);
    return JSON.stringify(found) === JSON.stringify(before) ? found : undefined;
  }).catch(() => inventory(setup, lab));
  t.same(after, before, 'same namespaces, processes, interfaces, addresses and tables');
}

test('a cluster keeps serving through agent crashes and partitions', {
  skip: !canMakeLab() && 'needs root',
  timeout: START_TIMEOUT_MS + (RESTARTS + 3) * RESTART_TIMEOUT_MS,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const setup = await setUp(lab);
  const { cluster, client, urls } = setup;
  const [manager, worker, third] = cluster.agents;

  t.test('connections survive a crash of a worker’s agent', (t) => restart(t, lab, setup, worker!));
  t.test('connections survive a crash of the manager’s agent', (t) =>
    restart(t, lab, setup, manager!),
  );
  for (let index = 1; index <= RESTARTS; index += 1) {
    const victim = cluster.agents[index % cluster.agents.length]!;
    t.test(`connections survive graceful restart ${index}, of ${victim.host.name}`, (t) =>
      restart(t, lab, setup, victim, 'stop'),
    );
  }

  t.test('a partitioned node’s tasks are replaced, and the node rejoins afterward', async (t) => {
    for (const chat of setup.chats) chat.stop();
    await settled(cluster);
    const before = await agreed(cluster.agents);
    const cut = (await tasksOf(cluster, 'web')).filter(({ agent }) => agent === third);
    t.ok(cut.length > 0, 'the node has tasks');
    lab.setLink(third!.host, false);
    const here = urls.slice(0, 2);
    const during = await client.get(here, 40);
    t.same(
      during.filter(({ ok }) => !ok),
      [],
      'requests to the other hosts keep succeeding',
    );
    await eventually('the other nodes drop the partitioned node', async () => {
      const statuses = await Promise.all([manager!, worker!].map(statusOf));
      const members = await Promise.all([manager!, worker!].map(aliveMembers));
      const isGone =
        statuses.every(({ dataPlane }) => dataPlane?.vteps === 1) &&
        members.every((alive) => alive.length === 2);
      return isGone || undefined;
    });
    const replaced = await eventually(
      'the partitioned node’s tasks are replaced',
      async () => {
        const tasks = await tasksOf(cluster, 'web');
        const running = tasks.filter(({ state, agent }) => state === 'running' && agent !== third);
        return running.length === REPLICAS ? running : undefined;
      },
      START_TIMEOUT_MS,
    );
    const addresses = replaced.map(({ address }) => address);
    t.equal(new Set(addresses).size, REPLICAS, 'no address is allocated twice');
    t.same(
      cut.filter(({ address }) => addresses.includes(address)),
      [],
      'the addresses of unreachable tasks are not reused',
    );
    for (const { pid } of cut)
      t.ok(existsSync(`/proc/${pid}`), 'the partitioned node keeps its tasks running');
    const replies = await client.get(here, 40);
    t.same(
      replies.filter(({ ok }) => !ok),
      [],
    );

    lab.setLink(third!.host, true);
    await eventually('the old tasks are stopped', async () => {
      return cut.every(({ netns }) => !existsSync(`/run/netns/${netns}`)) || undefined;
    });
    const after = await eventually('all tables match the baseline', async () => {
      const found = await agreed(cluster.agents);
      return JSON.stringify(found) === JSON.stringify(before) ? found : undefined;
    }).catch(() => agreed(cluster.agents));
    t.same(after, before, 'all nodes have the same tables as before');
    const nodes = await cluster.manager.list('node', 'ls');
    t.same(
      nodes.map(({ Status }) => Status),
      ['Ready', 'Ready', 'Ready'],
    );
    const all = await client.get(urls, 60);
    t.same(
      all.filter(({ ok }) => !ok),
      [],
      'every host serves again',
    );
  });
});
