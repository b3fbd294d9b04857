// Tests the life cycle of services on three hosts, with a client outside the cluster.

import { existsSync, readdirSync } from 'node:fs';
import { test } from 'tap';
import { eventually, type LabAgent, startCluster, taskNetns } from '../../support/lab/cluster.ts';
import { inForce } from '../../support/lab/in-force.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { hasNftPort } from '../../support/lab/nft-ports.ts';
import {
  aliveMembers,
  HTTP_PORT,
  type Reply,
  runningTasks,
  SERVER_COMMAND,
  statusOf,
  TestClient,
  tally,
  tasksOf,
  UDP_PORT,
  vipOf,
} from '../../support/lab/services.ts';

const PUBLISHED = 8080;
const PUBLISHED_UDP = 5300;
const MEGABYTES_20 = 20 * 1024 * 1024;
/** UDP payload sizes: two that fit the overlay's MTU, and two that need fragmentation. */
const DATAGRAM_BYTES = [1, 1_400, 9_000, 60_000];

/** Documented metric families that a manager with a running service must export. */
const METRIC_FAMILIES = [
  'weft_port_frames_total',
  'weft_port_bytes_total',
  'weft_underlay_datagrams_total',
  'weft_underlay_bytes_total',
  'weft_drops_total',
  'weft_answers_total',
  'weft_flows',
  'weft_flow_evictions_total',
  'weft_service_backends',
  'weft_members',
  'weft_gossip_faults_total',
  'weft_gossip_health_score',
  'weft_gossip_keys',
  'weft_gossip_key_age_seconds',
  'weft_peer_rtt_seconds',
  'weft_peer_probe_loss_ratio',
  'weft_peer_path_mtu_bytes',
  'weft_handshake_drops_total',
  'weft_tasks',
  'weft_published_port_conflicts',
  'weft_cluster_tasks',
  'weft_cluster_nodes',
  'weft_cluster_services',
  'weft_manager_leading',
  'weft_certificate_expiry_seconds',
  'weft_reconcile_seconds',
  'weft_pool_addresses',
  'weft_pool_addresses_used',
  'process_resident_memory_bytes',
];

