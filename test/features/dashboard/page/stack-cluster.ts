// Builds the state of a cluster with stacks from its nodes' reports, as a real agent does.
import { dashboardState } from '../../../../src/features/dashboard/node/dashboard-state.ts';
import type { DashboardState } from '../../../../src/protocol/dashboard-types.ts';
import type {
  ReportedService,
  ReportedTask,
  TaskUsage,
} from '../../../../src/protocol/messages/dashboard-messages.ts';
import type { ServiceAssignment } from '../../../../src/protocol/session-protocol.ts';
import { sampleNode, samplePair, sampleReport } from '../node/sample-reports.ts';
import { noise } from './sample-clusters.ts';

const HOUR_MS = 3_600_000;
const NODES = ['host1', 'host2', 'host3'];
const idOf = (node: string): string => node.padEnd(25, 'x');
const API_IMAGE = 'registry.example.com/shop/api';

interface Sample extends Partial<ReportedService> {
  readonly name: string;
  readonly image: string;
  /** Mean busy processors and megabytes of a task. */
  readonly use: readonly [cpus: number, megabytes: number];
  readonly ports?: readonly (readonly [published: number, target: number])[];
  readonly volume?: readonly [name: string, node: string];
  readonly calls?: string;
}

/** Services of three stacks, and one without a stack. */
function samples(nowMs: number, hasFaults: boolean): Sample[] {
  const down = hasFaults && { running: 0 };
  const job = { state: 'completed', completed: 1, total: 1, atMs: nowMs - 7 * HOUR_MS } as const;
  // biome-ignore format: one service per line
  return [
    { name: 'edge_traefik', image: 'traefik:v3.7', mode: 'global', desired: 3, use: [0.06, 60], ports: [[80, 80], [443, 443]], calls: 'shop_web shop_api metrics_grafana' },
    { name: 'shop_web', image: 'nginx:1.29-alpine', desired: 3, use: [0.02, 14], update: 'updating', updated: 1, calls: 'shop_api' },
    { name: 'shop_api', image: `${API_IMAGE}:2.4.1@sha256:${'5e'.repeat(32)}`, desired: 3, use: [0.3, 190], update: 'canary', canary: { share: 0.1, failures: 0 }, calls: 'shop_db shop_redis' },
    { name: 'shop_worker', image: 'registry.example.com/shop/worker:2.5.0', desired: 2, use: [0.1, 90], ...down, calls: hasFaults ? '' : 'shop_db shop_redis' },
    { name: 'shop_db', image: 'postgres:17.2', use: [0.45, 1_400], volume: ['shop_data', 'host1'] },
    { name: 'shop_redis', image: 'redis:8', use: [0.03, 240] },
    { name: 'shop_backup', image: 'postgres:17.2', mode: 'replicated-job', job, use: [0, 0], volume: ['shop_backups', 'host1'] },
    { name: 'metrics_prometheus', image: 'prom/prometheus:v3.5.0', use: [0.12, 820], volume: ['metrics_series', hasFaults ? 'host4' : 'host2'], ...down },
    { name: 'metrics_grafana', image: 'grafana/grafana:12.1.0', use: [0.01, 130], ports: [[3000, 3000]], calls: hasFaults ? '' : 'metrics_prometheus' },
    { name: 'metrics_long-term-storage-compactor', image: 'quay.io/thanos/thanos-compactor-distroless:v0.39.2', use: [0.2, 310] },
    { name: 'registry', image: 'registry:3', use: [0.002, 22], ports: [[5000, 5000]], volume: ['images', 'host3'] },
  ];
}

