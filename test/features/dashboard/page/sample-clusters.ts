// Builds states of clusters for the page: a small shop, a large one, and their faults.

import type {
  DashboardState,
  Edge,
  NodeRow,
  Party,
  Refusal,
  TaskRow,
} from '../../../../src/protocol/dashboard-types.ts';
import type { DashboardEvent } from '../../../../src/protocol/messages/dashboard-messages.ts';
import {
  rounded,
  USAGE_SAMPLES_MAX,
  type UsageSeries,
} from '../../../../src/protocol/messages/usage-series.ts';

/** Callees of each party of the small cluster. */
const SMALL = {
  outside: 'proxy',
  proxy: 'web api',
  web: 'api',
  api: 'db cache',
  worker: 'db cache',
};
/** Callees of each party of the large cluster, which has 40 services. */
const LARGE = {
  outside: 'proxy mail',
  proxy: 'web api admin auth grafana',
  web: 'catalog search cart reviews auth',
  api: 'catalog cart checkout orders users auth',
  admin: 'orders users reports',
  auth: 'users-db sessions',
  catalog: 'catalog-db cache images',
  search: 'search-index cache',
  cart: 'sessions pricing',
  reviews: 'reviews-db cache',
  checkout: 'payments pricing inventory shipping queue',
  orders: 'orders-db queue',
  users: 'users-db cache',
  reports: 'warehouse',
  payments: 'ledger-db fraud',
  pricing: 'cache catalog-db',
  inventory: 'stock-db',
  shipping: 'queue',
  images: 'objects',
  worker: 'queue orders-db mail invoices',
  invoices: 'objects',
  indexer: 'search-index catalog-db',
  etl: 'warehouse orders-db',
  grafana: 'prometheus logs',

  'orders-db': 'orders-db',
};

function partyOf(name: string): Party {
  return { kind: name === 'outside' ? 'outside' : 'service', name };
}

/** Returns a fixed number from 0 to 1 for each seed. */
export function noise(seed: number): number {
  return Math.abs(Math.sin(seed * 12.9898) * 43_758.5453) % 1;
}

/** Returns accepted traffic. Its figures depend on `seed`. */
export function edgeOf(from: string, to: string, seed = 1): Edge {
  const flowsPerSecond = 10 ** (noise(seed) * 3 - 0.5);
  const openFlows = Math.ceil(noise(seed + 0.1) * 60);
  return {
    from: partyOf(from),
    to: partyOf(to),
    ports: [to.endsWith('db') ? '5432/tcp' : '8080/tcp'],
    openFlows,
    openConnections: openFlows,
    flowsPerSecond,
    bytesPerSecond: flowsPerSecond * 30_000,
    connectMs: 0.1 + noise(seed + 0.2),
    failures: 0,
  };
}

/** Returns traffic that a rule has just refused. */
export function refusalOf(from: string, to: string): Refusal {
  const parties = { from: partyOf(from), to: partyOf(to) };
  const rule = `${to}/not-in-allow-from`;
  return {
    ...parties,
    port: '5432/tcp',
    reason: 'rule',
    rule,
    isTrial: false,
    count: 37,
    lastAtMs: Date.now(),
  };
}

function usageOf(seed: number): UsageSeries {
  const samples = Array.from({ length: USAGE_SAMPLES_MAX }, (_, step) =>
    rounded(noise(seed + step)),
  );
  return { cpus: samples, memoryBytes: samples.map((sample) => (4 + sample) * 5e7) };
}

function nodeOf(index: number, tick: number): NodeRow {
  const memoryBytes = 32e9;
  const average = 4 * noise(index + 1) + noise(index + tick);
  return {
    id: `n${index}`,
    name: `node-${index + 1}`,
    address: `192.0.2.${index + 1}`,
    state: 'ready',
    role: index === 0 ? 'leader' : index < 3 ? 'manager' : 'worker',
    availability: 'active',
    version: '0.1.0',
    reportedAtMs: Date.now(),
    load: {
      cpus: 8,
      average,
      disk: { usedBytes: 4e10, sizeBytes: 1e11 },
      memoryBytes,
      memoryUsedBytes: memoryBytes * (0.2 + 0.6 * noise(index + 0.5)),
    },
    lossRatio: 0,
  };
}

