import { test } from 'tap';
import { connectionTableBytes, NO_CONNECTION } from '../../../src/connections/connection-table.ts';
import { FlowKey, packOwner, packPorts } from '../../../src/connections/flow-key.ts';
import { toTicks } from '../../../src/connections/ticks.ts';
import { AddressWords } from '../../../src/core/net/address-words.ts';
import { parseIp } from '../../../src/core/net/ip.ts';
import { PROTO_TCP, PROTO_UDP } from '../../../src/core/net/packet.ts';
import { LoadReporter, type LoadReporterDeps } from '../../../src/features/load/load-reporter.ts';
import type { LoadReport } from '../../../src/protocol/load-protocol.ts';
import { ACTION_FORWARD, ACTION_RETURN } from '../../../src/routing-mesh/flow.ts';
import { Rewrite } from '../../../src/routing-mesh/nat.ts';
import { timerScope } from '../../support/scopes.ts';

const VNI = 4_097;
const NOW_MS = Date.UTC(2026, 0, 1);
const CAPACITY = 1_024;
const SERVER_CLOSED = FLOW_ESTABLISHED | (MARK_SERVER_FIN << 8);
const VIP = AddressWords.of(parseIp('10.0.0.2'));
const TASK = {
  taskId: 't',
  networkId: 'n',
  address: parseIp('10.0.0.5'),
  address6: parseIp('fd00::5'),
};

/** Flow whose first and last packet passed some milliseconds ago. */
type Sample = readonly [
  status: number,
  firstMs: number,
  lastMs: number,
  to?: string,
  action?: number,
];

function tableOf(flows: readonly Sample[]): FlowTableReader {
  const memory = new Uint8Array(connectionTableBytes(CAPACITY));
  const table = new FlowTable({ memory, capacity: CAPACITY, hashKey: new Uint8Array(8).fill(7) });
  for (const [port, flow] of flows.entries()) {
    const [status, firstMs, lastMs, to = '10.0.0.5', action = ACTION_FORWARD] = flow;
    const address = AddressWords.of(parseIp(to));
    const key = new FlowKey();
    const protocol = status === FLOW_DATAGRAM ? PROTO_UDP : PROTO_TCP;
    key.set(packOwner(VNI, protocol), address, VIP, packPorts(port, 80));
    table.now = toTicks(NOW_MS - firstMs);
    const slot = table.insert(key, action, NO_CONNECTION);
    const rewrite = new Rewrite();
    rewrite.destination.copy(address);
    table.entries.setRewrite(slot, rewrite, VNI);
    table.entries.setStatus(slot, status);
    table.entries.setLastSeen(slot, toTicks(NOW_MS - lastMs));
  }
  return new FlowTableReader(memory, CAPACITY);
}

/** Runs a reporter for one service. A client begins to wait after each report. */
async function reports(
  count: number,
  parts: {
    flows?: readonly Sample[];
    good?: () => number;
    onSend?: (index: number) => void;
    /** Announcement of a local canary task. */
    canary?: object;
  },
): Promise<LoadReport[]> {
  const { flows = [], good = () => 0, onSend, canary } = parts;
  const ports = [{ protocol: 'tcp', publishedPort: 8080, targetPort: 80 }];
  const service = { id: 's', isAutoscaled: true, balancing: { canary: { taskIds: ['c'] } }, ports };
  const tasks = canary ? [{ id: 'c', serviceId: 's', attachments: [{}] }] : [];
  const records = [
    { ...TASK, state: 'active' },
    ...(canary ? [{ ...TASK, taskId: 'c', ...canary }] : []),
  ];
  const scope = timerScope({ nowMs: () => 10_000, epochMs: () => NOW_MS });
  const { promise, resolve } = Promise.withResolvers<void>();
  const sent: LoadReport[] = [];
  let onWaiting = (_: string): void => {};
  const deps = {
    view: { ofService: () => records.map((record) => ({ by: { isSelf: true }, record })) },
    known: {
      current: { services: [service], tasks },
      service: () => service,
      network: () => ({ vni: VNI }),
    },
    flowTable: () => tableOf(flows),
    waiting: {
      counts: () => new Map(),
      watch: (listener: typeof onWaiting) => {
        onWaiting = listener;
        return () => {};
      },
    },
    results: { counts: () => new Map([['t', { good: good(), failed: 0 }]]) },
    send: async (report: LoadReport) => {
      if (sent.push(report) === count) resolve();
      onWaiting('s');
      onSend?.(sent.length);
    },
    scope,
  };
  new LoadReporter(deps as unknown as LoadReporterDeps).assignmentsChanged();
  await promise;
  await scope.close();
  return sent;
}

test('reports the average number of open flows in the last two seconds', async (t) => {
  const cases: readonly [string, Sample[], connections: number, isUsed: boolean][] = [
    ['an old, silent connection', [[FLOW_ESTABLISHED, 1e7, 1e6]], 1, true],
    ['a new connection over IPv6', [[FLOW_ESTABLISHED, 500, 0, 'fd00::5']], 0.25, true],
    ['a connection that began during the scan', [[FLOW_ESTABLISHED, -3_000, -3_000]], 0, true],
    ['a connection before the clock went back', [[FLOW_ESTABLISHED, -1e6, 0]], 1, true],
    ['connections between two scans', Array(30).fill([FLOW_CLOSING, 900, 700]), 3, true],
    ['a connection that ended in the period', [[FLOW_CLOSING, 9_000, 1_000]], 0.5, true],
    ['a connection shorter than a tick', [[FLOW_CLOSING, 500, 500]], 0, true],
    ['a connection that ended earlier', [[FLOW_CLOSING, 9_000, 5_000]], 0, false],
    ['a FIN that a vanished client never answered', [[SERVER_CLOSED, 1e7, 1e6]], 0, false],
    ['an upload after the FIN of the server', [[SERVER_CLOSED, 1e7, 0]], 1, true],
    ['a recent UDP flow', [[FLOW_DATAGRAM, 5_000, 5_000]], 1, true],
    ['an idle UDP flow', [[FLOW_DATAGRAM, 60_000, 20_000]], 0, false],
    ['a flow to an earlier holder', [[FLOW_ESTABLISHED | (MARK_GONE << 8), 900, 0]], 0, false],
    ['a flow to another service', [[FLOW_ESTABLISHED, 900, 0, '10.0.0.6']], 0, false],
    ["another node's flow", [[FLOW_ESTABLISHED, 900, 0, '10.0.0.5', ACTION_RETURN]], 0, false],
  ];
  for (const [name, flows, connections, isUsed] of cases) {
    const [report] = await reports(1, { flows });
    t.has(report?.services[0], { connections, isUsed }, name);
  }
});

test('reports a canary that is not ready, or lacks a port of the other tasks', async (t) => {
  for (const [canary, deaf] of [
    [{ state: 'warm' }, ['c']],
    [{ state: 'active', closedPorts: [[80, 80]] }, ['c']],
    [{ state: 'active' }, undefined],
  ] as const) {
    t.same((await reports(1, { canary }))[0]?.deaf, deaf);
  }
});

test('reports waiting clients, and repeats the counts of a lost report', async (t) => {
  let good = 100;
  const sent = await reports(4, {
    good: () => good,
    onSend: (index) => {
      good += 10;
      if (index === 2) throw new Error('lost');
    },
  });
  t.same(
    sent.map(({ services: [load] }) => [load?.isAwaited, load?.tasks[0]?.good]),
    [
      [false, undefined],
      [true, 10],
      [true, 20],
      [true, 10],
    ],
  );
});
