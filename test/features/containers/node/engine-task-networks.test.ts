import { test } from 'tap';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import type { EngineNetworkRecord } from '../../../../src/features/containers/driver/driver-records.ts';
import { EngineTaskNetworks } from '../../../../src/features/containers/node/container-tasks.ts';
import type { EngineNetworkRequest } from '../../../../src/io/docker/engine-client.ts';
import type { EngineNetwork } from '../../../../src/io/docker/engine-objects.ts';
import type { NetworkAssignment } from '../../../../src/protocol/session-protocol.ts';

const NET: NetworkAssignment = {
  id: 'n1',
  name: 'net',
  vni: 4097,
  ingress: false,
  subnet: '10.0.1.0/24',
  gateway: '10.0.1.1',
};
const DUAL: NetworkAssignment = { ...NET, subnet6: 'fd00:1::/64', gateway6: 'fd00:1::1' };

type Asked = Partial<EngineNetworkRecord['asked']>;

/** Fake engine with networks, and the network driver's records of those networks. */
class World {
  readonly networks: EngineNetwork[] = [];
  readonly records = new Map<string, EngineNetworkRecord>();
  readonly requests: EngineNetworkRequest[] = [];
  /** Ids of the networks that the engine refuses to remove. */
  readonly used = new Set<string>();
  readonly forTasks = new EngineTaskNetworks({
    log: SILENT_LOG,
    client: {
      networks: async (isWanted) => this.networks.filter(({ driver }) => isWanted(driver)),
      createNetwork: async (request) => this.#create(request),
      removeNetwork: async (id) => {
        if (this.used.has(id)) throw new Error('network has active endpoints');
        this.networks.splice(
          this.networks.findIndex((one) => one.id === id),
          1,
        );
      },
    },
    driverState: { networks: this.records },
  });

  get names(): readonly string[] {
    return this.networks.map(({ name }) => name);
  }

  /** Adds an engine network as if a user had created it. */
  made(name: string, asked: Asked, clusterId = NET.id): void {
    const { internal = false } = asked;
    const id = this.#add(name, 'weft', {}, internal);
    const all = { ipv6: asked.subnet6 !== undefined, internal: false, options: {}, ...asked };
    this.records.set(id, { id, name, clusterId, asked: all });
  }

  #create(request: EngineNetworkRequest): string {
    this.requests.push(request);
    const id = this.#add(request.name, request.driver, request.labels);
    this.records.set(id, {
      id,
      name: NET.name,
      clusterId: NET.id,
      asked: { ipv6: request.ipv6, internal: request.internal, options: {} },
    });
    return id;
  }

  #add(name: string, driver: string, labels: EngineNetwork['labels'], internal = false): string {
    const id = `engine-${this.networks.length}`;
    const ipam = { driver, options: {}, subnets: [] };
    const what = { internal, ipv6: false, options: {}, endpoints: [] };
    this.networks.push({ id, name, driver, scope: 'local', labels, ipam, ...what });
    return id;
  }
}

test("the local Docker network for an overlay's tasks is created once and removed with the last task", async (t) => {
  const world = new World();
  t.same(await Promise.all([world.forTasks.ensure(DUAL), world.forTasks.ensure(DUAL)]), [
    'net',
    'net',
  ]);
  t.match(world.requests, [
    {
      name: 'net',
      driver: 'weft',
      ipv6: true,
      internal: false,
      ipam: {
        driver: 'weft',
        options: { 'weft.network': 'net' },
        config: [
          { subnet: '10.0.1.0/24', gateway: '10.0.1.1' },
          { subnet: 'fd00:1::/64', gateway: 'fd00:1::1' },
        ],
      },
    },
  ]);
  t.equal(await world.forTasks.ensure(DUAL), 'net', 'the network is reused');
  t.equal(world.requests.length, 1);
  await world.forTasks.release('another');
  t.same(world.names, ['net']);
  await world.forTasks.release(NET.id);
  t.same(world.names, []);
});

test("tasks reuse a user's Docker network only if its subnets and internal flag match the cluster network", async (t) => {
  const cases: readonly (readonly [string, NetworkAssignment, Asked, boolean])[] = [
    ['with the subnet', NET, { subnet: NET.subnet }, true],
    ['without a subnet', NET, {}, false],
    ['with both subnets', DUAL, { subnet: NET.subnet, subnet6: 'fd00:1::/64' }, true],
    ['with one of two subnets', DUAL, { subnet: NET.subnet }, false],
    ['internal, unlike the cluster network', NET, { subnet: NET.subnet, internal: true }, false],
    [
      'internal, like the cluster network',
      { ...NET, internal: true },
      { subnet: NET.subnet, internal: true },
      true,
    ],
    [
      'not internal, unlike the cluster network',
      { ...NET, internal: true },
      { subnet: NET.subnet },
      false,
    ],
  ];
  for (const [title, network, asked, isReused] of cases) {
    const world = new World();
    world.made('mine', asked);
    t.equal(await world.forTasks.ensure(network), isReused ? 'mine' : 'net', title);
    await world.forTasks.release(NET.id);
    t.same(world.names, ['mine'], 'a network that a user created is never removed');
  }
});

test("the local Docker network for an overlay's tasks gets the suffix .tasks if the overlay's name is taken", async (t) => {
  const world = new World();
  world.made('net', {});
  world.made('mine', { subnet: NET.subnet }, 'another');
  t.equal(await world.forTasks.ensure(NET), 'net.tasks');
  t.match(world.requests, [{ options: { 'weft.network': 'net' } }]);
  world.used.add('engine-2');
  await world.forTasks.release(NET.id);
  t.same(world.names, ['net', 'mine', 'net.tasks'], 'a network in use is not removed');
  t.equal(await world.forTasks.ensure(NET), 'net.tasks');
});

test('the failed creation of a Docker network for tasks is retried on the next request', async (t) => {
  const client = {
    networks: async () => [],
    createNetwork: async () => {
      throw new Error('the engine is unreachable');
    },
    removeNetwork: async () => {},
  };
  const failing = new EngineTaskNetworks({
    log: SILENT_LOG,
    client,
    driverState: { networks: new Map() },
  });
  await t.rejects(failing.ensure(NET), /the engine is unreachable/);
  Object.assign(client, { createNetwork: async () => 'id' });
  t.equal(await failing.ensure(NET), 'net');
});

test("on an engine in Swarm mode, a task network leaves its name to the Swarm's network", async (t) => {
  const world = new World();
  world.made('ingress', {}, 'other');
  Object.assign(world.networks[0] ?? {}, { driver: 'overlay', scope: 'swarm' });
  t.equal(await world.forTasks.ensure(NET), 'net.tasks');
  t.equal(world.requests[0]?.attachable, false, 'or "docker swarm leave" disconnects the tasks');
});