/** Returns a healthy cluster: 3 nodes with 14 tasks, or 30 with 400. Its figures depend on `tick`. */
export function healthyCluster(size: 'small' | 'large', tick = 0): DashboardState {
  const [calls, nodeCount, replicas] = size === 'small' ? [SMALL, 3, 2] : [LARGE, 30, 10];
  const edges = Object.entries(calls)
    .flatMap(([from, callees]) => callees.split(' ').map((to) => [from, to] as const))
    .map(([from, to], index) => edgeOf(from, to, index + 1 + tick * 100));
  const names = [
    ...new Set([...edges.flatMap(({ from, to }) => [from.name, to.name]), 'backup']),
  ].slice(1);
  const nowMs = Date.now();
  const tasks = Array.from({ length: names.length * replicas }, (_, index): TaskRow => {
    const service = names[Math.floor(index / replicas)]!;
    return {
      id: `t${index}`,
      name: `${service}.${(index % replicas) + 1}`,
      service,
      nodeId: `n${(index + Math.floor(noise(index) * nodeCount * 0.3)) % nodeCount}`,
      state: 'running',
      changedAtMs: nowMs - index * 600_000,
      addresses: [`10.0.${1 + (index >> 8)}.${index & 255}`],
    };
  });
  const events = tasks.slice(0, 20).map(({ name, service, nodeId }, index): DashboardEvent => {
    const node = `node-${Number(nodeId!.slice(1)) + 1}`;
    const atMs = Math.floor(nowMs / 60_000) * 60_000 - index * index * 47_000;
    return {
      atMs,
      severity: 'info',
      text: `Task ${name} started on ${node}`,
      node,
      service: service!,
    };
  });
  const summary = `All ${nodeCount} nodes answer, and all ${names.length} services have their replicas.`;
  return {
    viewer: { hostname: 'node-1', version: '0.1.0', nodeId: 'n0', role: 'manager' },
    health: { level: 'ok', summary, findings: [] },
    nodes: Array.from({ length: nodeCount }, (_, index) => nodeOf(index, tick)),
    tasks,
    services: names.map((name, index) => ({
      name,
      running: replicas,
      desired: replicas,
      networks: ['shop'],
      vips: [`10.0.0.${index + 2}`],
      ports: name === 'proxy' ? ['443:8080/tcp'] : [],
      rules: name.endsWith('db') ? ['allow from api, worker'] : [],
    })),
    usage: {
      tasks: tasks.map(({ id }, index) => [id, usageOf(index + tick)]),
      services: names.map((name, index) => [name, usageOf(index + tick)]),
      nodes: [],
    },
    floatingAddresses: [],
    routes: [],
    edges,
    refusals: [],
    events,
    ages: { nodesAtMs: nowMs, managerAtMs: nowMs },
  };
}

/** Adds a dead node, a lossy node, a failed task, failing connections and refused traffic. */
export function withFaults(state: DashboardState): DashboardState {
  const db = state.services.find(({ name }) => name.endsWith('db'))!.name;
  const error = 'exit code 137';
  const pending: TaskRow = {
    id: 'new',
    name: 'api.1',
    service: 'api',
    state: 'pending',
    addresses: [],
  };
  const atMs = state.events[0]!.atMs;
  const events: DashboardEvent[] = [
    {
      atMs,
      severity: 'fault',
      text: `Task api.1 failed on node-2: ${error}`,
      node: 'node-2',
      service: 'api',
    },
    { atMs, severity: 'fault', text: 'Node node-3 is down', node: 'node-3' },
  ];
  const changes: Record<string, Partial<NodeRow>> = {
    'node-2': { lossRatio: 0.12 },
    'node-3': { state: 'down', reason: 'no answer to gossip' },
  };
  return {
    ...state,
    health: {
      level: 'fault',
      summary: '2 faults and 1 warning need attention.',
      findings: [
        {
          severity: 'fault',
          text: 'Node node-3 is down: it has not answered for 2 minutes.',
          command: 'weft doctor',
          node: 'node-3',
        },
        {
          severity: 'fault',
          text: `Service api lacks a replica. Its last task failed with ${error}.`,
          command: 'weft service logs api',
          service: 'api',
        },
        {
          severity: 'warning',
          text: 'Node node-2 loses 12% of its packets to node-1.',
          command: 'weft doctor',
          node: 'node-2',
        },
      ],
    },
    nodes: state.nodes.map((node) => ({ ...node, ...changes[node.name] })),
    tasks: [
      ...state.tasks.map(
        (task): TaskRow => (task.name === 'api.1' ? { ...task, state: 'failed', error } : task),
      ),
      pending,
    ],
    services: state.services.map((one) =>
      one.name === 'api' ? { ...one, running: one.running - 1 } : one,
    ),
    edges: state.edges.map((edge) =>
      edge.from.name === 'proxy' && edge.to.name === 'api' ? { ...edge, failures: 12 } : edge,
    ),
    refusals: [
      refusalOf('web', db),
      { ...refusalOf('worker', 'api'), port: '8080/tcp', isTrial: true },
    ],
    events: [...events, ...state.events].slice(0, 20),
  };
}

/** Returns the state of a host outside a cluster. */
export function noCluster(): DashboardState {
  const health = {
    level: 'warning',
    summary: 'This host is in no cluster.',
    findings: [],
  } as const;
  const lists = { nodes: [], tasks: [], services: [], edges: [], refusals: [], events: [] };
  const usage = { tasks: [], services: [], nodes: [] };
  const viewer = { hostname: 'node-1', version: '0.1.0' };
  return { viewer, health, ...lists, usage, routes: [], floatingAddresses: [], ages: {} };
}

/** Replaces words in all texts of a state, such as the name of a service. */
export function renamed(
  state: DashboardState,
  names: Readonly<Record<string, string>>,
): DashboardState {
  const pattern = new RegExp(`\\b(${Object.keys(names).join('|')})\\b`, 'g');
  return JSON.parse(JSON.stringify(state), (_, value) =>
    typeof value === 'string' ? value.replace(pattern, (word) => names[word]!) : value,
  );
}
