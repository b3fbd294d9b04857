// Tests a cluster that starts on a loopback address, gains a node and replaces its ingress network.
import { test } from 'tap';
import type { Node, Service, Swarm } from '../../../src/protocol/docker/docker-api.ts';
import { allReady, eventually, LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import {
  ECHO_PORT,
  HTTP_PORT,
  runningTasks,
  SERVER_COMMAND,
  TestClient,
} from '../../support/lab/services.ts';

const PUBLISHED = 8080;
const HOST_PORT = 7007;

test('a cluster grows from a loopback address and replaces its ingress network', {
  skip: !canMakeLab() && 'needs root',
  timeout: 240_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const manager = new LabAgent(lab, lab.addHost('host1'));
  const worker = new LabAgent(lab, lab.addHost('host2'));
  const cluster = { lab, manager, agents: [manager, worker] };
  const [outside, local] = await Promise.all([
    TestClient.start(lab, lab.addHost('client')),
    TestClient.start(lab, manager.host),
    manager.start(),
    worker.start(),
  ]);
  const get = async <T>(path: string) => (await manager.api.json('GET', path)) as T;
  const post = (path: string, body: object) => manager.api.json('POST', path, { body });
  const remove = (path: string) => manager.api.json('DELETE', path);
  const createService = (Name: string, networks: readonly string[], port: object) =>
    post('/services/create', {
      Name,
      Labels: { 'weft.runtime': 'process' },
      Mode: { Global: {} },
      TaskTemplate: {
        ContainerSpec: { Command: SERVER_COMMAND },
        Networks: networks.map((Target) => ({ Target })),
      },
      EndpointSpec: { Ports: [port] },
    });
  const createWeb = (...networks: readonly string[]) =>
    createService('web', networks, { TargetPort: HTTP_PORT, PublishedPort: PUBLISHED });
  const vipUrls = async () => {
    const { VirtualIPs = [] } = (await get<Service>('/services/web')).Endpoint;
    const vips = VirtualIPs.map(({ Addr }) => Addr.replace(/\/.*/, ''));
    return vips.map((vip) => (vip.includes(':') ? `http://[${vip}]` : `http://${vip}`));
  };
  /** Waits until each URL leads to all `count` tasks of the service. */
  const reach = async (client: TestClient, urls: readonly string[], count: number) => {
    for (const url of urls) {
      await eventually(`${url} leads to ${count} tasks`, async () => {
        const replies = await client.get([url], 10, 1_000);
        const tasks = new Set(replies.map(({ task }) => task));
        return (replies.every(({ ok }) => ok) && tasks.size === count) || undefined;
      });
    }
  };
  const join = async () => {
    const JoinToken = (await get<Swarm>('/swarm')).JoinTokens.Worker;
    const body = { RemoteAddrs: [`${manager.host.address}:2377`], JoinToken };
    await worker.api.json('POST', '/swarm/join', { body });
  };

  await t.test('a node on a loopback address serves VIPs and published ports', async (t) => {
    const request = { ListenAddr: '0.0.0.0:2377', AdvertiseAddr: '127.0.0.1' };
    await post('/swarm/init', { ...request, ForceNewCluster: true });
    const [node] = await get<readonly Node[]>('/nodes');
    t.match(node?.Status, { State: 'ready', Addr: '127.0.0.1' });
    await manager.api.json('POST', `/nodes/${node?.ID}/update`, {
      query: { version: node!.Version.Index },
      body: { ...node?.Spec, Name: 'first' },
    });
    await post('/networks/create', { Name: 'app', Driver: 'overlay', EnableIPv6: true });
    await createWeb('app');
    const vips = await vipUrls();
    t.equal(vips.length, 3);
    await reach(local, [...vips, `http://127.0.0.1:${PUBLISHED}`], 1);
    await reach(outside, [`http://${manager.host.address}:${PUBLISHED}`], 1);
  });

  await t.test('a second node joins once the manager has another address', async (t) => {
    await t.rejects(join(), /manager host1 advertises the loopback address 127\.0\.0\.1/);
    await manager.stop();
    await manager.start({ 'advertise-addr': manager.host.address });
    await eventually('the manager has its new address', async () => {
      const node = await get<Node>('/nodes/host1').catch(() => undefined);
      return node?.Status.Addr === manager.host.address || undefined;
    });
    await join();
    await allReady(manager, 2);
  });

  await t.test('the routing mesh works on every node with a new ingress network', async (t) => {
    const hostPort = { TargetPort: ECHO_PORT, PublishedPort: HOST_PORT, PublishMode: 'host' };
    await createService('echo', ['app'], hostPort);
    await runningTasks(cluster, 'echo', 2);
    await eventually('the host-mode port answers', () =>
      outside.open('kept', worker.host.address, HOST_PORT).catch(() => undefined),
    );
    const published = cluster.agents.flatMap(({ host }) =>
      [host.address, `[${host.address6}]`].map((address) => `http://${address}:${PUBLISHED}`),
    );
    const IPAM = { Config: [{ Subnet: '10.99.0.0/24', Gateway: '10.99.0.254' }] };
    // The second network has the subnet of the first, and carries the tasks themselves.
    for (const [old, Name, Options, networks] of [
      ['ingress', 'mesh', {}, ['app']],
      ['mesh', 'ingress', { encrypted: '' }, []],
    ] as const) {
      await remove('/services/web');
      await remove(`/networks/${old}`);
      await post('/networks/create', { Name, Driver: 'overlay', Ingress: true, IPAM, Options });
      await createWeb(...networks);
      await reach(outside, published, 2);
      await reach(local, await vipUrls(), 2);
      t.match(await outside.say('kept', Name), Name, 'a host-mode connection survives');
      for (const url of published) {
        const { sent, received } = await outside.upload(url, 200_000);
        t.equal(received, sent, url);
      }
    }
    for (const { host, log } of cluster.agents) {
      const { stdout } = await lab.exec(host, ['ip', 'route', 'show', 'table', 'all']);
      t.notMatch(stdout, /10\.79\.0\./, 'the old subnet has no route');
      t.notMatch(log, /"level":"error"/);
    }
  });

  await t.test('ForceNewCluster applies the settings of its request', async (t) => {
    const Spec = {
      EncryptionConfig: { AutoLockManagers: true },
      Orchestration: { TaskHistoryRetentionLimit: 7 },
    };
    await post('/swarm/init', { ForceNewCluster: true, Spec });
    t.has((await get<Swarm>('/swarm')).Spec, Spec);
    t.match(await get('/swarm/unlockkey'), { UnlockKey: /^SWMKEY-1-/ });
  });
});
