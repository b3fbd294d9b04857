import { test } from 'tap';
import { parseIp } from '../../../../src/core/net/ip.ts';
import { PROTO_TCP, PROTO_UDP } from '../../../../src/core/net/packet.ts';
import {
  LoadReporter,
  type LoadReporterDeps,
} from '../../../../src/features/scaling/node/load-reporter.ts';
import type { LoadReport } from '../../../../src/protocol/load-protocol.ts';
import {
  CLOSED_AT,
  LAST_SEEN,
} from '../../../../src/routing-mesh/connections/connection-records.ts';
import {
  CLOSED,
  ESTABLISHED,
  HAS_RETURN,
  IS_GONE,
  IS_TCP,
  isMapped,
  SERVER_FIN,
} from '../../../../src/routing-mesh/connections/connection-status.ts';
import { toTicks } from '../../../../src/routing-mesh/connections/ticks.ts';
import { FlowReader } from '../../../../src/routing-mesh/flow-reader.ts';
import { addRecord, makeTable, parseKey } from '../../../routing-mesh/connections/records.ts';
import { timerScope } from '../../../support/scopes.ts';

const VNI = 4_097;
const NOW_MS = Date.UTC(2026, 0, 1);
const CAPACITY = 1_024;
const OPEN = IS_TCP | ESTABLISHED;
const ENDED = IS_TCP | CLOSED;
const DATAGRAMS = ESTABLISHED;
const SERVER_CLOSED = OPEN | SERVER_FIN;
const TASK = {
  taskId: 't',
  networkId: 'n',
  address: parseIp('10.0.0.5'),
  address6: parseIp('fd00::5'),
};

/** Flow whose first and last packet passed some milliseconds ago. */
type Sample = readonly [status: number, firstMs: number, lastMs: number, to?: string];

function tableOf(flows: readonly Sample[]): FlowReader {
  const table = makeTable(CAPACITY);
  for (const [port, [status, firstMs, lastMs, to = '10.0.0.5']] of flows.entries()) {
    const [client, vip] = to.includes(':') ? ['fd00::9', 'fd00::2'] : ['10.0.0.9', '10.0.0.2'];
    const protocol = status === DATAGRAMS ? PROTO_UDP : PROTO_TCP;
    const keyTo = (server: string) => parseKey(VNI, protocol, `${client} ${port} ${server} 80`);
    table.setTime(NOW_MS - firstMs);
    const slot = addRecord(table, keyTo(to), status, isMapped(status) ? undefined : keyTo(vip));
    for (const field of [LAST_SEEN, CLOSED_AT])
      table.records.set(slot, field, toTicks(NOW_MS - lastMs));
  }
  return new FlowReader(table);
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
    /** Time of the last direct connection. The first report is due at 10 s. */
    directAtMs?: number;
  },
): Promise<LoadReport[]> {
  const { flows = [], good = () => 0, onSend, canary, directAtMs = 0 } = parts;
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
    directClients: { connectedAtMs: () => directAtMs },
    connectionTable: () => tableOf(flows),
    tableClock: { nowMs: () => NOW_MS },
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
    ['an old, silent connection', [[OPEN, 1e7, 1e6]], 1, true],
    ['a new connection over IPv6', [[OPEN, 500, 0, 'fd00::5']], 0.25, true],
    ['a connection that began during the scan', [[OPEN, -3_000, -3_000]], 0, true],
    ['a connection before the clock went back', [[OPEN, -1e6, 0]], 1, true],
    ['connections between two scans', Array(30).fill([ENDED, 900, 700]), 3, true],
    ['a connection that ended in the period', [[ENDED, 9_000, 1_000]], 0.5, true],
    ['a connection shorter than a tick', [[ENDED, 500, 500]], 0, true],
    ['a connection that ended earlier', [[ENDED, 9_000, 5_000]], 0, false],
    ['a FIN that a vanished client never answered', [[SERVER_CLOSED, 1e7, 1e6]], 0, false],
    ['an upload after the FIN of the server', [[SERVER_CLOSED, 1e7, 0]], 1, true],
    ['a recent UDP flow', [[DATAGRAMS, 5_000, 5_000]], 1, true],
    ['an idle UDP flow', [[DATAGRAMS, 60_000, 20_000]], 0, false],
    ['a flow to an earlier holder', [[OPEN | IS_GONE, 900, 0]], 0, false],
    ['a flow to another service', [[OPEN, 900, 0, '10.0.0.6']], 0, false],
    ["another node's flow", [[OPEN | HAS_RETURN, 900, 0]], 0, false],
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

test('reports a direct connection of the period', async (t) => {
  t.equal((await reports(1, { directAtMs: 9_000 }))[0]?.services[0]?.isBypassed, true);
  t.equal((await reports(1, { directAtMs: 7_000 }))[0]?.services[0]?.isBypassed, undefined);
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
