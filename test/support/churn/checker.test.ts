import { test } from 'tap';
import type { EndpointReport } from '../../../src/protocol/messages/diagnostic-messages.ts';
import { differences } from './checker.ts';
import type { ClusterFacts, ContainerFact, HostFact, NamespaceFact } from './facts.ts';

const EMPTY: NamespaceFact = { interfaces: [], table: [], rules: [], routes: [] };
const NET = 'shop';
const MAC = '02:00:00:00:00:05';

/** Discovered container that the network driver attached to the overlay. */
const web: ContainerFact = {
  id: 'w1',
  name: 'Front',
  status: 'running',
  health: 'healthy',
  labels: { 'weft.service': 'web' },
  ends: [{ network: NET, address: '10.0.0.5', address6: 'fd00::5', mac: MAC, aliases: ['w1'] }],
};
/** Discovered container on the default bridge. The agent added its overlay interface. */
const bridged: ContainerFact = {
  id: 'b1',
  name: 'bridged',
  status: 'running',
  labels: { 'weft.service': 'web', 'weft.network': NET },
  ends: [],
};

function endpoint(taskId: string, address: string, node: string, more = {}): EndpointReport {
  return {
    network: NET,
    networkId: 'n1',
    address,
    mac: MAC,
    node,
    nodeId: node,
    service: 'web',
    serviceId: 's1',
    task: taskId,
    taskId,
    state: 'active',
    ...more,
  };
}

function inside(address: string, address6?: string): NamespaceFact {
  const addresses = [address, ...(address6 === undefined ? [] : [address6])];
  return {
    ...EMPTY,
    interfaces: [{ name: 'eth0', mac: MAC, addresses }],
    rules: addresses.map((one) => `from ${one} lookup 4789`),
    table: ['table inet weft {', '}'],
  };
}

function hostOf(name: string, more: Partial<HostFact>): HostFact {
  const endpoints = [
    endpoint('w1', '10.0.0.5', 'alpha', { address6: 'fd00::5' }),
    endpoint('b1', '10.0.0.6', 'beta'),
  ];
  const answers = new Map([
    ['web', ['10.0.0.2']],
    ['tasks.web', ['10.0.0.5', '10.0.0.6']],
    ['w1', ['10.0.0.5']],
    ['front', ['10.0.0.5']],
    ['gone', []],
  ]);
  answers.set('bridged', ['10.0.0.6']);
  return {
    name,
    containers: [],
    namespaces: new Map(),
    namespace: EMPTY,
    ports: 0,
    endpoints,
    names: new Map([[NET, answers]]),
    ...more,
  };
}

/** Returns the facts of a consistent cluster. */
function consistent(): ClusterFacts & { readonly hosts: [HostFact, HostFact] } {
  return {
    hosts: [
      hostOf('alpha', {
        containers: [web],
        namespaces: new Map([['w1', inside('10.0.0.5', 'fd00::5')]]),
        ports: 1,
      }),
      hostOf('beta', {
        containers: [bridged],
        namespaces: new Map([['b1', inside('10.0.0.6')]]),
        ports: 1,
      }),
    ],
    leases: [
      { network: NET, host: 'alpha', address: '10.0.0.5', spare: false },
      { network: NET, host: 'beta', address: '10.0.0.6', spare: false },
      { network: NET, host: 'beta', address: '10.0.0.7', spare: true },
    ],
    services: [{ name: 'web', network: NET, vip: '10.0.0.2' }],
  };
}

const baseline = new Map([
  ['alpha', EMPTY],
  ['beta', EMPTY],
]);

/**
 * Applies `change` to the first host of a consistent cluster and returns the checker's messages.
 */
function found(change: (host: HostFact) => Partial<HostFact>, more: Partial<ClusterFacts> = {}) {
  const facts = consistent();
  const [alpha, beta] = facts.hosts;
  return differences(
    { ...facts, ...more, hosts: [{ ...alpha, ...change(alpha) }, beta] },
    baseline,
  );
}

test('the churn test’s checker reports no differences for a consistent cluster', async (t) => {
  t.same(differences(consistent(), baseline), []);
  t.same(
    found(() => ({ endpoints: [...consistent().hosts[0].endpoints].reverse() })),
    [],
  );
});