/** Returns the error lines of an agent's log (levels error and fatal). */
function errorsOf({ log }: LabAgent): readonly string[] {
  return log.split('\n').filter((line) => /^\{"level":"(error|fatal)",/.test(line));
}

test('a cluster of three hosts runs, scales and removes services', {
  skip: !canMakeLab() && 'needs root',
  timeout: 240_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const outside = lab.addHost('client');
  const cluster = await startCluster(lab, 3);
  const { manager, agents } = cluster;
  const addresses = agents.map(({ host }) => host.address);
  const client = await TestClient.start(lab, outside);

  const ruleset = async (host: LabHost): Promise<string> =>
    (await lab.exec(host, ['nft', 'list', 'ruleset'])).stdout;
  const interfaces = async (netns: string | LabHost): Promise<string[]> => {
    const { stdout } = await lab.exec(netns, ['ip', '-j', 'link']);
    return (JSON.parse(stdout) as { readonly ifname: string }[]).map(({ ifname }) => ifname);
  };
  const taskNamespaces = (): string[] =>
    readdirSync('/run/netns').filter((name) =>
      agents.some((agent) => name.startsWith(taskNetns(lab, agent, ''))),
    );
  const pings = (netns: string | LabHost, address: string, bytes = 56) =>
    lab.exec(netns, ['ping', '-c', '2', '-i', '0.2', '-W', '10', '-s', String(bytes), address]);

  await manager.weft('network', 'create', '--subnet', '10.77.0.0/24', 'app');
  await manager.weft(
    ...['service', 'create', '--name', 'web', '--runtime', 'process', '--network', 'app'],
    ...['--replicas', '3', '-p', `${PUBLISHED}:${HTTP_PORT}`],
    ...['--proxy-delay', '0s'], // The requests to the tasks' addresses would delay each stop.
    ...['-p', `${PUBLISHED_UDP}:${UDP_PORT}/udp`, ...SERVER_COMMAND],
  );
  await manager.weft(
    ...['service', 'create', '--name', 'fourth', '--runtime', 'process', '--network', 'app'],
    ...['sleep', 'infinity'],
  );
  const web = await runningTasks(cluster, 'web', 3);
  const [fourth] = await runningTasks(cluster, 'fourth', 1);
  const { vip, gateway } = await vipOf(cluster, 'web', 'app');
  const task = await TestClient.start(lab, fourth!.netns);
  const urls = addresses.map((address) => `http://${address}:${PUBLISHED}`);
  const names = ['web.1', 'web.2', 'web.3'];
  const taskNumbers = (replies: readonly Reply[]): string[] =>
    Object.keys(tally(replies.map((reply) => reply.task?.split('.').slice(0, 2).join('.')))).sort();
  // A service counts as up once its tasks run. The nodes learn about the backends slightly later.
  await eventually('every host serves the published port', async () => {
    const replies = await client.get(urls, 3);
    return replies.every(({ ok }) => ok) || undefined;
  });

  /**
   * Repeats the requests until every replica of `web` has responded. A replica whose agent stalls
   * temporarily gets no new flows.
   */
  const allServe = async (
    what: string,
    ask: () => Promise<readonly Reply[]>,
    earlier: readonly Reply[] = [],
  ): Promise<void> => {
    const areAll = (replies: readonly Reply[]) => taskNumbers(replies).join() === names.join();
    if (areAll(earlier)) return;
    await eventually(`all replicas serve ${what}`, async () => areAll(await ask()) || undefined);
  };

  t.test('every host serves the published port and preserves the client’s address', async (t) => {
    for (const [index, url] of urls.entries()) {
      const replies = await client.get([url], 60);
      t.same(
        replies.filter(({ ok }) => !ok),
        [],
        `no request to host ${index + 1} fails`,
      );
      t.same(tally(replies.map((reply) => reply.client)), { [outside.address]: 60 });
      await allServe(url, () => client.get([url], 60), replies);
    }
    for (const address of addresses) {
      const replies = await client.who(address, PUBLISHED_UDP, 12);
      t.same(tally(replies.map((reply) => reply.client)), { [outside.address]: 12 }, 'UDP as well');
      t.same(await client.echo(address, PUBLISHED_UDP, DATAGRAM_BYTES), DATAGRAM_BYTES);
    }
  });

  t.test(
    'a client can connect to the published port of every host from the same source port',
    async (t) => {
      const repeatedSyns = async (): Promise<number> => {
        const { stdout } = await lab.exec(outside, ['nstat', '-asz', 'TcpExtTCPSynRetrans']);
        return Number(/TcpExtTCPSynRetrans +(\d+)/.exec(stdout)?.[1]);
      };
      const before = await repeatedSyns();
      const replies = await client.getByOnePort(urls, 20_000, 100);
      t.same(
        replies.filter(({ ok }) => !ok),
        [],
        'all requests succeed',
      );
      t.ok(
        (await repeatedSyns()) - before < replies.length / 10,
        'fewer than 10% of the SYNs are retransmitted',
      );
    },
  );

  t.test('the VIP reaches all replicas from another task', async (t) => {
    const replies = await task.get([`http://${vip}`], 90);
    t.same(
      replies.filter(({ ok }) => !ok),
      [],
    );
    t.same(tally(replies.map((reply) => reply.client)), { [fourth!.address]: 90 });
    await allServe('the VIP', () => task.get([`http://${vip}`], 90), replies);
    await allServe('the VIP by UDP', () => task.who(vip, UDP_PORT, 30));
    t.same(await task.echo(vip, UDP_PORT, DATAGRAM_BYTES), DATAGRAM_BYTES, 'fragments included');
    await t.resolves(pings(fourth!.netns, vip), 'ping of the VIP');
    await t.resolves(pings(fourth!.netns, gateway), 'ping of the gateway');
    for (const { address } of web) {
      await t.resolves(pings(fourth!.netns, address), `ping of ${address}`);
      await t.resolves(pings(fourth!.netns, address, 20_000), 'fragmented ping');
      t.same(
        (await task.get([`http://${address}`], 1)).map(({ ok }) => ok),
        [true],
        'HTTP request to the task’s own address',
      );
    }
    // A task that connects to its own service can be balanced to itself.
    const self = await TestClient.start(lab, web[0]!.netns);
    await allServe('a replica', () => self.get([`http://${vip}`], 60));
  });

  t.test('transfers of 20 MB arrive intact across the cluster', async (t) => {
    for (const [what, from, base] of [
      ['the published port', client, urls[0]],
      ['the published port of another host', client, urls[1]],
      ['the VIP', task, `http://${vip}`],
    ] as const) {
      const up = await from.upload(String(base), MEGABYTES_20);
      t.equal(up.received, up.sent, `upload through ${what}`);
      const down = await from.download(String(base), MEGABYTES_20);
      t.equal(down.bytes, MEGABYTES_20);
      t.equal(down.received, down.sent, `download through ${what}`);
    }
  });

  t.test('a host reaches its own published port', async (t) => {
    for (const { host } of agents) {
      const local = await TestClient.start(lab, host);
      const own = await local.get([`http://${host.address}:${PUBLISHED}`], 6);
      t.same(
        own.map(({ ok }) => ok),
        Array(6).fill(true),
        'through the host’s own address',
      );
      const loopback = await local.get([`http://127.0.0.1:${PUBLISHED}`], 6);
      t.same(
        loopback.map(({ ok }) => ok),
        Array(6).fill(true),
        'through 127.0.0.1',
      );
      t.notOk(
        loopback.some((reply) => reply.client?.startsWith('127.')),
        'the task sees no loopback address as the client',
      );
      t.same(await local.echo('127.0.0.1', PUBLISHED_UDP, [1, 9_000]), [1, 9_000]);
    }
  });

  t.test('the CLI shows services, tasks, logs and nodes', async (t) => {
    const services = await manager.list('service', 'ls');
    t.match(services, [
      { Name: 'fourth', Replicas: '1/1' },
      { Name: 'web', Replicas: '3/3', Ports: /\*:8080->80\/tcp/ },
    ]);
    const ps = await manager.list('service', 'ps', 'web');
    t.same(
      ps.map(({ Node }) => Node).sort(),
      ['host1', 'host2', 'host3'],
      'each host runs one task',
    );
    t.match((await manager.weft('service', 'logs', 'web')).stdout, /serving on port 80/);
    for (const agent of agents) {
      const { stdout } = await agent.weft('status');
      t.match(stdout, agent.host.name);
      await eventually(`${agent.host.name} sees all members as alive`, async () => {
        return (await aliveMembers(agent)).length === agents.length || undefined;
      });
      t.equal((await statusOf(agent)).gossip?.members.length, 3);
    }
    await eventually('all nodes are ready', async () => {
      const nodes = await manager.list('node', 'ls');
      const text = nodes.map(({ Hostname, Status }) => `${Hostname} ${Status}`).join();
      return text === 'host1 Ready,host2 Ready,host3 Ready' || undefined;
    });
  });

  t.test('metrics are complete and pass promtool', async (t) => {
    const url = 'http://127.0.0.1:9477/metrics';
    const stdout = await eventually(
      'the metrics show three active backends and three alive members',
      async () => {
        const metrics = await lab.exec(manager.host, ['curl', '-fsS', url]);
        const areThree = [
          /^weft_service_backends\{service="web",state="active"\} 3$/m,
          /^weft_members\{state="alive"\} 3$/m,
        ].every((pattern) => pattern.test(metrics.stdout));
        return areThree ? metrics.stdout : undefined;
      },
    );
    const families = new Set([...stdout.matchAll(/^# TYPE (\S+)/gm)].map(([, name]) => name));
    t.same(
      METRIC_FAMILIES.filter((name) => !families.has(name)),
      [],
      'no metric family is missing',
    );
    for (const [what, pattern] of [
      ['frames were counted', /^weft_port_frames_total\{direction="in"\} [1-9]/m],
      ['tasks', /^weft_tasks\{state="running"\} [1-9]/m],
      ['addresses', /^weft_pool_addresses_used\{network="app"\} [1-9]/m],
    ] as const) {
      t.match(stdout, pattern, what);
    }
    const promtool = lab.spawn(manager.host, ['promtool', 'check', 'metrics']);
    let said = '';
    for (const stream of [promtool.stdout, promtool.stderr]) {
      stream?.on('data', (chunk) => {
        said += String(chunk);
      });
    }
    promtool.stdin?.end(stdout);
    const code = await new Promise((resolve) => promtool.once('exit', resolve));
    t.same({ code, said }, { code: 0, said: '' }, 'promtool reports no problem');
  });

  t.test('no agent has logged an error', async (t) => {
    for (const agent of agents) t.same(errorsOf(agent), [], agent.host.name);
  });

  t.test('a service scales up and down', async (t) => {
    await manager.weft('service', 'scale', 'web=5');
    t.same(taskNumbers(await client.get(urls, 180)), [...names, 'web.4', 'web.5']);
    const before = await tasksOf(cluster, 'web');
    await manager.weft('service', 'scale', 'web=2');
    const left = await runningTasks(cluster, 'web', 2);
    const gone = before.filter(({ id }) => left.every((task) => task.id !== id));
    t.equal(gone.length, 3);
    t.same(
      gone.filter(({ netns }) => existsSync(`/run/netns/${netns}`)),
      [],
    );
    const replies = await client.get(urls, 30);
    t.same(
      replies.filter(({ ok }) => !ok),
      [],
      'the remaining replicas serve all requests',
    );
    t.equal(taskNumbers(replies).length, 2);
    await manager.weft('service', 'scale', 'web=3');
    await runningTasks(cluster, 'web', 3);
  });

  t.test('workers keep serving while the manager’s agent is down', async (t) => {
    const [, second, third] = urls;
    const survivors = (await tasksOf(cluster, 'web')).filter(({ agent }) => agent !== manager);
    await manager.kill();
    const replies = await client.get([second!, third!], 40);
    t.same(
      replies.filter(({ ok }) => !ok),
      [],
      'published ports answer',
    );
    for (const { pid } of survivors)
      t.ok(existsSync(`/proc/${pid}`), 'the workers’ tasks keep running');
    await manager.start();
    await eventually('the manager sees all nodes', async () => {
      const nodes = await manager.list('node', 'ls');
      return nodes.every(({ Status }) => Status === 'Ready') || undefined;
    });
    await runningTasks(cluster, 'web', 3);
    const now = await tasksOf(cluster, 'web');
    for (const { id, pid } of survivors) {
      t.ok(
        now.some((task) => task.id === id && task.pid === pid),
        'the task was not restarted',
      );
    }
  });

  t.test('removing a service frees all its resources', async (t) => {
    const netnsOf = (await tasksOf(cluster, 'web')).map(({ netns }) => netns);
    await manager.weft('service', 'rm', 'web');
    await inForce(manager);
    t.same(
      netnsOf.filter((name) => existsSync(`/run/netns/${name}`)),
      [],
    );
    for (const { host } of agents) t.notOk(await hasNftPort(lab, host, PUBLISHED));
    const [reply] = await client.get(urls, 1);
    t.equal(reply?.ok, false, 'the port is closed');
    t.equal(taskNamespaces().length, 1, 'only the fourth task is left');
    await eventually('endpoints are gone', async () => {
      const all = await Promise.all(agents.map(statusOf));
      return all.every(({ dataPlane }) => dataPlane?.endpoints === 1) || undefined;
    });
    await manager.weft('service', 'rm', 'fourth');
    await inForce(manager);
    t.same(taskNamespaces(), []);
    await manager.weft('network', 'rm', 'app');
    for (const { host } of agents) {
      // The agent deletes the interfaces of a task in the background.
      const own = await eventually('the interfaces of all tasks are gone', async () => {
        const names = (await interfaces(host)).filter((name) => name !== 'lo' && name !== 'eth0');
        return names.some((name) => /^weft[vt]/.test(name)) ? undefined : names.sort();
      });
      t.same(own, ['weft-miss', 'weft-vxlan', 'weft0'], 'no interface of a task remains');
    }
  });

  t.test('weft leave removes all interfaces, rules, tasks and state from a host', async (t) => {
    const worker = agents[2]!;
    const before = (await lab.exec(worker.host, ['ip', '-j', 'route'])).stdout;
    t.match(before, /weft0/);
    await manager.weft(
      ...['service', 'create', '--name', 'last', '--runtime', 'process', '--replicas', '3'],
      ...['-p', `${PUBLISHED}:${HTTP_PORT}`, ...SERVER_COMMAND],
    );
    await runningTasks(cluster, 'last', 3);
    await worker.weft('leave');
    t.same(await interfaces(worker.host), ['lo', 'eth0'], 'no weft0');
    t.equal(await ruleset(worker.host), '', 'no nft table');
    t.same(
      taskNamespaces().filter((name) => name.includes('host3-')),
      [],
      'no task',
    );
    t.notOk(existsSync(`${worker.stateDirectory}/node.json`), 'no identity');
    t.same(readdirSync(`${worker.stateDirectory}/tasks`), [], 'no task state');
    t.equal((await statusOf(worker)).cluster, undefined);
    const down = await eventually('the node is down', async () => {
      const nodes = await manager.list('node', 'ls');
      return nodes.find(({ Hostname, Status }) => Hostname === 'host3' && Status === 'Down');
    });
    await runningTasks(cluster, 'last', 3);
    await manager.weft('node', 'rm', down.ID!);
    t.same(
      (await manager.list('node', 'ls')).map(({ Hostname }) => Hostname),
      ['host1', 'host2'],
    );
    const again = await manager.weft('join-token', '-q', 'worker');
    await worker.weft('join', '--token', again.stdout.trim(), `${manager.host.address}:2377`);
    t.equal((await manager.list('node', 'ls')).length, 3, 'the host can rejoin');
  });

  t.test('no worker has logged an error during the whole test', async (t) => {
    for (const agent of agents.slice(1)) t.same(errorsOf(agent), [], agent.host.name);
  });
});
