// Builds nodes and their reports for tests of the dashboard's data.

import type { QueriedNode } from '../../../../src/node/queries/node-queries.ts';
import type {
  NodeReport,
  ReportedTask,
} from '../../../../src/protocol/messages/dashboard-messages.ts';
import type { PairStatistics } from '../../../../src/protocol/pair-statistics.ts';

export const NOW_MS = 1_700_000_000_000;

/** Returns a live node whose ID is its name. */
export function sampleNode(name: string, more: Partial<QueriedNode> = {}): QueriedNode {
  const place = { address: '192.0.2.1', port: 7946 };
  return { id: name, name, ...place, isSelf: false, state: 'alive', isTooOld: false, ...more };
}

export function sampleReport(more: Partial<NodeReport> = {}): NodeReport {
  const load = { cpus: 2, average: 0.5, memoryUsedBytes: 1, memoryBytes: 2 };
  const lists = { losses: [], findings: [], tasks: [], usage: [], pairs: [] };
  return { nowMs: NOW_MS, role: 'worker', load, ...lists, omittedPairs: 0, ...more };
}

/** @param name - Name such as `web.1`, which is also the ID. */
export function sampleTask(name: string, more: Partial<ReportedTask> = {}): ReportedTask {
  const [service = ''] = name.split('.');
  return { id: name, name, service, state: 'running', changedAtMs: NOW_MS, addresses: [], ...more };
}

export function samplePair(
  from: string,
  to: string,
  more: Partial<PairStatistics>,
): PairStatistics {
  return {
    source: { kind: 'task', name: from },
    destination: { kind: 'task', name: to },
    ...{ openConnections: 0, openFlows: 0, accepted: 0, refused: 0, failed: 0, idleMs: 0 },
    ...{ acceptedPerSecond: 0, refusedPerSecond: 0, failedPerSecond: 0 },
    ...{ sentBytesPerSecond: 0, receivedBytesPerSecond: 0, ports: [], problems: [] },
    ...more,
  };
}

/** Reads a stream to its end. */
export async function readAll<Item>(items: AsyncIterable<Item>): Promise<Item[]> {
  const all = [];
  for await (const item of items) all.push(item);
  return all;
}
