// Attaches plain network namespaces through the agent's routes for the CNI plugin, on two hosts.
import { readFileSync, rmSync } from 'node:fs';
import { type Test, test } from 'tap';
import { HttpError } from '../../../src/io/http/http-client.ts';
import type {
  Attachment,
  AttachRequest,
} from '../../../src/protocol/messages/attachment-messages.ts';
import { eventually, type LabAgent, startCluster } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';
import {
  ECHO_PORT,
  HTTP_PORT,
  SERVER_COMMAND,
  TestClient,
  UDP_PORT,
} from '../../support/lab/services.ts';

const STEP_MS = 120_000;
/** Networks whose interfaces are veths and TAPs. */
const [FAST, SLOW] = ['fast', 'slow'] as const;
/** Addresses of a pod's own network, and of the name server there. */
const POD = { address: '172.31.0.2', server: '172.31.0.1', answer: '172.31.9.9' };

/** Network namespace that stands for a container. */
class Container {
  readonly netns: string;
  readonly key: { cniNetwork: string; containerId: string; ifName: string };
  readonly #lab: Lab;
  readonly #agent: LabAgent;

  constructor(lab: Lab, agent: LabAgent, name: string) {
    this.#lab = lab;
    this.#agent = agent;
    this.netns = `${lab.prefix}${name}`;
    this.key = { cniNetwork: 'test', containerId: name, ifName: 'eth0' };
    this.create();
  }

  create(): void {
    this.#lab.ip([`netns add ${this.netns}`]);
    this.#lab.ip(['link set lo up'], this.netns);
  }

  unlink(): void {
    this.#lab.ip([`netns delete ${this.netns}`]);
  }