test('the churn test’s checker reports missing and leftover endpoints, switch ports, interfaces and rules', async (t) => {
  const stopped = { ...web, status: 'exited' };
  t.match(
    found(() => ({ containers: [stopped] })),
    [
      'alpha: endpoint 10.0.0.5 of w1 on shop, node alpha, has no container',
      'beta: endpoint 10.0.0.5 of w1 on shop, node alpha, has no container',
      'alpha: its switch has 1 ports, expected 0',
    ],
  );
  t.match(
    found(({ endpoints }) => ({ endpoints: endpoints.slice(1) })).join('\n'),
    /no endpoint of Front/,
  );
  t.match(
    found(() => ({ ports: 2 })),
    ['alpha: its switch has 2 ports, expected 1'],
  );
  const link = { name: 'wt0123', mac: MAC, addresses: [] };
  const rule = 'from 10.0.0.9 lookup 4789';
  t.match(
    found(() => ({ namespace: { ...EMPTY, interfaces: [link], rules: [rule] } })),
    ['alpha: the interface wt0123 is left', `alpha: the rule ${rule} is left`],
  );
  t.same(
    found(() => ({ namespace: { ...EMPTY, hostEnds: ['weftt0123456789'] } })),
    ['alpha: 1 veth ends and TAPs, expected 2'],
  );
});

test('the churn test’s checker reports an endpoint whose fields differ from its container', async (t) => {
  const change = (more: object) =>
    found(({ endpoints: [first, second] }) => ({
      endpoints: [{ ...first, ...more } as EndpointReport, second as EndpointReport],
    })).filter((text) => text.startsWith('alpha: endpoint'));
  const of = 'alpha: endpoint of Front of alpha on shop:';
  t.same(change({ state: 'draining' }), [`${of} its state is draining, expected active`]);
  t.same(change({ service: 'api' }), [`${of} its service is api, expected web`]);
  t.same(change({ address: '10.0.0.9' }), [`${of} its address is 10.0.0.9, expected 10.0.0.5`]);
  t.same(change({ node: 'beta' }), [`${of} its node is beta, expected alpha`]);
});

test('the churn test’s checker expects paused, unhealthy and starting containers to get no new flows', async (t) => {
  for (const one of [{ status: 'paused' }, { health: 'unhealthy' }, { health: 'starting' }]) {
    const texts = found(() => ({ containers: [{ ...web, ...one }] }));
    t.match(texts.join('\n'), /its state is active, expected warm or draining/);
    t.match(texts.join('\n'), 'tasks.web on shop is 10.0.0.5 10.0.0.6, expected 10.0.0.6');
  }
});

test("the churn test’s checker reports wrong interfaces and routing rules in a container's namespace", async (t) => {
  const change = (more: Partial<NamespaceFact>) =>
    found(() => ({ namespaces: new Map([['w1', { ...inside('10.0.0.5', 'fd00::5'), ...more }]]) }));
  t.same(change({ interfaces: [] }), ['alpha: Front has no interface with 10.0.0.5']);
  t.same(change({ rules: ['from 10.0.0.5 lookup 4789'] }), [
    'alpha: Front has no routing rule for source address fd00::5',
  ]);
  const [link] = inside('10.0.0.5', 'fd00::5').interfaces;
  if (link === undefined) throw new Error('There is no interface');
  t.same(change({ interfaces: [link, link] }), ['alpha: Front has 2 interfaces, expected 1']);
  t.same(change({ interfaces: [{ ...link, mac: '02:00:00:00:00:06' }] }).length, 1);
  t.same(
    found(() => ({ namespaces: new Map() })),
    ['alpha: Front has no namespace'],
  );
});

test('the churn test’s checker reports wrong DNS answers and answers for removed names', async (t) => {
  const change = (name: string, answer: readonly string[]) =>
    found(({ names }) => {
      const answers = new Map(names.get(NET)).set(name, answer);
      return { names: new Map([[NET, answers]]) };
    });
  t.same(change('gone', ['10.0.0.9']), ['alpha: gone on shop is 10.0.0.9, expected nothing']);
  t.same(change('w1', []), ['alpha: w1 on shop is nothing, expected 10.0.0.5']);
  t.same(change('tasks.web', ['10.0.0.5']), [
    'alpha: tasks.web on shop is 10.0.0.5, expected 10.0.0.5 10.0.0.6',
  ]);
  t.same(change('gone', ['ETIMEOUT']).length, 1);
});

test('the churn test’s checker reports IP address leases that are missing, unused or on the wrong host, and too many spare addresses', async (t) => {
  const { leases } = consistent();
  const change = (list: typeof leases) => found(() => ({}), { leases: list });
  t.same(change(leases.slice(1)), ['10.0.0.5 of shop is used without a lease']);
  const lost = { network: NET, host: 'alpha', address: '10.0.0.9', spare: false };
  t.same(change([...leases, lost]), ['10.0.0.9 of shop is leased to alpha, but unused']);
  const spares = Array.from({ length: 9 }, (_, index) => {
    return { ...lost, address: `10.0.1.${index}`, spare: true };
  });
  t.same(change([...leases, ...spares]), ['9 spare leases of alpha on shop, expected 8 at most']);
  t.same(change(leases.map((lease) => ({ ...lease, host: 'beta' }))), [
    '10.0.0.5 of shop is leased to beta, but on alpha',
  ]);
});
