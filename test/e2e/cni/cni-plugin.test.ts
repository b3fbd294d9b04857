// Runs the real plugin on two hosts. `npm test -- --suite cni` repeats this file with the real
// libcni.
import { test } from 'tap';
import type { CniResult } from '../../../src/features/cni/calls/cni-result.ts';
import { readInterfaces } from '../../../src/io/routing/kernel-tables.ts';
import type { Attachment } from '../../../src/protocol/messages/attachment-messages.ts';
import { eventually, type LabAgent } from '../../support/lab/cluster.ts';
import { CniChain, type CniContainer } from '../../support/lab/cni-chain.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';

const ANNOTATIONS = 'io.kubernetes.cri.pod-annotations';
const OPTIONS = { skip: !canMakeLab() && 'needs root', timeout: 600_000 };

test('weft-cni attaches containers on two hosts', OPTIONS, async (t) => {
  const { lab, manager, agents } = await borrowCluster(t);
  const worker = agents[1] as LabAgent;
  await manager.weft('network', 'create', '--attachable', '--ipv6', 'shop');
  await manager.weft('network', 'create', '--attachable', 'back');

  const create = (name: string, args = '', capabilityArgs = {}): CniContainer => {
    lab.ip([`netns add ${lab.prefix}${name}`]);
    const all = `IgnoreUnknown=1;K8S_POD_NAME=${name}${args && `;${args}`}`;
    return { netns: `${lab.prefix}${name}`, args: all, capabilityArgs };
  };
  const links = async ({ netns }: CniContainer) =>
    (await readInterfaces(`/run/netns/${netns}`)).filter(({ name }) => /^(eth|weft)/.test(name));
  const linkNames = async (container: CniContainer) => (await links(container)).map((l) => l.name);
  const attachments = async ({ api }: LabAgent) =>
    (await api.json('GET', '/weft/attachments')) as Attachment[];
  /** Repeats a command until it succeeds with some output, and returns the last line. */
  const output = (netns: string, ...command: string[]): Promise<string> =>
    eventually(command.join(' '), () =>
      lab.exec(netns, command).then(
        ({ stdout }) => stdout.trim().split('\n').at(-1) || undefined,
        () => undefined,
      ),
    );
  const resolve = ({ netns }: CniContainer, { dns }: CniResult, name: string): Promise<string> =>
    output(
      netns,
      'dig',
      '+short',
      '+time=1',
      '+tries=1',
      `@${(dns.nameservers as string[])[0]}`,
      name,
    );
  const fetchPage = (netns: string, host: string): Promise<string> =>
    output(netns, 'curl', '--silent', '--http0.9', '--max-time', '2', `http://${host}`);
  const addressOf = ({ ips }: CniResult, index = 0): string =>
    String(ips[index]?.address).replace(/\/.*/, '');

  const alone = (agent: LabAgent, name = 'alone', timeoutSeconds = 120): CniChain => {
    const capabilities = { portMappings: true, aliases: true };
    const plugins = [{ type: 'weft-cni', network: 'shop', timeoutSeconds, capabilities }];
    return new CniChain(lab, agent, { cniVersion: '1.1.0', name, plugins });
  };
  const afterBridge = (
    cniVersion: string,
    name: string,
    subnet: string,
    keys: object,
  ): CniChain => {
    const routes = [{ dst: '0.0.0.0/0' }];
    const ipam = { type: 'host-local', subnet, routes, dataDir: `${lab.folder}/ipam` };
    const bridge = { type: 'bridge', bridge: name, isGateway: true, ipam };
    const plugins = [bridge, { type: 'weft-cni', ...keys }];
    return new CniChain(lab, worker, { cniVersion, name, plugins });
  };
  const [onManager, onWorker] = [alone(manager), alone(worker)];
  const pods = afterBridge('0.3.1', 'pods', '10.244.0.0/24', {
    capabilities: { [ANNOTATIONS]: true },
  });

  const server = create('server', 'weft.service=web;weft.port=80', {
    aliases: { alone: ['db'] },
    portMappings: [{ HostPort: 8080, ContainerPort: 80, Protocol: 'tcp' }],
  });
  const served = await onManager.add(server);
  const page = 'SYSTEM:echo hello; head -n 1 >/dev/null';
  lab.spawn(server.netns, ['socat', 'TCP6-LISTEN:80,fork,reuseaddr', page]);

  await t.test('alone, the plugin gives addresses, names, a service and a port', async (t) => {
    const [link] = await links(server);
    const sandbox = `/run/netns/${server.netns}`;
    t.strictSame(served.interfaces, [
      { name: 'eth0', mac: link?.mac, mtu: link?.mtuBytes, sandbox },
    ]);
    t.strictSame(
      served.ips.map(({ address }) => address),
      link?.addresses.map(({ address, prefix }) => `${address}/${prefix}`),
    );
    const client = create('client');
    const result = await onWorker.add(client);
    t.equal(await resolve(client, result, 'server'), addressOf(served));
    t.equal(await resolve(client, result, 'db'), addressOf(served));
    t.equal(await fetchPage(client.netns, `[${addressOf(served, 1)}]`), 'hello', 'IPv6');
    t.equal(await fetchPage(client.netns, await resolve(client, result, 'web')), 'hello', 'VIP');
    t.equal(await fetchPage(worker.host.netns, `${manager.host.address}:8080`), 'hello', 'port');
    await t.resolves(onWorker.status());
    await t.resolves(onWorker.check(client));
    lab.ip(['address flush dev eth0'], client.netns);
    await t.rejects(onWorker.check(client), /eth0/);
    await onWorker.del(client);
    t.strictSame([await links(client), await attachments(worker)], [[], []]);
    await t.resolves(onWorker.del(client), 'DEL may repeat');
  });

  await t.test("after bridge, the plugin adds an interface and keeps bridge's route", async (t) => {
    const chain = afterBridge('1.0.0', 'outside', '10.88.0.0/24', { network: 'shop' });
    const client = create('bridged', 'IP=10.88.0.9');
    const result = await chain.add(client);
    t.match([addressOf(result), result.interfaces.at(-1)], ['10.88.0.9', { name: 'weft0' }]);
    t.equal(await fetchPage(client.netns, await resolve(client, result, 'web')), 'hello');
    t.match(await output(client.netns, 'ip', '-oneline', 'route', 'get', '192.0.2.1'), /dev eth0/);
    await t.resolves(chain.check(client), 'both plugins accept the result');
    await chain.del(client);
    t.strictSame([await links(client), await attachments(worker)], [[], []]);
  });

  await t.test('a pod gets all the networks of its annotation, or none', async (t) => {
    const podOn = (name: string, networks: string): CniContainer =>
      create(name, 'K8S_POD_NAMESPACE=team', { [ANNOTATIONS]: { 'weft.network': networks } });
    const pod = podOn('pod', 'back,shop');
    const result = await pods.add(pod);
    t.notMatch(JSON.stringify(result), /"weft0"|nameservers/, "the result is bridge's");
    t.strictSame(await linkNames(pod), ['eth0', 'weft0', 'weft1']);
    t.equal(await fetchPage(pod.netns, addressOf(served)), 'hello');
    const address = (await links(pod))[2]?.addresses[0]?.address;
    t.equal(await resolve(server, served, 'pod.team'), address);
    await pods.del(pod);
    const refused = podOn('refused', 'shop,missing');
    await t.rejects(pods.add(refused), /missing/);
    t.strictSame([await linkNames(refused), await attachments(worker)], [['eth0'], []]);
  });

  await t.test('DEL works without the agent, and ADD waits for the agent', async (t) => {
    const [leaving, early, late] = [create('leaving'), create('early'), create('late')];
    await onWorker.add(leaving);
    await worker.kill();
    const waiting = onWorker.add(late);
    await onWorker.del(leaving);
    t.strictSame(await links(leaving), []);
    await t.rejects(onWorker.status(), /Cannot reach the weft agent/);
    await t.rejects(alone(worker, 'hasty', 1).add(early), /Cannot reach the weft agent/);
    const plain = create('plain', 'K8S_POD_NAMESPACE=team', { [ANNOTATIONS]: { app: 'plain' } });
    t.match(addressOf(await pods.add(plain)), /^10\.244\./, 'other pods need no agent');
    await worker.start();
    const result = await waiting;
    t.equal(await fetchPage(late.netns, await resolve(late, result, 'web')), 'hello');
    const left = await eventually('the agent has freed the deleted interface', async () => {
      const all = await attachments(worker);
      return all.length === 1 ? all : undefined;
    });
    t.match(left, [{ name: 'late' }]);
  });

  await t.test('GC removes the attachments that the runtime has forgotten', async (t) => {
    const [kept] = await attachments(worker);
    const forgotten = create('forgotten');
    await onWorker.add(forgotten);
    await onWorker.keepOnly(kept?.containerId ?? '');
    t.strictSame([await links(forgotten), await attachments(worker)], [[], [kept]]);
    await onWorker.forgetAll();
    t.strictSame(await attachments(worker), []);
  });

  await onManager.del(server);
  lab.ip(['link delete pods', 'link delete outside'], worker.host);
});