function tasksOf(
  { name, image, desired = 1, running = desired, ...sample }: Sample,
  at: number,
  nowMs: number,
): ReportedTask[] {
  const task = (slot: number, more: Partial<ReportedTask> = {}): ReportedTask => {
    const nodeId = idOf(sample.volume?.[1] ?? NODES[(at + slot) % 3]!);
    const own = `${name}.${sample.mode === 'global' ? nodeId : slot}`;
    const changedAtMs = nowMs - (sample.updated === slot ? 20_000 : (at + 9) * HOUR_MS);
    const addresses = [`10.0.${1 + at}.${10 + slot}`];
    const shared = { service: name, state: 'running', nodeId, image, addresses } as const;
    return { id: own, name: own, changedAtMs, ...shared, ...more };
  };
  const slots = Array.from({ length: desired }, (_, index) => index + 1);
  if (sample.job) return [task(0, { state: 'complete', changedAtMs: sample.job.atMs })];
  if (running > 0) {
    const canary = { id: 'canary', image: `${API_IMAGE}:2.5.0`, changedAtMs: nowMs - 130_000 };
    return [...slots.map((slot) => task(slot)), ...(sample.canary ? [task(1, canary)] : [])];
  }
  if (sample.volume) {
    const error = `no suitable node (volume ${sample.volume.join(' is on node ')}, which is removed)`;
    const { nodeId: _, ...waiting } = task(1, { state: 'pending', error, addresses: [] });
    return [waiting];
  }
  const failure = { state: 'failed', error: 'task: non-zero exit (1)' } as const;
  return slots.flatMap((slot) =>
    [0, 1, 2, 3].map((age) =>
      task(slot, {
        id: `${name}${slot}${age}`,
        ...failure,
        changedAtMs: nowMs - 8_000 * age - 1_500 * slot,
      }),
    ),
  );
}

function usageOf(
  { id, service }: ReportedTask,
  [cpus, megabytes]: Sample['use'],
  seed: number,
): TaskUsage {
  const steps = Array.from({ length: id === 'canary' ? 13 : 30 }, (_, step) => step);
  const wave = (step: number) =>
    1 + 0.45 * Math.sin(step / 3 + megabytes) + 0.5 * noise(seed + step) ** 3;
  return {
    id,
    service,
    cpus: steps.map((step) => cpus * wave(step)),
    memoryBytes: steps.map((step) => megabytes * 1e6 * (1 + (step * noise(megabytes) ** 2) / 60)),
  };
}

function reportedService({
  name,
  image,
  use: _,
  volume,
  desired = 1,
  ...sample
}: Sample): ReportedService {
  const { ports: _ports, calls: _calls, ...rest } = sample;
  const canary = sample.canary && {
    canaryImage: `${API_IMAGE}:2.5.0`,
    updateMessage:
      'canary with 10% of the connections: 1 of 1 task running, 0 failed, 2 of 412 connections failed (old tasks: 0 of 3720); roll back, or continue with …',
  };
  const volumes = volume ? [{ name: volume[0], nodes: [volume[1]] }] : [];
  return {
    name,
    mode: 'replicated',
    stack: /^(\w+)_/.exec(name)?.[1],
    ...(!sample.job && { running: desired, desired }),
    details: { image, volumes, ...canary },
    ...rest,
  };
}

const API_ROUTES = [
  { host: 'shop.example.com', prefix: '/api', port: 8080 },
  { host: 'api.example.com', prefix: '', port: 8080 },
  { host: 'admin.example.com', prefix: '', port: 9000 },
];
/** Requests of a minute at each node. */
const API_REQUESTS = [
  {
    route: 'shop.example.com/api',
    service: 'shop_api',
    classes: [0, 1_880, 20, 80, 20],
    latencies: [900, 700, 300, 70, 25, 5],
    latencySumMs: 18_000,
  },
  {
    route: 'api.example.com',
    service: 'shop_api',
    classes: [2, 38, 0, 0, 0],
    latencies: [30, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 10],
    latencySumMs: 120_000,
  },
];

function assignmentOf({ name, ports = [], canary }: Sample, index: number): ServiceAssignment {
  return {
    id: name,
    name,
    vips: [{ networkId: 'n', address: `10.0.${1 + index}.2` }],
    ports: ports.map(([publishedPort, targetPort]) => ({
      protocol: 'tcp',
      publishedPort,
      targetPort,
    })),
    ...(name === 'shop_api' && { http: { vip: '10.0.0.9', routes: API_ROUTES } }),
    ...(canary && { balancing: { canary: { share: canary.share, taskIds: ['canary'] } } }),
  };
}

