import { test } from 'tap';
import {
  type LabelPlacement,
  type LabelSurroundings,
  placeContainer,
} from '../../../../src/features/containers/driver/label-placement.ts';
import type { EngineContainer } from '../../../../src/io/docker/engine-objects.ts';
import type {
  NetworkAssignment,
  ServiceAssignment,
} from '../../../../src/protocol/session-protocol.ts';
import { engineContainer, engineEndpoint } from '../../../support/docker/engine-container.ts';

function network(name: string, rest: Partial<NetworkAssignment> = {}): NetworkAssignment {
  const subnet = '10.0.1.0/24';
  return {
    id: `id-${name}`,
    name,
    vni: 4097,
    subnet,
    gateway: '10.0.1.1',
    ingress: false,
    ...rest,
  };
}

function service(name: string, networks: readonly string[]): ServiceAssignment {
  const names = networks.map((one) => ({ networkId: `id-${one}`, aliases: [] }));
  return { id: `id-${name}`, name, vips: [], ports: [], names };
}

/** Test cluster in which the engine network `weft-X` is backed by the cluster network `X`. */
const AROUND: LabelSurroundings = {
  services: [service('web', ['b', 'a']), service('api', ['a']), service('edge', ['ingress'])],
  networks: [
    network('a'),
    network('b'),
    network('gone', { removed: true }),
    network('ingress', { ingress: true }),
  ],
  clusterNetworkOf: (id) => /^weft-(?<name>.*)$/.exec(id)?.groups?.name && `id-${id.slice(5)}`,
};

function place(
  labels: Readonly<Record<string, string>>,
  fields: Partial<EngineContainer> = {},
  isLeaving = false,
): LabelPlacement | undefined {
  const container = engineContainer({ labels, ...fields });
  return placeContainer({ container, isLeaving }, AROUND);
}

function reasonOf(placement: LabelPlacement | undefined): string {
  return placement !== undefined && 'reason' in placement
    ? `${placement.kind}: ${placement.reason}`
    : String(placement?.kind);
}

test('a container joins the service and the network that its labels name', (t) => {
  const labels = { 'weft.service': 'web', 'weft.network': 'a', 'weft.port': '8080:80' };
  t.same(place(labels), {
    kind: 'member',
    serviceId: 'id-web',
    networkId: 'id-a',
    state: 'active',
    isOnNetwork: false,
    hasNames: false,
    report: {
      id: 'c0ffee',
      name: 'name-c0ffee',
      service: 'web',
      network: 'a',
      ports: [{ protocol: 'tcp', targetPort: 80, publishedPort: 8080 }],
      serves: true,
    },
  });
  t.match(place({ ...labels, 'weft.weight': '7' }), { kind: 'member', weight: 7 });
  t.equal(place({ 'weft.network': 'a' }), undefined, 'no service');
  t.equal(place({ ...labels, 'weft.task': 't1' }), undefined, 'a task of weft');
  t.equal(place(labels, { isRunning: false, pid: 0 }), undefined);
  t.equal(place(labels, { isRunning: true, pid: 0 }), undefined, 'between two starts');
  t.end();
});

test("without a weft.network label, a container's overlay network is chosen from the networks of the container and its service", (t) => {
  const on = (...networks: string[]) => ({ endpoints: networks.map(engineEndpoint) });
  const web = { 'weft.service': 'web' };
  t.match(place(web), { networkId: 'id-b', isOnNetwork: false }, 'the first of the service');
  t.match(place(web, on('bridge', 'weft-a')), { networkId: 'id-a', isOnNetwork: true });
  t.match(place(web, on('weft-a', 'weft-b')), { networkId: 'id-b', isOnNetwork: true });
  t.match(place({ 'weft.service': 'api' }, on('weft-b', 'weft-a')), { networkId: 'id-a' });
  t.match(place({ 'weft.service': 'new' }, on('bridge', 'weft-a')), {
    kind: 'waiting',
    reason: 'service new does not exist yet',
    report: { service: 'new', network: 'a', serves: false },
  });
  for (const [name, fields, reason] of [
    ['new', {}, 'there is no service new yet, and it is on 0 networks of weft'],
    ['new', on('weft-a', 'weft-b'), 'there is no service new yet, and it is on 2 networks of weft'],
    ['edge', {}, 'service edge is on no network of its own, and it is on 0 networks of weft'],
  ] as const) {
    t.equal(
      reasonOf(place({ 'weft.service': name }, fields)),
      `refused: Cannot determine the network of container name-c0ffee: ${reason}, expected the label weft.network`,
    );
  }
  t.end();
});

test('joining a service by container label waits for a missing service or network, and fails for unsatisfiable labels', (t) => {
  for (const [labels, fields, reason] of [
    [{ 'weft.network': 'a', 'weft.service': 'new' }, {}, 'waiting: service new does not exist yet'],
    [{ 'weft.network': 'x' }, {}, 'waiting: network x does not exist'],
    [{ 'weft.network': 'gone' }, {}, 'waiting: network gone does not exist'],
    [
      { 'weft.network': 'b', 'weft.service': 'api' },
      {},
      'waiting: service api is not on network b',
    ],
    [
      { 'weft.network': 'ingress' },
      {},
      'refused: Cannot join service web on network ingress: the routing mesh is on it, and nothing else',
    ],
    [
      {},
      { networkMode: 'host' },
      "refused: Cannot give container name-c0ffee an interface: it shares the host's network (--network host), expected a container with a network of its own",
    ],
    [
      {},
      { networkMode: 'container:abc', endpoints: [] },
      'refused: Cannot give container name-c0ffee an interface: it shares the network of another container, expected the labels on that one',
    ],
    [
      {},
      { sandboxKey: '' },
      'refused: Cannot give container name-c0ffee an interface: the engine reports no network namespace',
    ],
    [
      { 'weft.weight': 'heavy' },
      {},
      'refused: Cannot use "heavy" as the label weft.weight: expected a whole number from 0 to 65535',
    ],
  ] as const) {
    t.equal(reasonOf(place({ 'weft.service': 'web', ...labels }, fields)), reason);
  }
  t.match(place({ 'weft.service': 'web' }, { networkMode: 'none', endpoints: [] }), {
    kind: 'member',
  });
  t.end();
});

test('health, pauses and signals determine whether a container is an eligible backend', (t) => {
  const state = (fields: Partial<EngineContainer>, isLeaving = false): string => {
    const placement = place({ 'weft.service': 'web' }, fields, isLeaving);
    return placement?.kind === 'member'
      ? `${placement.state} ${placement.report.serves}`
      : String(placement?.kind);
  };
  t.equal(state({}), 'active true');
  t.equal(state({ health: 'starting' }), 'warm false');
  t.equal(state({ health: 'healthy' }), 'active true');
  t.equal(state({ health: 'unhealthy' }), 'draining false');
  t.equal(state({ isPaused: true, state: 'paused' }), 'draining false');
  t.equal(state({ health: 'healthy' }, true), 'draining false');
  t.equal(state({ health: 'starting' }, true), 'draining false');
  t.end();
});
