import { test } from 'tap';
import {
  type Assignments,
  applyChange,
  changeBetween,
  completeSet,
  needsCompleteSet,
  usedContents,
} from '../../src/protocol/assignment-changes.ts';
import type {
  AssignmentChange,
  AssignmentSet,
  NetworkAssignment,
  NodeAssignment,
  ServiceAssignment,
  TaskAssignment,
} from '../../src/protocol/session-protocol.ts';
import { NO_ASSIGNMENTS } from '../support/manager/no-assignments.ts';

function network(id: string, name = id): NetworkAssignment {
  return { id, name, vni: 4096, subnet: '10.0.0.0/24', gateway: '10.0.0.1', ingress: false };
}

function service(id: string, name = id): ServiceAssignment {
  return { id, name, vips: [], ports: [] };
}

function task(
  id: string,
  desiredState: TaskAssignment['desiredState'] = 'running',
): TaskAssignment {
  return {
    id,
    serviceId: 's1',
    serviceName: 's1',
    slot: 1,
    name: `s1.1.${id}`,
    desiredState,
    runtime: 'process',
    argv: ['true'],
    env: [],
    stopSignal: 'SIGTERM',
    stopGraceMs: 10_000,
    attachments: [],
  };
}

function node(id: string, publicKey = 'old'): NodeAssignment {
  return { id, publicKey, address: '192.0.2.9', dataPathPort: 4789 };
}

const GOSSIP = { encryption: true, profile: 'wan', compression: true } as const;
const LIVENESS = { downNodeIds: ['w1'], restartGraceMs: 1, silenceGraceMs: 2, outageGraceMs: 3 };

const KNOWN: AssignmentSet = {
  clusterId: 'cluster',
  nodeId: 'node',
  ingressAddress: '10.255.0.2',
  networks: [network('n1'), network('n2')],
  services: [service('s1'), service('s2')],
  tasks: [task('t1'), task('t2')],
  nodes: [node('w1'), node('w2')],
  managers: ['192.0.2.1:2377'],
  certificate: { role: 'worker', issuerPublicKey: 'key', trust: 'root' },
  gossipSeeds: ['192.0.2.1:7946'],
  gossipKeys: { mode: 'strict', keys: [{ id: '0123456789', key: 'AAAA' }] },
};
const NO_CHANGE: AssignmentChange = {
  networks: [],
  services: [],
  tasks: [],
  nodes: [],
  removedNetworks: [],
  removedServices: [],
  removedTasks: [],
  removedNodes: [],
  managers: KNOWN.managers,
  certificate: KNOWN.certificate,
  gossipSeeds: KNOWN.gossipSeeds,
};

const CASES: readonly [string, Partial<AssignmentChange>, Partial<AssignmentSet>][] = [
  ['with an empty change', {}, {}],
  ['with a new task', { tasks: [task('t3')] }, { tasks: [task('t1'), task('t2'), task('t3')] }],
  [
    'with a changed task, which keeps its place',
    { tasks: [task('t1', 'shutdown')] },
    { tasks: [task('t1', 'shutdown'), task('t2')] },
  ],
  [
    'with removals',
    { removedNetworks: ['n1'], removedServices: ['s2'], removedTasks: ['t1', 't2'] },
    { networks: [network('n2')], services: [service('s1')], tasks: [] },
  ],
  [
    'with a node that has another key, and one that was removed',
    { nodes: [node('w1', 'new')], removedNodes: ['w2'] },
    { nodes: [node('w1', 'new')] },
  ],
  ['with a node that is down', { liveness: LIVENESS }, { liveness: LIVENESS }],
  ['that removes what is not known', { removedTasks: ['t9'] }, {}],
  [
    'that removes an object and adds it again',
    { removedServices: ['s1'], services: [service('s1', 'again')] },
    { services: [service('s2'), service('s1', 'again')] },
  ],
  [
    'with other managers, which replace the known ones',
    { managers: ['192.0.2.9:2377'], gossipSeeds: [] },
    { managers: ['192.0.2.9:2377'], gossipSeeds: [] },
  ],
  [
    'with other gossip keys and settings, which replace the known ones',
    { gossipKeys: { mode: 'seal', keys: [] }, gossip: GOSSIP },
    { gossipKeys: { mode: 'seal', keys: [] }, gossip: GOSSIP },
  ],
];

for (const [name, change, expected] of CASES) {
  test(`applyChange() ${name}`, (t) => {
    const before = structuredClone(KNOWN);
    t.strictSame(applyChange(KNOWN, { ...NO_CHANGE, ...change }), { ...KNOWN, ...expected });
    t.strictSame(KNOWN, before, 'does not modify its input');
    t.end();
  });
}