function pairsOf(all: readonly Sample[], hasFaults: boolean) {
  const accepted = (seed: number) => {
    const acceptedPerSecond = 10 ** (noise(seed) * 2.3);
    return {
      acceptedPerSecond,
      sentBytesPerSecond: acceptedPerSecond * 30_000,
      openFlows: 3,
      connectMs: 0.3,
      ports: ['8080/tcp'],
    };
  };
  const rule = { reason: 'rule', rule: 'shop_db/not-in-allow-from', protocol: 'tcp', port: 5432 };
  const problems = [{ outcome: 'refused', ...rule, count: 37, ageMs: 2_000, flowId: 'f' } as const];
  return [
    samplePair('', 'edge_traefik', {
      source: { kind: 'outside', name: 'outside' },
      ...accepted(5),
    }),
    ...all.flatMap(({ name, calls = '' }, index) =>
      calls
        .split(' ')
        .flatMap((to, at) => (to ? samplePair(name, to, accepted(index * 7 + at + 1)) : [])),
    ),
    ...(hasFaults ? [samplePair('shop_web', 'shop_db', { problems })] : []),
  ];
}

/**
 * Returns a cluster with an update, a canary and a job.
 *
 * @param hasFaults - Adds a crash loop, a task that waits for its volume, and a refused flow.
 * @param more - Number of further healthy services, in stacks of eight that sort first.
 */
export function stackCluster(hasFaults: boolean, more = 0): DashboardState {
  const nowMs = Date.now();
  const all = samples(nowMs, hasFaults).concat(
    Array.from({ length: more }, (_, index) => ({
      name: `app${1 + (index >> 3)}_part${1 + (index % 8)}`,
      image: `registry.example.com/part${1 + (index % 8)}:1.${index}`,
      use: [noise(index + 1) / 5, 30 + index * 3],
      calls:
        index % 8 === 0 ? [2, 3].map((part) => `app${1 + (index >> 3)}_part${part}`).join(' ') : '',
    })),
  );
  const tasks = all.flatMap((sample, index) =>
    tasksOf(sample, index, nowMs).map((task, at) => ({
      task,
      usage: usageOf(task, sample.use, index + at),
    })),
  );
  const event = (ageMs: number, service: string, text: string) =>
    ({ atMs: nowMs - ageMs, severity: 'info', service, text }) as const;
  const cluster = {
    nodes: NODES.map(
      (name) =>
        ({ id: idOf(name), name, role: 'manager', availability: 'active', isDown: false }) as const,
    ),
    services: all.map(reportedService),
    tasks: tasks.flatMap(({ task }) => (task.nodeId === undefined ? task : [])),
    events: [
      event(125_000, 'shop_api', 'The canary of service shop_api waits for a decision'),
      event(30_000, 'shop_web', 'The update of service shop_web started'),
    ],
  };
  const observations = NODES.map((name, index) => {
    const own = tasks.filter(({ task }) => task.nodeId === idOf(name));
    const disk = { usedBytes: [61e9, 23e9, 38e9][index]!, sizeBytes: 100e9 };
    const report = sampleReport({
      load: {
        cpus: 4,
        average: 1.9 - index / 2,
        memoryUsedBytes: 5e9 - index * 1e9,
        memoryBytes: 8e9,
        disk,
      },
      tasks: own.map(({ task }) => task),
      usage: own.flatMap(({ task, usage }) => (task.state === 'running' ? usage : [])),
      http: { periodMs: 60_000, routes: API_REQUESTS },
      ...(index === 0 && { cluster, pairs: pairsOf(all, hasFaults) }),
    });
    const node = sampleNode(name, {
      id: idOf(name),
      address: `192.0.2.${index + 1}`,
      version: '0.1.0',
    });
    return { node, last: { report, atMs: nowMs, offsetMs: 0 } };
  });
  const allow = {
    to: 'shop_db',
    action: 'allow',
    ports: 'all',
    mode: 'enforced',
    isUnmatched: false,
  } as const;
  return dashboardState({
    nowMs,
    viewer: { hostname: 'host1', version: '0.1.0', nodeId: idOf('host1'), role: 'manager' },
    observations,
    services: all.map(assignmentOf),
    networks: [{ id: 'n', name: 'backend', vni: 4097, subnet: '', gateway: '', ingress: false }],
    rules: ['shop_api', 'shop_worker'].map((from) => ({
      ...allow,
      from,
      name: `shop_db/allow-from=${from}`,
    })),
    floatingAddresses: [{ address: '192.0.2.100', service: 'edge_traefik', nodeId: idOf('host2') }],
    announced: [],
    journal: [],
  });
}