  async attach(network: string, more: Partial<AttachRequest> = {}): Promise<Attachment> {
    const body = { ...this.key, netnsPath: `/run/netns/${this.netns}`, network, ...more };
    return (await this.#agent.api.json('POST', '/weft/attachments/attach', { body })) as Attachment;
  }

  async ask(route: 'check' | 'detach', more: object = {}): Promise<unknown> {
    const body = { ...this.key, ...more };
    return await this.#agent.api.json('POST', `/weft/attachments/${route}`, { body });
  }

  async run(...command: string[]): Promise<string> {
    return (await this.#lab.exec(this.netns, command)).stdout.trim();
  }

  /** Returns the interfaces, routing rules and nftables tables. */
  async state(): Promise<string> {
    return await this.run(
      'sh',
      '-c',
      'ip -br link | cut -d" " -f1; ip rule; ip -6 rule; nft list tables',
    );
  }

  /** Returns the output of `ip monitor link`. */
  async monitorLinks(): Promise<Lines> {
    const monitor = new Lines(this.#lab.spawn(this.netns, ['ip', '-oneline', 'monitor', 'link']));
    // The monitor has subscribed once it reports a change.
    const changes = ['link set lo mtu 65000', 'link set lo mtu 65536'];
    const poke = setInterval(() => this.#lab.ip(changes, this.netns), 100);
    await monitor.until(/lo:/).finally(() => clearInterval(poke));
    return monitor;
  }

  async serve() {
    const env = { ...process.env, WEFT_TASK_NAME: this.key.containerId };
    const server = this.#lab.spawn(this.netns, SERVER_COMMAND, { env });
    await new Lines(server).until(/^serving/);
    return server;
  }

  /** Returns the addresses that a name server answers, or nothing after a timeout. */
  async dig(server: string, ...query: string[]): Promise<string> {
    return await this.run('dig', '+short', '+time=2', `@${server}`, ...query).catch(() => '');
  }

  async resolves(server: string, name: string, address: string, type = 'A'): Promise<void> {
    const probe = async () => (await this.dig(server, name, type)) === address || undefined;
    await eventually(`${name} is ${address}`, probe, STEP_MS);
  }
}

const ipsOf = ({ addresses }: Attachment) =>
  addresses.map(({ address }) => address.replace(/\/.*/, '')) as [string, string];
const gatewayOf = ({ addresses }: Attachment) => addresses[0]?.gateway ?? '';
const urlOf = (ip: string, port = HTTP_PORT) =>
  `http://${ip.includes(':') ? `[${ip}]` : ip}:${port}`;

async function attached({ api }: LabAgent): Promise<readonly string[]> {
  const all = (await api.json('GET', '/weft/attachments')) as readonly Attachment[];
  return all.map(({ containerId }) => containerId).sort();
}

function leasesOf({ stateDirectory }: LabAgent): readonly { holder?: string; purpose?: string }[] {
  return JSON.parse(readFileSync(`${stateDirectory}/address-leases.json`, 'utf8')).leases;
}

async function refusal(request: Promise<unknown>): Promise<string> {
  const error = await request.catch((failure: unknown) => failure);
  if (!(error instanceof HttpError) || error.detail.code !== 'STATUS') return 'accepted';
  return `${error.detail.status} ${error.message}`;
}

async function answerOf(client: TestClient, url: string) {
  const probe = async () => (await client.get([url], 1, 2_000)).find(({ ok }) => ok);
  return await eventually(`${url} answers`, probe, STEP_MS);
}

/** Waits until a host has exactly the attachments, leases and veths of the given containers. */
async function holdsOnly(t: Test, lab: Lab, agent: LabAgent, names: string[], veths: number) {
  const read = async () => {
    const { stdout } = await lab.exec(agent.host, ['ip', '-br', 'link']);
    return {
      attached: await attached(agent),
      leases: leasesOf(agent).filter(({ holder }) => holder !== undefined).length,
      links: stdout.match(/^weft[vt][0-9a-f]{10}/gm)?.length ?? 0,
    };
  };
  const wanted = { attached: names, leases: names.length, links: 2 * veths };
  const isEqual = async () => JSON.stringify(await read()) === JSON.stringify(wanted) || undefined;
  await eventually('nothing else is left', isEqual, STEP_MS).catch(() => {});
  t.same(await read(), wanted, `${agent.host.name} holds only [${names}]`);
}

/** Gives a container a network of its own, with a default route and a name server. */
async function makePod(lab: Lab, pod: Container): Promise<void> {
  const cluster = `${lab.prefix}cluster`;
  lab.ip([
    `netns add ${cluster}`,
    `link add eth0 netns ${pod.netns} type veth peer name pod netns ${cluster}`,
  ]);
  lab.ip([`addr add ${POD.server}/24 dev pod`, 'link set pod up'], cluster);
  const route = `route add default via ${POD.server}`;
  lab.ip([`addr add ${POD.address}/24 dev eth0`, 'link set eth0 up', route], pod.netns);
  const options = ['--no-daemon', '--conf-file=/dev/null', '--no-resolv', '--no-hosts'];
  lab.spawn(cluster, ['dnsmasq', ...options, `--address=/#/${POD.answer}`], { stdio: 'ignore' });
  await pod.resolves(POD.server, 'api.default.svc.cluster.local', POD.answer);
}

test('attachments', { skip: !canMakeLab() && 'needs root', timeout: 900_000 }, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const { manager, agents } = await startCluster(lab, 2);
  const worker = agents[1]!;
  for (const [Name, more] of [
    [FAST, { Attachable: true, EnableIPv6: true }],
    [SLOW, { Attachable: true, EnableIPv6: true, Options: { 'fast-path': 'off' } }],
    ['closed', {}],
  ] as const) {
    await manager.api.json('POST', '/networks/create', {
      body: { Name, Driver: 'overlay', ...more },
    });
  }
  const outsideHost: LabHost = lab.addHost('outside');
  const outside = await TestClient.start(lab, outsideHost);
  const web = new Container(lab, worker, 'web');
  const pod = new Container(lab, worker, 'pod');
  const peer = new Container(lab, manager, 'peer');
  const mappings = (tcp: number, udp: number) =>
    [
      { protocol: 'tcp', hostPort: tcp, containerPort: HTTP_PORT },
      { protocol: 'udp', hostPort: udp, containerPort: UDP_PORT },
    ] as const;
  const webOptions = {
    name: 'web-1',
    aliases: ['www'],
    labels: { 'weft.service': 'site', 'weft.port': `8080:${HTTP_PORT}` },
    portMappings: [
      ...mappings(9080, 9053),
      { protocol: 'tcp', hostPort: 9081, containerPort: HTTP_PORT, hostIp: '127.0.0.1' },
    ],
  } as const;
  await makePod(lab, pod);
  const podBefore = await pod.state();
  const podOptions = { ifName: 'weft0', isChained: true, portMappings: mappings(9180, 9153) };
  const [ofWeb, ofPod, ofPeer] = await Promise.all([
    web.attach(FAST, webOptions),
    pod.attach(SLOW, podOptions),
    peer.attach(FAST),
  ]);
  const ofPeerSlow = await peer.attach(SLOW, { ifName: 'eth1' });
  const client = await TestClient.start(lab, peer.netns);
  const replicas = async (wanted: string) => {
    const probe = async () => {
      const services = await manager.api.json('GET', '/services', { query: { status: 1 } });
      const [site] = services as {
        ServiceStatus: { RunningTasks: number; DesiredTasks: number };
      }[];
      const { RunningTasks, DesiredTasks } = site?.ServiceStatus ?? {};
      return `${RunningTasks}/${DesiredTasks}` === wanted || undefined;
    };
    await eventually(`the service has ${wanted} containers`, probe, STEP_MS);
  };
  const stateOfWeb = async () => {
    const status = await worker.api.json('GET', '/weft/status');
    return (status as { labelled: { state: string }[] }).labelled[0]?.state;
  };

  await t.test('a labeled container gets flows only while it listens', async (t) => {
    await replicas('0/1');
    await eventually('web is warm', async () => (await stateOfWeb()) === 'warm' || undefined);
    const first = await web.serve();
    await replicas('1/1');
    first.kill();
    await replicas('0/1');
    t.equal(await stateOfWeb(), 'draining');
    await Promise.all([web.serve(), pod.serve()]);
    const reply = await answerOf(outside, urlOf(manager.host.address, 8080));
    t.match(reply, { task: 'web', client: outsideHost.address }, 'the ingress port answers');
  });

  const checkTraffic = async (t: Test) => {
    for (const [task, target, own] of [
      ['web', ofWeb, ofPeer],
      ['pod', ofPod, ofPeerSlow],
    ] as const) {
      for (const [at, ip] of ipsOf(target).entries()) {
        t.match(await answerOf(client, urlOf(ip)), { task, client: ipsOf(own)[at] }, ip);
      }
    }
    for (const family of ['address', 'address6'] as const) {
      const [ip, from] = [worker.host[family], outsideHost[family]];
      for (const [task, tcp, udp] of [
        ['web', 9080, 9053],
        ['pod', 9180, 9153],
      ] as const) {
        const wanted = { task, client: from };
        t.match(await answerOf(outside, urlOf(ip, tcp)), wanted, `${ip} port ${tcp}/tcp`);
        t.match(await outside.who(ip, udp, 1), [wanted], `${ip} port ${udp}/udp`);
      }
    }
    await peer.resolves(gatewayOf(ofPeer), 'www', ipsOf(ofWeb)[0]);
    await peer.resolves(gatewayOf(ofPeer), 'pod', ipsOf(ofPod)[1], 'AAAA');
    await pod.resolves(POD.server, 'peer', ipsOf(ofPeerSlow)[0]);
  };

  await t.test('addresses, names and mapped ports work on both packet paths', async (t) => {
    t.match(await web.run('ip', '-d', 'link', 'show', 'eth0'), /veth/);
    t.match(await pod.run('ip', '-d', 'link', 'show', 'weft0'), /tun type tap/);
    t.match(ofWeb, { dns: { nameservers: [gatewayOf(ofWeb)] }, routes: { length: 2 } });
    await checkTraffic(t);
    const vip = await peer.dig(gatewayOf(ofPeer), 'site');
    t.match(await answerOf(client, urlOf(vip)), { task: 'web' }, 'the VIP answers');
    const local = await TestClient.start(lab, worker.host);
    t.match(await answerOf(local, urlOf('127.0.0.1', 9081)), { task: 'web' });
    const [other] = await outside.get([urlOf(worker.host.address, 9081)], 1);
    t.match(other, { ok: false, error: /ECONNREFUSED/ }, 'hostIp limits the port to one address');
  });

  await t.test('a chained container sends only the queries for weft to the agent', async (t) => {
    t.match(await pod.run('ip', 'route', 'show', 'default'), /^default via 172.31.0.1 dev eth0$/);
    const [address] = ipsOf(ofPeerSlow);
    const ours = ['peer', 'peer.slow', 'PEER.slow.Weft'];
    const others = ['peer.default.svc.cluster.local', 'weft.example', 'a.b.slow'];
    // All queries share one source port, as those of a client that keeps its socket.
    const answers = await pod.dig(POD.server, '-b', '0.0.0.0#40000', ...ours, ...others, 'peer');
    const wanted = [...ours.map(() => address), ...others.map(() => POD.answer), address];
    t.same(answers.split('\n'), wanted);
  });

  await t.test('a refused request leaves nothing behind', async (t) => {
    const late = new Container(lab, worker, 'late');
    const before = await late.state();
    const taking = (hostPort: number) => ({
      portMappings: [
        ...mappings(9280, 9253),
        { protocol: 'tcp', hostPort, containerPort: 1 } as const,
      ],
    });
    const cases: readonly [string, Partial<AttachRequest>, RegExp][] = [
      [FAST, taking(9080), /^409 .*9080\/tcp.*container web-1 has it/],
      [FAST, taking(8080), /^409 .*8080\/tcp.*a service has it/],
      [FAST, taking(7946), /^409 .*7946\/tcp.*pid/],
      [FAST, { addresses: [ipsOf(ofPeer)[0]] }, /^409 .*container peer/],
      [FAST, { ifName: 'lo' }, /^409 .*interface lo/],
      [FAST, { labels: { 'weft.service': 'a b' } }, /^400 .*weft\.service/],
      [FAST, { netnsPath: `/run/netns/${worker.host.netns}` }, /^400 .*host's namespace/],
      [FAST, { netnsPath: `/proc/${worker.pid}/ns/uts` }, /^404 .*network namespace/],
      ['closed', {}, /^400 .*attachable/],
      ['missing', {}, /^404 .*missing: it does not exist/],
    ];
    for (const [network, more, wanted] of cases) {
      t.match(await refusal(late.attach(network, more)), wanted);
    }
    t.equal(await late.state(), before);
    await holdsOnly(t, lab, worker, ['pod', 'web'], 1);
    const removal = manager.api.json('DELETE', `/networks/${SLOW}`);
    t.match(await refusal(removal), /container (pod|peer)/, 'a network in use stays');

    const address = ipsOf(ofWeb)[0].replace(/\d+$/, '200');
    const both = await Promise.all([1, 2].map(() => late.attach(FAST, { addresses: [address] })));
    t.equal(ipsOf(both[0]!)[0], address, 'gets the static address');
    t.same(both[1], both[0], 'a repeated request gets the same attachment');
    t.same(await late.ask('check'), both[0]);
    await late.run('ip', 'route', 'delete', 'default');
    t.match(await refusal(late.ask('check')), /^409 .*default route/);
    const keep = [{ containerId: 'web', ifName: 'eth0' }, { containerId: 'pod' }];
    const body = { cniNetwork: 'test', keep };
    t.same(await worker.api.json('POST', '/weft/attachments/prune', { body }), [both[0]]);
    t.equal(await late.state(), before, 'pruning cleans the namespace');
    t.match(await refusal(late.ask('check')), /^404 /);
    await late.ask('detach');
  });

  await t.test('two networks of one container share its port mappings', async (t) => {
    const twice = new Container(lab, worker, 'twice');
    const portMappings = mappings(9480, 9453);
    await twice.attach(FAST, { portMappings });
    await twice.attach(SLOW, { portMappings, ifName: 'eth1' });
    await twice.serve();
    const url = urlOf(worker.host.address, 9480);
    t.match(await answerOf(outside, url), { task: 'twice' });
    await twice.ask('detach');
    t.match(await answerOf(outside, url), { task: 'twice' }, 'the other network takes over');
    await twice.ask('detach', { ifName: 'eth1' });
    t.match(await outside.get([url], 1), [{ ok: false, error: /ECONNREFUSED/ }]);
  });

  await t.test('the agent frees an attachment whose namespace or interface is gone', async (t) => {
    const cases = [FAST, SLOW].flatMap((network) =>
      ['deleted', 'reused', 'unplugged'].map((fate) => {
        return { network, fate, container: new Container(lab, worker, `${network}-${fate}`) };
      }),
    );
    await Promise.all(cases.map(({ network, container }) => container.attach(network)));
    for (const { fate, container } of cases) {
      if (fate === 'unplugged') lab.ip(['link delete eth0'], container.netns);
      else container.unlink();
      if (fate === 'reused') container.create();
    }
    await holdsOnly(t, lab, worker, ['pod', 'web'], 1);
  });

  await t.test("a container's list includes an attachment that is still in progress", async (t) => {
    const slow = new Container(lab, worker, 'slow');
    const monitor = await slow.monitorLinks();
    const pending = slow.attach(FAST);
    await monitor.until(/eth0/);
    const query = { containerId: 'slow' };
    t.same(await worker.api.json('GET', '/weft/attachments', { query }), [await pending]);
    await slow.ask('detach');
  });

  await t.test('attachments survive a crash, also in the middle of a request', async (t) => {
    const ended = new Container(lab, worker, 'ended');
    const cut = new Container(lab, worker, 'cut');
    await ended.attach(SLOW, { portMappings: mappings(9380, 9353) });
    await client.open('kept', ipsOf(ofWeb)[0], ECHO_PORT);
    const monitor = await cut.monitorLinks();
    const interrupted = cut.attach(FAST).catch(() => {});
    await monitor.until(/eth0/);
    await worker.kill();
    await interrupted;
    ended.unlink();
    t.equal(await pod.dig(POD.server, 'db.svc.cluster.local'), POD.answer, 'needs no agent');
    await worker.start();
    const again = await cut.attach(FAST);
    t.same(await cut.ask('check'), again, 'the repeated request succeeds');
    await holdsOnly(t, lab, worker, ['cut', 'pod', 'web'], 2);
    t.same(await web.attach(FAST, webOptions), ofWeb);
    t.equal(await client.say('kept', 'hello'), 'web hello');
    await checkTraffic(t);
    t.match(await answerOf(outside, urlOf(manager.host.address, 8080)), { task: 'web' });
    await cut.ask('detach');
  });

  await t.test('containers start without a manager, and a reboot frees everything', async (t) => {
    const spares = () => leasesOf(worker).filter(({ holder }) => holder === undefined).length;
    await eventually('spares exist', async () => spares() === 4 || undefined, STEP_MS);
    await manager.stop();
    const alone = new Container(lab, worker, 'alone');
    await alone.attach(FAST);
    await alone.run('ping', '-c1', '-w60', ipsOf(ofWeb)[0]);
    await pod.ask('detach', { ifName: undefined });
    t.equal(await pod.state(), podBefore, 'detaching restores the namespace');
    process.kill(Number(readFileSync(`${manager.runDirectory}/keeper.pid`, 'utf8')), 'SIGKILL');
    await manager.start();
    t.match(
      await answerOf(client, urlOf(ipsOf(ofWeb)[0])),
      { task: 'web' },
      'a veth outlives the fd store',
    );
    await peer.resolves(gatewayOf(ofPeerSlow), 'peer.slow', ipsOf(ofPeerSlow)[0]);
    t.same(await peer.ask('check', { ifName: 'eth1' }), ofPeerSlow, 'a TAP outlives the fd store');

    await worker.kill();
    for (const container of [web, alone]) {
      lab.ip(['link delete eth0'], container.netns);
      container.unlink();
    }
    rmSync(`${worker.runDirectory}/attachments.json`);
    await worker.start();
    await holdsOnly(t, lab, worker, [], 0);
    await replicas('0/0');
  });

  await t.test('leaving the cluster removes the attachments', async (t) => {
    await pod.attach(SLOW, podOptions);
    await worker.api.json('POST', '/swarm/leave');
    t.equal(await pod.state(), podBefore);
    t.match(await refusal(worker.api.json('GET', '/weft/attachments/ready')), /^503 .*no cluster/);
    t.equal(await refusal(pod.ask('detach')), 'accepted');
  });
});