test('secrets and configs reach a node with their tasks and are dropped with the last task', (t) => {
  const using = (id: string, ...contentIds: string[]): TaskAssignment => {
    const file = { kind: 'secret', name: 's', path: '/s', uid: 0, gid: 0, mode: 0o444 } as const;
    return { ...task(id), files: contentIds.map((contentId) => ({ ...file, contentId })) };
  };
  const first = applyChange(KNOWN, {
    ...NO_CHANGE,
    tasks: [using('t3', 'c1', 'c2'), using('t4', 'c2')],
    contents: [
      { id: 'c1', data: 'AAAA' },
      { id: 'c2', data: 'BBBB' },
    ],
  });
  t.same(
    first.contents?.map(({ id }) => id),
    ['c1', 'c2'],
  );
  t.same([...usedContents(first.tasks)], ['c1', 'c2']);
  const container = { image: 'i', labels: {}, registryAuthId: 'a1' };
  t.same(
    [...usedContents([{ ...task('t5'), container }])],
    ['a1'],
    'includes registry credentials',
  );
  const second = applyChange(first, { ...NO_CHANGE, removedTasks: ['t3'] });
  t.same(
    second.contents,
    [{ id: 'c2', data: 'BBBB' }],
    'keeps known secrets that the change omits',
  );
  const third = applyChange(second, { ...NO_CHANGE, removedTasks: ['t4'] });
  t.notOk('contents' in third);
  const stopped = { ...using('t4', 'c2'), desiredState: 'shutdown' } as const;
  t.notOk(
    'contents' in applyChange(second, { ...NO_CHANGE, tasks: [stopped] }),
    'drops the secrets of a stopped task',
  );
  t.end();
});

const byId = <Item extends { readonly id: string }>(item: Item) => new Map([[item.id, item]]);
const SECRET = { id: 'auth', data: 'AAAA' };
const CONTAINER = { image: 'nginx', labels: {}, registryAuthId: SECRET.id };
/** Assignments whose task uses the secret, so that the node keeps it. */
const BASE: Assignments = {
  ...NO_ASSIGNMENTS,
  tasks: byId({ ...task('t1'), container: CONTAINER }),
};

/** Another value for each field. A new field does not compile without one. */
const OTHER: { readonly [Name in keyof Assignments]: NonNullable<Assignments[Name]> } = {
  leaderFeatures: ['exec'],
  rulesRevision: 7,
  clusterId: 'other',
  nodeId: 'other',
  ingressAddress: '10.255.0.3',
  ingressAddress6: 'fd00::3',
  networks: byId(network('n1')),
  services: byId(service('s1')),
  tasks: byId(task('t2')),
  contents: new Map([[SECRET.id, () => SECRET]]),
  nodes: byId(node('w1')),
  encryption: 'all',
  managers: KNOWN.managers,
  certificate: { ...KNOWN.certificate, role: 'manager' },
  gossipSeeds: KNOWN.gossipSeeds,
  gossip: GOSSIP,
  gossipKeys: { mode: 'seal', keys: [] },
  recovery: { atMs: 1, id: 'a', kind: 'force', hostname: 'alpha', revision: 3 },
  disk: { removesImages: true, boundsLogs: true },
  addresses: [{ address: '192.0.2.50', nodeIds: ['w1'] }],
  liveness: LIVENESS,
  bannedNodeIds: ['w3'],
};

/** Returns what a node has after an update from `before` to `after`, as a session sends it. */
function deliver(known: AssignmentSet, before: Assignments, after: Assignments): AssignmentSet {
  if (needsCompleteSet(before, after)) return completeSet(after);
  const change = changeBetween(before, after);
  return change === undefined ? known : applyChange(known, JSON.parse(JSON.stringify(change)));
}

for (const [name, value] of Object.entries(OTHER)) {
  test(`a new value of ${name} reaches the node, and is sent once`, async (t) => {
    const after = { ...BASE, [name]: value };
    const known = completeSet(BASE);
    t.strictNotSame(completeSet(after), known);
    t.strictSame({ contents: [], ...deliver(known, BASE, after) }, completeSet(after));
    const copy = name === 'contents' ? value : structuredClone(value);
    t.equal(changeBetween(after, { ...after, [name]: copy }), undefined);
  });
}

test('a complete set and a change have the fields that agents of every release read', async (t) => {
  const { certificate } = NO_ASSIGNMENTS;
  const lists = { networks: [], services: [], tasks: [], nodes: [] };
  const always = { ...lists, managers: [], gossipSeeds: [], certificate };
  const own = { clusterId: 'cluster', nodeId: 'node', ingressAddress: '10.255.0.2' };
  t.strictSame(completeSet(NO_ASSIGNMENTS), { ...always, ...own, contents: [] });
  t.strictSame(
    changeBetween(OTHER, NO_ASSIGNMENTS),
    {
      ...always,
      removedNetworks: ['n1'],
      removedServices: ['s1'],
      removedTasks: ['t2'],
      removedNodes: ['w1'],
      rulesRevision: 0,
      encryption: 'per-network',
      addresses: [],
      bannedNodeIds: [],
    },
    'a change takes values back, but leaves the keys, the recovery and the settings',
  );
});
