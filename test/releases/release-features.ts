// Features that every release after the first has. The recorder stores them in a release's state,
// and the upgrade test probes them after each step.
import type { Test } from 'tap';
import type { Service } from '../../src/protocol/docker/docker-api.ts';
import { type Cluster, eventually, type LabAgent } from '../support/lab/cluster.ts';
import { CniChain, type CniContainer } from '../support/lab/cni-chain.ts';
import { floatingAddresses } from '../support/lab/floating-lab.ts';
import type { LabHost } from '../support/lab/lab.ts';
import { runningTasks, TestClient, vipOf } from '../support/lab/services.ts';

const SERVER = [
  process.execPath,
  new URL('../support/traffic/version-server.mjs', import.meta.url).pathname,
  '80',
];
/** Published port that admits the outside client. */
const OPEN_PORT = 8081;
/** Published port that admits only another subnet. */
const CLOSED_PORT = 8082;
/** Number of requests of a probe. One of two equal shares gets none with a chance of 2^-29. */
const REQUESTS = 30;
const REQUEST_TIMEOUT_MS = 5_000;
const REFUSED = 'ECONNREFUSED';
const DEADLINE_MS = 120_000;

/** Handles of the objects that {@link createFeatures} has created. */
export interface Features {
  /** Plugin of the release that has attached the containers. */
  readonly chain: CniChain;
  /** Agent of the containers' host. */
  readonly attacher: LabAgent;
  /** Container that the rules admit. */
  readonly friend: CniContainer;
  /** Container that the rules refuse. */
  readonly stranger: CniContainer;
  readonly outside: LabHost;
  readonly sharedAddress: string;
  readonly pooledAddress: string;
}

/**
 * Creates the service `guarded` with rules, restricted ports and a running canary. Also creates a
 * shared floating address, the service `pooled` with an address of a pool, and two CNI attachments.
 *
 * @param program - Path of the `weft.mjs` whose CNI plugin attaches the containers.
 */
export async function createFeatures(
  cluster: Cluster,
  outside: LabHost,
  program: string,
): Promise<Features> {
  const { lab, manager, agents } = cluster;
  const [sharedAddress] = floatingAddresses(manager.host, 100 + lab.hosts.indexOf(manager.host));
  const [pooledAddress] = floatingAddresses(manager.host, 200 + lab.hosts.indexOf(manager.host));
  await manager.weft('network', 'create', '--attachable', '--deny-by-default', 'shop');
  await manager.weft('address', 'add', sharedAddress);
  await manager.weft('address', 'pool', 'add', 'edge', `${pooledAddress}/32`);
  const create = ['service', 'create', '--detach', '--runtime', 'process', '--env', 'VERSION=v1'];
  await manager.weft(
    ...[...create, '--name', 'guarded', '--network', 'shop'],
    ...['--allow-from', 'outside:80,friend:80/tcp', '--deny-from', 'any:udp'],
    ...['--publish', `${OPEN_PORT}:80,from=${outside.address}`],
    ...['--publish', `${CLOSED_PORT}:80,from=192.0.2.0/24`, ...SERVER],
  );
  await manager.weft(...create, '--name', 'pooled', '--address', 'edge', '-p', '80:80', ...SERVER);

  const attacher = agents.at(-1) ?? manager;
  const list = {
    cniVersion: '1.1.0',
    name: 'shop',
    plugins: [{ type: 'weft-cni', network: 'shop' }],
  };
  const chain = new CniChain(lab, attacher, list, program);
  const attach = async (name: string): Promise<CniContainer> => {
    const netns = `${lab.prefix}${attacher.host.name}-${name}`;
    lab.ip([`netns add ${netns}`]);
    const container = { netns, args: `IgnoreUnknown=1;K8S_POD_NAME=${name};weft.service=${name}` };
    await chain.add(container);
    return container;
  };
  const [friend, stranger] = [await attach('friend'), await attach('stranger')];

  await runningTasks(cluster, 'pooled', 1, DEADLINE_MS);
  await runningTasks(cluster, 'guarded', 1, DEADLINE_MS);
  await manager.weft('service', 'update', '--canary', '50%', '--env-add', 'VERSION=v2', 'guarded');
  return { chain, attacher, friend, stranger, outside, sharedAddress, pooledAddress };
}

/** Clients that check the effects of the features on traffic. */
export class FeatureProbe {
  readonly #cluster: Cluster;
  readonly #features: Features;
  readonly #clients: Readonly<Record<'outside' | 'friend' | 'stranger', TestClient>>;
  #objects: unknown;

  private constructor(
    cluster: Cluster,
    features: Features,
    [outside, friend, stranger]: readonly [TestClient, TestClient, TestClient],
  ) {
    this.#cluster = cluster;
    this.#features = features;
    this.#clients = { outside, friend, stranger };
  }

  /** Starts the clients, and waits until all features are in effect. */
  static async start(cluster: Cluster, features: Features): Promise<FeatureProbe> {
    const start = (netns: string) => TestClient.start(cluster.lab, netns);
    const { outside, friend, stranger } = features;
    const clients = [start(outside.netns), start(friend.netns), start(stranger.netns)] as const;
    const probe = new FeatureProbe(cluster, features, await Promise.all(clients));
    await probe.#takeBaseline();
    return probe;
  }

  async #takeBaseline(): Promise<void> {
    await this.#inEffect();
    this.#objects = await this.#readObjects();
  }

  /** Checks that the features have the same objects and effects as at the start. */
  async check(t: Test): Promise<void> {
    const { chain, friend, stranger } = this.#features;
    const outcomes = await this.#outcomes();
    for (const { what, found, expected } of outcomes) {
      if (expected === REFUSED) t.notMatch(found, /v\d/, `${what}, right after the restart`);
    }
    // After a restart, the nodes may still be choosing the holder of an address.
    if (outcomes.some(({ found, expected }) => found !== expected)) await this.#inEffect();
    t.pass('all features are in effect');
    t.strictSame(await this.#readObjects(), this.#objects, 'the objects are unchanged');
    for (const container of [friend, stranger]) {
      await t.resolves(chain.check(container), 'the plugin of the release confirms the attachment');
    }
  }

  /** Waits until each entrance has the expected outcome. */
  async #inEffect(): Promise<void> {
    let wrong: readonly unknown[] = [];
    const look = async () => {
      wrong = (await this.#outcomes()).filter(({ found, expected }) => found !== expected);
      return wrong.length === 0 || undefined;
    };
    await eventually('all features are in effect', look, DEADLINE_MS).catch((cause: unknown) => {
      throw new Error(`Expected other outcomes: ${JSON.stringify(wrong)}`, { cause });
    });
  }

  /** Sends requests to each entrance, and returns the distinct versions and errors. */
  async #outcomes() {
    const { outside, friend, stranger } = this.#clients;
    const { sharedAddress, pooledAddress } = this.#features;
    const { vip } = await vipOf(this.#cluster, 'guarded', 'shop');
    const hosts = this.#cluster.agents.map(({ host }) => host.address);
    const probes = [
      ['the rules admit a container, and the canary has a share', friend, [vip], 80, 'v1 v2'],
      ['the rules refuse another container', stranger, [vip], 80, REFUSED],
      ['a restricted port admits its client', outside, hosts, OPEN_PORT, 'v1 v2'],
      ['a restricted port refuses other clients', outside, hosts, CLOSED_PORT, REFUSED],
      ['the shared address answers', outside, [sharedAddress], OPEN_PORT, 'v1 v2'],
      ['the address of the pool answers', outside, [pooledAddress], 80, 'v1'],
    ] as const;
    const outcomes = [];
    for (const [what, client, addresses, port, expected] of probes) {
      const urls = addresses.map((address) => `http://${address}:${port}/`);
      const results = (await client.get(urls, REQUESTS, REQUEST_TIMEOUT_MS)).map((reply) =>
        'version' in reply
          ? reply.version
          : (/E[A-Z]{4,}/.exec(`${reply.error}`)?.[0] ?? reply.error),
      );
      outcomes.push({ what, expected, found: [...new Set(results)].sort().join(' ') });
    }
    return outcomes;
  }

  async #readObjects(): Promise<unknown> {
    const { api } = this.#cluster.manager;
    const { Spec, Endpoint, UpdateStatus } = (await api.json(
      'GET',
      '/services/guarded',
    )) as Service;
    return {
      guarded: { Spec, Endpoint, state: UpdateStatus?.State, canary: UpdateStatus?.Canary },
      pools: await api.json('GET', '/weft/address-pools'),
      attachments: await this.#features.attacher.api.json('GET', '/weft/attachments'),
    };
  }
}
